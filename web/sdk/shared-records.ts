/** The drafts, refused messages and blocked users of a device. Each tab has a copy in memory, and may change them. */

import type { Publish } from "./engine/messages.js";
import { storageFailure } from "./errors.js";
import { BLOCKS_KEY, DISCARDED_PREFIX, DRAFT_PREFIX, REFUSED_PREFIXES } from "./storage/records.js";
import type { ChatStorage } from "./storage/storage.js";

export class SharedRecords {
  /** A deleted record keeps its key until `load`, so that an older stored value cannot return. */
  readonly #values = new Map<string, string | undefined>();
  readonly #unwritten = new Map<string, string | undefined>();
  #writing: Promise<void> | undefined;
  #isLoaded = false;

  constructor(
    private readonly storage: ChatStorage,
    private readonly publish: Publish,
  ) {}

  load(stored: Map<string, string>): void {
    this.#isLoaded = true;
    for (const [key, value] of stored) {
      const isShared = [BLOCKS_KEY, DRAFT_PREFIX, DISCARDED_PREFIX, ...REFUSED_PREFIXES].some((it) =>
        key.startsWith(it),
      );
      if (isShared && !this.#values.has(key)) this.#values.set(key, value);
      else if (key.startsWith(DRAFT_PREFIX) && this.#unwritten.has(key)) {
        // The user has typed without seeing the stored draft.
        const [old, typed] = [value, this.#unwritten.get(key) ?? "{}"].map((it) => JSON.parse(it) as { text?: string });
        this.set(key, JSON.stringify({ ...old, ...typed, text: [old?.text, typed?.text].filter(Boolean).join("\n") }));
      }
    }
    this.#flush();
  }

  get(key: string): string | undefined {
    return this.#values.get(key);
  }

  /** The records whose keys begin with `prefix`, by the rest of their keys. */
  all(prefix: string): [string, string][] {
    return [...this.#values].flatMap<[string, string]>(([key, value]) =>
      value !== undefined && key.startsWith(prefix) ? [[key.slice(prefix.length), value]] : [],
    );
  }

  /** Takes a change that this tab or another has published. */
  apply(key: string, value: string | undefined): void {
    if (value === undefined && this.#isLoaded) this.#values.delete(key);
    else this.#values.set(key, value);
  }

  /** Changes of a record that come while a write is under way are merged. */
  set(key: string, value: string | undefined): void {
    this.publish({ type: "stored", key, value });
    this.#unwritten.set(key, value);
    this.#flush();
  }

  /** Resolves when no write is under way. */
  async idle(): Promise<void> {
    await this.#writing;
  }

  /** Nothing is written before `load`, because the storage may be another user's. */
  #flush(): void {
    if (this.#isLoaded) this.#writing ??= Promise.resolve().then(() => this.#write());
  }

  async #write(): Promise<void> {
    for (const [key, value] of this.#unwritten) {
      this.#unwritten.delete(key);
      try {
        await (value === undefined ? this.storage.delete(key) : this.storage.put(key, value));
      } catch (error) {
        this.publish({ type: "error", error: storageFailure(error) });
      }
    }
    this.#writing = undefined;
  }
}
