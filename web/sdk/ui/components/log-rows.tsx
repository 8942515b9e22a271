/** The lines of the log that are in the page. A row renders only when something that it shows has changed. */

import { Fragment, memo, useLayoutEffect, useRef, type ReactElement, type RefObject } from "react";
import type { Entry, GroupNotice, Message, PinList, ThreadSummaries, Timeline } from "../../index.js";
import { day, daysAgo, NAMED_MEMBERS, names, noticeText } from "../format.js";
import { useModel, type Model } from "../model.js";
import { previewText } from "../widgets/rich-text.js";
import { deliveryOf, type Marks } from "./group-state.js";
import type { Line } from "./log-lines.js";
import { MessageRow, type Abilities } from "./message.js";

/** Messages of one sender that are closer than this are shown as one run. */
const RUN_GAP_MS = 5 * 60_000;

export interface RowOptions {
  readonly abilities: Abilities;
  readonly marks: Marks;
  readonly pins: PinList | undefined;
  /** The message whose menu or picker is open. */
  readonly active: bigint | undefined;
}

interface Props extends RowOptions {
  scroller: RefObject<HTMLElement | null>;
  lines: readonly Line[];
  start: number;
  end: number;
  timeline: Timeline;
  summaries: ThreadSummaries | undefined;
  /** The root, if the timeline is a thread. */
  thread: bigint | undefined;
  firstUnread: bigint | undefined;
  /** It changes with the account and the views, which are mutable. */
  revision: string;
}

export const Rows = memo(function Rows(props: Props): ReactElement {
  const { lines, timeline, summaries, thread, firstUnread = 0n, abilities, marks, pins } = props;
  const model = useModel();
  const { t } = model;
  const shown = useRowsInUse(props);
  const isMessage = ({ entry, isFolded }: Line): boolean => entry.kind === "message" && !isFolded;
  const [last, tabStop] = [lines.findLast(isMessage), shown.findLast(isMessage)];
  const isLoaded = firstUnread > 0n && firstUnread >= (timeline.entries[0]?.id ?? 0n);
  const divided = isLoaded && lines.find(({ entry, isFolded }) => !isFolded && !entry.mine && entry.id >= firstUnread);
  const show = (line: Line): ReactElement => {
    const { entry, before, news } = line;
    const id = String(entry.id);
    if (news)
      return (
        <p key={id} className="notice" data-message={id}>
          <button onClick={() => abilities.onAction("thread", entry as Message, {})}>
            {t("log.newReplies", { count: news.count, text: previewText(model, news.root, 80) })}
          </button>
        </p>
      );
    if (line.isFolded) return <div key={id} className="folded" data-message={id} />;
    const isNewDay = !before || (entry.sentAt !== before.sentAt && daysAgo(before.sentAt) !== daysAgo(entry.sentAt));
    let row: ReactElement;
    if (entry.kind === "notice") {
      const notices = line.changes ?? [entry];
      const people = notices.slice(0, 8).flatMap(namedIn);
      row = (
        <Notice notices={notices} isDirect={abilities.isDirect} stamp={`${notices.length} ${stampOf(model, people)}`} />
      );
    } else {
      const quoted = entry.replyTo === undefined ? undefined : timeline.message(entry.replyTo);
      const summary = summaries?.items.get(entry.id);
      const people = [entry, quoted, summary?.lastReply].flatMap((it) => (it ? [it.sender, ...it.mentions] : []));
      row = (
        <MessageRow
          {...{ quoted, summary, abilities, thread }}
          {...(entry.mine && deliveryOf(entry, marks, abilities.isDirect))}
          message={entry}
          startsRun={!isOneRun(before, entry) || before?.id === thread || line === divided}
          isLast={line === last}
          isTabStop={line === tabStop}
          isPinned={pins?.has(entry.id) ?? false}
          isActive={entry.id === props.active}
          stamp={stampOf(model, people)}
        />
      );
    }
    return (
      <Fragment key={id}>
        {isNewDay && <p className="day">{day(t, entry.sentAt)}</p>}
        {line === divided && <p className="divider">{t("log.unread")}</p>}
        {row}
        {entry.id === thread && <hr />}
      </Fragment>
    );
  };
  return <>{shown.map(show)}</>;
});

