/**
 * Connects a client to its device's engine, in whichever tab that runs.
 *
 * Tabs share a device, and two sessions of one device would replace each other (R25). So the tab that holds a
 * Web Lock runs the engine, and the others reach it over a BroadcastChannel. When it closes, the next takes over.
 * A tab takes no part until it has seen that its token is for the same user as the engine's.
 */

import { backoffMs, Sleepers } from "./backoff.js";
import { Engine } from "./engine/engine.js";
import type { Command, Publish, Update } from "./engine/messages.js";
import { disconnected } from "./engine/session.js";
import { storageFailure, toFailure } from "./errors.js";
import { randomId } from "./ids.js";
import type { Settings } from "./options.js";
import { erase, isSigningOut } from "./storage/erasure.js";
import { SIGNING_OUT_KEY, VAULT_PREFIX } from "./storage/records.js";
import { fetchToken, otherOwner, readToken } from "./token.js";

type Posted = { readonly command: Command } | { readonly update: Update };

export class TabLink {
  readonly tab = randomId().toString(36);
  readonly #closing = new AbortController();
  readonly #waits = new Sleepers();
  #membership: "unknown" | "checking" | "admitted" = "unknown";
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
      if ("update" in data) this.#receive(data.update);
      else this.#handle(data.command);
    };
    this.#withLock(`${name} ${this.tab}`, () => this.#stopped);
    this.#withLock(name, () => this.#lead());
    this.send({ type: "join" });
  }

  /** A command is lost while no engine runs. The update `started` then asks for it again. */
  send(command: Command): void {
    if (this.#engine) this.#engine.handle(command);
    else if (command.type === "join" || command.type === "signOut" || this.#membership === "admitted")
      this.#post({ command });
    else if (command.type === "reconnect") this.#waits.wake();
  }

  /** Tells every tab of this device, including this one. */
  publish(update: Update, promises?: Promise<unknown>[]): void {
    if (this.#membership === "admitted" || update.type === "state") this.#post({ update });
    this.onUpdate(update, promises);
  }

  async close(): Promise<void> {
    this.#closing.abort();
    this.#waits.wake();
    this.#channel?.close();
    await this.#stopped;
  }

  #receive(update: Update): void {
    // Another tab's token may have been refused. This tab takes over, and tries its own.
    if (update.type === "state" && update.state.status === "closed" && update.state.error) {
      return this.onUpdate({ type: "state", state: { status: "connecting" } });
    }
    const hasSignedOut = update.type === "state" && update.state.status === "closed";
    if (this.#membership === "admitted" || hasSignedOut) return this.onUpdate(update);
    if (update.type !== "state" || this.#membership === "checking") return;
    // An engine that knows no user yet has nothing of one to show.
    if (update.state.owner === undefined && !update.state.me) return this.onUpdate(update);
    this.#membership = "checking";
    void this.#check(update.state.owner);
  }

  async #check(owner: string | undefined): Promise<void> {
    const isUndecided = (): boolean => this.#membership === "checking" && !this.#closing.signal.aborted;
    for (let failures = 0; isUndecided(); failures++) {
      try {
        const error = otherOwner(owner, readToken(await fetchToken(this.settings.token, this.#waits)).owner);
        if (!isUndecided()) return;
        if (error) return this.onUpdate({ type: "state", state: { status: "closed", error } });
        this.#membership = "admitted";
        this.send({ type: "join" });
        this.onUpdate({ type: "started" });
      } catch (thrown) {
        if (!isUndecided()) return;
        const error = disconnected(toFailure(thrown, 0, "the token function failed").message);
        this.onUpdate({ type: "state", state: { status: "offline", error } });
        await this.#waits.sleep(backoffMs(failures));
      }
    }
  }

  async #lead(): Promise<void> {
    const takesOver = this.#membership === "admitted";
    // The engine compares its token with the storage by itself.
    this.#membership = "admitted";
    try {
      const { storage } = this.settings;
      let stored = await storage.load(VAULT_PREFIX);
      if (stored.has(SIGNING_OUT_KEY)) {
        // A tab that was open during the sign-out ends with it. A later one is a new device.
        if (takesOver) this.publish({ type: "state", state: { status: "closed" } });
        await erase(storage);
        stored = await storage.load(VAULT_PREFIX);
      }
      if (this.#closing.signal.aborted) return;
      this.#engine = new Engine(this.settings, stored, (update, promises) => this.publish(update, promises));
      void this.#engine.run();
    } catch (error) {
      this.publish({ type: "state", state: { status: "closed", error: storageFailure(error) } });
    }
    await this.#stopped;
  }

  #handle(command: Command): void {
    if (!this.#engine) return;
    this.#engine.handle(command);
    // The tab that has begun a sign-out may have ended before it told the engine.
    if (command.type === "join")
      isSigningOut(this.settings.storage).then(
        (is) => is && this.send({ type: "signOut" }),
        () => undefined,
      );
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
