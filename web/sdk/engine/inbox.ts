/** Follows the user's inbox: the cursor, duplicates, acknowledgements and read marks (R21 to R23, R45 to R53). */

import type { Event, Gap, Receipt, Welcome } from "../gen/chat_pb.js";
import { max } from "../ids.js";
import type { Device } from "./device.js";
import type { Session } from "./session.js";

export class Inbox {
  #session: Session | undefined;
  #welcome: Welcome | undefined;
  /** The highest event that this session has acknowledged. */
  #acknowledged = 0n;
  /** Whether this session is known to continue the stored cursor. */
  #isResumed = false;
  /** Conversations whose unconfirmed mark was sent on an earlier session or on this one. */
  readonly #sentMarks = new Set<bigint>();

  constructor(
    private readonly device: Device,
    private readonly publish: (events: readonly Event[]) => void,
  ) {}

  /** Whether events from before this session are still to come. */
  get isBehind(): boolean {
    return (this.device.record.cursor?.inboxSeq ?? 0n) < (this.#welcome?.inboxHead ?? 0n);
  }

  /** See `CipherHost.history`. */
  get history(): string | undefined {
    const { cursor, restores = 0 } = this.device.record;
    return this.#isResumed ? `${cursor?.generation} ${restores}` : undefined;
  }

  welcomed(session: Session, welcome: Welcome): void {
    const { record } = this.device;
    const { inboxHead, marksVersion, generation, highestId } = welcome;
    this.#session = session;
    this.#welcome = welcome;
    this.#acknowledged = 0n;
    this.#isResumed = !record.cursor;
    record.cursor ??= { inboxSeq: inboxHead, marksVersion, generation, highestId };
    record.cursor.generation ||= generation;
  }

  /** Repeats the last ACK and the unconfirmed marks. A mark that moves nothing is never confirmed, so once is enough. */
  resumed(from: bigint): void {
    this.#isResumed = true;
    this.#acknowledge(from);
    const { record } = this.device;
    if (record.cursor) record.cursor.highestId = this.#welcome?.highestId ?? 0n;
    const marks = record.marks;
    record.marks = marks.filter(([conversation]) => !this.#sentMarks.delete(conversation));
    for (const [conversation, seenUpTo] of marks)
      this.#session?.signal({ case: "mark", value: { conversation, seenUpTo } });
    for (const [conversation] of record.marks) this.#sentMarks.add(conversation);
  }

  gap({ oldest, head }: Gap): void {
    if (!this.#welcome) return;
    const { marksVersion, generation } = this.#welcome;
    // A later GAP skips events that WELCOME does not cover.
    const highestId = this.#isResumed ? 0n : this.#welcome.highestId;
    const { record } = this.device;
    // Retention explains a gap only if it has deleted the next event.
    if (oldest <= (record.cursor?.inboxSeq ?? 0n) + 1n) record.restores = (record.restores ?? 0) + 1;
    record.cursor = { inboxSeq: head, marksVersion, generation, highestId };
    record.marks = [];
    this.#isResumed = true;
    void this.device.save();
  }

  /** Hands new events to the clients, stores the cursor, and only then acknowledges them. Returns the new events. */
  events(events: readonly Event[]): Event[] {
    const { cursor } = this.device.record;
    const session = this.#session;
    if (!cursor || !session) return [];
    const fresh = events.filter((event) => event.inboxSeq > cursor.inboxSeq);
    if (fresh.length > 0) this.publish(fresh);
    for (const { msgId } of fresh) cursor.highestId &&= max(cursor.highestId, msgId);
    const upTo = (cursor.inboxSeq = fresh.at(-1)?.inboxSeq ?? cursor.inboxSeq);
    void this.device.save().then((isStored) => {
      if (session !== this.#session) return;
      // A GAP replaces the cursor object.
      if (isStored && fresh.length > 0 && cursor === this.device.record.cursor) this.#acknowledge(upTo);
      session.stored(events.length);
    });
    return fresh;
  }

  receipt({ fromVersion, toVersion, conversation, user, seenUpTo }: Receipt): void {
    const { record } = this.device;
    // Receipts of followed groups have no versions.
    if (toVersion === 0n) return;
    if (record.cursor?.marksVersion === fromVersion) record.cursor.marksVersion = toVersion;
    if (user === this.#welcome?.user) {
      record.marks = record.marks.filter(([marked, upTo]) => marked !== conversation || upTo > seenUpTo);
    }
    void this.device.save();
  }

  mark(conversation: bigint, upTo: bigint, isOnline: boolean): void {
    const { record } = this.device;
    const marks = new Map(record.marks);
    const seenUpTo = max(marks.get(conversation) ?? 0n, upTo);
    record.marks = [...marks.set(conversation, seenUpTo)];
    void this.device.save();
    if (isOnline) {
      this.#session?.signal({ case: "mark", value: { conversation, seenUpTo } });
      this.#sentMarks.add(conversation);
    } else {
      this.#sentMarks.delete(conversation);
    }
  }

  #acknowledge(inboxSeq: bigint): void {
    if (inboxSeq <= this.#acknowledged) return;
    this.#acknowledged = inboxSeq;
    this.#session?.signal({ case: "ack", value: { inboxSeq } });
  }
}
