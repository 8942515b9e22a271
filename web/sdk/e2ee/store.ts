/** The records of encryption in a device's storage. Each is one value, so each write is atomic. */

import { base64Decode, base64Encode } from "@bufbuild/protobuf/wire";
import { ChatError, ErrorCode, storageFailure } from "../errors.js";
import { ARCHIVED_KEY, VAULT_PREFIX } from "../storage/records.js";
import type { ChatStorage } from "../storage/storage.js";
import { Mutex } from "./mutex.js";

export class Store {
  /** Rises at the end of each write. */
  version = 0;
  /** Rises at the end of each write that the archive needs. */
  messagesVersion = 0;
  /** Keeps those writes apart from the changes of the mark that the archive is complete. */
  readonly #marking = new Mutex();
  /** Whether the storage has that mark. It is unset while that is unknown. */
  #isMarked: boolean | undefined;
  readonly #writes = new Set<Promise<void>>();
  #isStopped = false;

  constructor(private readonly storage: ChatStorage) {}

  async get<Value>(name: string): Promise<Value | undefined> {
    const key = VAULT_PREFIX + name;
    try {
      const text = this.storage.get ? await this.storage.get(key) : (await this.storage.load()).get(key);
      return text === undefined ? undefined : (JSON.parse(text, revive) as Value);
    } catch (error) {
      throw new ChatError(storageFailure(error));
    }
  }

  /** The rest of each name that begins with `prefix`. It reads the whole storage. */
  async list(prefix: string): Promise<string[]> {
    return (await this.#texts(prefix)).map(([name]) => name);
  }

  /** The values whose names begin with `prefix`. It reads the whole storage. */
  async values<Value>(prefix: string): Promise<Value[]> {
    return (await this.#texts(prefix)).map(([, text]) => JSON.parse(text, revive) as Value);
  }

  /** Stores plain data, which may hold `bigint` and `Uint8Array`. */
  put(name: string, value: object): Promise<void> {
    return this.#write(() => this.storage.put(VAULT_PREFIX + name, JSON.stringify(value, replace)));
  }

  delete(name: string): Promise<void> {
    return this.#write(() => this.storage.delete(VAULT_PREFIX + name));
  }

  /** Like `put`, for a value with a message that the archive lacks. */
  putUnarchived(name: string, value: object): Promise<void> {
    return this.#marking.run(async () => {
      await this.#setMark(false);
      await this.put(name, value).finally(() => this.messagesVersion++);
    });
  }

  /** Marks the archive as complete, unless a message was written after this `messagesVersion`. */
  markArchived(messagesVersion: number): Promise<void> {
    return this.#marking.run(() => this.#setMark(messagesVersion === this.messagesVersion));
  }

  unmarkArchived(): Promise<void> {
    return this.#marking.run(() => this.#setMark(false));
  }

  /** Refuses further writes and waits for those under way, because another tab is about to own the records. */
  async stop(): Promise<void> {
    this.#isStopped = true;
    await Promise.allSettled(this.#writes);
  }

  async #setMark(isMarked: boolean): Promise<void> {
    if (this.#isMarked === isMarked) return;
    this.#isMarked = undefined;
    await this.#write(() => (isMarked ? this.storage.put(ARCHIVED_KEY, "true") : this.storage.delete(ARCHIVED_KEY)));
    this.#isMarked = isMarked;
  }

  async #texts(prefix: string): Promise<[name: string, text: string][]> {
    const start = VAULT_PREFIX + prefix;
    const stored = await this.storage.load().catch((error: unknown) => {
      throw new ChatError(storageFailure(error));
    });
    return [...stored].filter(([key]) => key.startsWith(start)).map(([key, text]) => [key.slice(start.length), text]);
  }

  async #write(start: () => Promise<void>): Promise<void> {
    if (this.#isStopped) throw closed();
    const write = (async () => start())();
    this.#writes.add(write);
    try {
      await write;
    } catch (error) {
      throw new ChatError(storageFailure(error));
    } finally {
      this.#writes.delete(write);
      this.version++;
    }
  }
}

/** The error for work that outlives its engine. It is retryable, because the next engine repeats the work. */
export function closed(): ChatError {
  return new ChatError({ code: ErrorCode.CLOSED, message: "the client was closed", retryable: true });
}

function replace(this: Record<string, unknown>, key: string, value: unknown): unknown {
  // A Node.js Buffer has already been through its own `toJSON`.
  const original = this[key];
  if (original instanceof Uint8Array) return { $bytes: base64Encode(original) };
  return typeof value === "bigint" ? { $bigint: String(value) } : value;
}

function revive(_: string, value: unknown): unknown {
  const { $bytes, $bigint } = (value ?? {}) as { $bytes?: string; $bigint?: string };
  return $bytes !== undefined ? base64Decode($bytes) : $bigint !== undefined ? BigInt($bigint) : value;
}
