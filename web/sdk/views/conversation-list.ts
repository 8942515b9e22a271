/** A live view of the user's conversations, with their last entries, unread counts, marks and flags. */

import { toEntry } from "../convert.js";
import type * as wire from "../gen/chat_pb.js";
import { isGroup, max } from "../ids.js";
import type { Conversation, EditEvent, Entry, Flags, Operation, Receipt } from "../types.js";
import type { ViewCache } from "./cache.js";
import { applyOperation } from "./operations.js";
import { RefreshedView } from "./refreshed-view.js";
import type { ViewSource } from "./view.js";

const PAGE_ENTRIES = 100;
/** The server counts no more mentions than this (R140). */
const MAX_MENTIONS = 100;

type Writable<T> = { -readonly [Key in keyof T]: T[Key] };

interface Row extends Writable<Omit<Conversation, keyof Flags>> {
  mentions: number;
  /** The `inboxSeq`, or in a channel the `groupSeq`, up to which the row includes every entry. */
  asOf: bigint;
  /** On a ranked page, the id that sorts the row to its place. The next message removes it. */
  place?: bigint | undefined;
  /** The newest message from others, if it is known. */
  newestIncoming: bigint | undefined;
}

export class ConversationList extends RefreshedView {
  /** Whether `loadMore` can add more. */
  hasMore = false;
  /** Whether the app's ranking model has ordered the list. */
  isRanked = false;
  #rows = new Map<bigint, Row>();
  #items: readonly Conversation[] | undefined;
  #wanted = PAGE_ENTRIES;
  /** The `inboxSeq` up to which the last read has seen every event. */
  #head = 0n;
  /** Changes that arrived during a read. They are applied to its result, which may or may not include them. */
  #replay: (() => void)[] | undefined;

