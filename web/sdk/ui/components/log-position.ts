/** Where the message log is scrolled to. It loads pages near its ends. */

import { useEffect, useLayoutEffect, useRef, useState, type RefObject } from "react";
import type { Message, PendingMessage, Timeline } from "../../index.js";
import { useModel } from "../model.js";
import { mayTakeFocus } from "./focus.js";
import { useReadMark, type Reading } from "./read-mark.js";

const BOTTOM_MARGIN_PX = 48;
const PRELOAD_MARGIN_PX = 600;
/** Entries that stay in the page while the user is at the bottom. */
const KEPT_ENTRIES = 300;
/** A log keeps no more than this, however many of them are folded replies. */
const MAX_ENTRIES = 3_000;

export interface LogPosition {
  /** A reversed flex box, so `scrollTop` is 0 at the bottom and older pages do not move the view. */
  readonly scroller: RefObject<HTMLDivElement | null>;
  /** Whether the newest message is in view. */
  readonly isAtEnd: boolean;
  /** The message that was the first unread one when the conversation was opened. */
  readonly firstUnread: bigint | undefined;
  /** It is set while unread messages lie above the view. */
  readonly goToUnread: (() => void) | undefined;
  readonly onScroll: () => void;
  /** Goes to a message, or else to the newest. */
  readonly jumpTo: (id?: bigint) => void;
}

/** A message to which the logs scroll. Each jump is a new object. */
export type Goal = Pick<Message, "id" | "thread">;

export interface LogSource {
  readonly timeline: Timeline;
  /** The root, if the timeline is a thread. */
  readonly thread?: bigint;
  readonly reading: Reading | undefined;
  readonly goal: Goal | undefined;
  /** The thread whose panel is open beside this log, or covers it. */
  readonly openThread?: bigint;
}

