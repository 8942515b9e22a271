/** A live view of one conversation: its history page by page, new messages, operations, and unsent messages. */

import { ErrorCode, type ChatError } from "../errors.js";
import { isGroup, max, toId } from "../ids.js";
import { streamOf } from "../streams.js";
import type { ChatEvents, Conversation, Entry, Id, Message, Operation, Page } from "../types.js";
import type { PendingMessage, PendingOperation, Preview, StreamedMessage, Target } from "../types.js";
import type { Blocks } from "./blocks.js";
import type { ViewCache } from "./cache.js";
import { operate, preview } from "./operations.js";
import { readAhead } from "./read-ahead.js";
import { View, type ViewSource } from "./view.js";

/** Entries and operations that are kept for pages that arrive later, and for delayed sent copies. */
const RECENT_EVENTS = 1_000;
const PAGE_ENTRIES = 50;
/** The search for the user's join reads at most this many entries, in pages of at most this size. */
const JOIN_ENTRIES = 1_000;
const JOIN_PAGE_ENTRIES = 200;

type From = { before?: bigint; after?: bigint; limit?: number };

/** Limits a timeline to the replies in one thread. */
interface Scope {
  readonly root: bigint;
  readonly read: (from: From) => Promise<Page<Entry, bigint>>;
}

export class Timeline extends View {
  /** The id. A view that was opened by name learns it from the profile or from the first message. */
  conversation: bigint | undefined;
  /** Whether `loadOlder` can add more. */
  hasOlder = true;
  /** Whether `loadNewer` can add more. It is true while the view has left the newest entries. */
  hasNewer = false;
  /** Whether the app's backend has deleted the group while this view was open. It then has no entries. */
  isDeleted = false;
  #entries: readonly Entry[] = [];
  /** The result of `entries`, with what it was made of. */
  #shown: { from: readonly Entry[]; blocks: Blocks; entries: readonly Entry[] } | undefined;
  readonly #name: string | undefined;
  readonly #arrivals: Entry[] = [];
  readonly #operations: Operation[] = [];
  /** The user's operations that the server has confirmed, and whose events may still be on their way. */
  #confirmed: PendingOperation[] = [];
  /** Quoted messages. One is undefined while it is being fetched, and null if the user cannot read it. */
  readonly #quotes = new Map<bigint, Message | null | undefined>();
  /** The loaded messages with reactions from a group's home, which serves threads and what precedes the user's join. */
  #earlier = new Set<bigint>();
  /** Those that are being read again. The value is true if a reaction has arrived since the request. */
  readonly #recounts = new Map<bigint, boolean>();
  /** Entries below this id are not loaded. It is 0 before the first page and after the last. */
  #before = 0n;
  /** With `hasNewer`, entries above this id are not loaded. */
  #after = 0n;
  #loading: Promise<void> | undefined;
  /** Rises when the entries are discarded, so that a page that is still under way is ignored. */
  #epoch = 0;
  /** Whether the user has asked for more than the newest page, and may be reading there. */
  #hasPaged = false;
  /** The id of the departure that has last emptied the view. Earlier events of a backlog must not fill it again. */
  #leftAt = 0n;
  /** The last user whose stream has made this view look up its name again. */
  #stranger: bigint | undefined;

