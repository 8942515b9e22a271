/** The base of the live views, and what they need from a client. */

import type { Connection } from "../connection.js";
import { Emitter } from "../emitter.js";
import type { ChatError } from "../errors.js";
import type { Streams } from "../streams.js";
import type { Blocks } from "./blocks.js";
import type { ChatEvents, Entry, Flags, Page, Profile, Target } from "../types.js";

export interface ViewSource extends Connection {
  readonly streams: Streams;
  readonly blocks: Blocks;
  history(
    conversation: bigint,
    options: { before?: bigint; after?: bigint; limit?: number },
  ): Promise<Page<Entry, bigint>>;
  profiles(users: readonly Target[]): Promise<Profile[]>;
  idOf(target: Target): bigint | undefined;
  learnName(name: string, user: bigint): void;
  flags(conversation: bigint): Flags;
}

/** A view emits `change` at most once per microtask. Its lists are replaced, never modified. */
export abstract class View extends Emitter<{ change: undefined }> {
  /** Whether the first page has arrived. */
  loaded = false;
  /** Whether the view shows its copy from the storage, because the client has been offline since it was opened. */
  isCached = false;
  /** Why the last load failed. The view loads again when the client is next online. */
  error: ChatError | undefined;
  /** @internal It rises with each change of what the view has loaded. */
  revision = 0;
  readonly #stops: (() => void)[] = [];
  #isChangeDue = false;

  constructor(protected readonly client: ViewSource) {
    super();
  }

  /** Stops following the client. */
  close(): void {
    for (const stop of this.#stops.splice(0)) stop();
  }

  protected get isClosed(): boolean {
    return this.#stops.length === 0;
  }

  protected follow<Name extends keyof ChatEvents>(name: Name, listener: (value: ChatEvents[Name]) => void): void {
    this.onClose(this.client.on(name, listener));
  }

  protected onClose(stop: () => void): void {
    this.#stops.push(stop);
  }

  protected changed(): void {
    this.revision++;
    this.notify();
  }

  /** Like `changed`, for a change of the client's queue, drafts or streams. */
  protected notify(): void {
    if (this.#isChangeDue) return;
    this.#isChangeDue = true;
    queueMicrotask(() => {
      this.#isChangeDue = false;
      this.emit("change", undefined);
    });
  }
}
