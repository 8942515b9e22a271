/** Live views of what is unread in the whole account, which only the server can count. */

import type { ThreadSummary } from "../types.js";
import { RefreshedView } from "./refreshed-view.js";
import { toSummary } from "./thread-summaries.js";
import type { ViewSource } from "./view.js";

/** A busy account is counted at most this often. */
const INTERVAL_MS = 2_000;
const PAGE_ENTRIES = 50;

abstract class AccountView extends RefreshedView {
  #timer: ReturnType<typeof setTimeout> | undefined;
  #readAt = 0;

  /** @internal */
  constructor(client: ViewSource) {
    super(client);
    for (const name of ["delete", "gap", "blocks"] as const) this.follow(name, () => this.expire());
    this.follow("group", (it) => (it.deleted || it.members.some(({ id }) => id === client.me?.id)) && this.expire());
    this.follow("status", ({ status }) => status === "online" && (this.loaded || this.error) && this.expire());
    // No event announces the thread marks of another device, but that device usually marks a conversation too.
    this.follow("receipt", ({ user }) => user === client.me?.id && this.expire());
    this.onClose(() => clearTimeout(this.#timer));
    void this.refresh();
  }

  protected expire(): void {
    const run = (): void => {
      [this.#timer, this.#readAt] = [undefined, performance.now()];
      void this.refresh();
    };
    this.#timer ??= setTimeout(run, Math.max(this.#readAt + INTERVAL_MS - performance.now(), 0));
  }
}

export class UnreadTotal extends AccountView {
  /** The unread messages of all conversations that are neither muted nor archived. */
  messages = 0;
  /** The conversations that have these messages. */
  conversations = 0;

  /** @internal */
  constructor(client: ViewSource) {
    super(client);
    this.follow("message", ({ mine }) => mine || this.expire());
    this.follow("accountData", ({ key }) => (key === "muted" || key === "archived") && this.expire());
  }

  protected async read(): Promise<void> {
    const total = await this.client.request({ case: "unread", value: {} }, "unreadTotal");
    [this.messages, this.conversations] = [Number(total.messages), Number(total.conversations)];
  }
}

export interface UnreadThread extends ThreadSummary {
  readonly conversation: bigint;
}

export class UnreadThreads extends AccountView {
  /** The threads in which the user takes part and has unread replies, the most recent reply first. */
  items: readonly UnreadThread[] = [];
  /** Whether `loadMore` can add more. */
  hasMore = false;
  #wanted = PAGE_ENTRIES;

  /** @internal */
  constructor(client: ViewSource) {
    super(client);
    for (const name of ["message", "threadSeen"] as const) this.follow(name, (it) => it.thread && this.expire());
    this.follow("edit", (it) => this.items.some(({ lastReply }) => lastReply?.id === it.messageId) && this.expire());
  }

  /** Doubles the number of loaded threads. It never rejects, and sets `error` instead. */
  loadMore(): Promise<void> {
    this.#wanted = Math.max(this.#wanted, 2 * this.items.length);
    return this.refresh();
  }

  protected async read(): Promise<void> {
    const items = new Map<string, UnreadThread>();
    let more = true;
    for (let cursor: Uint8Array | undefined; more && items.size < this.#wanted;) {
      const value = { cursor, limit: PAGE_ENTRIES };
      const page = await this.client.request({ case: "unreadThreads", value }, "unreadThreadsPage");
      for (const { conversation, thread } of page.threads) {
        if (thread?.unread)
          items.set(`${conversation} ${thread.root}`, { conversation, ...toSummary(this.client, thread) });
      }
      ({ next: cursor, more } = page);
    }
    this.items = [...items.values()].sort((a, b) => Number((b.lastReply?.id ?? 0n) - (a.lastReply?.id ?? 0n)));
    this.hasMore = more;
  }
}
