/** The scrolling list of messages, and the line below it that says who is typing. */

import { Fragment, useState, type KeyboardEvent, type ReactElement } from "react";
import {
  isGroup,
  type Entry,
  type Message,
  type PendingMessage,
  type PinList,
  type ThreadSummaries,
} from "../../index.js";
import { day, daysAgo, noticeText } from "../format.js";
import { useModel, type Model } from "../model.js";
import { explain } from "../problems.js";
import { useTexts } from "../texts.js";
import { Icon } from "../widgets/icon.js";
import { previewText } from "../widgets/rich-text.js";
import { focusComposer, keepFocus } from "./focus.js";
import { useLogPosition, type LogSource } from "./log-position.js";
import { MessageRow, PendingRow, type Action, type Delivery } from "./message.js";

/** Messages of one sender that are closer than this are shown as one run. */
const RUN_GAP_MS = 5 * 60_000;

/** What the log of a conversation and that of its open thread have in common. */
export interface LogOptions {
  /** Whether the conversation is between two users, even if it is an encrypted group. */
  isDirect: boolean;
  mayPost: boolean;
  mayReact: boolean;
  mayPin: boolean;
  pins: PinList | undefined;
  delivery: (message: Message) => Delivery;
  /** `thread` is set for an action in a thread's panel. */
  onAction: (action: Action, message: Message, thread: bigint | undefined) => void;
  /** Moves a refused message to the composer. It is missing if there is none. */
  onRevise: ((message: PendingMessage) => void) | undefined;
}

interface Props extends LogOptions, LogSource {
  typing?: string;
  summaries?: ThreadSummaries;
}

