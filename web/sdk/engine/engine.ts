/** Owns a device's connection: it reconnects, refreshes the token, retries requests and dispatches frames. */

import { backoffMs, Sleepers } from "../backoff.js";
import { CipherLink, type CipherCall } from "../cipher.js";
import { ChatError, ErrorCode, isRevoked, refuse, storageFailure, toFailure, type Failure } from "../errors.js";
import { expect, type Body, type BodyInit } from "../frames.js";
import type { Event, Welcome } from "../gen/chat_pb.js";
import type { Settings } from "../options.js";
import { holdUnstored } from "../storage/local-files.js";
import { readDevice, readQueue, readUploads } from "../storage/records.js";
import { fetchToken, isAboutToken, otherOwner, readToken } from "../token.js";
import { Channels } from "./channels.js";
import { HELLO_WINDOW } from "./credits.js";
import { Device } from "./device.js";
import { Inbox } from "./inbox.js";
import type { Command, EngineState, Publish } from "./messages.js";
import { refuseIds, suspectNames } from "./names.js";
import { Notices } from "./notices.js";
import { Pages } from "./pages.js";
import { SendQueue } from "./send-queue.js";
import { SentMessages } from "./sent-messages.js";
import { disconnected, Session } from "./session.js";
import { revoke, SIGN_OUT_TIMEOUT_MS, withdraw } from "./sign-out.js";
import { Subscriptions } from "./subscriptions.js";
import { Uploads } from "./uploads.js";

const CAPABILITIES = [
  "edits",
  "accounts",
  "channels",
  "push",
  "e2ee",
  "voice",
  "permissions",
  "moderation",
  "search",
  "threads",
  "pins",
  "mentions",
  "signals",
];
/** A session that lasted this long resets the backoff. */
const STABLE_SESSION_MS = 5_000;
/** A token is not replaced sooner than this unless it would expire, so that short tokens cause no loop. */
const MIN_TOKEN_AGE_MS = 30_000;
/** For this long, the HELLO of an abandoned connection can still arrive and replace the next session (R16, R25). */
const LATE_HELLO_MS = 15_000;
/** A network change lets a handshake take this long, or longer if it has just ended another. */
const HANDSHAKE_MS = 3_000;
const SLOW_HANDSHAKE_MS = 8_000;
/** An event of this age has waited in a backlog. */
const LATE_EVENT_MS = 1_000;
/** Such a backlog has ended when no event follows for this long. */
const BACKLOG_PAUSE_MS = 2_000;
/** Pushed frames that keep their order with the events, which take time to decrypt. */
const INBOX_FRAMES: Body["case"][] = ["resumed", "event", "gap", "receipt"];

export class Engine {
  readonly #device: Device;
  readonly #inbox: Inbox;
  readonly #queue: SendQueue;
  readonly #uploads: Uploads;
  readonly #sent: SentMessages;
  readonly #channels: Channels;
  readonly #subscriptions: Subscriptions;
  readonly #cipher: CipherLink | undefined;
  readonly #notices = new Notices();
  readonly #pages = new Pages();
  /** The end of the chain of frames that wait for decryption. The server's credits bound its events. */
  #decrypting = Promise.resolve();
  /** Waits that end when the connection should be tried now. */
  readonly #reconnects = new Sleepers();
  /** Waits that end when a session begins or ends. */
  readonly #waits = new Sleepers();
  /** Waits that end when the engine stops. */
  readonly #tokenWaits = new Sleepers();
  readonly #requests = new Set<string>();
  #state: EngineState = { status: "connecting" };
  /** The current connection, and the same once it has been welcomed. */
  #connecting: Session | undefined;
  #session: Session | undefined;
  #pongTimeoutMs: number | undefined;
  /** When a connection was last abandoned before WELCOME. */
  #abandonedAt = -Infinity;
  /** The same for one that had sent HELLO. */
  #abandonedHelloAt = -Infinity;
  /** It runs while events arrive late. */
  #lagTimer: ReturnType<typeof setTimeout> | undefined;
  #skipsBackoff = false;
  /** The token of the last HELLO, or of a later REAUTH that the server has accepted. */
  #token = "";
  #tokenAt = 0;
  /** Whether the token fixes the device number. */
  #hasFixedDevice = false;
  #isSigningOut = false;
  #isStopped = false;

