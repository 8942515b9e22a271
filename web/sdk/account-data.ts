/** A local copy of the user's account data, which follows the server by version. */

import type { AccountDataPage } from "./gen/chat_pb.js";
import type { AccountDatum } from "./types.js";
import { fromUtf8 } from "./utf8.js";

/** The server may forget a deleted key after this many later changes. */
const REMEMBERED_CHANGES = 1000n;

export class AccountData {
  readonly #entries = new Map<string, AccountDatum & { readonly version: bigint }>();
  /** The version up to which every change is known. A pushed change does not raise it, because one may be missed. */
  #version = 0n;

  constructor(
    private readonly read: (sinceVersion: bigint) => Promise<AccountDataPage>,
    private readonly onChange: (datum: AccountDatum) => void,
  ) {}

  get(conversation: bigint, key: string): string | undefined {
    return this.#entries.get(`${conversation} ${key}`)?.value || undefined;
  }

  /** The conversations that have a value for this key. */
  having(key: string): bigint[] {
    return [...this.#entries.values()].filter((it) => it.key === key && it.value).map((it) => it.conversation);
  }

  async sync(): Promise<void> {
    const known = this.#version;
    for (let more = true; more;) {
      const page = await this.read(this.#version);
      this.apply(page);
      ({ version: this.#version, more } = page);
    }
    if (known > 0n && this.#version - known > REMEMBERED_CHANGES) {
      this.reset();
      await this.sync();
    }
  }

  /** Forgets everything, because versions start again after a restore, or a deletion may have been missed. */
  reset(): void {
    const entries = [...this.#entries.values()];
    this.#entries.clear();
    this.#version = 0n;
    for (const { conversation, key } of entries) this.onChange({ conversation, key, value: "" });
  }

  apply({ entries }: AccountDataPage): void {
    for (const { conversation, key, version, value: bytes } of entries) {
      const id = `${conversation} ${key}`;
      if (version <= (this.#entries.get(id)?.version ?? 0n)) continue;
      const value = fromUtf8(bytes);
      this.#entries.set(id, { conversation, key, value, version });
      this.onChange({ conversation, key, value });
    }
  }
}
