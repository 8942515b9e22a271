/** The entry point `chatd-client/search`, which searches the server's logs and the device's encrypted messages. */

import type { Answers, Call, SearchFilter } from "./cipher/calls.js";
import type { Connection } from "./connection.js";
import { toMessage } from "./convert.js";
import { ChatError, ErrorCode, refuse, unsupported } from "./errors.js";
import type { Event, SearchPage } from "./gen/chat_pb.js";
import { isGroup, toId } from "./ids.js";
import { followChanges } from "./search/changes.js";
import { parseQuery } from "./search/query.js";
import type { Id, Message } from "./types.js";

export { matchRanges, type MatchRange } from "./search/query.js";

/** The server refuses more searches of one user at a time (R133). */
const MAX_IN_FLIGHT = 4;
/** The position of a log before its first page, which can have any message. */
const ABOVE_ALL_IDS = 2n ** 63n;
/** The errors of a client without encryption, which has no copy to search. */
const NO_CIPHER: number[] = [ErrorCode.INVALID_ARGUMENT, ErrorCode.UNSUPPORTED];

export interface SearchOptions {
  /** The default is all of the user's conversations. */
  readonly conversation?: Id;
  readonly sender?: Id;
  /** Finds only messages with a file. */
  readonly attachments?: boolean;
  /** Searches only this device's copy of the encrypted conversations, so that the server does not see the query. */
  readonly local?: boolean;
  /** Ends the search with `CLOSED`. */
  readonly signal?: AbortSignal;
}

export interface SearchStep {
  /** The next results, newest first. It can be empty. */
  readonly messages: Message[];
  /** From 0 to 1, and 1 only in the last step. It can fall when the search finds further logs. */
  readonly progress: number;
  /** The encrypted conversations, whose results cover only the messages that this device has. */
  readonly deviceOnly: readonly bigint[];
}

/** The rest of one log. */
interface Log {
  readonly cursor: Uint8Array;
  readonly reached: bigint;
  readonly remaining: bigint;
}

/** Finds messages, newest first. It reads only while the caller asks for the next step. */
export async function* search(
  client: Connection,
  query: string,
  { conversation, sender, attachments = false, local = false, signal }: SearchOptions = {},
): AsyncGenerator<SearchStep, void> {
  const filter = { query, conversation: toId(conversation ?? 0n), sender: toId(sender ?? 0n), attachments };
  if (parseQuery(query).length === 0 && !filter.sender && !attachments) {
    refuse(ErrorCode.INVALID_ARGUMENT, "the query is empty: give at least one word");
  }
  const me = await unlessAborted(signal, () => client.ready());
  if (!me.capabilities.includes("search")) unsupported("search");
  const { apply, stop } = followChanges(client, filter);
  // A caller that aborts need not resume the generator.
  signal?.addEventListener("abort", stop);
  try {
    for await (const step of mergeLogs(client, me.id, filter, local, signal))
      yield { ...step, messages: apply(step.messages) };
  } finally {
    signal?.removeEventListener("abort", stop);
    stop();
  }
}

/** Reads the device's copy and the server's logs, and puts their results in order. */
async function* mergeLogs(
  client: Connection,
  me: bigint,
  filter: SearchFilter,
  isLocal: boolean,
  signal: AbortSignal | undefined,
): AsyncGenerator<SearchStep, void> {
  /** The results that a log may still precede, newest first. */
  const held: Message[] = [];
  /** A message that is edited during the search can be found twice. */
  const found = new Set<string>();
  const hold = (events: readonly Event[]): void => {
    for (const message of events.flatMap((it) => toMessage(it, me) ?? [])) {
      const key = `${message.conversation} ${message.id}`;
      if (!found.has(key)) held.push(message);
      found.add(key);
    }
    held.sort((a, b) => Number(b.id - a.id));
  };
  const local = await unlessAborted(signal, () => searchDevice(client, filter));
  hold(local.events);
  // The server must not learn what the user looks for in an encrypted conversation.
  const logs = isLocal || local.groups.includes(filter.conversation) ? [] : [newLog(new Uint8Array())];

  let scanned = 0n;
  do {
    // Only the logs that can precede the next result are read.
    const ahead = logs.filter(({ reached }) => reached > (held[0]?.id ?? -1n));
    const due = logs.splice(0, Math.min(ahead.length, MAX_IN_FLIGHT));
    const read = ({ cursor }: Log): Promise<SearchPage> =>
      client.request({ case: "search", value: { ...filter, cursor } }, "searchPage");
    for (const page of await unlessAborted(signal, () => Promise.all(due.map(read)))) {
      hold(page.events);
      scanned += page.scanned;
      if (page.more) logs.push({ cursor: page.next, reached: page.reached, remaining: page.remaining });
      logs.push(...page.others.map(newLog));
    }
    logs.sort((a, b) => Number(b.reached - a.reached));
    const messages = held.filter(({ id }) => id >= (logs[0]?.reached ?? 0n));
    held.splice(0, messages.length);
    const left = logs.reduce((sum, { remaining }) => sum + (remaining || 1n), 0n);
    yield { messages, progress: left ? Number(scanned) / Number(scanned + left) : 1, deviceOnly: local.groups };
  } while (logs.length > 0);
}

function newLog(cursor: Uint8Array): Log {
  return { cursor, reached: ABOVE_ALL_IDS, remaining: 0n };
}

async function searchDevice(client: Connection, filter: SearchFilter): Promise<Answers["search"]> {
  try {
    const value: Call = { type: "search", filter };
    return (await client.call({ case: "cipher", value })).value as Answers["search"];
  } catch (error) {
    if (!NO_CIPHER.includes((error as ChatError).code)) throw error;
    if (!isGroup(filter.conversation)) return { groups: [], events: [] };
    // Without its cipher, the device must still keep the query for an encrypted group from the server.
    const state = await client
      .request({ case: "groupGet", value: { group: filter.conversation } }, "groupState")
      .catch((failure: ChatError) => (failure.retryable ? Promise.reject(failure) : undefined));
    return { groups: state?.epoch ? [filter.conversation] : [], events: [] };
  }
}

/** Runs some work, and rejects as soon as the signal aborts. */
function unlessAborted<Result>(signal: AbortSignal | undefined, work: () => Promise<Result>): Promise<Result> {
  return new Promise((resolve, reject) => {
    const abort = (): void => reject(new ChatError({ code: ErrorCode.CLOSED, message: "the search was cancelled" }));
    if (signal?.aborted) return abort();
    signal?.addEventListener("abort", abort);
    void work()
      .then(resolve, reject)
      .finally(() => signal?.removeEventListener("abort", abort));
  });
}