  constructor(
    private readonly settings: Settings,
    stored: Map<string, string>,
    private readonly publish: Publish,
  ) {
    const request = (body: BodyInit): Promise<Body> => this.#request(body, Date.now() + settings.requestTimeoutMs);
    const record = readDevice(stored);
    if (settings.replay) record.cursor ??= { inboxSeq: 0n, marksVersion: 0n, generation: 0 };
    this.#device = new Device(record, settings.storage, publish);
    const now = (): number => Date.now() + record.clockOffsetMs;
    this.#sent = new SentMessages(settings.storage, stored, publish, now, (body, send) =>
      this.#cipher ? (this.#cipher.request(body, send) as Promise<Body>) : send(body),
    );
    const deliver = (events: readonly Event[]): void => {
      for (const event of events) this.#sent.observe(event);
      this.#device.deliver(events);
    };
    this.#inbox = new Inbox(this.#device, (events) => deliver(this.#notices.fromInbox(events)));
    const isEncrypted = async (group: bigint): Promise<boolean> => (await this.#cipher?.knows(group)) ?? false;
    this.#channels = new Channels(this.#device, deliver, request, isEncrypted);
    this.#subscriptions = new Subscriptions(publish, request);
    const report = (error: Failure): void => publish({ type: "error", error });
    const { encryption, storage, urls } = settings;
    const restored = (): void => publish({ type: "restored" });
    const announce = (notice: Event): void => this.#announce(notice);
    const markSeen = (group: bigint, upTo: bigint): void => this.#inbox.mark(group, upTo, this.#session !== undefined);
    const has = (capability: string): boolean => this.#state.me?.capabilities.includes(capability) ?? false;
    const history = (): string | undefined => this.#inbox.history;
    const host = { storage, request, now, has, history, report, announce, urls, restored, markSeen };
    this.#cipher = encryption && new CipherLink(encryption, host);
    this.#queue = new SendQueue(
      settings.storage,
      publish,
      now,
      (item, sent) => {
        this.#sent.add(item, sent);
        void this.#channels.read(sent.conversation, sent.seq || undefined);
      },
      this.#cipher,
    );
    const mustEncrypt = async (group: bigint): Promise<boolean> => {
      // The answer also waits for the first connection, which decides whether there is a cipher.
      const { epoch } = expect(await request({ case: "groupGet", value: { group } }), "groupState");
      if (await this.#cipher?.covering(group)) return true;
      return epoch > 0n && refuse(ErrorCode.INVALID_ARGUMENT, "the group is encrypted: pass the option encryption");
    };
    this.#uploads = new Uploads({ storage, urls, request, publish, mustEncrypt }, this.#queue);
    for (const item of readQueue(stored)) this.#queue.restore(item);
    for (const item of readUploads(stored)) this.#uploads.restore(item);
  }

