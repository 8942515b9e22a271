/** The base of a client: its status, its requests and queue as promises, and the engine's updates as typed events. */

import type { CipherCall } from "./cipher.js";
import type { Answers, Call } from "./cipher/calls.js";
import { toEntry, toMember, toOperation } from "./convert.js";
import { Emitter } from "./emitter.js";
import type { Command, EngineState, Interests, Revision, Update } from "./engine/messages.js";
import { ARCHIVE_TIMEOUT_MS, waitAtSignOut } from "./engine/sign-out.js";
import { ChatError, ErrorCode, isDeviceRevoked, refuse, storageFailure, type Failure } from "./errors.js";
import { decode, encode, expect, type Body, type BodyInit, type Kind, type ValueOf } from "./frames.js";
import { PresenceState, type AccountDataPage, type Event } from "./gen/chat_pb.js";
import { hex, randomId, uuidV7 } from "./ids.js";
import { toSettings, type ChatOptions, type Settings } from "./options.js";
import { toPending, toPendingOperation } from "./pending.js";
import { SharedRecords } from "./shared-records.js";
import { finishSignOut, markSigningOut } from "./storage/erasure.js";
import { deleteLocal, localUrls, removeQueued, unstoredOf } from "./storage/local-files.js";
import {
  ARCHIVED_KEY,
  DISCARDED_PREFIX,
  DRAFT_PREFIX,
  queueKey,
  readDevice,
  readQueue,
  readUploads,
  recordKey,
  RECOVERY_KEY,
  SIGNING_OUT_KEY,
  uploadKey,
  VAULT_PREFIX,
} from "./storage/records.js";
import { readQueued, REFUSED_PREFIX, REFUSED_PREFIXES, writeQueued, type Queued } from "./storage/records.js";
import { TabLink } from "./tabs.js";
import { otherOwner, readToken } from "./token.js";
import type { ChatEvents, Me, PendingMessage, PendingOperation, Sent, Status } from "./types.js";

/** Unsent messages and operations of one device. */
const MAX_QUEUED = 10_000;
/** Beyond this many refused messages, the oldest are forgotten. */
const MAX_REFUSED = 1_000;
const CLOSED: Failure = { code: ErrorCode.CLOSED, message: "the client was closed" };

interface Waiting<T> {
  resolve(value: T): void;
  reject(error: ChatError): void;
}

export abstract class Connection extends Emitter<ChatEvents> {
  /** @internal They are called when a client that is online falls behind. */
  readonly backlogListeners = new Set<() => void>();
  /** @internal Whether the event `change` that is being emitted is about a draft. */
  isChangingDraft = false;
  protected readonly records: SharedRecords;
  readonly #settings: Settings;
  readonly #link: TabLink;
  readonly #requests = new Map<string, Waiting<Body | CipherCall | undefined> & { command: Command }>();
  readonly #queued = new Map<string, Queued>();
  readonly #senders = new Map<string, Waiting<Sent>>();
  /** The end of the chain of writes to the queue, which keeps them in the order of the calls. */
  #stored: Promise<unknown>;
  /** The end of the chain of deletions of discarded files. */
  #deleting = Promise.resolve();
  #state: EngineState = { status: "connecting" };
  #interests: Interests = { users: [], groups: [] };
  /** The refused items. It is unset until they are next needed. */
  #refused: readonly PendingMessage[] | undefined;
  /** The stored records, while they may be another user's. */
  #unopened: Map<string, string> | undefined;
  #isOpen = false;
  #lastRequest = 0;
  #lastOrder = 0;
  #wasOnline = false;
  #isStranger = false;
  #isSigningOut = false;
  #closed: Promise<unknown> | undefined;
  readonly #onNetwork = (): void => this.reconnect();

