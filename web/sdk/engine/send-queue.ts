/** Sends queued messages and operations in order per conversation, until each gets a final answer (R33, R37). */

import { backoffMs } from "../backoff.js";
import type { CipherLink, Confirmed } from "../cipher.js";
import {
  ChatError,
  ErrorCode,
  LOAD_ATTEMPTS,
  mayBeStored,
  notLoaded,
  refuse,
  storageFailure,
  toFailure,
  type Failure,
} from "../errors.js";
import { expect, type Body, type BodyInit } from "../frames.js";
import { hex, isGroup, uuidV7 } from "../ids.js";
import { filesOf, removeQueued } from "../storage/local-files.js";
import {
  FAILED_UPLOAD_PREFIX,
  queueKey,
  REFUSED_PREFIX,
  revised,
  targetOf,
  writeQueued,
  type Queued,
} from "../storage/records.js";
import { inOrder, type ChatStorage } from "../storage/storage.js";
import { Addresses } from "./addresses.js";
import type { Publish, Revision } from "./messages.js";
import { refuseIds, suspectNames } from "./names.js";
import { withinRateLimit, type Session } from "./session.js";

/** SENDs of one conversation that may be unanswered at once. */
const MAX_WINDOW = 16;
/** Requests of the whole queue that may be unanswered at once. */
const MAX_IN_FLIGHT = 64;

/** The queue of one address. A direct conversation has two, its user's name and id. */
interface Lane {
  readonly items: Queued[];
  readonly inFlight: Set<Queued>;
  /** Grows by one with each success, and returns to 1 after a retryable error (R43). */
  window: number;
  failures: number;
  /** Whether the receiver's name is known not to be an id. */
  isChecked?: boolean;
  /** Set after a retryable error. The lane starts again from its first item once nothing is in flight. */
  delayMs?: number;
  timer?: ReturnType<typeof setTimeout>;
}

export class SendQueue {
  readonly #lanes = new Map<string, Lane>();
  readonly #addresses = new Addresses();
  readonly #ids = new Set<string>();
  /** The items that the server may have, which can therefore not be changed. */
  readonly #tried = new WeakSet<Queued>();
  /** The items whose records are being rewritten. Their lanes wait for that. */
  readonly #held = new Set<Queued>();
  readonly #revisions = inOrder();
  #lastWrite: Promise<void> | undefined;
  #inFlight = 0;
  #session: Session | undefined;

  constructor(
    private readonly storage: ChatStorage,
    private readonly publish: Publish,
    private readonly serverNow: () => number,
    /** It is called before the item leaves the storage. */
    private readonly onSent: (item: Queued, sent: Confirmed) => void,
    private readonly cipher: CipherLink | undefined,
  ) {}

  /** Adds an item of an earlier run. */
  restore(item: Queued): void {
    if (!item.isUntried) this.#tried.add(item);
    this.add(item);
  }