export function MessageLog(props: Props): ReactElement {
  const t = useTexts();
  const { timeline, thread, openThread, summaries, pins, isDirect, typing, delivery, onAction, onRevise } = props;
  const model = useModel();
  const { hasOlder, hasNewer, loaded, isCached, error } = timeline;
  const { scroller, isAtEnd, firstUnread, onScroll, jumpTo, goToUnread } = useLogPosition(props);
  const pending = timeline.pending.filter((it) => openThread === undefined || it.thread !== openThread);
  const root = thread === undefined || hasOlder ? undefined : timeline.message(thread);
  const all = root ? [root, ...timeline.preview] : timeline.preview;
  // A reply is left to its thread, unless the user cannot open that from its root, or is mentioned in it.
  const canFold = summaries && !summaries.error && !isCached;
  const opens = (id: bigint): boolean => {
    const root = timeline.message(id);
    return root === undefined || (root !== null && !model.account.hides(root));
  };
  const threads = canFold ? all.flatMap((it) => (it.kind === "message" && it.thread) || []) : [];
  const roots = new Set([...new Set(threads)].filter(opens));
  // Threads lack the replies from an earlier membership. Below feature level 5 they also lack those of a blocked
  // peer in an encrypted conversation.
  const leftAt = all.findLast((it) => isDeparture(it, model.client.me?.id))?.id ?? 0n;
  const isWithheld = ({ id, conversation, sender }: Message): boolean =>
    id < leftAt || (isDirect && isGroup(conversation) && model.account.blocked.has(sender));
  const entries = all.filter(
    (it) =>
      it.kind !== "message" ||
      !roots.has(it.thread ?? 0n) ||
      isWithheld(it) ||
      it.mentions.includes(model.client.me?.id ?? 0n),
  );
  const previous = new Map(entries.map((it, at) => [it, entries[at - 1]]));
  const [seenAtFirst, setSeenAtFirst] = useState<bigint>();
  if (seenAtFirst === undefined && props.reading) setSeenAtFirst(props.reading.seenUpTo);
  // The conversation's mark passes folded replies, so the last new one of each thread leaves a line that leads there.
  const news = new Map<bigint | undefined, Message[]>();
  for (const it of all) {
    if (it.kind !== "message" || previous.has(it) || it.mine || it.deleted || model.account.hides(it)) continue;
    const isNew = it.id > (seenAtFirst ?? it.id) && it.id > (summaries?.items.get(it.thread ?? 0n)?.seenUpTo ?? 0n);
    if (isNew && !news.get(it.thread)?.push(it)) news.set(it.thread, [it]);
  }
  const divided =
    all.some(({ id }) => id === firstUnread) && entries.find((it) => !it.mine && it.id >= (firstUnread ?? 0n));
  const last = entries.findLast((it) => it.kind === "message");
  const unread = props.reading?.unread ?? 0;
  const isOffline = model.client.status === "offline";
  const failure = error && (
    <p className="notice">
      {explain(t, error)}{" "}
      <button onClick={() => void (hasNewer ? timeline.loadNewer() : timeline.loadOlder())}>
        {t("common.tryAgain")}
      </button>
    </p>
  );
  const loading = <p className="notice">{isOffline ? t("log.offline") : t("common.loading")}</p>;
  return (
    <>
      <div className="log" ref={scroller} onScroll={onScroll} onKeyDown={(event) => moveFocus(model, event)}>
        <div
          role="log"
          aria-label={thread === undefined ? t("log.label") : t("thread.replies")}
          aria-busy={!loaded}
          aria-live={isAtEnd ? "polite" : "off"}
        >
          {failure ??
            (hasOlder || isCached ? (
              loading
            ) : root === null ? (
              <p className="notice">{t("thread.noRoot")}</p>
            ) : (
              thread === undefined &&
              entries.length + pending.length === 0 &&
              !timeline.isDeleted && <p className="notice">{t("log.empty")}</p>
            ))}
          {all.map((entry) => {
            if (entry.kind === "message" && !previous.has(entry)) {
              const replies = news.get(entry.thread) ?? [];
              const root =
                replies.at(-1) === entry && entry.thread !== openThread && timeline.message(entry.thread ?? 0n);
              if (!root || root.id === last?.id)
                return <div key={entry.id} className="folded" data-message={String(entry.id)} />;
              return (
                <p key={entry.id} className="notice" data-message={String(entry.id)}>
                  <button onClick={() => onAction("thread", entry, undefined)}>
                    {t("log.newReplies", { count: replies.length, text: previewText(model, root, 80) })}
                  </button>
                </p>
              );
            }
            const before = previous.get(entry);
            const notice = entry.kind === "notice" && noticeText(t, entry, model.nameOf, isDirect);
            return (
              <Fragment key={entry.id}>
                {(!before || daysAgo(before.sentAt) !== daysAgo(entry.sentAt)) && (
                  <p className="day">{day(t, entry.sentAt)}</p>
                )}
                {entry === divided && <p className="divider">{t("log.unread")}</p>}
                {notice && <p className="notice">{notice}</p>}
                {entry.kind === "message" && (
                  <MessageRow
                    message={entry}
                    quoted={entry.replyTo === undefined ? undefined : timeline.message(entry.replyTo)}
                    isDirect={isDirect}
                    startsRun={!isOneRun(before, entry) || before === root || entry === divided}
                    isLast={entry === last}
                    delivery={entry.mine ? delivery(entry) : undefined}
                    mayPost={props.mayPost}
                    mayReact={props.mayReact}
                    mayPin={props.mayPin}
                    isPinned={pins?.has(entry.id) ?? false}
                    isInThread={thread !== undefined}
                    summary={summaries?.items.get(entry.id)}
                    onAction={(action, message) => onAction(action, message, thread)}
                  />
                )}
                {entry === root && <hr />}
              </Fragment>
            );
          })}
          {hasNewer && (failure ?? loading)}
          {pending.map((message) => (
            <PendingRow key={message.clientId} message={message} onRevise={onRevise} />
          ))}
        </div>
      </div>
      <div className="below-log">
        <p className="typists" aria-live="polite">
          {typing}
        </p>
        {goToUnread && (
          <button className="jump accent" onClick={goToUnread}>
            {t("log.firstUnread")}
          </button>
        )}
        {goToUnread && isAtEnd && (
          <button className="jump" onClick={() => jumpTo()}>
            {t("log.markRead")}
          </button>
        )}
        {!isAtEnd && (
          <button
            className={`jump ${unread > 0 ? "accent" : ""}`}
            data-unread={unread > 99 ? "99+" : unread || ""}
            aria-label={t("log.newest")}
            onClick={() => (jumpTo(), keepFocus(model.root))}
          >
            <Icon name="down" />
          </button>
        )}
      </div>
    </>
  );
}

function isDeparture(entry: Entry, user: bigint | undefined): boolean {
  if (entry.kind !== "notice" || (entry.change !== "left" && entry.change !== "removed")) return false;
  return entry.members.some(({ id }) => id === user);
}

function isOneRun(before: Entry | undefined, entry: Entry): boolean {
  return before?.kind === "message" && before.sender === entry.sender && entry.sentAt - before.sentAt < RUN_GAP_MS;
}

/** The arrow keys move between messages, and Escape returns to the composer. */
function moveFocus(model: Model, event: KeyboardEvent): void {
  if ((event.target as Element).closest("dialog, audio, video, input, textarea, select")) return;
  if (event.key === "Escape") focusComposer(model.root);
  const step = { ArrowDown: 1, ArrowUp: -1 }[event.key];
  const row = (event.target as Element).closest("article");
  if (!step || !row || event.altKey) return;
  const rows = [...event.currentTarget.querySelectorAll<HTMLElement>("article[tabindex]")];
  rows[rows.indexOf(row) + step]?.focus();
  event.preventDefault();
}