  /** @internal */
  constructor(
    client: ViewSource,
    private readonly pinned: () => bigint[],
    private ranked: boolean,
    private readonly cache?: ViewCache,
  ) {
    super(client);
    this.follow("message", (message) => this.#apply(() => this.#entry(message)));
    this.follow("group", (notice) => this.#apply(() => this.#entry(notice)));
    this.follow("edit", (edit) => this.#apply(() => this.#edit(edit)));
    this.follow("receipt", (receipt) => this.#apply(() => this.#receipt(receipt)));
    this.follow("delete", (deletion) => this.#apply(() => this.#delete(deletion)));
    for (const name of ["gap", "restored"] as const) this.follow(name, () => void this.refresh());
    this.follow("status", ({ status }) => {
      if (status === "online" && (this.error || this.isCached)) void this.refresh();
      if (status === "offline") void this.#showCopy();
    });
    this.follow("accountData", ({ conversation, key, value }) => {
      if (key === "pinned" && value && this.hasMore && !this.#rows.has(conversation)) void this.refresh();
      this.changed();
    });
    if (cache) this.on("change", () => this.loaded && !this.isCached && cache.saveList(this.items));
    void this.refresh();
    void this.#showCopy();
  }

  /** Pinned conversations first, and otherwise the most recent or highest ranked. Archived ones are included. */
  get items(): readonly Conversation[] {
    return (this.#items ??= [...this.#rows.values()]
      .sort((a, b) => Number((b.place ?? b.last?.id ?? 0n) - (a.place ?? a.last?.id ?? 0n)))
      .map(({ id, kind, encrypted, name, last, unread, mentions, seenUpTo, peerDeliveredUpTo, peerSeenUpTo }) => {
        const marks = { seenUpTo, peerDeliveredUpTo, peerSeenUpTo };
        return { id, kind, encrypted, name, last, unread, mentions, ...marks, ...this.client.flags(id) };
      })
      .sort((a, b) => Number(b.pinned) - Number(a.pinned)));
  }

  /** Loads 100 more conversations. It never rejects, and sets `error` instead. */
  loadMore(): Promise<void> {
    this.#wanted = this.#rows.size + PAGE_ENTRIES;
    return this.refresh();
  }

  /** Reads the list again, ranked or newest first. It never rejects, and sets `error` instead. */
  setRanked(ranked: boolean): Promise<void> {
    this.ranked = ranked;
    return this.refresh();
  }

  protected override changed(): void {
    if (!this.isCached) this.#items = undefined;
    super.changed();
  }

  async #showCopy(): Promise<void> {
    const items = this.client.status === "offline" && !this.loaded && (await this.cache?.list());
    if (!items || this.loaded) return;
    for (const { kind, name, id } of items) if (kind === "direct") this.client.learnName(name, id);
    this.#items = items.map((it) => ({ mentions: 0, ...it }));
    this.loaded = this.isCached = true;
    this.changed();
  }

  #apply(change: () => void): void {
    this.#replay?.push(change);
    change();
    this.changed();
  }

  protected async read(): Promise<void> {
    const replay: (() => void)[] = (this.#replay = []);
    try {
      [this.#rows, this.#head] = await this.#readRows();
    } finally {
      this.#replay = undefined;
      for (const change of replay) change();
    }
  }

  async #readRows(): Promise<[Map<bigint, Row>, bigint]> {
    let head: bigint | undefined;
    const rows = new Map<bigint, Row>();
    let cursor: Uint8Array | undefined;
    const isFirst = !this.loaded;
    do {
      if (isFirst && cursor && !this.isCached) this.#showPart(rows);
      const limit = rows.size < this.#wanted ? Math.min(this.#wanted - rows.size, PAGE_ENTRIES) : PAGE_ENTRIES;
      const value = { cursor, limit, ranked: this.ranked };
      const page = await this.client.request({ case: "conversations", value }, "conversationsPage");
      for (const it of page.conversations) rows.set(it.conversation, this.#toRow(it, page.inboxHead));
      if (!cursor && (this.isRanked = page.ranked)) {
        // The rows swap the ids by which they are sorted, so later pages and new messages still fit in.
        const ids = [...rows.values()].map((row) => row.last?.id ?? 0n).sort((a, b) => Number(b - a));
        for (const row of rows.values()) row.place = ids.shift();
      }
      head ??= page.inboxHead;
      cursor = page.next;
      this.hasMore = page.more;
    } while (this.hasMore && (rows.size < this.#wanted || this.pinned().some((id) => !rows.has(id))));
    return [rows, head];
  }

  /** Shows the first rows while a slow link carries the others. It copies them, because the changes are replayed again. */
  #showPart(rows: Map<bigint, Row>): void {
    this.#rows = new Map([...rows].map(([id, row]) => [id, { ...row }]));
    for (const change of this.#replay ?? []) change();
    this.loaded = true;
    this.changed();
  }

  #toRow(from: wire.Conversation, inboxHead: bigint): Row {
    const { conversation: id, name, channel, seenUpTo, peerDeliveredUpTo, peerSeenUpTo } = from;
    if (!isGroup(id)) this.client.learnName(name, id);
    const last = from.lastEvent && toEntry(from.lastEvent, this.client.me?.id ?? 0n);
    return {
      ...{ id, name, last, seenUpTo, peerDeliveredUpTo, peerSeenUpTo },
      kind: channel ? "channel" : isGroup(id) ? "group" : "direct",
      encrypted: from.encrypted,
      unread: Number(from.unread),
      mentions: from.mentions,
      asOf: channel ? from.groupSeq : inboxHead,
      newestIncoming: last?.kind === "message" && !last.mine ? last.id : undefined,
    };
  }

  #entry(entry: Entry): void {
    if (entry.kind === "notice" && entry.deleted) {
      // A group that the list has read after its deletion was created again.
      if (entry.inboxSeq > 0n && entry.inboxSeq <= this.#head) return;
      this.#items = this.#items?.filter(({ id }) => id !== entry.conversation);
      return void this.#rows.delete(entry.conversation);
    }
    const row = this.#rows.get(entry.conversation);
    if (!row) return this.#refreshAfter(entry.inboxSeq);
    const sequence = row.kind === "channel" ? entry.groupSeq : entry.inboxSeq;
    // A change of devices can be ahead of the inbox, and the erasure of a member takes the name of a one-to-one group.
    const isDeparture = entry.kind === "notice" && (entry.change === "left" || entry.change === "removed");
    if (row.encrypted && (sequence === 0n || isDeparture)) void this.refresh();
    if (sequence <= row.asOf) return;
    row.asOf = sequence;
    if (entry.id > (row.last?.id ?? 0n)) [row.last, row.place] = [entry, undefined];
    if (entry.kind === "notice") {
      row.name = entry.name || row.name;
    } else if (!entry.mine) {
      // An imported message can be older than those that the row has counted (R130).
      if (entry.id >= (row.newestIncoming ?? row.last?.id ?? 0n)) row.newestIncoming = entry.id;
      if (entry.id <= row.seenUpTo || entry.deleted) return;
      row.unread++;
      if (this.#mentionsMe(row, entry)) row.mentions = Math.min(row.mentions + 1, MAX_MENTIONS);
    }
  }

  /** Reads the list again, unless it already covers this event of a backlog. A read that is under way replays the call. */
  #refreshAfter(inboxSeq: bigint): void {
    if (!this.#replay && (inboxSeq === 0n || inboxSeq > this.#head)) void this.refresh();
  }

  /** Only the server knows whether a deleted message was unread, and which message came before it. */
  #delete({ conversation, sequence }: Operation): void {
    const row = this.#rows.get(conversation);
    // A deletion cannot move a conversation up into the loaded rows.
    if (row) this.#refreshAfter(row.kind === "channel" || row.encrypted ? 0n : sequence);
  }

  #edit(edit: EditEvent): void {
    const row = this.#rows.get(edit.conversation);
    if (row?.last?.kind === "message" && row.last.id === edit.messageId) row.last = applyOperation(row.last, edit);
    // Only the server knows whether the earlier version has mentioned the user.
    const isUnread = row && !edit.mine && edit.messageId > row.seenUpTo && edit.sequence > row.asOf;
    if (isUnread && (row.mentions > 0 || this.#mentionsMe(row, edit))) void this.refresh();
  }

  /** Whether the server counts a mention in this message, which it cannot do in an encrypted one. */
  #mentionsMe(row: Row, { mentions }: Pick<EditEvent, "mentions">): boolean {
    const { me } = this.client;
    return !row.encrypted && me !== undefined && me.capabilities.includes("mentions") && mentions.includes(me.id);
  }

  #receipt({ conversation, user, deliveredUpTo, seenUpTo }: Receipt): void {
    const row = this.#rows.get(conversation);
    if (!row) return;
    if (user === this.client.me?.id) {
      if (seenUpTo < row.seenUpTo || seenUpTo === 0n) return;
      row.seenUpTo = seenUpTo;
      if (seenUpTo >= (row.newestIncoming ?? row.last?.id ?? 0n)) row.unread = row.mentions = 0;
      // Only the server can count what remains.
      else if (row.unread > 0) void this.refresh();
    } else if (row.kind === "direct") {
      row.peerDeliveredUpTo = max(row.peerDeliveredUpTo, deliveredUpTo);
      row.peerSeenUpTo = max(row.peerSeenUpTo, seenUpTo);
    }
  }
}
