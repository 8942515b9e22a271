/**
 * Connects a client to its device's engine, in whichever tab that runs.
 *
 * Tabs share a device, and two sessions of one device would replace each other (R25). So the tab that holds a
 * Web Lock runs the engine, and the others reach it over a BroadcastChannel. When it closes, the next takes over.
 */

import { Engine } from "./engine/engine.js";
import type { Command, Publish, Update } from "./engine/messages.js";
import { storageFailure } from "./errors.js";
import { randomId } from "./ids.js";
import type { Settings } from "./options.js";
import { VAULT_PREFIX } from "./storage/records.js";

type Posted = { readonly command: Command } | { readonly update: Update };

export class TabLink {
  readonly tab = randomId().toString(36);
  readonly #closing = new AbortController();
  readonly #channel: BroadcastChannel | undefined;
  readonly #watchedTabs = new Set<string>();
  #engine: Engine | undefined;
  /** Resolves when this tab has stopped its engine, which releases its locks. */
  readonly #stopped: Promise<void>;

  constructor(
    private readonly settings: Settings,
    private readonly onUpdate: Publish,
  ) {
    this.#stopped = new Promise<void>((resolve) => {
      this.#closing.signal.addEventListener("abort", () => resolve(this.#engine?.stop()));
    });
    const name = settings.storage.sharedName;
    // Browsers offer locks only to pages on HTTPS or localhost.
    if (name === undefined || !(globalThis.navigator as Partial<Navigator> | undefined)?.locks) {
      void this.#lead();
      return;
    }
    this.#channel = new BroadcastChannel(name);
    this.#channel.onmessage = ({ data }: MessageEvent<Posted>) => {
      if ("update" in data) onUpdate(data.update);
      else this.#handle(data.command);
    };
    this.#withLock(`${name} ${this.tab}`, () => this.#stopped);
    this.#withLock(name, () => this.#lead());
    this.send({ type: "join" });
  }

  /** A command is lost while no engine runs. The update `started` then asks for it again. */
  send(command: Command): void {
    if (this.#engine) this.#engine.handle(command);
    else this.#post({ command });
  }

  /** Tells every tab of this device, including this one. */
  publish(update: Update): void {
    this.#post({ update });
    this.onUpdate(update);
  }

  async close(): Promise<void> {
    this.#closing.abort();
    this.#channel?.close();
    await this.#stopped;
  }

  async #lead(): Promise<void> {
    try {
      const stored = await this.settings.storage.load(VAULT_PREFIX);
      if (this.#closing.signal.aborted) return;
      this.#engine = new Engine(this.settings, stored, (update) => this.publish(update));
      void this.#engine.run();
    } catch (error) {
      this.publish({ type: "state", state: { status: "closed", error: storageFailure(error) } });
    }
    await this.#stopped;
  }

  #handle(command: Command): void {
    if (!this.#engine) return;
    this.#engine.handle(command);
    if (command.type !== "watch" || this.#watchedTabs.has(command.tab)) return;
    const { tab } = command;
    this.#watchedTabs.add(tab);
    // Each tab holds its own lock, which becomes free when the tab closes or crashes.
    this.#withLock(`${this.settings.storage.sharedName} ${tab}`, () => {
      this.#watchedTabs.delete(tab);
      this.#engine?.handle({ type: "watch", tab, interests: { users: [], groups: [] } });
    });
  }

  #withLock(name: string, work: () => unknown): void {
    // The request rejects when `close` aborts it.
    navigator.locks.request(name, { signal: this.#closing.signal }, work).catch(() => undefined);
  }

  #post(message: Posted): void {
    if (!this.#closing.signal.aborted) this.#channel?.postMessage(message);
  }
}
