/** One WebSocket connection: the handshake, matching answers to requests, and the heartbeat. */

import { ChatError, ErrorCode, refuse, unsupported, type Failure } from "../errors.js";
import { decode, encode, type Body, type BodyInit } from "../frames.js";
import { Lane, type Frame, type Welcome } from "../gen/chat_pb.js";
import type { SocketConstructor } from "../options.js";
import { Credits } from "./credits.js";

/** The server may wait 10 s for a leader before it answers HELLO (R16). */
const WELCOME_TIMEOUT_MS = 15_000;
/** A request that is followed by this much silence causes a PING. */
const SILENCE_BEFORE_PING_MS = 5_000;
const PONG_TIMEOUT_MS = 10_000;
const LONGEST_PONG_TIMEOUT_MS = 80_000;
/** A PING waits behind a large request, whose progress a WebSocket hides. Its timeout allows for 16 kbit/s. */
const SLOWEST_BYTES_PER_MS = 2;
/** After a network change, a connection has this long to answer, or two round trips. */
const PROBE_TIMEOUT_MS = 600;
/** The measured round trip can include the server's wait for a leader. */
const LONGEST_PROBE_MS = 3_000;
const LONGEST_TICK_MS = 2_500;
/** The answers that use a bulk credit (R48). */
const BULK_PAGES: Body["case"][] = [
  "historyPage",
  "conversationsPage",
  "membersPage",
  "marksPage",
  "blockedPage",
  "sanctionsPage",
  "searchPage",
  "threadsPage",
  "threadPage",
  "pinsPage",
  "unreadThreadsPage",
  "reactionsPage",
];
/** The capabilities of requests. They are checked here, because a repeated request can reach an older server. */
const NEEDS: Partial<Record<string, string>> = {
  search: "search",
  threads: "threads",
  thread: "threads",
  threadMark: "threads",
  pin: "pins",
  pins: "pins",
  unread: "lookups",
  unreadThreads: "lookups",
  reactions: "lookups",
};

function neededCapability(body: BodyInit): string | undefined {
  if ((body.case === "send" || body.case === "edit") && body.value.content?.extras) return "extras";
  if (body.case === "groupUpdate" && body.value.avatarUrl !== undefined) return "extras";
  if (body.case === "conversations" && body.value.only?.length) return "lookups";
  return body.case === "send" && body.value.thread ? "threads" : NEEDS[body.case ?? ""];
}

export class Session {
  /** Resolves with the reason when the connection has ended. */
  readonly ended: Promise<Failure>;
  /**
   * How long PONG is awaited. A large frame on a slow link looks like silence, because a WebSocket shows only whole
   * frames. The timeout therefore doubles when it expires, and the next session begins with it.
   */
  pongTimeoutMs = PONG_TIMEOUT_MS;
  /** The time from HELLO to WELCOME. */
  roundTripMs = 0;
  readonly #socket: WebSocket;
  readonly #onPush: (body: Body) => void;
  readonly #pending = new Map<number, { resolve(body: Body): void; reject(error: ChatError): void; bytes: number }>();
  #resolveEnded!: (reason: Failure) => void;
  #isEnded = false;
  #welcome: Welcome | undefined;
  /** The last ERROR without a request, which explains a close that follows it (R10). */
  #lastError: Failure | undefined;
  #lastReq = 0;
  #timer: ReturnType<typeof setTimeout>;
  #sentAt = 0;
  #receivedAt = 0;
  #pingedAt: number | undefined;
  readonly #openedAt = performance.now();
  #credits: Credits | undefined;
  #probeTimer: ReturnType<typeof setTimeout> | undefined;

