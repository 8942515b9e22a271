/** Searches the decrypted messages of this device. */

import { toMessage } from "../convert.js";
import type { Requester } from "../engine/cipher.js";
import { expect } from "../frames.js";
import type { Event } from "../gen/chat_pb.js";
import { isResult, parseQuery } from "../search/query.js";
import type { SearchFilter } from "./calls.js";

const PAGE_ENTRIES = 200;

/** The stored messages that match, and that the history still shows. */
export async function findIn(stored: readonly Event[], filter: SearchFilter, request: Requester): Promise<Event[]> {
  const terms = parseQuery(filter.query);
  const matches = (event: Event): boolean => {
    const message = toMessage(event, 0n);
    return message !== undefined && isResult(message, terms, filter.attachments);
  };
  const byAuthor = new Map<string, Event[]>();
  for (const event of stored) {
    if (event.what.case !== "message" || (filter.sender && event.sender !== filter.sender)) continue;
    const key = `${event.conversation} ${event.sender}`;
    if (!byAuthor.get(key)?.push(event)) byAuthor.set(key, [event]);
  }
  const found = [...byAuthor.values()].map(async (messages) => {
    const results = messages.filter(matches);
    const first = results.length > 0 ? await firstShown(messages, request) : undefined;
    return first === undefined ? [] : results.filter(({ msgId }) => msgId >= first);
  });
  return (await Promise.all(found)).flat();
}

/**
 * The id from which the history shows these messages of one author in one group. Expiry and erasure cause no event, but
 * both remove the oldest messages. Asking for each result instead would tell the server which messages match.
 */
async function firstShown(messages: Event[], request: Requester): Promise<bigint | undefined> {
  messages.sort((a, b) => Number(a.msgId - b.msgId));
  const [{ conversation, sender, msgId: oldest }, { msgId: newest }] = [messages[0], messages.at(-1)] as [Event, Event];
  for (let after = oldest - 1n, limit = 1, more = true; more && after < newest; limit = PAGE_ENTRIES) {
    const value = { conversation, from: { case: "after", value: after }, limit } as const;
    const page = expect(await request({ case: "history", value }), "historyPage");
    const first = page.events.find((it) => it.sender === sender && toMessage(it, 0n)?.deleted === false);
    if (first) return first.msgId;
    ({ next: after, more } = page);
  }
  return undefined;
}