  /** Connects again and again, until `stop` or an error that no retry can overcome. */
  async run(): Promise<void> {
    this.publish({ type: "started" });
    const { clockOffsetMs, owner, me: stored } = this.#device.record;
    const lastMe = this.settings.cache && stored ? { ...stored, pushPublicKey: new Uint8Array() } : undefined;
    this.#setState({ status: "connecting", clockOffsetMs, owner });
    for (let attempt = 0, failures = 0; !this.#isStopped; attempt++) {
      const began = Date.now();
      const error = await this.#connect(this.settings.urls[attempt % this.settings.urls.length] as string);
      if (this.#session && Date.now() - began > STABLE_SESSION_MS) failures = 0;
      this.#detach();
      if ((this.#isStopped as boolean) || (this.#isSigningOut && !error.retryable)) break;
      // The next token of a function can have another key, but no token undoes a revocation.
      const canRefresh =
        isAboutToken(error) &&
        (typeof this.settings.token === "function" ? !isRevoked(error) : this.settings.token !== this.#token);
      if (!error.retryable && !canRefresh) {
        this.#setState({ status: "closed", error });
        return this.stop();
      }
      this.#setState({ status: "offline", error, me: this.#state.me ?? lastMe });
      if (this.#skipsBackoff) failures = 0;
      else await this.#reconnects.sleep(backoffMs(failures++, error.retryAfterMs));
      this.#skipsBackoff = false;
    }
  }

  /** Resolves when the engine has written its last record. */
  async stop(): Promise<void> {
    this.#isStopped = true;
    this.#tokenWaits.wake();
    this.#reconnects.wake();
    // This lets the last events be acknowledged, and so reach their senders as delivered.
    await this.#device.idle();
    this.#connecting?.drop("the client was closed");
    this.#detach();
    await this.#uploads.stop();
    await this.#queue.idle();
    await this.#sent.idle();
    await this.#cipher?.stop();
    await this.#device.stop();
  }

  handle(command: Command): void {
    if (this.#isStopped && command.type !== "join") return;
    switch (command.type) {
      case "join":
        return this.publish({ type: "state", state: this.#state });
      case "request":
        return void this.#answer(command.id, command.body, command.deadline);
      case "enqueue":
        return this.#queue.add(command.item);
      case "upload":
        holdUnstored(this.settings.storage, command.unstored);
        return this.#uploads.add(command.item);
      case "revise":
        return void this.#revise(command);
      case "signal":
        return this.#session?.signal(command.body);
      case "mark":
        return this.#inbox.mark(command.conversation, command.seenUpTo, this.#session !== undefined);
      case "watch":
        return this.#subscriptions.set(command.tab, command.interests);
      case "reconnect":
        return this.#reconnect();
      case "signOut":
        return void this.#signOut();
    }
  }

  /** Ends the backoff, and replaces a connection that does not answer. */
  #reconnect(): void {
    this.#reconnects.wake();
    const session = this.#connecting;
    // Repeated calls must not keep a slow handshake from finishing.
    const isAgain = performance.now() - this.#abandonedAt < LATE_HELLO_MS;
    session?.probe(isAgain ? SLOW_HANDSHAKE_MS : HANDSHAKE_MS, (hasSentHello) => {
      if (!this.#session) this.#abandonedAt = performance.now();
      if (!this.#session && hasSentHello) this.#abandonedHelloAt = performance.now();
      this.#skipsBackoff = true;
      session.drop("the server did not answer after a network change or a suspension");
    });
  }

  /** Removes the device from the server if that can be reached, records the result, and closes all clients. */
  async #signOut(): Promise<void> {
    if (this.#isSigningOut) return;
    this.#isSigningOut = true;
    this.#queue.use(undefined);
    const { record } = this.#device;
    if (record.cursor && !this.#session) {
      this.#reconnects.wake();
      await this.#waits.sleep(SIGN_OUT_TIMEOUT_MS);
    }
    const timer = setTimeout(() => this.#session?.drop("the server did not answer the sign-out"), SIGN_OUT_TIMEOUT_MS);
    if (this.#session) record.isRevoked = await (this.#hasFixedDevice ? withdraw : revoke)(this.#session, record);
    clearTimeout(timer);
    if (this.#isStopped) return;
    await this.#device.save();
    this.#setState({ status: "closed" });
  }

  /** Runs one connection, and resolves with the reason for its end. */
  async #connect(url: string): Promise<Failure> {
    let token: string;
    try {
      token = await this.#fetchToken();
    } catch (error) {
      return disconnected(toFailure(error, 0, "the token function failed").message);
    }
    if (this.#isStopped) return disconnected("the client was closed");
    const { record } = this.#device;
    const { owner, hasDevice } = readToken(token);
    this.#token = token;
    this.#hasFixedDevice = hasDevice;
    const refusal = otherOwner(record.owner ?? this.#state.owner, owner);
    if (refusal) return refusal;
    if (this.#state.owner === undefined && owner !== undefined) this.#setState({ ...this.#state, owner });
    // The queue of this storage may hold plaintext for encrypted groups.
    if (record.hasKeys && !this.#cipher) {
      return {
        code: ErrorCode.INVALID_ARGUMENT,
        message: "this storage has encryption keys: pass the option encryption",
      };
    }
    const hello = {
      minVersion: 1,
      maxVersion: 1,
      token,
      device: hasDevice ? 0n : record.device,
      deviceName: this.settings.deviceName,
      capabilities: CAPABILITIES,
      resume: record.cursor,
      eventCredits: HELLO_WINDOW,
    };
    try {
      const session: Session = new Session(this.settings.WebSocket, url, { case: "hello", value: hello }, (body) => {
        if (this.#isStopped) return;
        if (body.case === "welcome") record.owner ??= owner;
        if (this.#cipher && INBOX_FRAMES.includes(body.case)) this.#decrypt(this.#cipher, session, body);
        else this.#dispatch(session, body);
      });
      this.#connecting = session;
      session.pongTimeoutMs = this.#pongTimeoutMs ?? session.pongTimeoutMs;
      const reason = await session.ended;
      this.#pongTimeoutMs = session.pongTimeoutMs;
      const mayBeOwn = performance.now() - this.#abandonedHelloAt < LATE_HELLO_MS;
      if (reason.code !== ErrorCode.REPLACED || !mayBeOwn) return reason;
      this.#abandonedHelloAt = -Infinity;
      return disconnected("an earlier HELLO of this client arrived late");
    } catch (error) {
      return toFailure(error, ErrorCode.INVALID_ARGUMENT, `cannot open ${url}`);
    }
  }

  #fetchToken(): Promise<string> {
    this.#tokenAt = Date.now();
    return fetchToken(this.settings.token, this.#tokenWaits);
  }

  /** An event is acknowledged only after its plaintext is stored. After a failure, the next session gets it again. */
  #decrypt(cipher: CipherLink, session: Session, body: Body): void {
    this.#decrypting = this.#decrypting.then(async () => {
      try {
        if (body.case === "event" && session === this.#session)
          body.value.events = await cipher.events(body.value.events);
      } catch (error) {
        session.drop(toFailure(error, 0, "events cannot be decrypted").message);
        // No further frame of this session may move the cursor.
        if (session === this.#session) this.#detach();
      }
      if (session === this.#session) this.#dispatch(session, body);
    });
  }

  /** The frames that have already arrived go first, because they usually bring the notice in its proper order. */
  #announce(notice: Event): void {
    this.#notices.add(notice);
    this.#decrypting = this.#decrypting.then(() => {
      const events = this.#notices.takeRest();
      if (events.length > 0) this.publish({ type: "events", events });
    });
  }

  #dispatch(session: Session, body: Body): void {
    switch (body.case) {
      case "welcome":
        return this.#welcomed(session, body.value);
      case "resumed":
        this.#inbox.resumed(body.value.from);
        return void this.#cipher?.revalidate(false);
      case "event":
        this.#inbox.events(body.value.events).forEach((event) => this.#channels.observe(event));
        return this.#measureLag(body.value.events.at(-1));
      case "groupHead":
        return void this.#channels.head(body.value).catch(() => session.drop("the storage cannot be read"));
      case "tokenExpiring":
        return void this.#refreshToken(session, Date.now() + Number(body.value.inMs));
      case "goaway":
        return void this.#waits.sleep(Math.random() * body.value.reconnectWithinMs).then(() => {
          session.drop(`the server asked for a reconnect: ${body.value.reason}`);
        });
      case "gap":
        this.#inbox.gap(body.value);
        void this.#cipher?.revalidate(true);
        this.#publishBacklog();
        this.#channels.reset();
        void this.#syncChannels(false);
        break;
      case "receipt":
        this.#inbox.receipt(body.value);
        if (body.value.user === this.#state.me?.id) void this.#cipher?.marked(body.value);
        break;
      case "pong":
        return;
    }
    this.publish({ type: "push", body });
  }

  /** Notices a backlog that builds up within a session, in which no frame names the inbox's head. */
  #measureLag(event: Event | undefined): void {
    clearTimeout(this.#lagTimer);
    const isLate = event && Date.now() + this.#device.record.clockOffsetMs - Number(event.tsMs) > LATE_EVENT_MS;
    this.#lagTimer = isLate ? setTimeout(() => this.#measureLag(undefined), BACKLOG_PAUSE_MS) : undefined;
    this.#publishBacklog();
  }

  #publishBacklog(): void {
    const isBehind = this.#inbox.isBehind || this.#lagTimer !== undefined;
    if (isBehind !== (this.#state.isBehind ?? false)) this.#setState({ ...this.#state, isBehind });
  }

  #welcomed(session: Session, welcome: Welcome): void {
    const { user, name, capabilities, serverTimeMs } = welcome;
    const pushPublicKey = Uint8Array.from(welcome.pushPublicKey);
    const clockOffsetMs = (this.#device.record.clockOffsetMs = Number(serverTimeMs) - Date.now());
    this.#device.record.me = this.settings.cache ? { id: user, name, capabilities } : undefined;
    this.#session = session;
    this.#inbox.welcomed(session, welcome);
    if (this.#isSigningOut) return this.#waits.wake();
    this.#setState({ status: this.#state.status, me: { id: user, name, capabilities, pushPublicKey }, clockOffsetMs });
    this.#publishBacklog();
    if (this.#cipher && capabilities.includes("e2ee")) this.#device.record.hasKeys = true;
    const published = this.#cipher?.connected(welcome, this.#device.record.hasKeys ?? false);
    // A new device gets neither RESUMED nor GAP.
    if (this.#inbox.history) void this.#cipher?.revalidate(false);
    this.#sent.welcomed(session, welcome);
    this.#queue.use(session);
    this.#subscriptions.setOnline(true);
    this.#waits.wake();
    // Once the status is online, no message is missed, even if the process dies.
    void this.#syncChannels(this.settings.replay)
      .then(() => published)
      .then(() => this.#revokeEarlier(session))
      .then(() => this.#isStopped || this.#device.save())
      .then(() => {
        if (session === this.#session) this.#setState({ status: "online" });
      });
  }

  async #revokeEarlier(session: Session): Promise<void> {
    const { record } = this.#device;
    const connect = (device: bigint, onPush: (body: Body) => void): Session => {
      const value = { minVersion: 1, maxVersion: 1, token: this.#token, device, capabilities: ["accounts"] };
      return new Session(this.settings.WebSocket, session.url, { case: "hello", value }, onPush);
    };
    if (!record.signedOut?.length) return;
    // After a failure, the next start tries again.
    const loaded = await import("./signed-out.js").catch(() => undefined);
    if (loaded && session === this.#session)
      record.signedOut = await loaded.revokeEarlier(
        session,
        record.signedOut,
        this.#hasFixedDevice ? undefined : connect,
      );
  }

  async #syncChannels(fromStart: boolean): Promise<void> {
    if (!this.#state.me?.capabilities.includes("channels")) return;
    try {
      await this.#channels.list(fromStart);
    } catch {
      this.#session?.drop("the user's channels cannot be listed");
    }
  }

  #detach(): void {
    clearTimeout(this.#lagTimer);
    this.#lagTimer = undefined;
    this.#session = this.#connecting = undefined;
    this.#queue.use(undefined);
    this.#sent.disconnected();
    this.#subscriptions.setOnline(false);
    this.#waits.wake();
  }

  /** Replaces the token before it expires (R28, R29). If that fails, the reconnect after the expiry fetches one. */
  async #refreshToken(session: Session, expiresAt: number): Promise<void> {
    let waitMs = Math.min((expiresAt - Date.now()) / 2, this.#tokenAt + MIN_TOKEN_AGE_MS - Date.now());
    for (let failures = 0; ; waitMs = backoffMs(++failures)) {
      await this.#waits.sleep(waitMs);
      if (session !== this.#session) return;
      // The app may still replace a fixed token.
      if (this.settings.token === this.#token) continue;
      try {
        const token = await this.#fetchToken();
        await session.request({ case: "reauth", value: { token } });
        this.#token = token;
        return;
      } catch (error) {
        if (this.#isStopped) return;
        this.publish({ type: "error", error: toFailure(error, ErrorCode.BAD_TOKEN, "the token function failed") });
      }
    }
  }

  async #answer(id: string, request: BodyInit | CipherCall, deadline: number): Promise<void> {
    if (this.#requests.has(id)) return;
    this.#requests.add(id);
    try {
      const send = (body: BodyInit): Promise<Body> => this.#request(body, deadline);
      const names = request.case === "cipher" ? [] : suspectNames(request);
      if (names.length > 0) await refuseIds(send, names);
      let body: Body | CipherCall;
      if (this.#cipher) body = await this.#cipher.request(request, send);
      else if (request.case !== "cipher") body = await send(request);
      else refuse(ErrorCode.INVALID_ARGUMENT, "this client has no encryption: pass the option encryption");
      this.publish({ type: "answer", id, body });
    } catch (thrown) {
      const error = toFailure(thrown, ErrorCode.INVALID_ARGUMENT, "the request cannot be sent");
      // The client has its own timeout, and repeats the request if another tab takes over.
      if (!isRepeated(error)) this.publish({ type: "answer", id, error });
    }
    this.#requests.delete(id);
  }

  async #revise({ id, item, change }: Extract<Command, { type: "revise" }>): Promise<void> {
    try {
      if (!(await this.#uploads.revise(item, change))) await this.#queue.revise(item, change);
      this.publish({ type: "answer", id });
    } catch (error) {
      this.publish({ type: "answer", id, error: storageFailure(error) });
    }
  }

  /** Repeats a request across errors and sessions. All requests of the protocol are idempotent. */
  async #request(body: BodyInit, deadline: number): Promise<Body> {
    for (let failures = 0; !this.#isStopped && Date.now() < deadline;) {
      let waitMs = deadline - Date.now();
      try {
        if (this.#session) return await this.#pages.request(this.#session, body);
      } catch (error) {
        if (!(error instanceof ChatError && isRepeated(error))) throw error;
        waitMs = backoffMs(failures++, error.retryAfterMs);
      }
      if (!(this.#isStopped as boolean)) await this.#waits.sleep(waitMs);
    }
    throw new ChatError(disconnected("the server did not answer"));
  }

  #setState(change: EngineState): void {
    this.#state = { ...this.#state, error: undefined, ...change };
    this.publish({ type: "state", state: this.#state });
  }
}

/** Whether a request is repeated after this error. A media store can be down for long, so the caller hears of that. */
function isRepeated({ code, retryable }: { code: number; retryable?: boolean }): boolean {
  return retryable === true && code !== ErrorCode.STORAGE_UNAVAILABLE;
}
