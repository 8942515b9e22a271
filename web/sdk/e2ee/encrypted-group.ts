/** One encrypted group on this device: its stored record, and the reading of its events from the inbox or the history. */

import { clone, equals } from "@bufbuild/protobuf";
import { Sleepers } from "../backoff.js";
import type { CipherHost } from "../cipher.js";
import type { RevealedEvent } from "../convert.js";
import { ErrorCode, type ChatError } from "../errors.js";
import { expect } from "../frames.js";
import { EventSchema, type Event, type HistoryPage, type Member } from "../gen/chat_pb.js";
import { max, min } from "../ids.js";
import { deviceOf, serverEpoch } from "./conventions.js";
import { newGroupRecord, type GroupRecord } from "./group-record.js";
import type { Identity } from "./identity.js";
import { MlsGroup } from "./mls/group.js";
import { Mutex } from "./mutex.js";
import { Receiver, unreadable } from "./receiver.js";
import { closed, type Store } from "./store.js";
import { Transcript, type Copy } from "./transcript.js";

const PAGE_ENTRIES = 200;
/** How long a message that the group's home has shown may take to reach the inbox. */
const INBOX_LAG_MS = 2_000;

export type StoredGroup = Omit<GroupRecord, "mls"> & { readonly mls?: Uint8Array };

/** What the groups of a device share. */
export interface Context {
  readonly host: CipherHost;
  readonly store: Store;
  readonly identity: Identity;
  /** For each group, the last epoch in which this session has claimed key packages to join it without help. */
  readonly selfJoins: Map<bigint, bigint>;
  /** Gets the outcome of events after the record is stored. */
  processed(group: EncryptedGroup, receiver: Receiver): void;
}

export function groupKey(id: bigint): string {
  return `group-${id}`;
}

export class EncryptedGroup {
  readonly transcript: Transcript;
  /** Each is held across the requests of one commit or one message. Events are processed meanwhile. */
  readonly committing = new Mutex();
  readonly sending = new Mutex();
  readonly #mutex = new Mutex();
  readonly #changes = new Sleepers();
  #record: GroupRecord;
  /** The members, until the next change of the group. */
  #members: Promise<Member[]> | undefined;
  #isStopped = false;

  constructor(
    readonly id: bigint,
    readonly context: Context,
    stored: StoredGroup | undefined,
  ) {
    const { store, identity } = context;
    this.transcript = new Transcript(store, id, identity.user, identity.since);
    this.#record = stored
      ? { ...stored, mls: stored.mls && MlsGroup.decode(stored.mls) }
      : newGroupRecord(identity.since, context.host.history());
  }

  /** The record as it is stored. */
  get record(): Readonly<GroupRecord> {
    return this.#record;
  }

  /** The server's epoch for which this device has keys; 0 without keys. */
  get epoch(): bigint {
    return this.#record.mls ? serverEpoch(this.#record.mls) : 0n;
  }

  /** Changes a copy of the record, which replaces the record once it is stored. Nothing is sent before that. */
  update<Result>(change: (draft: GroupRecord) => Result | Promise<Result>): Promise<Result> {
    return this.#mutex.run(() => this.#update(change));
  }

  /** Processes those of these events that are new, and resolves with what each shows. */
  reveal(events: readonly Event[]): Promise<Event[]> {
    return this.#mutex.run(async () => {
      const entries = events.filter(({ what }) => what.case === "message" || what.case === "groupChange");
      const fresh = entries
        .filter(({ msgId }) => msgId > this.#record.cursor)
        .sort((a, b) => Number(a.msgId - b.msgId));
      const { groupSeq } = this.#record;
      if (fresh.some((event, at) => event.groupSeq !== groupSeq + BigInt(at + 1))) await this.#readHistory();
      await this.#process(fresh);
      // An erasure deletes the messages that were reactions, and their targets can come first in the page.
      const erased = entries.filter((it) => it.deleted && !it.senderName).sort((a, b) => Number(b.msgId - a.msgId));
      for (const { sender, msgId } of erased) await this.transcript.eraseReactions(sender, msgId);
      const shown = [];
      for (const event of events) shown.push(await this.#shown(event));
      return shown;
    });
  }

