/** The client, with its methods for messages, views and the account. docs/apps/sdk.md is their reference. */

// Protobuf-ES needs UTF-8 as soon as it is loaded, and some runtimes get that from this module.
import "./utf8.js";
import { create } from "@bufbuild/protobuf";
import { base64Decode } from "@bufbuild/protobuf/wire";
import { AccountData } from "./account-data.js";
import { fromContent, fromTarget, toEntry, toProfile } from "./convert.js";
import { ChatError, ErrorCode, refuse, wasNotQueued } from "./errors.js";
import { ContentSchema, type AccountDataPage } from "./gen/chat_pb.js";
import { GroupMethods, need, type AnyMessageRef } from "./group-methods.js";
import { max, toId } from "./ids.js";
import type { ChatOptions } from "./options.js";
import { APP_DEFAULTS } from "./permissions.js";
import { localUrls } from "./storage/local-files.js";
import { BLOCKS_KEY, DRAFT_PREFIX, draftKey, readQueued, type Queued } from "./storage/records.js";
import { Streams } from "./streams.js";
import type * as T from "./types.js";
import { Typists } from "./typists.js";
import { toUtf8 } from "./utf8.js";
import { Blocks } from "./views/blocks.js";
import { ViewCache } from "./views/cache.js";
import { ConversationList, readConversation } from "./views/conversation-list.js";
import { People } from "./views/people.js";
import { PinList } from "./views/pin-list.js";
import { ThreadSummaries } from "./views/thread-summaries.js";
import { Thread } from "./views/thread.js";
import { Timeline } from "./views/timeline.js";
import { UnreadThreads, UnreadTotal } from "./views/unread.js";

const PROFILES_PER_REQUEST = 100;
/** A running typing indicator is repeated this often. */
const TYPING_REPEAT_MS = 3_000;

export type { MessageRef } from "./group-methods.js";

