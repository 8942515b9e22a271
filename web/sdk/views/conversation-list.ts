/** A live view of the user's conversations, with their last entries, unread counts, marks and flags. */

import { toEntry } from "../convert.js";
import type * as wire from "../gen/chat_pb.js";
import { isGroup, max, toId } from "../ids.js";
import type { Conversation, EditEvent, Entry, Flags, Id, Operation, Receipt } from "../types.js";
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
  /** How many rows the pages should bring, and how many they have brought. */
  #wanted = PAGE_ENTRIES;
  #paged = 0;
  /** Where the next page begins. It is unset until the first one has arrived. */
  #cursor: Uint8Array | undefined;
  /** Whether the next read begins again at the first page. */
  #isOutdated = false;
  /** The rows from before such a read that no page has brought again. */
  #unconfirmed = new Set<bigint>();
  /** The conversations that the next read asks for by their ids. */
  readonly #stale = new Set<bigint>();
  /** The conversations that `get` was asked for, each with whether the server has answered. */
  readonly #requested = new Map<bigint, boolean>();
  /** The `inboxSeq` up to which the first page has seen every event. */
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
    // In an encrypted group these are messages to the server, which move the row above the cursor.
    for (const name of ["edit", "reaction"] as const)
      this.follow(name, ({ conversation: id }) => {
        const isMissing = (): boolean => !this.#rows.has(id) || this.#unconfirmed.has(id);
        if (isGroup(id) && isMissing()) this.#apply(() => isMissing() && this.#expire(id));
      });
    for (const name of ["gap", "restored"] as const) this.follow(name, () => void this.#reload());
    this.follow("status", ({ status }) => {
      if (status === "online" && (this.error || this.isCached)) void this.refresh();
      if (status === "offline") void this.#showCopy();
    });
    this.follow("blocks", () => this.changed());
    this.follow("accountData", ({ conversation, key, value }) => {
      if (key === "pinned" && value && this.hasMore && !this.#rows.has(conversation)) this.#expire(conversation);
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
      .map((row) => toConversation(this.client, row))
      .sort((a, b) => Number(b.pinned) - Number(a.pinned)));
  }

  /**
   * Any conversation, which the list has from then on. It is undefined while it is being fetched, and null if the user
   * does not have it.
   */
  get(conversation: Id): Conversation | null | undefined {
    const id = toId(conversation);
    const item = this.items.find((it) => it.id === id);
    if (!this.#requested.has(id)) {
      const isKnown = this.#rows.has(id) && !this.#unconfirmed.has(id);
      this.#requested.set(id, isKnown);
      if (!isKnown) void this.refresh();
    }
    return item ?? (this.#requested.get(id) ? null : undefined);
  }

  /** Loads 100 more conversations. It never rejects, and sets `error` instead. */
  loadMore(): Promise<void> {
    this.#wanted = Math.max(this.#wanted, this.#paged + PAGE_ENTRIES);
    return this.refresh();
  }

  /** Loads all remaining conversations, page by page. It never rejects, and sets `error` instead. */
  loadAll(): Promise<void> {
    this.#wanted = Infinity;
    return this.refresh();
  }

  /** Reads the list again, ranked or newest first. It never rejects, and sets `error` instead. */
  setRanked(ranked: boolean): Promise<void> {
    this.ranked = ranked;
    return this.#reload();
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

  #reload(): Promise<void> {
    this.#isOutdated = true;
    return this.refresh();
  }

  protected async read(): Promise<void> {
    // An older server cannot list single conversations.
    if (this.#isOutdated || (this.#stale.size > 0 && !hasLookups(this.client))) {
      [this.#isOutdated, this.#cursor, this.#paged] = [false, undefined, 0];
      this.#unconfirmed = new Set(this.#rows.keys());
      this.#stale.clear();
      for (const id of this.#requested.keys()) this.#requested.set(id, false);
    }
    const isFromStart = !this.#cursor || this.error !== undefined;
    const missing = (): bigint[] =>
      [
        ...(isFromStart ? this.pinned() : []),
        ...[...this.#requested].flatMap(([id, isDone]) => (isDone ? [] : id)),
      ].filter((id) => !this.#rows.has(id) || this.#unconfirmed.has(id));
    const wantsMore = (): boolean => this.#paged < this.#wanted || (!hasLookups(this.client) && missing().length > 0);
    while (!this.isClosed && (!this.#cursor || (this.hasMore && wantsMore()))) await this.#readPage();
    if (this.hasMore) for (const id of missing()) this.#stale.add(id);
    const requested = [...this.#requested.keys()];
    for (const ids = [...this.#stale]; ids.length > 0 && hasLookups(this.client);)
      await this.#readOnly(ids.splice(0, PAGE_ENTRIES));
    for (const id of this.#unconfirmed) this.#rows.delete(id);
    this.#unconfirmed.clear();
    for (const id of requested) this.#requested.set(id, true);
  }

  async #readPage(): Promise<void> {
    const left = this.#wanted - this.#paged;
    const limit = left > 0 ? Math.min(left, PAGE_ENTRIES) : PAGE_ENTRIES;
    await this.#request({ cursor: this.#cursor, limit, ranked: this.ranked }, (page, rows) => {
      if (!this.#cursor) [this.#head, this.isRanked] = [page.inboxHead, page.ranked];
      // The rows of a ranked page swap the ids by which they are sorted, so later pages and new messages still fit in.
      const ids = page.ranked ? rows.map((row) => row.last?.id ?? 0n).sort((a, b) => Number(b - a)) : [];
      for (const row of rows) row.place = ids.shift();
      [this.#cursor, this.hasMore, this.loaded] = [page.next, page.more, true];
      this.#paged += rows.length;
    });
  }

  async #readOnly(only: bigint[]): Promise<void> {
    const absent = new Set(only);
    for (const id of only) this.#stale.delete(id);
    try {
      for (let cursor: Uint8Array | undefined, more = true; more;) {
        await this.#request({ only, cursor, limit: only.length }, (page, rows) => {
          for (const row of rows) {
            const old = this.#rows.get(row.id);
            if (old?.last?.id === row.last?.id) row.place = old?.place;
            absent.delete(row.id);
          }
          ({ next: cursor, more } = page);
          if (!more) for (const id of absent) if (!this.#stale.has(id)) this.#rows.delete(id);
        });
      }
    } catch (error) {
      for (const id of only) this.#stale.add(id);
      throw error;
    }
  }

  /** Reads rows, and lets `prepare` see them before they replace the present ones. */
  async #request(
    value: Partial<Omit<wire.ConversationsGet, "$typeName">>,
    prepare: (page: wire.ConversationsPage, rows: Row[]) => void,
  ): Promise<void> {
    const replay: (() => void)[] = (this.#replay = []);
    try {
      const page = await this.client.request({ case: "conversations", value }, "conversationsPage");
      const rows = page.conversations.map((it) => toRow(this.client, it, page.inboxHead));
      prepare(page, rows);
      for (const row of rows) {
        this.#rows.set(row.id, row);
        this.#unconfirmed.delete(row.id);
      }
    } finally {
      this.#replay = undefined;
      for (const change of replay) change();
      this.changed();
    }
  }

  #entry(entry: Entry): void {
    if (entry.kind === "notice" && entry.deleted) {
      // A group that the list has read after its deletion was created again.
      if (entry.inboxSeq > 0n && entry.inboxSeq <= this.#head) return;
      this.#items = this.#items?.filter(({ id }) => id !== entry.conversation);
      return void this.#rows.delete(entry.conversation);
    }
    const row = this.#rows.get(entry.conversation);
    if (!row || this.#unconfirmed.has(row.id)) this.#expire(entry.conversation, entry.inboxSeq);
    if (!row) return;
    const sequence = row.kind === "channel" ? entry.groupSeq : entry.inboxSeq;
    // A change of devices can be ahead of the inbox, and an erasure can take the name or the picture of a group.
    const isDeparture = entry.kind === "notice" && (entry.change === "left" || entry.change === "removed");
    if (row.encrypted ? sequence === 0n || isDeparture : isDeparture && row.avatarUrl) this.#expire(row.id);
    if (sequence <= row.asOf) return;
    row.asOf = sequence;
    if (entry.id > (row.last?.id ?? 0n)) [row.last, row.place] = [entry, undefined];
    if (entry.kind === "notice") {
      row.name = entry.name || row.name;
      row.avatarUrl = entry.avatarUrl ?? row.avatarUrl;
    } else if (!entry.mine) {
      // An imported message can be older than those that the row has counted (R130).
      if (entry.id >= (row.newestIncoming ?? row.last?.id ?? 0n)) row.newestIncoming = entry.id;
      if (entry.id <= row.seenUpTo || entry.deleted) return;
      row.unread++;
      if (this.#mentionsMe(row, entry)) row.mentions = Math.min(row.mentions + 1, MAX_MENTIONS);
    }
  }

  /** Reads a row again, unless the pages cover this event of a backlog. The read of the first page replays the call. */
  #expire(id: bigint, inboxSeq = 0n): void {
    if ((this.#replay && !this.#cursor) || (inboxSeq > 0n && inboxSeq <= this.#head)) return;
    this.#stale.add(id);
    void this.refresh();
  }

  /** Only the server knows whether a deleted message was unread, and which message came before it. */
  #delete({ conversation, sequence }: Operation): void {
    const row = this.#rows.get(conversation);
    // A deletion cannot move a conversation up into the loaded rows.
    if (row) this.#expire(row.id, row.kind === "channel" || row.encrypted ? 0n : sequence);
  }

  #edit(edit: EditEvent): void {
    const row = this.#rows.get(edit.conversation);
    if (row?.last?.kind === "message" && row.last.id === edit.messageId) row.last = applyOperation(row.last, edit);
    // Only the server knows whether the earlier version has mentioned the user.
    const isUnread = row && !edit.mine && edit.messageId > row.seenUpTo && edit.sequence > row.asOf;
    if (isUnread && (row.mentions > 0 || this.#mentionsMe(row, edit))) this.#expire(row.id);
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
      else if (row.unread > 0) this.#expire(row.id);
    } else if (row.kind === "direct") {
      row.peerDeliveredUpTo = max(row.peerDeliveredUpTo, deliveredUpTo);
      row.peerSeenUpTo = max(row.peerSeenUpTo, seenUpTo);
    }
  }
}

/** One conversation, or undefined if the user does not have it. An older server is asked page by page. */
export async function readConversation(client: ViewSource, id: bigint): Promise<Conversation | undefined> {
  for (let cursor: Uint8Array | undefined, more = true; more;) {
    await client.ready();
    const value = { only: hasLookups(client) ? [id] : [], cursor, limit: PAGE_ENTRIES };
    const page = await client.request({ case: "conversations", value }, "conversationsPage");
    const found = page.conversations.find((it) => it.conversation === id);
    if (found) return toConversation(client, toRow(client, found, page.inboxHead));
    ({ next: cursor, more } = page);
  }
  return undefined;
}

function hasLookups({ me }: ViewSource): boolean {
  return me?.capabilities.includes("lookups") ?? false;
}

function toRow(client: ViewSource, from: wire.Conversation, inboxHead: bigint): Row {
  const { conversation: id, name, avatarUrl, channel, seenUpTo, peerDeliveredUpTo, peerSeenUpTo } = from;
  if (!isGroup(id)) client.learnName(name, id);
  const last = from.lastEvent && toEntry(from.lastEvent, client.me?.id ?? 0n);
  return {
    ...{ id, name, avatarUrl, last, seenUpTo, peerDeliveredUpTo, peerSeenUpTo },
    kind: channel ? "channel" : isGroup(id) ? "group" : "direct",
    encrypted: from.encrypted,
    unread: Number(from.unread),
    mentions: from.mentions,
    asOf: channel ? from.groupSeq : inboxHead,
    newestIncoming: last?.kind === "message" && !last.mine ? last.id : undefined,
  };
}

function toConversation(client: ViewSource, row: Row): Conversation {
  const { id, kind, encrypted, name, avatarUrl, last, unread, mentions, seenUpTo, peerDeliveredUpTo, peerSeenUpTo } =
    row;
  const marks = { seenUpTo, peerDeliveredUpTo, peerSeenUpTo };
  return {
    id,
    kind,
    encrypted,
    name,
    ...(avatarUrl && { avatarUrl }),
    last: client.blocks.apply(last),
    unread,
    mentions,
    ...marks,
    ...client.flags(id),
  };
}
