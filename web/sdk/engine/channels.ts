/** Turns channels, which the server only announces with GROUP_HEAD, into a stream of events like that of the inbox. */

import { ChatError, ErrorCode } from "../errors.js";
import { expect, type Body, type BodyInit } from "../frames.js";
import { GroupChange_Kind, type Event, type GroupHead } from "../gen/chat_pb.js";
import { max } from "../ids.js";
import type { Device } from "./device.js";

const PAGE_ENTRIES = 200;

export class Channels {
  /** The last `group_seq` that was read from each channel of the user. */
  readonly #cursors: Map<bigint, bigint>;
  /** The channels that are being read, and whether to read again afterwards. */
  readonly #reading = new Map<bigint, boolean>();
  /** The first head of each channel during the listing, whose pages miss a channel that moves up between them. */
  readonly #earlyHeads = new Map<bigint, bigint>();
  #isListed: boolean;

  constructor(
    private readonly device: Device,
    private readonly publish: (events: readonly Event[]) => void,
    private readonly request: (body: BodyInit) => Promise<Body>,
    /** The server must not be able to pass its own events off as those of an encrypted group. */
    private readonly isEncrypted: (group: bigint) => Promise<boolean>,
  ) {
    this.#cursors = new Map(device.record.channels);
    this.#isListed = device.record.channels !== undefined;
  }

  /** Finds the user's channels, on a new device or after a gap. Later joins arrive in the inbox. */
  async list(fromStart: boolean): Promise<void> {
    if (this.#isListed) return;
    for (let cursor: Uint8Array | undefined; !this.#isListed;) {
      const value = { cursor, limit: PAGE_ENTRIES, channelsOnly: true };
      const page = expect(await this.request({ case: "conversations", value }), "conversationsPage");
      for (const { conversation, channel, groupSeq } of page.conversations) {
        if (channel && !this.#cursors.has(conversation)) this.#cursors.set(conversation, fromStart ? 0n : groupSeq);
      }
      cursor = page.next;
      this.#isListed = !page.more;
    }
    for (const [channel, head] of this.#earlyHeads) {
      if (!this.#cursors.has(channel)) this.#cursors.set(channel, fromStart ? 0n : head);
    }
    this.#earlyHeads.clear();
    this.#save();
    // Heads that arrived before a channel was listed have caused no read.
    for (const channel of this.#cursors.keys()) void this.read(channel);
  }

  /** Forgets all positions, because the cluster's history may have changed. */
  reset(): void {
    this.#cursors.clear();
    this.#earlyHeads.clear();
    this.#isListed = false;
    this.#save();
  }

  /** Takes the head's events as far as they continue the cursor, and reads the rest. */
  async head({ group, groupSeq, events }: GroupHead): Promise<void> {
    if (await this.isEncrypted(group)) return;
    if (!this.#isListed && !this.#earlyHeads.has(group)) this.#earlyHeads.set(group, groupSeq);
    const known = this.#cursors.get(group);
    if (known === undefined) return;
    const fresh = events.filter((event) => event.conversation === group && event.groupSeq > known);
    if (fresh.length > 0 && fresh.every((event, at) => event.groupSeq === known + BigInt(at + 1))) {
      this.#cursors.set(group, known + BigInt(fresh.length));
      this.publish(fresh);
      this.#save("saveSoon");
    }
    void this.read(group, groupSeq);
  }

  /** Notices the user's own joins and leaves among the events of the inbox. */
  observe({ what, conversation, groupSeq }: Event): void {
    if (what.case !== "groupChange" || !what.value.channel) return;
    const { kind } = what.value;
    if (kind === GroupChange_Kind.LEFT || kind === GroupChange_Kind.REMOVED) {
      this.#cursors.delete(conversation);
    } else if (!this.#cursors.has(conversation)) {
      this.#cursors.set(conversation, groupSeq);
      void this.read(conversation);
    }
    this.#save();
  }

  /** Reads a channel to its end, unless it has been read up to `head`. Other conversations are ignored. */
  async read(channel: bigint, head?: bigint): Promise<void> {
    const known = this.#cursors.get(channel);
    if (known === undefined || (head !== undefined && head <= known)) return;
    const isReading = this.#reading.has(channel);
    this.#reading.set(channel, true);
    if (isReading) return;
    try {
      while (this.#reading.get(channel)) {
        this.#reading.set(channel, false);
        if (await this.#readPage(channel)) this.#reading.set(channel, true);
      }
    } catch (error) {
      // After any other error, the next head or reconnect starts another read.
      if (error instanceof ChatError && error.code === ErrorCode.NOT_MEMBER) this.#cursors.delete(channel);
    }
    this.#reading.delete(channel);
  }

  /** Resolves with whether there is more. */
  async #readPage(conversation: bigint): Promise<boolean> {
    const after = this.#cursors.get(conversation);
    if (after === undefined) return false;
    const value = { conversation, from: { case: "afterSeq", value: after }, limit: PAGE_ENTRIES } as const;
    const { events, more, next } = expect(await this.request({ case: "history", value }), "historyPage");
    if (await this.isEncrypted(conversation)) return false;
    if (this.#cursors.get(conversation) !== after) return true;
    this.#cursors.set(conversation, max(after, max(next, events.at(-1)?.groupSeq ?? 0n)));
    if (events.length > 0) {
      this.publish(events.filter((event) => event.conversation === conversation));
      this.#save();
    }
    return more;
  }

  #save(how: "save" | "saveSoon" = "save"): void {
    this.device.record.channels = this.#isListed ? [...this.#cursors] : undefined;
    void this.device[how]();
  }
}