  /** The caller has stored the item. */
  add(item: Queued): void {
    if (this.#ids.has(item.id)) return;
    this.#ids.add(item.id);
    const key = laneKey(item);
    const lane = this.#lanes.get(key) ?? { items: [], inFlight: new Set(), window: 1, failures: 0 };
    this.#lanes.set(key, lane);
    lane.items.push(item);
    this.#addresses.update(item, lane.items);
    this.publish({ type: "queued", item });
    this.#pump();
  }

  has(id: string): boolean {
    return this.#ids.has(id);
  }

  /** Moves a stored item that was never added to the refused ones. */
  refuse(item: Queued, error: Failure): void {
    this.#settle(item, undefined, error);
  }

  /** Edits a message that has never been sent, or without `change` removes it. */
  revise(clientId: string, change: Revision | undefined): Promise<void> {
    return this.#revisions(async () => {
      // A message that is sent again after a restore has its former client id.
      const isIt = ({ id, body }: Queued): boolean =>
        id === clientId || (body.case === "send" && hex(body.value.clientMsgId) === clientId);
      const item = [...this.#lanes.values()].flatMap(({ items }) => items).find(isIt);
      if (item?.body.case !== "send" || this.#tried.has(item)) {
        refuse(ErrorCode.CONFLICT, "the server may already have this message: edit or delete it once it is sent");
      }
      const { id } = item;
      const next = change && revised(item, change);
      await this.#hold(item, async () => {
        await (next ? this.storage.put(queueKey(id), writeQueued(next)) : removeQueued(this.storage, item));
        const { items } = this.#lanes.get(laneKey(item)) as Lane;
        items.splice(items.indexOf(item), 1, ...(next ? [next] : []));
        if (next) return this.publish({ type: "queued", item: next });
        this.#removed(item, items);
        // The id stays known, because another tab may have read the item from the storage and submit it yet.
        this.publish({
          type: "settled",
          id,
          error: { code: ErrorCode.CANCELLED, message: "the message was cancelled" },
        });
      });
    });
  }

  /** Sends on this session from now on, or stops sending. */
  use(session: Session | undefined): void {
    this.#session = session;
    this.#inFlight = 0;
    for (const [key, { items, timer }] of this.#lanes) {
      clearTimeout(timer);
      this.#lanes.set(key, { items, inFlight: new Set(), window: 1, failures: 0 });
    }
    this.#pump();
  }

  /** Resolves when the refused and the cancelled items have left the stored queue. */
  async idle(): Promise<void> {
    await this.#revisions(async () => this.#lastWrite);
  }

  #removed(item: Queued, rest: readonly Queued[]): void {
    if (rest.length === 0) this.#lanes.delete(laneKey(item));
    this.#addresses.update(item, rest);
  }

  async #hold(item: Queued, write: () => Promise<void>): Promise<void> {
    this.#held.add(item);
    try {
      await write();
    } finally {
      this.#held.delete(item);
      this.#pump();
    }
  }

  /** Records that the item is about to be sent. A full disk must not keep it from being sent. */
  #markTried(item: Queued): void {
    item.isUntried = undefined;
    this.#hold(item, () => this.storage.put(queueKey(item.id), writeQueued(item))).catch(() => undefined);
  }

  #pump(): void {
    const session = this.#session;
    if (!session || this.#inFlight >= MAX_IN_FLIGHT) return;
    const mustWait = this.#addresses.waiting();
    for (const lane of this.#lanes.values()) {
      if (lane.delayMs !== undefined) continue;
      for (const [at, item] of lane.items.slice(0, lane.window).entries()) {
        if (this.#inFlight >= MAX_IN_FLIGHT) return;
        // The server keeps the order of pipelined SENDs only, so an operation travels alone, and so does a lookup.
        const isAlone = item.body.case !== "send" || item.findsMentions;
        if ((isAlone && at > 0) || this.#held.has(item) || mustWait(item)) break;
        this.#tried.add(item);
        if (item.isUntried) {
          this.#markTried(item);
          break;
        }
        if (!lane.inFlight.has(item)) void this.#send(session, lane, item);
        if (isAlone) break;
      }
    }
  }

  async #send(session: Session, lane: Lane, item: Queued): Promise<void> {
    lane.inFlight.add(item);
    this.#inFlight++;
    let sent: Confirmed | undefined;
    let error: Failure | undefined;
    let maxWindow = MAX_WINDOW;
    try {
      const to = targetOf(item);
      const direct = (body: BodyInit): Promise<Body> => withinRateLimit(session, body);
      const names = lane.isChecked ? [] : suspectNames(item.body);
      if (names.length > 0) {
        // The window stays at 1 until a check has passed, so that no later message overtakes this one.
        maxWindow = 1;
        await refuseIds(direct, names);
        if (session !== this.#session) return;
        lane.isChecked = true;
      }
      if (item.findsMentions) {
        maxWindow = 1;
        // Its parser is large, and few clients need it.
        const loaded = await import("./mentions.js").catch((thrown: unknown) =>
          lane.failures + 1 < LOAD_ATTEMPTS ? notLoaded(thrown, true) : undefined,
        );
        const found = loaded && { mentions: await loaded.completeMentions(direct, item) };
        if (session !== this.#session) return;
        // A repetition must have the same body, but a full disk must not keep the message from being sent.
        const body = { ...item.body, value: { ...item.body.value, ...found } } as Queued["body"];
        await this.#store({ ...item, body, findsMentions: undefined }).catch(() => undefined);
        Object.assign(item, { body, findsMentions: undefined });
        if (session !== this.#session) return;
      }
      const cipher = this.cipher && typeof to === "bigint" && isGroup(to) && (await this.cipher.covering(to));
      // A refused ciphertext is encrypted again, and later messages must not overtake it.
      if (cipher) maxWindow = 1;
      else if (filesOf(item).some((it) => (it.url + it.thumbnailUrl).includes("#chatd-key=")))
        refuse(ErrorCode.INVALID_ARGUMENT, "the URL has a file's key: send it only to an encrypted group");
      sent = cipher ? await cipher.send(to, item) : expect(await session.request(item.body), "sent");
    } catch (thrown) {
      error = toFailure(thrown, ErrorCode.INVALID_ARGUMENT, "the message cannot be sent");
    }
    const isRedated = error?.code === ErrorCode.EXPIRED_ID && (await this.#redate(item));
    // The next session repeats the request and gets the same answer.
    if (session !== this.#session) return;
    lane.inFlight.delete(item);
    this.#inFlight--;
    if (error?.retryable || isRedated) {
      lane.window = 1;
      lane.delayMs = Math.max(lane.delayMs ?? 0, error?.retryAfterMs || backoffMs(lane.failures));
    } else {
      lane.items.splice(lane.items.indexOf(item), 1);
      lane.failures = 0;
      if (lane.delayMs === undefined) lane.window = Math.min(lane.window + 1, maxWindow);
      this.#removed(item, lane.items);
      this.#settle(item, sent, error);
    }
    if (lane.delayMs !== undefined && lane.inFlight.size === 0) {
      lane.failures++;
      lane.timer = setTimeout(() => {
        lane.delayMs = undefined;
        this.#pump();
      }, lane.delayMs);
    }
    this.#pump();
  }

  async #store(item: Queued): Promise<void> {
    await this.storage.put(queueKey(item.id), writeQueued(item)).catch((thrown: unknown) => {
      throw new ChatError(storageFailure(thrown));
    });
  }

  /** Replaces an id that a wrong local clock dated ahead. The server has not stored the item under that id. */
  async #redate(item: Queued): Promise<boolean> {
    const id = uuidV7(this.serverNow());
    if (item.body.case === "send") item.body.value.clientMsgId = id;
    else item.body.value.opId = id;
    try {
      await this.storage.put(queueKey(item.id), writeQueued(item));
    } catch {
      return false;
    }
    this.publish({ type: "queued", item });
    return true;
  }

  #settle(item: Queued, sent: Confirmed | undefined, error: Failure | undefined): void {
    const { id, body } = item;
    const report = (thrown: unknown): void => this.publish({ type: "error", error: storageFailure(thrown) });
    this.#ids.delete(id);
    const remove = (): Promise<void> => removeQueued(this.storage, item);
    if (sent) this.#addresses.learn(item, sent.conversation);
    if (sent) this.onSent(item, sent);
    if (error && (body.case === "send" || body.case === "edit")) {
      const prefix = item.progress === undefined ? REFUSED_PREFIX : FAILED_UPLOAD_PREFIX;
      const uploaded = mayBeStored(error) ? undefined : item.uploaded;
      const [key, value] = [prefix + id, writeQueued({ ...item, uploaded, error })];
      // If the disk is full, the item stays in the stored queue, and the next start tries it again.
      this.#lastWrite = this.storage.put(key, value).then(remove).catch(report);
      this.publish({ type: "stored", key, value });
    } else {
      remove().catch(report);
    }
    this.publish({ type: "settled", id, sent, error });
  }
}

function laneKey(item: Queued): string {
  const to = targetOf(item);
  return `${typeof to} ${to}`;
}