  /**
   * What each of these messages from the group's home shows. The home can be ahead of the inbox, so processing them
   * here would move the cursor past the events between them.
   */
  async lookUp(events: readonly Event[]): Promise<Event[]> {
    const isProcessed = (): boolean => events.every(({ msgId }) => msgId <= this.#record.cursor);
    if (!isProcessed()) await this.catchUp();
    await this.until(isProcessed, INBOX_LAG_MS);
    const shown = async (event: Event): Promise<Event> => {
      // The device has stored every message of its inbox since it was set up. The home also has those that a block dropped.
      const isExpected = !event.deleted && !event.hidden && event.msgId > this.context.identity.since;
      const isDropped = isExpected && !(await this.transcript.get(event.msgId));
      return isDropped ? { ...event, what: { case: undefined } } : this.#shown(event);
    };
    return this.#mutex.run(() => Promise.all(events.map(shown)));
  }

  /** Drops the keys and the messages of a deleted group. The record stays, so that the id can never pass as plain. */
  erase(): Promise<void> {
    return this.update(async (draft) => {
      await this.transcript.clear();
      Object.assign(draft, { mls: undefined, lacks: 0n, outgoing: [], commits: [] });
    });
  }

  /** Deletes events that the server no longer has. A notice stays without its names, which may be an erased user's. */
  forget(ids: readonly bigint[]): Promise<void> {
    return this.#mutex.run(async () => {
      for (const id of ids) {
        const event = await this.transcript.get(id);
        if (event?.what.case === "groupChange") await this.transcript.put(withNamesOf(event, undefined));
        else await this.transcript.delete(id);
      }
    });
  }

  /** Stores those archived messages that the server's history has, and resolves with how many this device lacked. */
  async restore(copies: ReadonlyMap<bigint, Copy>): Promise<number> {
    // A message that is processed after its restore would be stored as unreadable again.
    await this.catchUp();
    const first = [...copies.keys()].reduce(min);
    // An erasure deletes the messages that were reactions. Reading backwards finds them before their targets.
    const erased = new Set<bigint>();
    let count = 0;
    for (let before = 0n, more = true; more; more &&= before > first) {
      // The page is read under the lock, so a deletion that it lacks is applied after it.
      ({ next: before, more } = await this.update(async (draft) => {
        const page = await this.page("before", before);
        for (const event of page.events) {
          if (event.deleted && !event.senderName) erased.add(event.sender);
          const copy = event.conversation === this.id && copies.get(event.msgId);
          if (!copy || !(await this.transcript.restore(event, copy, erased))) continue;
          draft.lastShown = max(draft.lastShown, event.msgId);
          count++;
        }
        return page;
      }));
    }
    return count;
  }

  /** Adds the verified device notices that the server has left out of a page that was read from this message id. */
  async completePage(page: HistoryPage, direction: "before" | "after", from: bigint): Promise<void> {
    const isInPage = (id: bigint): boolean =>
      direction === "after"
        ? id > from && (!page.more || id <= page.next)
        : (from === 0n || id < from) && (!page.more || id >= page.next);
    for (const id of (await this.transcript.notices()).filter(isInPage)) {
      const notice = !page.events.some(({ msgId }) => msgId === id) && (await this.transcript.get(id));
      // Without the server's copy, it is unknown whether the names belong to erased users.
      if (notice) page.events.push(withNamesOf(notice, undefined));
    }
    page.events.sort((a, b) => Number(direction === "after" ? a.msgId - b.msgId : b.msgId - a.msgId));
  }

  /** The id of the oldest event that retention has left in the user's history, or undefined if there is none. */
  async oldestEvent(): Promise<bigint | undefined> {
    const { events, more } = await this.page("after", 0n, 1);
    return events[0]?.msgId ?? (more ? 0n : undefined);
  }

  /** The members who have no device in this epoch, and so cannot read its messages. */
  async membersWithoutDevice(): Promise<Member[]> {
    const readers = new Set(this.#record.leaves.map((leaf) => deviceOf(leaf).user));
    this.#members ??= this.readMembers().catch((error: ChatError) => {
      this.#members = undefined;
      // A former member may still learn that a message was accepted.
      if (error.code !== ErrorCode.NOT_MEMBER) throw error;
      return [];
    });
    return (await this.#members).filter(({ user }) => !readers.has(user));
  }

  async readMembers(): Promise<Member[]> {
    const members: Member[] = [];
    for (let cursor: Uint8Array | undefined, more = true; more;) {
      const value = { group: this.id, cursor, limit: PAGE_ENTRIES };
      const page = expect(await this.context.host.request({ case: "members", value }), "membersPage");
      members.push(...page.members);
      ({ next: cursor, more } = page);
    }
    return members;
  }

  /** Processes the events that are in the inbox but have not been pushed yet. */
  catchUp(): Promise<void> {
    return this.#mutex.run(() => this.#readHistory());
  }

  /** Resolves with whether the condition became true in time. It is tested after each change of the record. */
  async until(condition: () => boolean, timeoutMs: number): Promise<boolean> {
    for (const deadline = Date.now() + timeoutMs; !condition(); await this.#changes.sleep(deadline - Date.now())) {
      if (this.#isStopped) throw closed();
      if (Date.now() >= deadline) return false;
    }
    return true;
  }

  stop(): void {
    this.#isStopped = true;
    this.#changes.wake();
  }

  async #update<Result>(change: (draft: GroupRecord) => Result | Promise<Result>): Promise<Result> {
    const draft = { ...this.#record };
    const result = await change(draft);
    const [{ store }, key, stored] = [this.context, groupKey(this.id), { ...draft, mls: draft.mls?.encode() }];
    await (draft.outgoing.length > 0 ? store.putUnarchived(key, stored) : store.put(key, stored));
    this.#record = draft;
    this.#changes.wake();
    return result;
  }

  async #readHistory(): Promise<void> {
    for (let after = this.#record.cursor, more = true; more;) {
      const page = await this.page("after", after);
      await this.#process(page.events);
      ({ next: after, more } = page);
    }
  }

  async page(direction: "before" | "after", id: bigint, limit = PAGE_ENTRIES): Promise<HistoryPage> {
    const value = { conversation: this.id, from: { case: direction, value: id }, limit };
    return expect(await this.context.host.request({ case: "history", value }), "historyPage");
  }

  async #process(events: readonly Event[]): Promise<void> {
    const fresh = events.filter(({ conversation, msgId }) => conversation === this.id && msgId > this.#record.cursor);
    if (fresh.length === 0) return;
    const receiver = await this.#update(async (draft) => {
      const receiver = new Receiver(draft, this.context.identity, this.transcript);
      for (const event of fresh) await receiver.process(event);
      if (receiver.hasChange) this.#members = undefined;
      return receiver;
    });
    this.context.processed(this, receiver);
  }

  async #shown(event: Event): Promise<Event> {
    const { what, msgId, inboxSeq } = event;
    const stored = await this.transcript.get(msgId);
    if (stored?.what.case === "groupChange") {
      const notice = what.case === "groupChange" ? withNamesOf(stored, event) : stored;
      if (!equals(EventSchema, notice, stored)) await this.transcript.put(notice);
      return { ...notice, inboxSeq };
    }
    if (what.case === "operation") {
      if (what.value.kind.case === "deleted") await this.transcript.delete(what.value.target);
    } else if (event.deleted || event.hidden) {
      await this.transcript.delete(msgId);
    } else if (stored) {
      // An earlier version of the SDK has stored replies without their thread.
      if (stored.what.case === "message" && what.case === "message") stored.what.value.thread = what.value.thread;
      return asDecrypted({ ...stored, inboxSeq });
    }
    return unreadable(event);
  }
}

/** Marks an event for the views, which hide a blocked user only in plain groups. */
export function asDecrypted(event: Event): RevealedEvent {
  return { ...event, isDecrypted: true };
}

/** A stored notice without the names or picture that the server's copy lacks, because an erasure has removed them. */
function withNamesOf(stored: Event, current: Event | undefined): Event {
  const notice = clone(EventSchema, stored);
  const change = current?.what.case === "groupChange" ? current.what.value : undefined;
  if (!current?.senderName) notice.senderName = "";
  if (notice.what.case !== "groupChange") return notice;
  if (!change?.name) notice.what.value.name = "";
  if (change?.avatarUrl === undefined) notice.what.value.avatarUrl = undefined;
  const named = new Set(change?.members.filter(({ name }) => name).map(({ user }) => user));
  for (const member of notice.what.value.members) if (!named.has(member.user)) member.name = "";
  return notice;
}
