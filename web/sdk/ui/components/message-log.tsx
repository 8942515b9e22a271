/** The scrolling list of messages, and the line below it that says who is typing. */

import { useMemo, useState, type KeyboardEvent, type PointerEvent, type ReactElement } from "react";
import type { PendingMessage, ThreadSummaries } from "../../index.js";
import { RowModelContext, useModel } from "../model.js";
import { explain } from "../problems.js";
import { useTexts } from "../texts.js";
import { onEscape } from "../widgets/guest.js";
import { Icon } from "../widgets/icon.js";
import { focusComposer, keepFocus } from "./focus.js";
import { toLines } from "./log-lines.js";
import { useLogPosition, type LogSource } from "./log-position.js";
import { Rows, type RowOptions } from "./log-rows.js";
import { PendingRow } from "./pending-row.js";
import { StreamRows } from "./stream-rows.js";

/** What the log of a conversation and that of its open thread have in common. */
export interface LogOptions extends RowOptions {
  /** Moves a refused message to the composer. It is missing if there is none. */
  readonly onRevise: ((message: PendingMessage) => void) | undefined;
  readonly hasComposer: boolean;
}

interface Props extends LogOptions, LogSource {
  typing?: string;
  summaries?: ThreadSummaries;
}

export function MessageLog(props: Props): ReactElement {
  const t = useTexts();
  const { timeline, thread, openThread, summaries, pins, abilities, marks, active, typing, onRevise } = props;
  const model = useModel();
  const { account, client, options } = model;
  const { hasOlder, hasNewer, loaded, isCached, error, preview } = timeline;
  const root = thread === undefined || hasOlder ? undefined : timeline.message(thread);
  const [seenAtFirst, setSeenAtFirst] = useState<bigint>();
  if (seenAtFirst === undefined && props.reading) setSeenAtFirst(props.reading.seenUpTo);
  const { isDirect } = abilities;
  const lines = useMemo(
    () =>
      toLines(model, root ? [root, ...preview] : preview, { timeline, summaries, isDirect, openThread, seenAtFirst }),
    [
      preview,
      root,
      timeline.revision,
      summaries?.revision,
      account.blocked,
      isDirect,
      openThread,
      seenAtFirst,
      options.compact,
    ],
  );
  // In a live stream, the next message would otherwise take the place of the one that the user is acting on.
  const [isOnToolbar, setIsOnToolbar] = useState(false);
  const onPointerOver = ({ pointerType, target }: PointerEvent): void =>
    setIsOnToolbar(Boolean(options.compact && pointerType === "mouse" && (target as Element).closest(".actions")));
  const position = useLogPosition(props, lines, isOnToolbar || active !== undefined);
  const { scroller, start, end, isFollowing, firstUnread, onScroll, jumpTo, goToUnread } = position;
  // Each message changes the model, and the rows get a new one only if they would look different with it.
  const { renderMessage, renderAttachment, renderAvatar, renderActions, compact } = options;
  const steady = useMemo(
    () => model,
    [
      t,
      renderMessage,
      renderAttachment,
      renderAvatar,
      renderActions,
      compact,
      client.status,
      client.me,
      account.blocked,
    ],
  );
  const pending =
    end < lines.length ? [] : timeline.pending.filter((it) => openThread === undefined || it.thread !== openThread);
  const unread = props.reading?.unread ?? 0;
  const isOffline = client.status === "offline";
  const failure = error && (
    <p className="notice">
      {explain(t, error)}{" "}
      <button onClick={() => void (hasNewer ? timeline.loadNewer() : timeline.loadOlder())}>
        {t("common.tryAgain")}
      </button>
    </p>
  );
  const loading = <p className="notice">{isOffline ? t("log.offline") : t("common.loading")}</p>;
  const last = lines.findLast((it) => !it.isFolded)?.entry;
  const isWhole = !error && !hasOlder && !isCached && !timeline.isDeleted;
  const isEmpty = isWhole && thread === undefined && !last && pending.length === 0;
  return (
    <>
      <div
        className="log"
        ref={scroller}
        onScroll={onScroll}
        onKeyDown={moveFocus}
        onPointerOver={onPointerOver}
        onPointerLeave={() => setIsOnToolbar(false)}
      >
        <div
          ref={onEscape(props.hasComposer ? () => focusComposer(model.root) : undefined)}
          role="log"
          aria-label={thread === undefined ? t("log.label") : t("thread.replies")}
          aria-busy={!loaded}
          aria-live={isFollowing && !compact ? "polite" : "off"}
        >
          {start === 0 &&
            (failure ??
              (hasOlder || isCached ? loading : root === null && <p className="notice">{t("thread.noRoot")}</p>))}
          <RowModelContext.Provider value={steady}>
            <Rows
              {...{
                scroller,
                lines,
                start,
                end,
                timeline,
                summaries,
                thread,
                firstUnread,
                abilities,
                marks,
                pins,
                active,
              }}
              revision={`${account.revision} ${pins?.revision}`}
            />
            {!hasNewer && end === lines.length && (
              <StreamRows
                {...{ timeline, isDirect }}
                revision={timeline.revision}
                before={last?.id === thread ? undefined : last}
                foldsReplies={summaries !== undefined}
              >
                {isEmpty && <p className="notice">{t("log.empty")}</p>}
              </StreamRows>
            )}
          </RowModelContext.Provider>
          {hasNewer && end === lines.length && (failure ?? loading)}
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
        {goToUnread && isFollowing && (
          <button className="jump" onClick={() => jumpTo()}>
            {t("log.markRead")}
          </button>
        )}
        {!isFollowing && (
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

/** The arrow keys move between messages. */
function moveFocus(event: KeyboardEvent): void {
  if ((event.target as Element).closest("video, input, textarea, select")) return;
  const step = { ArrowDown: 1, ArrowUp: -1 }[event.key];
  const row = (event.target as Element).closest("article");
  if (!step || !row || event.altKey) return;
  const rows = [...event.currentTarget.querySelectorAll<HTMLElement>("article[tabindex]")];
  rows[rows.indexOf(row) + step]?.focus();
  event.preventDefault();
}
