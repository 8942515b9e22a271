/**
 * The decrypted events of one group. MLS deletes each key after use, so this is the only readable copy.
 *
 * An event is stored as the server would send it in a plain group, with edits and reactions applied to their target.
 */

import { clone, create, fromBinary, toBinary } from "@bufbuild/protobuf";
import { EventSchema, ReactionSchema, type Event, type Operation } from "../gen/chat_pb.js";
import { hex, max } from "../ids.js";
import type { Reactor } from "../types.js";
import { joinUrl, splitUrl } from "../files/attachment-url.js";
import type { Store } from "./store.js";

/** The limits that the server sets in plain groups. */
export const MAX_EMOJI_BYTES = 64;
export const MAX_EMOJI_PER_MESSAGE = 50;
/** The ids in one record of the index of notices. The index drops none, or new notices could push out an unwanted one. */
const NOTICES_PER_RECORD = 1_000;
const DELETIONS_AT_ONCE = 100;
/** The edits and reactions that are kept for one message that the device cannot read. */
const MAX_WAITING_OPERATIONS = 200;
const CLIENT_ID_BYTES = 16;

interface EventRecord {
  readonly event: Uint8Array;
  /** The id of the last operation that was applied, so that a replay after a crash applies none twice. */
  readonly lastOperation?: bigint;
  /** The id of the edit whose content the message has. */
  readonly lastEdit?: bigint;
  readonly reactions?: readonly (readonly [emoji: string, user: bigint])[];
}

/** A decrypted message with its reactions, on this device or in the archive. */
export type Copy = Omit<EventRecord, "event"> & { readonly event: Event };

export class Transcript {
  constructor(
    private readonly store: Store,
    private readonly group: bigint,
    private readonly me: bigint,
    /** The device has processed no event up to this id. */
    private readonly since = 0n,
  ) {}

  async get(id: bigint): Promise<Event | undefined> {
    const record = await this.#read(id);
    const event = record && fromBinary(EventSchema, record.event);
    const operation = event?.what.case === "operation" ? event.what.value : undefined;
    if (operation?.kind.case === "edited") {
      // The text of an edit is stored only in its target, so that a deletion leaves no copy.
      const target = await this.#read(operation.target);
      const { what } = target?.lastEdit === id ? fromBinary(EventSchema, target.event) : create(EventSchema);
      if (what.case === "message") {
        operation.kind.value.content = what.value.content;
        operation.kind.value.mentions = what.value.mentions;
      }
    }
    return event;
  }

