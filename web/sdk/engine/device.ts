/** A device's record in memory, with writes to the storage that are merged while one is under way. */

import { Pace } from "../backoff.js";
import { storageFailure } from "../errors.js";
import type { Event } from "../gen/chat_pb.js";
import { DEVICE_KEY, writeDevice, type DeviceRecord } from "../storage/records.js";
import type { ChatStorage } from "../storage/storage.js";
import type { Publish } from "./messages.js";

const SAVE_INTERVAL_MS = 1_000;

export class Device {
  readonly #pace = new Pace(SAVE_INTERVAL_MS);
  /** The positions from before the events whose listeners are still at work, oldest first. The first is stored. */
  readonly #unhandled = new Set<Partial<DeviceRecord>>();
  #timer: ReturnType<typeof setTimeout> | undefined;
  #last: Promise<boolean> = Promise.resolve(true);
  #isWaiting = false;
  #isStopped = false;

  constructor(
    readonly record: DeviceRecord,
    private readonly storage: ChatStorage,
    private readonly publish: Publish,
  ) {}

  /** Resolves with whether the record, as it is now or later, was stored. It reports a failure itself. */
  save(): Promise<boolean> {
    clearTimeout(this.#timer);
    this.#timer = undefined;
    if (this.#isWaiting) return this.#last;
    this.#isWaiting = true;
    return (this.#last = this.#last.then(async () => {
      this.#isWaiting = false;
      try {
        await this.storage.put(DEVICE_KEY, writeDevice({ ...this.record, ...[...this.#unhandled][0] }));
        return true;
      } catch (error) {
        this.publish({ type: "error", error: storageFailure(error) });
        return false;
      }
    }));
  }

  /**
   * Publishes events, and keeps the stored positions before them until the promises of their listeners have settled.
   * Call it before the record moves past them.
   */
  deliver(events: readonly Event[]): void {
    const { cursor, channels } = this.record;
    const [before, promises] = [{ cursor: cursor && { ...cursor }, channels }, [] as Promise<unknown>[]];
    this.publish({ type: "events", events }, promises);
    if (promises.length === 0) return;
    this.#unhandled.add(before);
    // A handler hides a rejection from the runtime, and throwing it again would end a process whose app has caught it.
    void Promise.all(promises.map((it) => it.catch(console.error))).then(() => {
      if (this.#isStopped) return;
      this.#unhandled.delete(before);
      void this.save();
    });
  }

  /** Resolves after the last write. The events whose listeners are still at work come again at the next start. */
  async stop(): Promise<void> {
    await this.idle();
    this.#isStopped = true;
    await this.#last;
  }

  /** Like `save`, for a change that a busy channel makes many times a second. A crash only repeats its last events. */
  saveSoon(): void {
    if (this.#timer !== undefined) return;
    const delayMs = this.#pace.delayMs();
    if (delayMs > 0) this.#timer = setTimeout(() => void this.save(), delayMs);
    else void this.save();
  }

  /** Resolves when no write is under way or due. */
  async idle(): Promise<void> {
    await (this.#timer === undefined ? this.#last : this.save());
  }
}
