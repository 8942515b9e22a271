/** Loads end-to-end encryption, which is an entry point of its own, and passes the engine's traffic through it. */

import { ChatError, ErrorCode, refuse, toFailure, type Failure } from "./errors.js";
import type { Body, BodyInit } from "./frames.js";
import type { Event, Member, Receipt, Sent, Welcome } from "./gen/chat_pb.js";
import type { Queued } from "./storage/records.js";
import type { ChatStorage } from "./storage/storage.js";

/** A request to the cipher instead of the server, or its answer. */
export interface CipherCall {
  readonly case: "cipher";
  readonly value: unknown;
}

/** The server's confirmation of an item. For an encrypted message, it names the members who have no device. */
export type Confirmed = Sent & { readonly unreadableBy?: readonly Member[] };

/** Sends a request, and repeats it across errors and sessions until its deadline. */
export type Requester = (body: BodyInit) => Promise<Body>;

/** What the engine offers to the cipher. */
export interface CipherHost {
  readonly user: bigint;
  readonly storage: ChatStorage;
  readonly request: Requester;
  /** The WebSocket URLs of the servers. */
  readonly urls: readonly string[];
  /** The server's time. */
  now(): number;
  /** Whether the last WELCOME has listed this capability. */
  has(capability: string): boolean;
  /** Names the server's history, which a restore replaces. It is undefined until a new session has shown which it has. */
  history(): string | undefined;
  report(error: Failure): void;
  /** Makes sure that the clients get a verified change of devices, even if the inbox does not deliver it. */
  announce(notice: Event): void;
  /** Makes the views of all tabs read again, because old messages have become readable or were replaced. */
  restored(): void;
  markSeen(group: bigint, upTo: bigint): void;
}

/** Encrypts and decrypts for one device. Only the tab that runs the engine has one, so its state has one writer. */
export interface Cipher {
  /** Publishes the device's key packages. It reports its errors itself. */
  connected(): Promise<void>;
  /** The same events, decrypted. What they have changed is stored when this resolves. */
  events(events: readonly Event[]): Promise<Event[]>;
  /** Answers a client's request. `send` passes it to the server, with the client's deadline. */
  request(body: BodyInit | CipherCall, send: Requester): Promise<Body | CipherCall>;
  /** Whether a group is encrypted, so that `send` must take its items, one at a time. */
  covers(group: bigint): Promise<boolean>;
  /** Whether this device remembers a group as encrypted. It does not ask the server. */
  knows(group: bigint): Promise<boolean>;
  send(group: bigint, item: Queued): Promise<Confirmed>;
  /** Gets each change of the user's own marks. It reports its errors itself. */
  marked?(receipt: Receipt): Promise<void>;
  /** Deletes the copies of what the server no longer has, if that is due. It reports its errors itself. */
  revalidate?(isAfterGap: boolean): void;
  /** Resolves when the cipher has written its last record. */
  stop(): Promise<void>;
}

/** The option `encryption` of a client. */
export type CipherLoader = (host: CipherHost) => Cipher | Promise<Cipher>;

export class CipherLink {
  /** The loader's result. It is unset while the device has never met a server with encryption. */
  #cipher: Promise<Cipher> | undefined;
  #hasFailed = false;
  #welcomed!: () => void;
  /** Before the first WELCOME, it is unknown whether there will be a cipher. */
  readonly #decided = new Promise<void>((resolve) => (this.#welcomed = resolve));

  constructor(
    private readonly load: CipherLoader,
    private readonly host: Omit<CipherHost, "user">,
  ) {}

  /** Loads the cipher if it is wanted, or tries that again, and resolves when others can write to this device. */
  async connected({ user }: Welcome, isWanted: boolean): Promise<void> {
    if (isWanted && (!this.#cipher || this.#hasFailed)) {
      this.#hasFailed = false;
      this.#cipher = (async () => this.load({ ...this.host, user }))().catch((thrown: unknown) => {
        const error = toFailure(thrown, ErrorCode.UNSUPPORTED, "the code for encryption cannot be loaded");
        this.#hasFailed = true;
        this.host.report(error);
        throw new ChatError({ ...error, retryable: true });
      });
    }
    this.#welcomed();
    await (await this.#loaded())?.connected();
  }

  /** Without a cipher the events pass unread. It reads them from the history once it is loaded. */
  async events(events: Event[]): Promise<Event[]> {
    return (await this.#loaded())?.events(events) ?? events;
  }

  async request(body: BodyInit | CipherCall, send: Requester): Promise<Body | CipherCall> {
    await this.#decided;
    const cipher = await this.#loaded();
    if (cipher) return cipher.request(body, send);
    if (body.case !== "cipher") return send(body);
    refuse(ErrorCode.UNSUPPORTED, "encryption is not available: the server lacks it, or its code was not loaded");
  }

  /** The cipher, if this group is encrypted. It rejects while that is unknown, so that no plaintext leaves. */
  async covering(group: bigint): Promise<Cipher | undefined> {
    const cipher = await this.#cipher;
    return (await cipher?.covers(group)) ? cipher : undefined;
  }

  async knows(group: bigint): Promise<boolean> {
    return (await this.#loaded())?.knows(group) ?? false;
  }

  async marked(receipt: Receipt): Promise<void> {
    await (await this.#loaded())?.marked?.(receipt);
  }

  async revalidate(isAfterGap: boolean): Promise<void> {
    (await this.#loaded())?.revalidate?.(isAfterGap);
  }

  async stop(): Promise<void> {
    await (await this.#loaded())?.stop();
  }

  #loaded(): Promise<Cipher | undefined> | undefined {
    return this.#cipher?.catch(() => undefined);
  }
}