export function useLogPosition({ timeline, thread, reading, goal, openThread }: LogSource): LogPosition {
  const model = useModel();
  const { client, list } = model;
  const { entries, loaded, hasNewer } = timeline;
  const scroller = useRef<HTMLDivElement>(null);
  const [isAtBottom, setIsAtBottom] = useState(true);
  /** It is unset until the place at which the conversation opens is known. */
  const [opening, setOpening] = useState<{ firstUnread?: bigint }>();
  const [jump, setJump] = useState<{ id?: bigint; takesFocus: boolean }>();
  const find = (selector: string): HTMLElement | null | undefined => scroller.current?.querySelector(selector);
  const rowOf = (id: bigint): HTMLElement | null | undefined => find(`[data-message="${id}"]`);
  // A reply is shown in its thread, and the conversation goes to the root.
  const goalId = thread === undefined ? (goal?.thread ?? goal?.id) : goal?.thread === thread ? goal.id : undefined;

  const mark = useReadMark(scroller, timeline, opening && reading);
  /** Unlike `scrollIntoView`, this leaves the app's page where it is. */
  const scrollTo = (row: Element | null | undefined, offset: (free: number) => number): void => {
    mark.onLeap();
    if (!row || !scroller.current) return;
    const [inner, outer] = [row.getBoundingClientRect(), scroller.current.getBoundingClientRect()];
    scroller.current.scrollTop += inner.top - outer.top - offset(outer.height - inner.height);
  };
  const onScroll = (): void => {
    if (!scroller.current) return;
    const { scrollTop, scrollHeight, clientHeight } = scroller.current;
    setIsAtBottom(-scrollTop < BOTTOM_MARGIN_PX);
    // A log that the app hides has no height, and would load all pages.
    if (!opening || timeline.error || clientHeight === 0) return;
    if (timeline.hasNewer && -scrollTop < PRELOAD_MARGIN_PX) void timeline.loadNewer();
    const isNearTop = scrollHeight - clientHeight + scrollTop < PRELOAD_MARGIN_PX;
    if (timeline.loaded && timeline.hasOlder && isNearTop) void timeline.loadOlder();
  };
  const jumpTo = (id?: bigint, takesFocus = true): void => {
    mark.onLeap();
    void timeline.reveal(id).then(() => {
      if (id === undefined) mark.skipTo(timeline.entries.at(-1)?.id ?? 0n);
      setJump({ id, takesFocus });
    });
  };
  const showUnread = async (): Promise<void> => {
    const first = reading?.unread ? await timeline.revealUnread(reading.seenUpTo) : undefined;
    if (timeline.error || !reading) return setOpening({});
    mark.skipTo(first ? first.id - 1n : (timeline.entries.at(-1)?.id ?? 0n));
    setOpening({ firstUnread: first?.id });
  };

  // An offline copy does not know what has arrived since.
  const knowsMark =
    timeline.conversation === undefined || list.get(timeline.conversation) !== undefined || list.error !== undefined;
  const canOpen = loaded && !timeline.isCached && !list.isCached && knowsMark;
  useEffect(() => {
    if (!canOpen || opening) return;
    // The goal is loaded first, or the newest messages would be marked as read.
    if (goalId !== undefined) void timeline.reveal(goalId).then(() => setOpening({}));
    else void showUnread();
  }, [canOpen]);
  useLayoutEffect(() => {
    if (goalId !== undefined && (opening || timeline.isCached)) jumpTo(goalId, goalId === goal?.id);
  }, [goal, opening === undefined]);

  // This is read before the page changes. Entries that are added below the view must not move it.
  const fromTop = scroller.current ? scroller.current.scrollHeight + scroller.current.scrollTop : 0;
  const before = useRef({ first: entries[0]?.id, hasNewer });
  useLayoutEffect(() => {
    if (!scroller.current) return;
    if (isAtBottom && !hasNewer && !before.current.hasNewer) {
      scroller.current.scrollTop = 0;
      mark.onLeap();
      const kept = entries.filter((it) => it.kind !== "message" || it.thread === thread).at(-KEPT_ENTRIES);
      timeline.trim(Math.min(entries.length - (kept ? entries.indexOf(kept) : 0), MAX_ENTRIES));
    } else if (entries[0]?.id === before.current.first) {
      scroller.current.scrollTop = fromTop - scroller.current.scrollHeight;
    }
  }, [entries.at(-1)?.id]);
  useLayoutEffect(() => void (before.current = { first: entries[0]?.id, hasNewer }));
  useLayoutEffect(() => {
    scrollTo(find(".divider") ?? (opening?.firstUnread ? rowOf(opening.firstUnread) : undefined), () => 48);
    onScroll();
  }, [opening]);
  useLayoutEffect(() => {
    if (!jump) return;
    const row = jump.id === undefined ? undefined : rowOf(jump.id);
    if (jump.id === undefined) scroller.current?.scrollTo({ top: 0 });
    scrollTo(row, (free) => free / 2);
    if (jump.takesFocus && mayTakeFocus(model)) row?.focus({ preventScroll: true });
    row?.animate({ background: ["var(--_accent-soft)", "transparent"] }, 2_000);
    onScroll();
  }, [jump]);

  useEffect(onScroll, [entries, openThread]);
  useEffect(() => {
    const isHere = (it: PendingMessage): boolean =>
      client.idOf(it.to) === timeline.conversation && it.thread === thread;
    const stop = client.on("queued", (it) => isHere(it) && jumpTo());
    const resizing = new ResizeObserver(() => scroller.current?.dispatchEvent(new Event("scroll")));
    if (scroller.current) resizing.observe(scroller.current);
    return () => (stop(), resizing.disconnect());
  }, [timeline]);

  const goToUnread = mark.isBehind ? () => void showUnread() : undefined;
  return {
    scroller,
    isAtEnd: isAtBottom && !hasNewer,
    firstUnread: opening?.firstUnread,
    onScroll,
    jumpTo,
    goToUnread,
  };
}