  /** @internal */
  constructor(
    client: ViewSource,
    target: Target,
    private readonly cache?: ViewCache,
    private readonly scope?: Scope,
  ) {
    super(client);
    if (typeof target === "string") this.#name = target;
    this.conversation = typeof target === "string" ? client.idOf(target) : toId(target);
    this.follow("message", (message) => this.#arrived(message));
    this.follow("group", (notice) => this.#arrived(notice));
    for (const name of ["edit", "delete", "reaction"] as const) this.follow(name, (it) => this.#operate(it));
    this.follow("blocks", () => this.changed());
    this.follow("change", () => this.notify());
    this.onClose(client.streams.on("change", (conversation) => this.#streamed(conversation)));
    this.follow("sent", (sent) => this.#sent(sent));
    this.follow("operationSent", (it) => this.#operationSent(it));
    this.follow("gap", () => {
      this.isDeleted = false;
      this.#reload();
    });
    this.follow("restored", () => isGroup(this.conversation ?? 0n) && this.#reload());
    this.follow("status", ({ status }) => {
      if (status === "offline") void this.#showCopy();
      if (status !== "online") return;
      if (this.error || !this.loaded || this.isCached) void this.loadOlder();
      for (const [id, quote] of this.#quotes) if (quote === undefined) void this.#fetchQuote(id);
    });
    this.onClose(readAhead(client, () => this.#readAhead()));
    void this.loadOlder();
    void this.#showCopy();
  }

  /** The loaded messages and notices, oldest first. */
  get entries(): readonly Entry[] {
    const [from, { blocks }] = [this.#entries, this.client];
    if (this.#shown?.from !== from || this.#shown.blocks !== blocks)
      this.#shown = { from, blocks, entries: blocks.ids ? from.map((it) => blocks.apply(it)) : from };
    return this.#shown.entries;
  }

  /** The messages that the server has refused, and then the unsent ones. */
  get pending(): PendingMessage[] {
    // A message's event can overtake its confirmation.
    const isStored = ({ clientId }: PendingMessage): boolean =>
      this.#entries.slice(-100).some((entry) => entry.kind === "message" && entry.clientId === clientId);
    const all = [...this.client.refused, ...this.client.pending];
    return all.filter((it) => this.#isHere(it) && this.#isInScope(it) && !isStored(it));
  }

  /** The messages that a backend is still writing, in the order of their first pieces. Show them below the entries. */
  get streams(): StreamedMessage[] {
    // A page can bring the finished message before its event does.
    const isStored = ({ sender, id }: StreamedMessage): boolean =>
      this.#entries.slice(-100).some((entry) => entry.sender === sender && streamOf(entry) === id);
    const all = this.isDeleted ? [] : this.client.streams.in(this.conversation);
    return all.filter((it) => this.#isInScope(it) && !isStored(it) && !this.client.blocks.hides(it));
  }

  /** The entries as they will be once the user's unsent edits, deletions and reactions have reached the server. */
  get preview(): readonly Preview[] {
    const unsent = this.client.pendingOperations.filter((it) => it.conversation === this.conversation);
    if (unsent.length + this.#confirmed.length === 0) return this.entries;
    return this.entries.flatMap((entry) => preview(entry, this.#confirmed, unsent) ?? []);
  }

  /** Loads the next 50 older entries. Like all loads, it never rejects, and sets `error` instead. */
  loadOlder(): Promise<void> {
    return this.#loading ?? this.#load(() => (this.loaded && !this.isCached ? this.#older() : this.#open()));
  }

  /** Loads the next 50 newer entries. */
  loadNewer(): Promise<void> {
    return this.#loading ?? this.#load(() => this.#newer());
  }

  /** Loads the entries around a message in place of the others, unless it is loaded. Without one, it loads the newest. */
  async reveal(message?: Id): Promise<void> {
    const id = message === undefined ? undefined : toId(message);
    while (this.#loading && !this.isCached) await this.#loading;
    const isBelowEnd = !this.hasNewer || (id !== undefined && id <= this.#after);
    if (this.isCached || (this.loaded && isBelowEnd && (id === undefined || id >= this.#before))) return;
    await this.#load(() => this.#open(id));
  }

  /** Loads the first message from another user above `seenUpTo` and the user's own last reply, and resolves with it. */
  async revealUnread(seenUpTo: Id): Promise<Entry | undefined> {
    await this.reveal();
    // The messages from before the user's join are not unread.
    // A reply in a thread does not imply that the user has read the conversation.
    const isAnswer = ({ mine, thread }: Message): boolean => mine && thread === this.scope?.root;
    const own = this.#entries.filter((it) => (it.kind === "message" ? isAnswer(it) : this.#isJoin(it))).at(-1);
    const from = max(toId(seenUpTo), own?.id ?? 0n) || (await this.#findJoin().catch(() => 0n));
    await this.reveal(from);
    return this.entries.find((it) => it.kind === "message" && !it.mine && it.id > from);
  }

  /**
   * Any message of the conversation, such as the `replyTo` of another. One that is not loaded is undefined while it is
   * being fetched, and null if the user cannot read it.
   */
  message(message: Id): Message | null | undefined {
    const id = toId(message);
    const entry = this.entries.find((it) => it.id === id);
    if (entry?.kind === "message") return entry;
    if (this.loaded && !this.#quotes.has(id)) void this.#fetchQuote(id);
    return this.client.blocks.apply(this.#quotes.get(id));
  }

  /** Removes a refused message from `pending`. */
  dismiss(message: PendingMessage): void {
    this.client.dismiss(message);
  }

  /** Forgets all but the newest entries, to bound the memory of a view that stays open. */
  trim(count: number): void {
    const first = this.#entries.at(-count);
    if (!first || this.#entries.length <= count || this.#loading) return;
    this.#entries = this.#entries.slice(-count);
    this.#pruneEarlier();
    this.#before = first.id;
    this.hasOlder = true;
    this.changed();
  }

  /** @internal Forgets all but the oldest entries. */
  trimNewer(count: number): void {
    const last = this.#entries[count - 1];
    if (!last || this.#entries.length <= count || this.#loading) return;
    this.#entries = this.#entries.slice(0, count);
    this.#pruneEarlier();
    this.#after = last.id;
    this.hasNewer = true;
    this.changed();
  }

  #isJoin(entry: Entry): boolean {
    return (
      entry.kind === "notice" && entry.change === "added" && entry.members.some(({ id }) => id === this.client.me?.id)
    );
  }

  /** Reloads after the user's own departure if the view reads from the group's home, which serves only members. */
  #noteDeparture(entry: Entry): void {
    if (entry.kind !== "notice" || (entry.change !== "removed" && entry.change !== "left")) return;
    if (!entry.members.some(({ id }) => id === this.client.me?.id)) return;
    if (entry.id <= this.#leftAt || entry.id < this.#before) return;
    if (!this.scope && this.loaded && !this.#entries.some((it) => it.groupSeq && !it.inboxSeq)) return;
    this.#leftAt = entry.id;
    this.#reload();
  }

  /** The id of the user's join among the entries that are not loaded, or 0 if it is not near. */
  async #findJoin(): Promise<bigint> {
    for (let before = this.#before, left = JOIN_ENTRIES; before && isGroup(this.conversation ?? 0n) && left > 0;) {
      const limit = Math.min(left, JOIN_PAGE_ENTRIES);
      const { items, next = 0n } = await this.client.history(this.conversation ?? 0n, { before, limit });
      const join = items.find((it) => this.#isJoin(it));
      if (join) return join.id;
      before = next;
      // An empty page counts as a full one, so that the search ends.
      left -= items.length || limit;
    }
    return 0n;
  }

  /** Runs one load at a time. `read` resolves with the function that applies its pages. */
  #load(read: () => Promise<() => void>, isRetry = false): Promise<void> {
    const load = async (): Promise<void> => {
      const [epoch, known] = [this.#epoch, this.#operations.at(-1)?.sequence ?? 0n];
      try {
        const apply = await read();
        if (epoch !== this.#epoch) return this.#load(() => this.#open());
        apply();
        this.hasOlder = this.#before !== 0n;
        this.loaded = true;
        this.isCached = false;
        this.error = undefined;
        this.#pruneEarlier();
        for (const operation of this.#operations) if (operation.sequence > known) void this.#recount(operation);
        this.#save();
      } catch (error) {
        if (epoch !== this.#epoch) return this.#load(() => this.#open());
        // A page that has stalled the last connection may have used up the time, and no further reconnect will follow.
        const isLate = (error as ChatError).code === ErrorCode.TIMEOUT && this.client.status === "online";
        if (isLate && !isRetry && !this.isClosed) return this.#load(read, true);
        if (!this.isCached || !(error as ChatError).retryable) this.error = error as ChatError;
      }
      this.#loading = undefined;
      this.changed();
    };
    return (this.#loading = load());
  }

  async #open(around?: bigint): Promise<() => void> {
    if (this.conversation === undefined) await this.#resolveName();
    const [older, newer] = await Promise.all([
      this.#page({ before: around === undefined ? 0n : around + 1n }),
      around === undefined ? undefined : this.#page({ after: around }),
    ]);
    return () => {
      this.#entries = [];
      this.#hasPaged = around !== undefined;
      this.#before = older.next ?? 0n;
      this.#extend([...older.items, ...(newer?.items ?? [])], newer?.next);
    };
  }

  async #older(): Promise<() => void> {
    const page = this.hasOlder ? await this.#page({ before: this.#before }) : { items: [], next: undefined };
    return () => {
      this.#hasPaged = true;
      this.#before = page.next ?? 0n;
      this.#insert(page.items);
    };
  }

  async #newer(): Promise<() => void> {
    const page = this.hasNewer ? await this.#page({ after: this.#after }) : undefined;
    return () => page && this.#extend(page.items, page.next);
  }

  /** Adds the entries whose events wait behind a backlog. If they exceed a page, it may load the newest instead. */
  async #readAhead(): Promise<void> {
    const isAtEnd = (): boolean => this.loaded && !this.isCached && !this.hasNewer;
    // A rejoin may be in the backlog.
    if (!this.loaded && this.error) {
      await this.loadOlder();
      if (this.error as ChatError | undefined) throw this.error;
    }
    if (!isAtEnd()) return;
    // A message that was just sent has no sequence number yet, and others may be missing below it.
    const [epoch, last] = [this.#epoch, this.#entries.filter((it) => it.inboxSeq || it.groupSeq).at(-1)];
    const known = this.#operations.at(-1)?.sequence ?? 0n;
    const { items, next } = await this.#page({ after: last?.id ?? 0n }).catch((error: ChatError) => {
      if (error.code === ErrorCode.NOT_MEMBER) this.#reload();
      throw error;
    });
    for (const entry of items) this.#noteDeparture(entry);
    if (epoch !== this.#epoch || !isAtEnd() || this.#loading || items.length === 0) return;
    // A join changes which earlier entries the user may read.
    const hasJoined = items.some((it) => this.#isJoin(it) && !this.#entries.some(({ id }) => id === it.id));
    if (hasJoined || (next !== undefined && !this.#hasPaged)) return this.#load(() => this.#open());
    this.#insert(items.filter(({ id }) => this.#isInRange(id)));
    for (const operation of this.#operations) if (operation.sequence > known) void this.#recount(operation);
  }

  /** Adds the entries up to `next`. After the last page follow the events that have arrived while it was under way. */
  #extend(items: readonly Entry[], next: bigint | undefined): void {
    this.hasNewer = next !== undefined;
    this.#after = next ?? 0n;
    // Resumed events from before the first page would hide the hole between them and the page.
    this.#insert([...this.#arrivals.filter(({ id }) => this.#isInRange(id)), ...items]);
  }

  /** Reads on after a page that is empty, or that ends early at the user's join (R120). */
  async #page(from: From, isWhole = false): Promise<Page<Entry, bigint>> {
    if (this.conversation === undefined || this.isDeleted) return { items: [], next: undefined };
    const { after, before, limit = PAGE_ENTRIES } = from;
    const scope = isWhole ? undefined : this.scope;
    const { items: read, next } = await (scope?.read(from) ?? this.client.history(this.conversation, from));
    const items = read.map((it) => {
      if (it.kind !== "message" || it.inboxSeq || it.version) return it;
      if (it.reactions.length === 0 && !this.#earlier.has(it.id)) return it;
      // Only a message from a group's home has reactions and no version. It includes those that have arrived.
      this.#earlier.add(it.id);
      const edited = this.#operations.filter(({ kind }) => kind === "edit").reduce<Entry | undefined>(operate, it);
      return { ...(edited as Message), version: this.#operations.at(-1)?.sequence ?? 0n };
    });
    const last = items.at(-1);
    const isCut = !last || (last.kind === "notice" && last.change === "added" && items.length < limit);
    if (!isCut || next === undefined || next === (after ?? before)) return { items, next };
    const onward = { [after === undefined ? "before" : "after"]: next, limit: limit - items.length };
    const rest = await this.#page(onward, isWhole);
    return { items: [...items, ...rest.items], next: rest.next };
  }

  /** Reads a message from a group's home again, because its page does not say whether it has counted this reaction. */
  async #recount({ kind, messageId: id }: Operation): Promise<void> {
    const isLoaded = (): boolean => this.#earlier.has(id) && this.#entries.some((entry) => entry.id === id);
    if (kind !== "reaction" || !isLoaded()) return;
    if (this.#recounts.has(id)) return void this.#recounts.set(id, true);
    do {
      this.#recounts.set(id, false);
      const page = await this.#page({ before: id + 1n, limit: 1 }).catch(() => undefined);
      // An answer that a reaction has overtaken would take that reaction back.
      if (page && isLoaded() && !this.#recounts.get(id)) this.#insert(page.items.filter((it) => it.id === id));
    } while (this.#recounts.get(id) && isLoaded() && !this.isClosed);
    this.#recounts.delete(id);
    this.#save();
  }

  #pruneEarlier(): void {
    this.#earlier = new Set(this.#entries.map(({ id }) => id).filter((id) => this.#earlier.has(id)));
  }

  #save(): void {
    if (this.conversation !== undefined && this.loaded && !this.hasNewer && !this.isClosed && !this.isDeleted)
      this.cache?.saveTimeline(this.conversation, this.#entries);
  }

  async #fetchQuote(id: bigint): Promise<void> {
    this.#quotes.set(id, undefined);
    try {
      const found = (await this.#page({ before: id + 1n, limit: 1 }, true)).items.find((it) => it.id === id);
      const entry = this.#operations.reduce(operate, found);
      this.#quotes.set(id, entry?.kind === "message" ? entry : null);
    } catch (error) {
      // The next connection tries again.
      if (!(error as ChatError).retryable) this.#quotes.set(id, null);
    }
    this.changed();
  }

  async #showCopy(): Promise<void> {
    if (this.client.status !== "offline" || this.loaded) return;
    const isPeer = ({ kind, name }: Conversation): boolean => kind === "direct" && name === this.#name;
    const conversation = this.conversation ?? (await this.cache?.list())?.find(isPeer)?.id;
    const entries = conversation !== undefined && (await this.cache?.timeline(conversation));
    if (!entries || this.loaded) return;
    if (this.#name !== undefined) this.client.learnName(this.#name, conversation);
    this.#entries = entries;
    Object.assign(this, { conversation, loaded: true, isCached: true, hasOlder: false, error: undefined });
    this.changed();
  }

  async #resolveName(): Promise<void> {
    const me = this.client.me ?? (await this.client.ready());
    if (this.#name === undefined || !me.capabilities.includes("accounts")) return;
    const [profile] = await this.client.profiles([this.#name]);
    if (profile) this.client.learnName(this.#name, (this.conversation ??= profile.id));
  }

  #reload(): void {
    this.#epoch++;
    this.#arrivals.length = this.#operations.length = this.#confirmed.length = 0;
    this.#quotes.clear();
    this.#before = 0n;
    this.#entries = [];
    Object.assign(this, { hasOlder: true, hasNewer: false, loaded: false, isCached: false });
    this.changed();
    void this.loadOlder();
  }

  /** A message may be addressed to the peer's name in a view that was opened by id. */
  #isHere({ to }: PendingMessage): boolean {
    return to === this.conversation || to === this.#name || this.client.idOf(to) === (this.conversation ?? 0n);
  }

  #isInScope(it: Entry | PendingMessage | StreamedMessage): boolean {
    return !this.scope || ("thread" in it && it.thread === this.scope.root);
  }

  #isInRange(id: bigint): boolean {
    return id >= this.#before && (!this.hasNewer || id <= this.#after);
  }

  #adopt(conversation: bigint): void {
    if (this.conversation !== undefined) return;
    this.conversation = conversation;
    if (this.#name !== undefined) this.client.learnName(this.#name, conversation);
    this.#reload();
  }

  #arrived(entry: Entry): void {
    if (entry.senderName === this.#name && entry.sender === entry.conversation) this.#adopt(entry.conversation);
    if (entry.conversation !== this.conversation) return;
    if (entry.kind === "notice" && (entry.deleted || this.isDeleted)) {
      this.isDeleted = entry.deleted ?? false;
      return this.#reload();
    }
    if (this.isDeleted || (entry.kind === "message" && entry.id < this.#leftAt)) return;
    this.#noteDeparture(entry);
    // A page that was read before the join reached the inbox lacks the earlier history.
    const opensHistory = entry.kind === "notice" && (!entry.devices || !this.loaded) && this.#isJoin(entry);
    if (opensHistory && entry.id >= this.#before && !this.#entries.some(({ id }) => id === entry.id))
      return this.#reload();
    // The history may have been asked for a message before it reached the inbox.
    if (entry.kind === "message" && this.#quotes.get(entry.id) === null) {
      this.#quotes.set(entry.id, entry);
      this.changed();
    }
    if (!this.#isInScope(entry)) return;
    if (this.#arrivals.push(entry) > RECENT_EVENTS) this.#arrivals.shift();
    // The server chooses where a page ends, which must not hide a change of devices.
    if (this.#isInRange(entry.id) || (entry.kind === "notice" && entry.devices !== undefined)) this.#insert([entry]);
  }

  /** A signal has no sender's name, so a view whose peer did not exist when it was opened asks for the id again. */
  #streamed(conversation: bigint): void {
    if (conversation === this.conversation) return this.notify();
    if (this.conversation !== undefined || isGroup(conversation) || conversation === this.#stranger) return;
    this.#stranger = conversation;
    this.#resolveName().then(
      () => this.changed(),
      () => (this.#stranger = undefined),
    );
  }

  /** Shows a confirmed message at once, because its event comes a little later. */
  #sent({ id, conversation, sentAt, pending }: ChatEvents["sent"]): void {
    if (this.#isHere(pending)) this.#adopt(conversation);
    const { me } = this.client;
    if (!me || this.#arrivals.some((entry) => entry.id === id) || this.#entries.some((entry) => entry.id === id))
      return;
    const { content, text, thread, replyTo = thread, mentions, silent, clientId } = pending;
    this.#arrived({
      ...{ kind: "message", id, conversation, sentAt, content, text, replyTo, mentions, silent, clientId },
      ...{ sender: me.id, senderName: me.name, mine: true, inboxSeq: 0n, groupSeq: 0n },
      ...{ editedAt: undefined, deleted: false, reactions: [], version: 0n, ...(thread ? { thread } : {}) },
    });
  }

  /** An edit whose event came first is not previewed, because the app's hook may have replaced its content. */
  #operationSent(sent: ChatEvents["operationSent"]): void {
    const isDone = ({ kind, messageId, at }: Operation): boolean =>
      kind === "edit" && sent.kind === kind && messageId === sent.messageId && at >= sent.at;
    if (sent.conversation === this.conversation && !this.#operations.some(isDone)) this.#confirmed.push(sent);
  }

  #insert(arrivals: readonly Entry[]): void {
    const entries = [...this.#entries];
    for (const arrival of arrivals) {
      let at = entries.length;
      while (at > 0 && (entries[at - 1] as Entry).id >= arrival.id) at--;
      const present = entries[at]?.id === arrival.id ? entries[at] : undefined;
      if (present?.kind === "message" && arrival.kind === "message" && present.version > arrival.version) continue;
      const entry = this.#operations.reduce<Entry | undefined>(operate, arrival);
      entries.splice(at, present ? 1 : 0, ...(entry ? [entry] : []));
    }
    this.#entries = entries;
    this.changed();
  }

  #operate(operation: Operation): void {
    const { conversation, messageId, mine, kind } = operation;
    if (conversation !== this.conversation) return;
    if (this.#operations.push(operation) > RECENT_EVENTS) this.#operations.shift();
    this.#entries = this.#entries.flatMap((entry) => operate(entry, operation) ?? []);
    // A kept arrival can outlive the operation in the list above.
    const arrivals = this.#arrivals.splice(0).flatMap((entry) => operate(entry, operation) ?? []);
    this.#arrivals.push(...arrivals);
    const quote = this.#quotes.get(messageId);
    if (quote) this.#quotes.set(messageId, (operate(quote, operation) as Message | undefined) ?? null);
    void this.#recount(operation);
    if (mine) this.#confirmed = this.#confirmed.filter((it) => it.messageId !== messageId || it.kind !== kind);
    this.changed();
  }
}
