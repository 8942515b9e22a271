/** A live view of the threads whose roots a timeline has loaded. */

import { toMessage } from "../convert.js";
import type * as wire from "../gen/chat_pb.js";
import { max, min } from "../ids.js";
import type { ThreadSummary } from "../types.js";
import { RefreshedView } from "./refreshed-view.js";
import type { Timeline } from "./timeline.js";
import type { ViewSource } from "./view.js";

const PAGE_ENTRIES = 100;
/** A request names the id above it, which must fit into a signed 64-bit number. */
const HIGHEST_ID = 2n ** 63n - 2n;

/** The ids from one to another, including both. */
type Range = readonly [low: bigint, high: bigint];

export class ThreadSummaries extends RefreshedView {
  /** The summaries by the id of their root. A message that never had a reply has none. */
  items: ReadonlyMap<bigint, ThreadSummary> = new Map();
  /** The roots that the timeline has loaded. */
  #range: Range | undefined;
  /** The roots that the next read asks for. */
  #stale: Range | undefined;

  /** @internal */
  constructor(
    client: ViewSource,
    private readonly timeline: Timeline,
  ) {
    super(client);
    const isHere = (it: { conversation: bigint }): boolean => it.conversation === timeline.conversation;
    for (const name of ["message", "threadSeen"] as const) {
      this.follow(name, (it) => isHere(it) && it.thread && this.#expire(it.thread, it.thread));
    }
    // These events do not name the thread, but a root is older than its replies.
    this.follow("delete", (it) => isHere(it) && (this.isReading || this.items.size) && this.#expire(0n, it.messageId));
    this.follow("edit", (it) => {
      const isLast = [...this.items.values()].some(({ lastReply }) => lastReply?.id === it.messageId);
      if (isHere(it) && (this.isReading || isLast)) this.#expire(0n, it.messageId);
    });
    this.follow("blocks", () => this.#expire(0n, HIGHEST_ID));
    // No event announces the marks of other devices.
    this.follow("status", ({ status }) => status === "online" && this.#expire(0n, HIGHEST_ID));
    this.onClose(timeline.on("change", () => this.#followTimeline()));
    this.#followTimeline();
  }

  protected async read(): Promise<void> {
    const [stale, { conversation }] = [this.#stale, this.timeline];
    if (!stale) return;
    this.#stale = undefined;
    const found: ThreadSummary[] = [];
    for (let before = stale[1] + 1n, more = true; more;) {
      const value = { conversation, before, after: stale[0] - 1n, limit: PAGE_ENTRIES };
      const page = await this.client.request({ case: "threads", value }, "threadsPage").catch((error: unknown) => {
        this.#stale = join(stale, this.#stale);
        throw error;
      });
      found.push(...page.threads.map((it) => toSummary(this.client, it)));
      ({ next: before, more } = page);
    }
    this.#set([...[...this.items.values()].filter(({ root }) => !contains(stale, root)), ...found]);
  }

  /** Asks for the roots that the timeline has added, and forgets those that it has dropped. */
  #followTimeline(): void {
    const { entries, hasNewer, loaded, isCached, conversation } = this.timeline;
    const old = this.#range;
    const [low, high] = [entries[0]?.id ?? 1n, hasNewer ? (entries.at(-1)?.id ?? 1n) : HIGHEST_ID];
    this.#range = loaded && !isCached && conversation !== undefined ? [low, high] : undefined;
    if (!old || low < old[0]) this.#expire(low, old ? old[0] - 1n : high);
    if (old && high > old[1]) this.#expire(old[1] + 1n, high);
    if (old?.[0] !== this.#range?.[0] || old?.[1] !== this.#range?.[1]) this.#set([...this.items.values()]);
  }

  #expire(from: bigint, to: bigint): void {
    if (!this.#range) return;
    const [low, high] = [max(from, this.#range[0]), min(to, this.#range[1])];
    if (low > high) return;
    this.#stale = join([low, high], this.#stale);
    void this.refresh();
  }

  #set(all: readonly ThreadSummary[]): void {
    this.items = new Map(all.filter(({ root }) => contains(this.#range, root)).map((it) => [it.root, it]));
    this.changed();
  }
}

export function toSummary({ me, blocks }: ViewSource, thread: wire.Thread): ThreadSummary {
  const { root, replies, lastReply, takesPart, unread, seenUpTo } = thread;
  const counts = { replies: Number(replies), unread: Number(unread) };
  return { root, takesPart, seenUpTo, ...counts, lastReply: blocks.apply(toMessage(lastReply, me?.id ?? 0n)) };
}

function contains(range: Range | undefined, id: bigint): boolean {
  return range !== undefined && range[0] <= id && id <= range[1];
}

function join(one: Range, other: Range = one): Range {
  return [min(one[0], other[0]), max(one[1], other[1])];
}