/** The lines of the window. A row that has the focus or is playing stays before or after them. */
function useRowsInUse({ scroller, lines, start, end, timeline }: Props): readonly Line[] {
  const rendered = useRef<readonly Line[]>([]);
  const players = [...(scroller.current?.querySelectorAll<HTMLMediaElement>("audio, video") ?? [])];
  const focused = (scroller.current?.getRootNode() as Document | undefined)?.activeElement;
  const rows = [focused, ...players.filter((it) => !it.paused)].map((it) => it?.closest<HTMLElement>("[data-message]"));
  const ids = rows.flatMap((row) => (row?.dataset.message ? [BigInt(row.dataset.message)] : []));
  // The timeline may have trimmed the row's line.
  const current = (old: Line): Line[] => {
    const line = lines.find(({ entry }) => entry.id === old.entry.id);
    const entry = line ? line.entry : timeline.message(old.entry.id);
    return entry === null ? [] : [line ?? { ...old, entry: entry ?? old.entry }];
  };
  const used = rendered.current.filter(({ entry }) => ids.includes(entry.id)).flatMap(current);
  const [first = 0n, last = 0n] = [lines[start]?.entry.id, lines[end - 1]?.entry.id];
  const shown = [
    ...used.filter(({ entry }) => start > 0 && entry.id < first),
    ...lines.slice(start, end),
    ...used.filter(({ entry }) => end < lines.length && entry.id > last),
  ];
  useLayoutEffect(() => void (rendered.current = shown));
  return shown;
}

/** The users whose names a notice can show. */
function namedIn({ sender, members, devices }: GroupNotice): bigint[] {
  const owners = [devices?.added, devices?.removed].map((all) => [...new Set(all?.map(({ user }) => user))]);
  return [sender, ...[members.map(({ id }) => id), ...owners].flatMap((users) => users.slice(0, NAMED_MEMBERS))];
}

/** What a row can show of these users. */
export function stampOf({ people, account }: Model, users: readonly bigint[]): string {
  let stamp = "";
  for (const id of users) {
    const { name, displayName = account.storedNames.get(id), avatarUrl } = people.profile(id) ?? {};
    stamp += `${name}\n${displayName}\n${avatarUrl}\n${account.presence.get(id)?.online}\n`;
  }
  return stamp;
}

/** One notice, or a run of joins and departures. */
const Notice = memo(
  function Notice({ notices, isDirect }: { notices: readonly GroupNotice[]; isDirect: boolean; stamp: string }) {
    const { t, nameOf } = useModel();
    const [first] = notices as [GroupNotice];
    const summarize = (change: "added" | "left"): string => {
      const members = notices.flatMap((it) => (it.change === change ? it.members : []));
      const actor = names(
        t,
        members.map((it, at) => (at < NAMED_MEMBERS ? nameOf(it.id, it.name) : "")),
      );
      return members.length > 0 ? t(change === "added" ? "notice.joined" : "notice.left", { actor }) : "";
    };
    const text =
      notices.length > 1
        ? [summarize("added"), summarize("left")].filter(Boolean).join(". ")
        : noticeText(t, first, nameOf, isDirect);
    return text ? (
      <p className="notice" data-message={String(first.id)}>
        {text}
      </p>
    ) : null;
  },
  (old, now) => old.notices[0] === now.notices[0] && old.stamp === now.stamp && old.isDirect === now.isDirect,
);

export function isOneRun(before: Entry | undefined, entry: Pick<Entry, "sender" | "sentAt">): boolean {
  return before?.kind === "message" && before.sender === entry.sender && entry.sentAt - before.sentAt < RUN_GAP_MS;
}