  /** `onPush` gets every frame that answers no request, beginning with WELCOME. */
  constructor(
    Socket: SocketConstructor,
    readonly url: string,
    hello: BodyInit,
    onPush: (body: Body) => void,
  ) {
    const helloBytes = encode(hello);
    this.#onPush = onPush;
    this.ended = new Promise((resolve) => (this.#resolveEnded = resolve));
    const socket = (this.#socket = new Socket(url, "chat.v1.proto"));
    this.#timer = setTimeout(() => this.drop(`${url} did not answer`), WELCOME_TIMEOUT_MS);
    socket.binaryType = "arraybuffer";
    socket.onopen = () => this.#write(helloBytes);
    socket.onmessage = ({ data }) => this.#receive(data as ArrayBuffer);
    let detail = "";
    // Browsers hide the cause, but Node.js names it.
    socket.onerror = (event) => (detail = "message" in event && event.message ? `: ${event.message as string}` : "");
    socket.onclose = ({ code }) => {
      if (this.#lastError && code === 4000 + this.#lastError.code) this.#end(this.#lastError);
      else this.drop((this.#welcome ? `the connection to ${url} was lost` : `cannot connect to ${url}`) + detail);
    };
  }

  /** The user's id; 0 before WELCOME. */
  get user(): bigint {
    return this.#welcome?.user ?? 0n;
  }

  /** Whether a PING of a recent session has timed out, perhaps behind a large page. */
  get hasStalled(): boolean {
    return this.pongTimeoutMs > PONG_TIMEOUT_MS;
  }

  /** Rejects with the server's error, or with a retryable one if the connection ends first. */
  async request(body: BodyInit): Promise<Body> {
    if (this.#isEnded) throw new ChatError(disconnected("the connection has ended"));
    const needed = neededCapability(body);
    if (needed && !this.#welcome?.capabilities.includes(needed)) unsupported(needed);
    const req = (this.#lastReq = (this.#lastReq % 0xffff_ffff) + 1);
    const bytes = encode(body, req);
    const limit = this.#welcome?.limits?.frameBytes ?? Infinity;
    // The server would end the session, and so would every retry (R6).
    if (bytes.length > limit) {
      refuse(ErrorCode.FRAME_TOO_LARGE, `the request has ${bytes.length} bytes, and the limit is ${limit}: send less`);
    }
    this.#write(bytes);
    return new Promise((resolve, reject) => this.#pending.set(req, { resolve, reject, bytes: bytes.length }));
  }

  /** Sends a frame that gets no answer. */
  signal(body: BodyInit): void {
    if (!this.#isEnded) this.#write(encode(body));
  }

  /** Frees the credits of events that have been handled. */
  stored(events: number): void {
    this.#credits?.stored(events);
  }

  /** Calls `onSilence` if nothing arrives for a while before the answer to a PING, or to a HELLO that still has none. */
  probe(handshakeMs: number, onSilence: (hasSentHello: boolean) => void): void {
    if (this.#isEnded || this.#probeTimer !== undefined) return;
    const handshakeLeftMs = this.#welcome ? 0 : this.#openedAt + handshakeMs - performance.now();
    const waitMs = Math.max(PROBE_TIMEOUT_MS, Math.min(2 * this.roundTripMs, LONGEST_PROBE_MS), handshakeLeftMs);
    const wait = (receivedAt: number): void => {
      const check = (): void => (this.#receivedAt > receivedAt ? wait(this.#receivedAt) : onSilence(this.#sentAt > 0));
      this.#probeTimer = setTimeout(check, waitMs);
    };
    wait(this.#receivedAt);
    const end = (): void => this.#endProbe();
    if (this.#welcome) this.request({ case: "ping", value: {} }).then(end, end);
  }

  #endProbe(): void {
    clearTimeout(this.#probeTimer);
    this.#probeTimer = undefined;
  }

  /** The time that the largest pending request may need to leave. */
  #uploadMs(): number {
    return [...this.#pending.values()].reduce((most, it) => Math.max(most, it.bytes), 0) / SLOWEST_BYTES_PER_MS;
  }

  /** Ends the connection for a reason that a new connection can overcome. */
  drop(message: string): void {
    this.#end(disconnected(message));
  }

  #write(bytes: Uint8Array<ArrayBuffer>): void {
    this.#sentAt = performance.now();
    this.#socket.send(bytes);
  }

  #receive(data: ArrayBuffer): void {
    if (this.#isEnded) return;
    this.#receivedAt = performance.now();
    if (this.#receivedAt - this.#openedAt > LONGEST_PONG_TIMEOUT_MS) this.pongTimeoutMs = PONG_TIMEOUT_MS;
    this.#pingedAt = undefined;
    let frame: Frame;
    try {
      frame = decode(new Uint8Array(data));
    } catch {
      return this.drop("the server sent something that is not a frame: check the url");
    }
    const { req, body } = frame;
    const waiting = this.#pending.get(req);
    if (waiting) {
      this.#pending.delete(req);
      if (BULK_PAGES.includes(body.case)) this.signal({ case: "credit", value: { lane: Lane.BULK, n: 1 } });
      if (body.case === "error") waiting.reject(this.#toError(body.value));
      else waiting.resolve(body);
    } else if (body.case === "replaced") {
      this.#end({ code: ErrorCode.REPLACED, message: "another client with the same storage or device took over" });
    } else if (body.case === "error") {
      this.#lastError = body.value;
      if (!this.#welcome) this.#end(body.value);
    } else {
      if (body.case === "welcome") {
        this.#welcome = body.value;
        this.roundTripMs = this.#receivedAt - this.#sentAt;
        const grant = (n: number): void => this.signal({ case: "credit", value: { lane: Lane.EVENTS, n } });
        this.#credits = new Credits(this.roundTripMs, grant);
        this.#endProbe();
        this.#tick(body.value.heartbeatMs);
      } else if (body.case === "event") {
        this.#credits?.arrived(body.value.events.length, data.byteLength);
      }
      this.#onPush(body);
    }
  }

  /** The server's text refers to WELCOME for the content limit, which the application's user cannot see. */
  #toError(error: Failure & { clientMsgId: Uint8Array }): ChatError {
    if (error.code !== ErrorCode.CONTENT_TOO_LARGE || error.clientMsgId.length === 0) return new ChatError(error);
    const message = `the content exceeds the limit of ${this.#welcome?.limits?.contentBytes} bytes: shorten it`;
    return new ChatError({ ...error, message });
  }

  /** Keeps the session alive (R27), and notices a server that has vanished without closing the connection. */
  #tick(heartbeatMs: number): void {
    clearTimeout(this.#timer);
    this.#timer = setTimeout(() => this.#tick(heartbeatMs), Math.min(heartbeatMs / 4, LONGEST_TICK_MS));
    const now = performance.now();
    if (this.#pingedAt !== undefined) {
      if (now - this.#pingedAt <= Math.max(this.pongTimeoutMs, this.#uploadMs())) return;
      this.pongTimeoutMs = Math.min(2 * this.pongTimeoutMs, LONGEST_PONG_TIMEOUT_MS);
      this.drop("the server has stopped answering");
    } else if (
      now - Math.min(this.#sentAt, this.#receivedAt) > heartbeatMs * 0.7 ||
      (this.#pending.size > 0 && now - this.#receivedAt > SILENCE_BEFORE_PING_MS)
    ) {
      this.#pingedAt = now;
      this.signal({ case: "ping", value: {} });
    }
  }

  #end(reason: Failure): void {
    if (this.#isEnded) return;
    this.#isEnded = true;
    clearTimeout(this.#timer);
    this.#endProbe();
    this.#socket.onopen = null;
    this.#socket.close(1000);
    for (const waiting of this.#pending.values()) waiting.reject(new ChatError(disconnected(reason.message)));
    this.#pending.clear();
    this.#resolveEnded(reason);
  }
}

/**
 * Makes one of a series of requests, and waits for the rate limit. If the series began again, its earlier
 * requests would use up the allowance each time.
 */
export async function withinRateLimit(session: Session, body: BodyInit): Promise<Body> {
  for (;;) {
    try {
      return await session.request(body);
    } catch (error) {
      if (!(error instanceof ChatError && error.code === ErrorCode.RATE_LIMITED)) throw error;
      await new Promise((resolve) => setTimeout(resolve, error.retryAfterMs));
    }
  }
}

export function disconnected(message: string): Failure {
  return { code: ErrorCode.DISCONNECTED, message, retryable: true };
}