export class ChatClient extends GroupMethods {
  /** @internal The timelines show them. */
  readonly streams = new Streams();
  /** @internal The views apply it. Each change replaces it. */
  blocks = new Blocks();
  /** The highest message id that was seen in each conversation, so that a reply sorts after it (R38). */
  readonly #newest = new Map<T.Target, bigint>();
  readonly #typingAt = new Map<bigint, number>();
  readonly #typists = new Typists(() => this.emit("change", undefined));
  /** The ids of the users whose names a view has shown. */
  readonly #ids = new Map<string, bigint>();
  readonly #cache: ViewCache | undefined;
  readonly #accountData = new AccountData(
    (sinceVersion) => this.request({ case: "accountData", value: { sinceVersion, limit: 200 } }, "accountDataPage"),
    (datum) => this.emit("accountData", datum),
  );

  constructor(options: ChatOptions) {
    super(options);
    if (options.cache && options.storage) this.#cache = new ViewCache(this, options.storage);
    this.on("message", (message) => {
      this.#saw(message);
      this.streams.finish(message);
      this.#typists.set(message.conversation, message.sender, false);
    });
    this.on("group", ({ conversation, deleted }) => {
      if (!deleted) return;
      const drop = (): void => {
        const roots = this.records.all(`${draftKey(conversation)}-`).map(([root]) => BigInt(root));
        for (const target of [conversation, ...roots.map((thread) => ({ conversation, thread }))])
          this.setDraft(target, { text: "", replyTo: undefined, edit: undefined });
      };
      drop();
      // With a token function, the drafts may not have been read yet.
      if (this.status === "connecting") this.ready().then(drop, () => undefined);
    });
    this.on("typing", ({ conversation, user, on }) => this.#typists.set(conversation, user, on));
    this.on("signal", (signal) => this.streams.add(signal));
    this.on("status", ({ status }) => {
      this.#typists.clear();
      if (status === "closed") this.streams.clear();
      // With a token function, the drafts are read only now.
      for (const [name, user] of [...this.#ids]) this.learnName(name, user);
      this.#syncAccountData();
      // Other devices do not announce their blocks. After a failure, the next connection tries again.
      if (status === "online" && this.me?.capabilities.includes("edits")) this.blocked().catch(() => undefined);
    });
    this.on("change", () => {
      const ids = this.records.get(BLOCKS_KEY) ?? "";
      if (ids === this.blocks.ids) return;
      this.blocks = new Blocks(ids);
      this.emit("blocks", undefined);
    });
    this.on("gap", () => {
      this.#accountData.reset();
      this.#syncAccountData();
    });
  }

  // Messages

  /** Queues a message, and resolves when it is on the server's disks. It waits through any outage. */
  async send(to: T.Target, content: T.OutgoingContent, options: T.AnySendOptions = {}): Promise<T.Sent> {
    return this.queueSend(to, content, options);
  }

  /**
   * @internal Like `send`, but it throws at once for a wrong argument. `formerId` is the client id that the message
   * had before a restore of the server.
   */
  queueSend(
    to: T.Target,
    content: T.OutgoingContent,
    options: T.AnySendOptions,
    {
      formerId,
      hasLocalFiles,
      uploaded,
    }: { formerId?: Uint8Array; hasLocalFiles?: boolean } & Pick<Queued, "uploaded"> = {},
  ): Promise<T.Sent> {
    const { mentions = [], silent, findMentions } = options;
    const [replyTo, thread] = [options.replyTo, options.thread].map((id) => (id == null ? undefined : toId(id)));
    const id = this.newId();
    const clientMsgId = formerId?.length ? formerId : id;
    const after = this.#newest.get(to);
    const value = { clientMsgId, to: fromTarget(to), content: fromContent(content), after, replyTo, thread, silent };
    return this.enqueue(
      id,
      { case: "send", value: { ...value, mentions: [...mentions].map(toId) } },
      { findsMentions: findMentions || undefined, progress: hasLocalFiles ? 0 : undefined, uploaded },
    );
  }

  async edit(
    message: AnyMessageRef,
    content: T.OutgoingContent,
    mentions: readonly T.Id[] = [],
    { findMentions = false } = {},
  ): Promise<void> {
    const value = { ...this.#operation(message), content: fromContent(content), mentions: [...mentions].map(toId) };
    await this.enqueue(value.opId, { case: "edit", value }, { findsMentions: findMentions || undefined });
  }

  async delete(message: AnyMessageRef, { forEveryone = false } = {}): Promise<void> {
    const value = { ...this.#operation(message), forEveryone };
    await this.enqueue(value.opId, { case: "delete", value });
  }

  async react(message: AnyMessageRef, emoji: string, { remove = false } = {}): Promise<void> {
    const value = { ...this.#operation(message), emoji, remove };
    await this.enqueue(value.opId, { case: "react", value });
  }

  /** One page of those who have reacted to a message. It can be short or empty, so read until it has no `next`. */
  async reactions(
    message: AnyMessageRef,
    { emoji, cursor }: { emoji?: string; cursor?: Uint8Array } = {},
  ): Promise<T.Page<T.Reactor, Uint8Array>> {
    const value = { conversation: toId(message.conversation), msgId: toId(message.id), emoji, cursor, limit: 100 };
    const { reactors, more, next } = await this.request({ case: "reactions", value }, "reactionsPage");
    return { items: reactors.map(({ user, emoji }) => ({ user, emoji })), next: more ? next : undefined };
  }

  /** Pins a message for everyone. Unlike the methods above, it is not queued. */
  async pin(message: AnyMessageRef): Promise<void> {
    await this.#pin(message, false);
  }

  async unpin(message: AnyMessageRef): Promise<void> {
    await this.#pin(message, true);
  }

  /** Replaces the content of an unsent message in its place. It fails with CONFLICT if the server may have it. */
  async editPending(
    { clientId }: Pick<T.PendingMessage, "clientId">,
    content: T.OutgoingContent,
    mentions: readonly T.Id[] = [],
  ): Promise<void> {
    const change = { content: create(ContentSchema, fromContent(content)), mentions: [...mentions].map(toId) };
    await this.revise(clientId, change);
  }

  /** Queues a refused message or edit again. */
  async retry(message: T.PendingMessage): Promise<void> {
    const { to, replyTo, thread, mentions, silent, editOf } = message;
    const content = message.content as T.OutgoingContent;
    const key = this.refusedKey(message.clientId);
    const record = this.records.get(key);
    // Another tab, or an earlier click, may have taken it.
    if (record === undefined) return;
    const [{ body, findsMentions: findMentions, uploaded, error }] = readQueued([[key, record]]) as [Queued];
    const isLost = error?.code === ErrorCode.LOST && body.case === "send";
    if (isLost && !error.retryable) throw new ChatError(error);
    const queued =
      editOf === undefined
        ? this.queueSend(
            to,
            content,
            { replyTo, thread, mentions, silent, findMentions },
            {
              formerId: isLost ? body.value.clientMsgId : undefined,
              hasLocalFiles: localUrls({ body }).length > 0,
              uploaded,
            },
          )
        : this.edit({ conversation: to, id: editOf }, content, mentions, { findMentions });
    // Unlike `dismiss`, this spares a copy that a full disk has left in the stored queue, which may be the only one.
    if (this.status !== "closed") this.records.set(key, undefined);
    await queued.catch((error: ChatError) => {
      if (wasNotQueued(error)) this.records.set(key, record);
      throw error;
    });
  }

  /** What the user has typed for a target, in any tab or in an earlier run. */
  draft(target: T.DraftTarget): T.Draft {
    const revive = (key: string, value: string): unknown => (key === "id" || key === "replyTo" ? BigInt(value) : value);
    return JSON.parse(this.records.get(this.#draftKey(target)) ?? '{"text":""}', revive) as T.Draft;
  }

  /** Whether any conversation has a draft. */
  get hasDrafts(): boolean {
    return this.records.all(DRAFT_PREFIX).length > 0;
  }

  /** Changes the given fields of a draft. */
  setDraft(target: T.DraftTarget, fields: Partial<T.Draft>): void {
    const draft = { ...this.draft(target), ...fields };
    const text = JSON.stringify(draft, (_, value: unknown) => (typeof value === "bigint" ? String(value) : value));
    const isEmpty = draft.text === "" && draft.replyTo === undefined && !draft.edit;
    if (this.status !== "closed") this.records.set(this.#draftKey(target), isEmpty ? undefined : text);
  }

  /** Returns a text that was not sent to a draft, above what the user has typed since. */
  restoreDraft(target: T.DraftTarget, unsent: T.Draft): void {
    const { text, replyTo = unsent.replyTo, chosen = unsent.chosen } = this.draft(target);
    this.setDraft(target, { text: [unsent.text, text].filter(Boolean).join("\n"), replyTo, ...(chosen && { chosen }) });
  }

  /** Sends a draft unless it is blank, and empties it. If the message cannot be queued, its text returns to the draft. */
  async sendDraft(target: T.DraftTarget, { fields, ...options }: T.DraftOptions = {}): Promise<T.Sent | undefined> {
    const { text, replyTo, chosen } = this.draft(target);
    if (text.trim() === "") return undefined;
    const { conversation, thread } = typeof target === "object" ? target : { conversation: target };
    const to = this.idOf(conversation);
    // Invalid fields are refused before the draft is emptied.
    fromContent({ type: "text", text, fields });
    const sending = this.send(
      conversation,
      { type: "text", text: text.trim(), fields },
      { replyTo, thread, ...options },
    );
    this.setDraft(target, { text: "", replyTo: undefined });
    if (to !== undefined) this.typing(to, false);
    try {
      return await sending;
    } catch (error) {
      if (wasNotQueued(error)) this.restoreDraft(target, { text, replyTo, chosen });
      throw error;
    }
  }

  /** One page of a conversation, newest first. With `after`, it is the page above that message, oldest first. */
  async history(
    id: T.Id,
    { before = 0n, after, limit = 50 }: { before?: T.Id; after?: T.Id; limit?: number } = {},
  ): Promise<T.Page<T.Entry, bigint>> {
    const conversation = toId(id);
    const from = { case: after === undefined ? "before" : "after", value: toId(after ?? before) } as const;
    const page = await this.request({ case: "history", value: { conversation, from, limit } }, "historyPage");
    const items = page.events.flatMap((event) => toEntry(event, this.me?.id ?? 0n) ?? []);
    for (const entry of items) this.#saw(entry);
    return { items, next: page.more ? page.next : undefined };
  }

  /** A live view of a conversation. Close it when it is no longer shown. */
  timeline(conversation: T.Target): Timeline {
    return new Timeline(this, conversation, this.#cache);
  }

  /** A live view of the replies to a root message. Close it when it is no longer shown. */
  thread(root: AnyMessageRef): Thread {
    return new Thread(this, toId(root.conversation), toId(root.id));
  }

  /** A live view of the threads whose roots a timeline has loaded. Close it when it is no longer shown. */
  threads(timeline: Timeline): ThreadSummaries {
    return new ThreadSummaries(this, timeline);
  }

  /** A live view of a conversation's pinned messages. Close it when it is no longer shown. */
  pins(conversation: T.Id): PinList {
    return new PinList(this, toId(conversation));
  }

  /** A live view of the user's conversations. Close it when it is no longer shown. */
  conversations({ ranked = false } = {}): ConversationList {
    return new ConversationList(this, () => this.flagged("pinned"), ranked, this.#cache);
  }

  /** One conversation, or undefined if the user does not have it. */
  async conversation(id: T.Id): Promise<T.Conversation | undefined> {
    return readConversation(this, toId(id));
  }

  /** A live view of the total of unread messages. Close it when it is no longer shown. */
  unread(): UnreadTotal {
    return new UnreadTotal(this);
  }

  /** A live view of the unread threads of all conversations. Close it when it is no longer shown. */
  unreadThreads(): UnreadThreads {
    return new UnreadThreads(this);
  }

  /** A live view of the profiles that it is asked for. Close it when it is no longer shown. */
  people(): People {
    return new People(this);
  }

  /** The id of a target. That of a name is known once a view has shown it. */
  idOf(target: T.Target): bigint | undefined {
    return typeof target === "string" ? this.#ids.get(target) : target;
  }

  /** @internal A draft that was kept under the name moves to the id. */
  learnName(name: string, user: bigint): void {
    if (name === "") return;
    this.#ids.delete(name);
    const [draft, key] = [this.draft(name), draftKey(name)];
    this.#ids.set(name, user);
    if (this.records.get(key) === undefined || this.status === "closed") return;
    this.records.set(key, undefined);
    this.restoreDraft(user, draft);
    if (draft.edit) this.setDraft(user, { edit: draft.edit });
  }

  // Receipts, typing and presence

  /** Marks a conversation as read up to this message, which should be from another user. */
  markSeen(message: AnyMessageRef): void {
    const [conversation, id] = [toId(message.conversation), toId(message.id)];
    this.command({ type: "mark", conversation, seenUpTo: id });
    if (this.me) this.emit("receipt", { conversation, user: this.me.id, deliveredUpTo: id, seenUpTo: id });
  }

  /** Marks a thread as read up to this reply. The conversation's mark stays where it is. */
  async markThreadSeen(reply: AnyMessageRef & { readonly thread?: T.Id }): Promise<void> {
    if (!reply.thread) refuse(ErrorCode.INVALID_ARGUMENT, "this message is no reply in a thread");
    const [conversation, root, seenUpTo] = [toId(reply.conversation), toId(reply.thread), toId(reply.id)];
    await this.request({ case: "threadMark", value: { conversation, root, seenUpTo } }, "done");
    this.emit("threadSeen", { conversation, thread: root, seenUpTo });
  }

  /** Can be called for every keystroke. */
  typing(id: T.Id, on = true): void {
    const conversation = toId(id);
    const last = this.#typingAt.get(conversation);
    if (on ? Date.now() - (last ?? 0) < TYPING_REPEAT_MS : last === undefined) return;
    if (on) this.#typingAt.set(conversation, Date.now());
    else this.#typingAt.delete(conversation);
    this.command({ type: "signal", body: { case: "typing", value: { conversation, on } } });
  }

  /** The users who are typing in a conversation. */
  typists(conversation: T.Id): bigint[] {
    return this.#typists.in(toId(conversation));
  }

  /** Replaces the users for whom `presence` events arrive. Only users who have written to this one are visible. */
  watchPresence(users: readonly T.Id[]): void {
    this.watch({ users: [...users].map(toId) });
  }

  /** Replaces the groups for whose members `receipt` events arrive, beginning with their current marks. */
  watchReceipts(groups: readonly T.Id[]): void {
    this.watch({ groups: [...groups].map(toId) });
  }

  // The account

  /** What the app lets its users do. Changes are not announced. */
  async permissions(): Promise<T.AppPermissions> {
    if (!(await this.ready()).capabilities.includes("permissions")) return { ...APP_DEFAULTS };
    const answer = await this.request({ case: "permissions", value: {} }, "appPermissions");
    return Object.fromEntries(
      Object.entries(answer).filter(([key]) => key in APP_DEFAULTS),
    ) as object as T.AppPermissions;
  }

  block(user: T.Target): Promise<void> {
    return this.#setBlocked(user, true);
  }

  unblock(user: T.Target): Promise<void> {
    return this.#setBlocked(user, false);
  }

  async #setBlocked(user: T.Target, blocked: boolean): Promise<void> {
    await this.request({ case: "block", value: { user: fromTarget(user), blocked } }, "done");
    // The change holds even if the list cannot be read. The next connection then adds a user whose id is unknown.
    await this.blocked().catch(() => {
      const id = String(this.idOf(user) ?? "");
      const others = this.blocks.ids.split(",").filter((it) => it !== id);
      this.#storeBlocks(blocked ? [...others, id].filter(Boolean) : others);
    });
  }

  #storeBlocks(users: readonly (bigint | string)[]): void {
    const ids = users.join();
    if (ids !== this.blocks.ids && this.status !== "closed") this.records.set(BLOCKS_KEY, ids || undefined);
  }

  async blocked(): Promise<Pick<T.Member, "id" | "name">[]> {
    const users = [];
    for (let cursor: Uint8Array | undefined, more = true; more;) {
      const page = await this.request({ case: "blocked", value: { cursor, limit: 200 } }, "blockedPage");
      users.push(...page.users.map(({ user, name }) => ({ id: user, name })));
      ({ next: cursor, more } = page);
    }
    this.#storeBlocks(users.map(({ id }) => id));
    return users;
  }

  async devices(): Promise<T.Device[]> {
    const { devices } = await this.request({ case: "devices", value: {} }, "devicesPage");
    return devices.map((it) => ({
      id: it.device,
      name: it.name,
      lastSeenAt: Number(it.lastSeenMs),
      current: it.current,
    }));
  }

  async revokeDevice(device: T.Id): Promise<void> {
    await this.request({ case: "deviceRevoke", value: { device: toId(device) } }, "done");
  }

  /** The profiles of these users. Unknown users are omitted. */
  async profiles(users: readonly T.Target[]): Promise<T.Profile[]> {
    const profiles = [];
    for (let at = 0; at < users.length; at += PROFILES_PER_REQUEST) {
      const some = users.slice(at, at + PROFILES_PER_REQUEST);
      const value = {
        users: some.filter((user) => typeof user === "bigint"),
        names: some.filter((user) => typeof user === "string"),
      };
      profiles.push(...(await this.request({ case: "profiles", value }, "profilesPage")).profiles.map(toProfile));
    }
    return profiles;
  }

  /** Changes the given fields of the user's own profile. */
  async setProfile(fields: Partial<Pick<T.Profile, "displayName" | "avatarUrl" | "custom">>): Promise<T.Profile> {
    const { displayName, avatarUrl, custom } = fields;
    const value = { displayName, avatarUrl, custom };
    const [profile] = (await this.request({ case: "profileSet", value }, "profilesPage")).profiles;
    return toProfile(profile ?? refuse(ErrorCode.MALFORMED, "the server did not return the profile"));
  }

  /** A value from the local copy, which is loaded after each connection. Conversation 0 is the whole account. */
  accountData(conversation: T.Id, key: string): string | undefined {
    return this.#accountData.get(toId(conversation), key);
  }

  /** Stores a private value for all of the user's devices. An empty value deletes it. */
  async setAccountData(conversation: T.Id, key: string, text: string): Promise<void> {
    const value = toUtf8(text);
    await this.request({ case: "accountDataSet", value: { conversation: toId(conversation), key, value } }, "done");
    // The pushed change may come after the answer, and the caller expects to read what it wrote.
    if ((this.accountData(conversation, key) ?? "") !== text) await this.#accountData.sync();
  }

  flags(conversation: T.Id): T.Flags {
    const has = (key: string): boolean => this.accountData(conversation, key) !== undefined;
    return { muted: has("muted"), pinned: has("pinned"), archived: has("archived") };
  }

  /** The ids of all conversations that have this flag. */
  flagged(flag: keyof T.Flags): bigint[] {
    return this.#accountData.having(flag);
  }

  async setFlags(conversation: T.Id, flags: Partial<T.Flags>): Promise<void> {
    for (const key of ["muted", "pinned", "archived"] as const) {
      if (flags[key] !== undefined) await this.setAccountData(conversation, key, flags[key] ? "1" : "");
    }
  }

  /** Whether mentions stay silent in this group while it is muted. Conversation 0 stands for all groups. */
  mutesMentions(conversation: T.Id): boolean {
    return this.accountData(conversation, "mute_mentions") !== undefined;
  }

  async setMuteMentions(conversation: T.Id, isMuted: boolean): Promise<void> {
    await need(this, "mentions");
    await this.setAccountData(conversation, "mute_mentions", isMuted ? "1" : "");
  }

  /** Asks for a push notification whenever this device misses a message. */
  async subscribePush(target: T.PushTarget): Promise<void> {
    if ("provider" in target) {
      const value = { provider: [target.provider, target.credentials].filter(Boolean).join(":"), token: target.token };
      await this.request({ case: "pushSubscribe", value: { to: { case: "native", value } } }, "done");
      return;
    }
    const { endpoint, keys: { p256dh, auth } = {} } = target;
    if (!endpoint || !p256dh || !auth) {
      refuse(ErrorCode.INVALID_ARGUMENT, "the subscription lacks its endpoint or keys: pass subscription.toJSON()");
    }
    const value = { endpoint, p256dh: base64Decode(p256dh), auth: base64Decode(auth) };
    await this.request({ case: "pushSubscribe", value: { to: { case: "web", value } } }, "done");
  }

  async unsubscribePush(): Promise<void> {
    await this.request({ case: "pushUnsubscribe", value: {} }, "done");
  }

  protected lastWrite(): Promise<void> | undefined {
    return this.#cache?.idle();
  }

  protected onAccountData(page: AccountDataPage): void {
    this.#accountData.apply(page);
  }

  #draftKey(target: T.DraftTarget): string {
    if (typeof target === "object") return `${draftKey(toId(target.conversation))}-${toId(target.thread)}`;
    return draftKey(this.idOf(target) ?? target);
  }

  #syncAccountData(): void {
    if (this.status !== "online" || !this.me?.capabilities.includes("accounts")) return;
    this.#accountData.sync().catch((error: unknown) => {
      if (error instanceof ChatError && this.status === "online") this.emit("error", error);
    });
  }

  #saw({ conversation, id, sender, senderName }: T.Entry): void {
    for (const target of sender === conversation ? [conversation, senderName] : [conversation]) {
      this.#newest.set(target, max(this.#newest.get(target) ?? 0n, id));
    }
  }

  #operation({ conversation, id }: AnyMessageRef): { opId: Uint8Array; conversation: bigint; msgId: bigint } {
    return { opId: this.newId(), conversation: toId(conversation), msgId: toId(id) };
  }

  async #pin(message: AnyMessageRef, remove: boolean): Promise<void> {
    // The operation's id needs the server's clock.
    await this.ready();
    await this.request({ case: "pin", value: { ...this.#operation(message), remove } }, "sent");
  }
}