  /** Starts to connect. Listeners that are added before the next `await` miss no event. */
  constructor(options: ChatOptions) {
    super();
    this.#settings = toSettings(options);
    this.#link = new TabLink(this.#settings, (update, promises) => this.#update(update, promises));
    this.records = new SharedRecords(this.#settings.storage, (update) => this.#link.publish(update));
    this.#stored = this.#settings.storage
      .load(VAULT_PREFIX)
      .then(async (stored) => {
        if (stored.has(SIGNING_OUT_KEY)) {
          // The engine erases the storage before it connects.
          stored = new Map();
          if (this.status === "connecting") await this.#nextStatus(() => true);
        }
        const { token } = this.#settings;
        const { owner } = readDevice(stored);
        this.#unopened = stored;
        if (owner === undefined || (typeof token === "string" && !otherOwner(owner, readToken(token).owner)))
          this.#open();
        else if (this.status === "online" || this.status === "offline") this.#open();
        const items = [...readUploads(stored), ...readQueue(stored)];
        for (const item of items.sort((one, other) => one.order - other.order)) this.#submit(item);
      })
      .catch((error: unknown) => this.#setState({ status: "closed", error: storageFailure(error) }));
    if ("addEventListener" in globalThis) addEventListener("online", this.#onNetwork);
  }

  get status(): Status {
    return this.#state.status;
  }

  /** Why the client is offline or closed. */
  get error(): ChatError | undefined {
    return this.#state.error && new ChatError(this.#state.error);
  }

  /** The user. It is undefined until the first connection. */
  get me(): Me | undefined {
    return this.#state.me;
  }

  /** @internal Whether the client is online, and a backlog holds back new events. */
  get isBehind(): boolean {
    return this.status === "online" && this.#state.isBehind === true;
  }

  /** @internal */
  get settings(): Pick<Settings, "storage" | "cache" | "encryption" | "pictureHosts"> {
    const { storage, cache, encryption, pictureHosts } = this.#settings;
    return { storage, cache, encryption, pictureHosts };
  }

  /** @internal The user and the app that a fixed token names. */
  get owner(): string | undefined {
    const { token } = this.#settings;
    return typeof token === "string" ? readToken(token).owner : undefined;
  }

  /** @internal The user and the app that the device belongs to, once a token or the storage has named them. */
  get deviceOwner(): string | undefined {
    return this.#state.owner;
  }

  /** Replaces the token by another of the same user. The client keeps its connection, its views and its queue. */
  setToken(token: string): void {
    if (typeof this.#settings.token !== "string")
      refuse(ErrorCode.INVALID_ARGUMENT, "the client gets its tokens from the function in the option token");
    const [before, next] = [this.#state.owner ?? this.owner, typeof token === "string" && readToken(token).owner];
    if (!token || next === false || (before && !next))
      refuse(ErrorCode.INVALID_ARGUMENT, "the token must be a text that names a user, without a prefix such as Bearer");
    if (otherOwner(before, next))
      refuse(ErrorCode.IDENTITY_CHANGED, "the token is another user's: create a new client for that user");
    Object.assign(this.#settings, { token });
  }

  /** @internal The WebSocket URLs of the servers. */
  get urls(): readonly string[] {
    return this.#settings.urls;
  }

  /** The unsent messages of this device, from all of its tabs and from earlier runs, oldest first. */
  get pending(): PendingMessage[] {
    return this.#visible().flatMap((item) => toPending(item) ?? []);
  }

  /** The unsent edits, deletions and reactions of this device, oldest first. */
  get pendingOperations(): PendingOperation[] {
    return this.#visible().flatMap((item) => toPendingOperation(item) ?? []);
  }

  /** The messages and edits that the server has refused or lost, oldest first. They stay until `retry` or `dismiss`. */
  get refused(): readonly PendingMessage[] {
    return (this.#refused ??= readQueued(this.#refusedRecords()).flatMap((it) => toPending(it) ?? []));
  }

  /** Forgets a refused message, and deletes the files that `sendFiles` has uploaded for it. */
  dismiss({ clientId }: Pick<PendingMessage, "clientId">): void {
    const record = this.records.get(this.refusedKey(clientId));
    if (this.#closed || record === undefined) return;
    const [item] = readQueued([[clientId, record]]) as [Queued];
    void deleteLocal(this.#settings.storage, localUrls(item));
    this.records.set(this.refusedKey(clientId), undefined);
    // On a full disk, the message has stayed in the stored queue.
    for (const key of [queueKey(clientId), uploadKey(clientId)])
      this.#stored = this.#stored.then(() => this.#settings.storage.delete(key)).catch(() => undefined);
    this.#discard(item);
  }

  /** Takes back an unsent message, whose `send` then rejects with CANCELLED. It fails like `editPending`. */
  cancelPending(message: Pick<PendingMessage, "clientId">): Promise<void> {
    return this.revise(message.clientId, undefined);
  }

  /** Resolves when the client is online. It rejects if the client is closed, or offline for `requestTimeoutMs`. */
  ready(): Promise<Me> {
    return new Promise((resolve, reject) => {
      const finish = (isLate: boolean): void => {
        const { status, me, error } = this.#state;
        if (status === "online" && me) resolve(me);
        else if (status === "closed") reject(new ChatError(error ?? CLOSED));
        else if (isLate) reject(this.#timeout());
        else return;
        clearTimeout(timer);
        stop();
      };
      const timer = setTimeout(() => finish(true), this.#settings.requestTimeoutMs);
      const stop = this.on("status", () => finish(false));
      finish(false);
    });
  }

  /** Reports a network change or a resume. The client skips its backoff, and replaces a connection that is dead. */
  reconnect(): void {
    this.#link.send({ type: "reconnect" });
  }

  /** Ends this client. Unsent messages stay in the storage, and other tabs continue. */
  async close(): Promise<void> {
    this.#setState({ status: "closed" });
    await this.#closed;
  }

  /**
   * Revokes the device, ends the client in all tabs, and erases its storage with the unsent messages. The next start is
   * a new device. If the server cannot be reached, that device revokes this one.
   *
   * With a recovery key it first updates the archive. If that fails, it rejects with UNARCHIVED and changes nothing.
   * A complete archive needs no connection. `discard` skips the update, which loses the encrypted messages that the archive lacks.
   */
  async signOut({ discard = false } = {}): Promise<void> {
    if (!this.#isOpen) await this.#stored;
    // The next status tells whether the storage is another user's.
    if (!this.#isOpen && !this.#closed) await this.#nextStatus(({ status }) => status !== "connecting");
    const { storage } = this.#settings;
    if (!discard && !this.#isStranger && (await storage.load()).has(RECOVERY_KEY)) await this.#archive();
    const isMarked = this.#isOpen && !this.#isStranger && (await markSigningOut(storage));
    if (this.status === "online") {
      for (const message of this.refused) this.dismiss(message);
      await waitAtSignOut(this.#deleting);
    }
    if (!this.#closed) {
      this.#isSigningOut = true;
      const closed = this.#nextStatus(({ status }) => status === "closed");
      this.command({ type: "signOut" });
      await closed;
    }
    this.#link.publish({ type: "state", state: { status: "closed" } });
    await this.#closed;
    if (!this.#isStranger) await finishSignOut(storage, !isMarked && !(await markSigningOut(storage)));
    else if (isMarked) await storage.delete(SIGNING_OUT_KEY);
    await storage.release?.();
  }

  /** Updates the recovery archive before a sign-out. A revoked device cannot do that, and must keep nothing. */
  async #archive(): Promise<void> {
    try {
      if (this.status !== "online" && !this.#closed) {
        this.reconnect();
        await this.#nextStatus(({ status }) => status === "online" || status === "closed");
      }
      this.#refuseIfClosed();
      if (this.status !== "online") throw this.error ?? new Error("the server did not answer");
      const value: Call = { type: "recovery", id: randomId(), job: { step: "backUpBeforeSignOut" } };
      const answer = await this.call({ case: "cipher", value }, ARCHIVE_TIMEOUT_MS);
      const { failure } = answer.value as Answers["recovery"];
      if (failure) throw new ChatError(failure);
    } catch (error) {
      if (isDeviceRevoked(this.#state.error)) return;
      if (this.status !== "online" && (await this.#settings.storage.load()).has(ARCHIVED_KEY)) return;
      const remedy = "try again, or pass { discard: true } to lose the encrypted messages that it lacks";
      refuse(ErrorCode.UNARCHIVED, `the recovery archive cannot be updated (${(error as Error).message}): ${remedy}`);
    }
  }

  /** Resolves when the subclass has written its last record. */
  protected abstract lastWrite(): Promise<void> | undefined;

  /** Gets account data that the server has pushed. */
  protected abstract onAccountData(page: AccountDataPage): void;

  /** @internal A new message or operation id, dated by the server's clock as far as that is known. */
  newId(): Uint8Array {
    return uuidV7(Date.now() + (this.#state.clockOffsetMs ?? 0));
  }

  /** @internal Sends a frame that gets no answer, and is lost while the client is offline. */
  signal(body: BodyInit): void {
    this.command({ type: "signal", body });
  }

  protected command(command: Command): void {
    this.#link.send(command);
  }

  protected watch(change: Partial<Interests>): void {
    this.#interests = { ...this.#interests, ...change };
    this.command({ type: "watch", tab: this.#link.tab, interests: this.#interests });
  }

  /** @internal Sends a request, and resolves with its answer, which must be of this kind. */
  async request<K extends Kind>(body: BodyInit, kind: K): Promise<ValueOf<K>> {
    return expect((await this.call(body)) as Body, kind);
  }

  /** @internal Sends a request to the server or to the cipher, and resolves with its answer. */
  async call(body: BodyInit | CipherCall, timeoutMs = this.#settings.requestTimeoutMs): Promise<Body | CipherCall> {
    const deadline = Date.now() + timeoutMs;
    return (await this.#ask((id) => ({ type: "request", id, body, deadline }), timeoutMs)) as Body | CipherCall;
  }

  /** Edits a queued message, or without `change` cancels it. */
  protected async revise(item: string, change: Revision | undefined): Promise<void> {
    await this.#ask((id) => ({ type: "revise", id, item, change }));
  }

  /** Resolves with the engine's answer to a command, which is repeated if another tab takes over. */
  async #ask(
    toCommand: (id: string) => Command,
    timeoutMs = this.#settings.requestTimeoutMs,
  ): Promise<Body | CipherCall | undefined> {
    this.#refuseIfClosed();
    const id = `${this.#link.tab} ${++this.#lastRequest}`;
    const command = toCommand(id);
    const timer = setTimeout(() => this.#requests.get(id)?.reject(this.#timeout(timeoutMs)), timeoutMs);
    try {
      return await new Promise<Body | CipherCall | undefined>((resolve, reject) => {
        this.#requests.set(id, { resolve, reject, command });
        this.command(command);
      });
    } finally {
      clearTimeout(timer);
      this.#requests.delete(id);
    }
  }

  /** Stores a message or operation, and resolves when the server has committed it. */
  protected async enqueue(
    bytesId: Uint8Array,
    init: BodyInit,
    more: Pick<Queued, "findsMentions" | "progress" | "uploaded"> = {},
  ): Promise<Sent> {
    this.#refuseIfClosed();
    if (Math.max(this.#queued.size, this.#senders.size) >= MAX_QUEUED) {
      refuse(ErrorCode.QUEUE_FULL, `${MAX_QUEUED} messages are waiting to be sent: wait for some of them`);
    }
    const id = hex(bytesId);
    const body = decode(encode(init)).body as Queued["body"];
    if (more.progress === undefined && localUrls({ body }).length > 0)
      refuse(ErrorCode.INVALID_ARGUMENT, "the content names a file that is not uploaded: use sendFiles or retry");
    return new Promise<Sent>((resolve, reject) => {
      this.#senders.set(id, { resolve, reject });
      this.#stored = this.#stored.then(async () => {
        const order = Math.max(this.#lastOrder + 1, Date.now() * 1000);
        const item: Queued = { id, body, order, ...more };
        // The mark costs a second write, which a message that leaves at once can save.
        if (body.case === "send" && this.status !== "online") item.isUntried = true;
        try {
          await this.#settings.storage.put(recordKey(item), writeQueued(item));
        } catch (error) {
          return reject(new ChatError(storageFailure(error)));
        }
        this.#submit(item);
      });
    }).finally(() => this.#senders.delete(id));
  }

  /** Shows what the storage holds, once the token is known to be its user's, or cannot be fetched. */
  #open(): void {
    if (!this.#unopened) return;
    this.records.load(this.#unopened);
    this.#unopened = this.#refused = undefined;
    this.#isOpen = true;
    for (const item of this.#queued.values()) {
      const pending = !this.#senders.has(item.id) && toPending(item);
      if (pending) this.emit("queued", pending);
    }
    this.emit("change", undefined);
  }

  protected refusedKey(id: string): string {
    return (REFUSED_PREFIXES.find((it) => this.records.get(it + id) !== undefined) ?? REFUSED_PREFIX) + id;
  }

  #refusedRecords(): [id: string, text: string][] {
    return REFUSED_PREFIXES.flatMap((it) => this.records.all(it));
  }

  #visible(): Queued[] {
    return [...this.#queued.values()].filter(({ id }) => this.#isOpen || this.#senders.has(id));
  }

  /** Waits for such a status, but no longer than signing out may take. */
  #nextStatus(isWanted: (event: ChatEvents["status"]) => boolean): Promise<void> {
    return waitAtSignOut(new Promise((resolve) => this.on("status", (event) => isWanted(event) && resolve())));
  }

  #submit(item: Queued): void {
    this.#remember(item);
    this.#pass(item);
  }

  #pass(item: Queued): void {
    if (item.progress === undefined) this.command({ type: "enqueue", item });
    else this.command({ type: "upload", item, unstored: unstoredOf(this.#settings.storage, item) });
  }

  #remember(item: Queued): void {
    const known = this.#queued.get(item.id);
    this.#lastOrder = Math.max(this.#lastOrder, item.order);
    this.#queued.set(item.id, item);
    if (known && item.progress === undefined && !item.storedAs) this.#dropUnstored(known);
    const isShown = this.#isOpen || this.#senders.has(item.id);
    const pending = !known && isShown && toPending(item);
    if (pending) this.emit("queued", pending);
    if (item !== known) this.emit("change", undefined);
  }

  #discard({ id, uploaded }: Queued): void {
    if (!uploaded) return;
    this.records.set(DISCARDED_PREFIX + id, JSON.stringify(uploaded));
    this.#deleteDiscarded();
  }

  /** After a failure, the next connection tries again. */
  #deleteDiscarded(): void {
    this.#deleting = this.#deleting
      .then(async () => {
        if (this.status !== "online" || this.records.all(DISCARDED_PREFIX).length === 0) return;
        const { deleteDiscarded } = await import("./discarded.js");
        await this.#stored;
        await deleteDiscarded(this, this.#settings.storage, this.records);
      })
      .catch(() => undefined);
  }

  /** The engine removes only the stored files and those of its own tab. */
  #dropUnstored(item: Queued): void {
    const { storage } = this.#settings;
    void deleteLocal(
      storage,
      unstoredOf(storage, item).map(([url]) => url),
    );
  }

  #update(update: Update, promises?: Promise<unknown>[]): void {
    if (this.#closed) return;
    switch (update.type) {
      case "started":
        if (this.#isSigningOut) return this.command({ type: "signOut" });
        for (const item of this.#queued.values()) this.#pass(item);
        for (const { command } of this.#requests.values()) this.command(command);
        return this.watch({});
      case "state":
        return this.#setState(update.state);
      case "answer":
        if (update.error) return this.#requests.get(update.id)?.reject(new ChatError(update.error));
        return this.#requests.get(update.id)?.resolve(update.body);
      case "queued":
      case "uploading":
        return this.#remember(update.item);
      case "settled":
        return this.#settle(update);
      case "stored":
        return this.#store(update);
      case "events":
        return update.events.forEach((event) => this.#event(event, promises));
      case "restored":
        return this.emit("restored", undefined);
      case "push":
        return this.#push(update.body);
      case "error":
        return this.emit("error", new ChatError(update.error));
    }
  }

  #store({ key, value }: Extract<Update, { type: "stored" }>): void {
    this.records.apply(key, value);
    if (REFUSED_PREFIXES.some((it) => key.startsWith(it))) {
      this.#refused = undefined;
      // The ids begin with their time.
      const ids = this.#refusedRecords().map(([id]) => id);
      if (ids.length > MAX_REFUSED) this.dismiss({ clientId: ids.sort()[0] as string });
    }
    this.isChangingDraft = key.startsWith(DRAFT_PREFIX);
    this.emit("change", undefined);
    this.isChangingDraft = false;
  }

  #settle({ id, sent, error: failure, item = this.#queued.get(id) }: Extract<Update, { type: "settled" }>): void {
    this.#queued.delete(id);
    if (item && failure?.code === ErrorCode.CANCELLED) {
      this.#dropUnstored(item);
      this.#discard(item);
    }
    const pending = item && toPending(item);
    const sender = this.#senders.get(id);
    if (sent) {
      const warning = sent.unreadableBy?.length ? { unreadableBy: sent.unreadableBy.map(toMember) } : {};
      const result = { id: sent.msgId, conversation: sent.conversation, sentAt: Number(sent.tsMs), ...warning };
      sender?.resolve(result);
      const operation = item && toPendingOperation(item);
      if (pending) this.emit("sent", { ...result, pending });
      else if (operation) this.emit("operationSent", { ...operation, at: result.sentAt });
    } else if (failure) {
      const error = new ChatError(failure);
      sender?.reject(error);
      if (pending && error.code !== ErrorCode.CANCELLED) this.emit("failed", { ...pending, error });
      else if (item && !pending && !sender) this.emit("error", error);
    }
    this.emit("change", undefined);
  }

  #event(event: Event, promises?: Promise<unknown>[]): void {
    const me = this.me?.id ?? 0n;
    const item = toEntry(event, me) ?? toOperation(event, me);
    if (item?.kind === "notice") this.emit("group", item, promises);
    else if (item) this.emit(item.kind, item, promises);
  }

  #push(body: Body): void {
    if (body.case === "receipt") {
      const { conversation, user, deliveredUpTo, seenUpTo } = body.value;
      this.emit("receipt", { conversation, user, deliveredUpTo, seenUpTo });
    } else if (body.case === "typing") {
      const { conversation, user, on } = body.value;
      this.emit("typing", { conversation, user, on });
    } else if (body.case === "signal") {
      const { conversation, user, type, data } = body.value;
      try {
        this.emit("signal", { conversation, user, type, data: JSON.parse(data) });
      } catch {
        // A signal that is not JSON counts as lost.
      }
    } else if (body.case === "floor" || body.case === "voice") {
      this.emit("voiceFrame", body);
    } else if (body.case === "presence") {
      const { user, state, lastSeenMs } = body.value;
      const lastSeenAt = Number(lastSeenMs) || undefined;
      this.emit("presence", { user, online: state === PresenceState.ONLINE, lastSeenAt });
    } else if (body.case === "accountDataPage") {
      this.onAccountData(body.value);
    } else if (body.case === "gap") {
      this.emit("gap", undefined);
    }
  }

  #setState(state: EngineState): void {
    if (this.#closed) return;
    const before = this.#state;
    this.#state = { ...before, error: undefined, ...state };
    const { status, error } = state;
    this.#wasOnline ||= status === "online";
    if (status === "online" || status === "offline") this.#open();
    if (status === "online" && before.status !== status) this.#deleteDiscarded();
    if (status === "closed") {
      // The messages that another user has queued must not be sent as the storage's user.
      this.#isStranger = error?.code === ErrorCode.IDENTITY_CHANGED && !this.#wasOnline;
      this.#closed = this.#release(this.#isStranger ? [...this.#senders.keys()] : []);
      if ("removeEventListener" in globalThis) removeEventListener("online", this.#onNetwork);
      const reason = new ChatError(error ?? CLOSED);
      for (const waiting of [...this.#requests.values(), ...this.#senders.values()]) waiting.reject(reason);
    }
    if (status !== before.status) this.emit("status", { status, error: error && new ChatError(error) });
    else if (this.isBehind && !before.isBehind) for (const listener of this.backlogListeners) listener();
  }

  async #release(discarded: readonly string[]): Promise<void> {
    const { storage } = this.#settings;
    await Promise.all([this.#link.close(), this.#stored]);
    await Promise.all([this.records.idle(), this.lastWrite()]);
    const items = discarded.flatMap((id) => this.#queued.get(id) ?? []);
    await Promise.allSettled(items.flatMap((it) => [removeQueued(storage, it), deleteLocal(storage, localUrls(it))]));
    await storage.release?.();
  }

  #refuseIfClosed(): void {
    if (this.#closed) throw new ChatError(this.#state.error ?? CLOSED);
  }

  #timeout(timeoutMs = this.#settings.requestTimeoutMs): ChatError {
    const cause = this.#state.error?.message ?? "the server did not answer";
    const message = `timed out after ${timeoutMs} ms: ${cause}`;
    return new ChatError({ code: ErrorCode.TIMEOUT, message, retryable: true });
  }
}