  async reactors(id: bigint): Promise<Reactor[]> {
    return (await this.#read(id))?.reactions?.map(([emoji, user]) => ({ emoji, user })) ?? [];
  }

  put(event: Event): Promise<void> {
    return this.#write(event, {});
  }

  /**
   * Hides an earlier message with the same sender and client id, and resolves with whether there was one. A sender
   * repeats the messages that a restore of the server has lost.
   */
  async replaceEarlierCopy(event: Event): Promise<boolean> {
    const key = this.#originKey(event);
    if (!key) return false;
    const { msgId } = (await this.store.get<{ msgId: bigint }>(key)) ?? event;
    const earlier = msgId < event.msgId && (await this.get(msgId));
    if (earlier) await this.put({ ...earlier, what: { case: undefined }, reactions: [] });
    await this.store.put(key, { msgId: event.msgId });
    return Boolean(earlier);
  }

  /**
   * Takes back the reactions of a user whose event with this id was erased. Those from an archive have no event of their
   * own, so it reads all messages, unless it has done that for a later event. A new account with the same name keeps its later ones.
   */
  async eraseReactions(user: bigint, through: bigint): Promise<void> {
    const key = `erased-${this.group}-${user}`;
    if (((await this.store.get<{ through: bigint }>(key))?.through ?? 0n) >= through) return;
    const copies = (await this.store.values<EventRecord>(this.#key(""))).map(toCopy);
    const later = new Set(
      copies.flatMap(({ event: { sender, msgId, what } }) =>
        sender === user && msgId > through && what.case === "operation" && what.value.kind.case === "reacted"
          ? [`${what.value.target} ${what.value.kind.value.emoji}`]
          : [],
      ),
    );
    for (const copy of copies.filter(({ event }) => event.msgId < through)) {
      const reactions = copy.reactions?.filter(([it, by]) => by !== user || later.has(`${copy.event.msgId} ${it}`));
      if (reactions?.length === copy.reactions?.length) continue;
      await this.#write({ ...copy.event, reactions: this.#count(reactions) }, { ...copy, reactions });
    }
    await this.store.put(key, { through });
  }

  /** Deletes a message. The server must not be able to remove a notice. */
  async delete(id: bigint): Promise<void> {
    const event = await this.get(id);
    const origin = event && this.#originKey(event);
    if (origin) await this.store.delete(origin);
    if (event?.what.case !== "groupChange") await this.store.delete(this.#key(id));
    if (await this.#waiting(id)) await this.store.delete(this.#waitingKey(id));
  }

  /** Deletes everything, including the notices, which hold names. */
  async clear(): Promise<void> {
    for (const prefix of ["notices", "origin", "erased", "event", "waiting"].map((it) => `${it}-${this.group}-`)) {
      const names = await this.store.list(prefix);
      while (names.length > 0)
        await Promise.all(names.splice(-DELETIONS_AT_ONCE).map((name) => this.store.delete(prefix + name)));
    }
  }

  /** The ids of the verified changes of devices, oldest first. */
  async notices(): Promise<bigint[]> {
    const ids: bigint[] = [];
    for (;;) {
      const some = (await this.store.get<bigint[]>(this.#indexKey(ids.length))) ?? [];
      ids.push(...some);
      if (some.length < NOTICES_PER_RECORD) return ids;
    }
  }

  async addNotice(id: bigint): Promise<void> {
    const ids = await this.notices();
    if (ids.includes(id)) return;
    const last = ids.slice(ids.length - (ids.length % NOTICES_PER_RECORD));
    await this.store.put(this.#indexKey(ids.length), [...last, id]);
  }

  /** Stores the edit or reaction in an event, and applies it. One that is not allowed or changes nothing is hidden. */
  async operate(carrier: Event, operation: Operation): Promise<void> {
    const record = await this.#read(operation.target);
    if (record && (record.lastOperation ?? 0n) >= carrier.msgId) return;
    const target = record && fromBinary(EventSchema, record.event);
    await this.#keepForRestore(carrier, operation, target);
    const changed = record && target && this.#apply(record, target, carrier, operation);
    const stored = clone(EventSchema, {
      ...carrier,
      what: changed ? { case: "operation", value: operation } : { case: undefined },
    });
    if (stored.what.case === "operation" && stored.what.value.kind.case === "edited") {
      Object.assign(stored.what.value.kind.value, { content: undefined, mentions: [] });
    }
    await this.put(stored);
    if (!changed) return;
    target.asOfSeq = carrier.inboxSeq;
    await this.#write(target, { ...record, ...changed, lastOperation: carrier.msgId });
  }

  /** Combines an archived message with the server's copy and this device's, and resolves with whether it was lacking. */
  async restore(current: Event, archived: Copy, erasedUsers: ReadonlySet<bigint>): Promise<boolean> {
    const { msgId, what, deleted, hidden, sender } = current;
    if (what.case !== "message" || deleted || hidden) return false;
    if (sender !== archived.event.sender || !isDecrypted(archived.event)) return false;
    const [record, waiting] = [await this.#read(msgId), await this.#waiting(msgId)];
    const local = record && toCopy(record);
    if (local?.event.what.case === "groupChange") return false;
    const isKnown = local && !waiting && isDecrypted(local.event);
    const merged = isKnown ? mergeCopies(local, archived) : archived;
    const copy = { ...merged, reactions: merged.reactions?.filter(([, user]) => !erasedUsers.has(user)) };
    const included = copy.lastOperation ?? 0n;
    if (isKnown && copy.event === local.event && included === (local.lastOperation ?? 0n)) return false;
    const event = { ...current, what: copy.event.what, editedMs: copy.event.editedMs };
    Object.assign(event, { reactions: this.#count(copy.reactions), asOfSeq: local?.event.asOfSeq ?? 0n });
    if (event.what.case === "message") event.what.value.thread = what.value.thread;
    for (const carrier of waiting ?? []) {
      const operation = carrier.what.value as Operation;
      const isNew = operation.kind.case === "edited" ? carrier.tsMs >= event.editedMs : carrier.msgId > included;
      const changed = isNew && !erasedUsers.has(carrier.sender) && this.#apply(copy, event, carrier, operation);
      if (changed) Object.assign(copy, changed, { lastOperation: max(included, carrier.msgId) });
    }
    await this.#write(event, copy);
    if (waiting) await this.store.delete(this.#waitingKey(msgId));
    return !isKnown;
  }

  /** Keeps each user's last edit and reactions for a message that only a restore can bring, and that may lack them. */
  async #keepForRestore(carrier: Event, operation: Operation, target: Event | undefined): Promise<void> {
    const waiting = await this.#waiting(operation.target);
    if (!waiting && (target ? isDecrypted(target) : operation.target > this.since)) return;
    const subject = ({ sender, what }: Event): string => {
      const { kind } = what.value as Operation;
      return `${sender} ${kind.case} ${kind.case === "reacted" ? kind.value.emoji : ""}`;
    };
    const event: Event = { ...carrier, senderName: "", what: { case: "operation", value: operation } };
    const others = (waiting ?? []).filter((it) => subject(it) !== subject(event));
    const isReaction = ({ what }: Event): boolean => (what.value as Operation).kind.case === "reacted";
    if (others.length >= MAX_WAITING_OPERATIONS) others.splice(others.findIndex(isReaction), 1);
    const encoded = [...others, event].map((it) => toBinary(EventSchema, it));
    await this.store.put(this.#waitingKey(operation.target), encoded);
  }

  async #waiting(target: bigint): Promise<Event[] | undefined> {
    return (await this.store.get<Uint8Array[]>(this.#waitingKey(target)))?.map((it) => fromBinary(EventSchema, it));
  }

  /** Changes `target`, and returns the changes of its record. */
  #apply(
    record: EventRecord | Copy,
    target: Event,
    carrier: Event,
    { kind }: Operation,
  ): Partial<EventRecord> | undefined {
    if (target.what.case !== "message") return undefined;
    if (kind.case === "edited") {
      if (carrier.sender !== target.sender) return undefined;
      const [old, now] = [target.what.value.content?.kind, kind.value.content?.kind];
      if (old?.case === "media" && now?.case === "media") {
        // An edit of the caption need not repeat the file's key.
        const { url, secrets } = splitUrl(old.value.url);
        if (secrets && now.value.url === url) now.value.url = joinUrl(url, secrets);
      }
      target.what.value.content = kind.value.content;
      target.what.value.mentions = kind.value.mentions;
      target.editedMs = carrier.tsMs;
      return { lastEdit: carrier.msgId };
    }
    if (kind.case !== "reacted" || !isEmoji(kind.value.emoji)) return undefined;
    const before = record.reactions ?? [];
    const others = before.filter(([emoji, user]) => emoji !== kind.value.emoji || user !== carrier.sender);
    const reactions = kind.value.removed ? others : [...others, [kind.value.emoji, carrier.sender] as const];
    const kinds = new Set(reactions.map(([emoji]) => emoji));
    if (reactions.length === before.length || kinds.size > MAX_EMOJI_PER_MESSAGE) return undefined;
    target.reactions = this.#count(reactions);
    return { reactions };
  }

  #count(reactions: EventRecord["reactions"] = []): Event["reactions"] {
    return [...new Set(reactions.map(([emoji]) => emoji))].map((emoji) => {
      const users = reactions.filter(([it]) => it === emoji).map(([, user]) => user);
      return create(ReactionSchema, { emoji, count: users.length, mine: users.includes(this.me) });
    });
  }

  #read(id: bigint): Promise<EventRecord | undefined> {
    return this.store.get(this.#key(id));
  }

  #write(event: Event, record: Omit<EventRecord, "event">): Promise<void> {
    const [key, value] = [this.#key(event.msgId), { ...record, event: toBinary(EventSchema, event) }];
    return isDecrypted(event) ? this.store.putUnarchived(key, value) : this.store.put(key, value);
  }

  /** The record of the index that holds the notice at this position. */
  #indexKey(position: number): string {
    return `notices-${this.group}-${Math.floor(position / NOTICES_PER_RECORD)}`;
  }

  /** The record that names the message with this sender and client id. */
  #originKey({ sender, what }: Event): string | undefined {
    const id = what.case === "message" ? what.value.clientMsgId : undefined;
    return id?.length === CLIENT_ID_BYTES ? `origin-${this.group}-${sender}-${hex(id)}` : undefined;
  }

  #waitingKey(target: bigint): string {
    return `waiting-${this.group}-${target}`;
  }

  #key(id: bigint | ""): string {
    return `event-${this.group}-${id}`;
  }
}

/** The stored events of one group, or with 0 of all groups, in no order. */
export async function storedEvents(store: Store, group: bigint): Promise<Event[]> {
  const records = await store.values<EventRecord>(group ? `event-${group}-` : "event-");
  return records.map(({ event }) => fromBinary(EventSchema, event));
}

/** The ids of the stored events by group. Both are in ascending order. */
export async function storedIds(store: Store): Promise<Map<bigint, bigint[]>> {
  const pairs = (await store.list("event-")).map((name) => name.split("-").map(BigInt) as [bigint, bigint]);
  const groups = new Map<bigint, bigint[]>();
  for (const [group, id] of pairs.sort((a, b) => Number(a[0] - b[0] || a[1] - b[1]))) {
    if (!groups.get(group)?.push(id)) groups.set(group, [id]);
  }
  return groups;
}

/** The decrypted messages of all groups, in no order. */
export async function storedCopies(store: Store): Promise<Copy[]> {
  return (await store.values<EventRecord>("event-")).map(toCopy).filter(({ event }) => isDecrypted(event));
}

/** Takes the content of the copy with the latest edit, and the reactions of the one with the highest operation. */
export function mergeCopies(one: Copy, other: Copy): Copy {
  const { event, lastEdit } = other.event.editedMs > one.event.editedMs ? other : one;
  const { reactions, lastOperation } = (other.lastOperation ?? 0n) > (one.lastOperation ?? 0n) ? other : one;
  return { event, lastEdit, reactions, lastOperation };
}

function toCopy(record: EventRecord): Copy {
  return { ...record, event: fromBinary(EventSchema, record.event) };
}

function isDecrypted({ what }: Event): boolean {
  return what.case === "message" && what.value.content?.kind.case !== "encrypted";
}

export function isEmoji(text: string): boolean {
  return text !== "" && new TextEncoder().encode(text).length <= MAX_EMOJI_BYTES && !/\p{Cc}/u.test(text);
}
