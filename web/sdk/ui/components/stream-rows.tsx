/** The messages that a backend is still writing. A piece renders only its own row, and not the log around it. */

import { memo, useLayoutEffect, useReducer, useRef, type ReactElement, type ReactNode } from "react";
import type { Entry, StreamedMessage, Timeline } from "../../index.js";
import { time } from "../format.js";
import { useModel } from "../model.js";
import { Avatar } from "../widgets/avatar.js";
import { RichText } from "../widgets/rich-text.js";
import { isOneRun, stampOf } from "./log-rows.js";

interface Props {
  timeline: Timeline;
  /** The revision of the timeline whose entries the log shows. */
  revision: number;
  /** The entry that is shown above the streams. */
  before: Entry | undefined;
  isDirect: boolean;
  /** Whether the log leaves replies to their threads. */
  foldsReplies: boolean;
  /** What is shown while there is no stream. */
  children: ReactNode;
}

export function StreamRows({ timeline, revision, before, isDirect, foldsReplies, children }: Props): ReactElement {
  const model = useModel();
  const [, render] = useReducer((renders: number) => renders + 1, 0);
  useLayoutEffect(() => timeline.on("change", () => render()), [timeline]);
  // The log shows new entries a little later. Until then, a finished stream must keep its row.
  const streams = useRef<readonly StreamedMessage[]>([]);
  if (timeline.revision === revision) streams.current = timeline.streams;
  const shown = streams.current.filter((it) => !(foldsReplies && it.thread) && !model.account.blocked.has(it.sender));
  if (shown.length === 0) return <>{children}</>;
  const startsRun = ({ sender }: StreamedMessage, at: number): boolean =>
    at > 0 ? shown[at - 1]?.sender !== sender : !isOneRun(before, { sender, sentAt: Date.now() });
  return (
    <>
      {shown.map((stream, at) => (
        <StreamRow
          key={`${stream.sender} ${stream.id}`}
          {...{ stream, isDirect }}
          startsRun={startsRun(stream, at)}
          stamp={stampOf(model, [stream.sender])}
        />
      ))}
    </>
  );
}

/** React 18 and 19 disagree about the attribute `inert`. */
function makeInert(row: HTMLElement | null): void {
  if (row) row.inert = true;
}

/** Screen readers hear only the finished message, and a link that is half written cannot be followed. */
const StreamRow = memo(function StreamRow(props: {
  stream: StreamedMessage;
  isDirect: boolean;
  startsRun: boolean;
  /** It changes with the sender's name and picture. */
  stamp: string;
}): ReactElement {
  const { stream, isDirect, startsRun } = props;
  const { t, nameOf, options } = useModel();
  const { sender, text } = stream;
  const showsAuthor = !isDirect && !options.compact;
  return (
    <article
      ref={makeInert}
      className={`message streaming ${startsRun ? "starts-run" : ""} ${showsAuthor ? "indented" : ""}`}
      aria-hidden
    >
      {showsAuthor && startsRun && <Avatar id={sender} name={nameOf(sender)} />}
      <div className="body">
        <div className="bubble">
          {((showsAuthor && startsRun) || options.compact) && (
            <strong className={`author hue-${sender % 8n}`} dir="auto">
              {nameOf(sender)}
            </strong>
          )}
          <RichText text={text} mentions={[]} />
          {/* The hidden time gives the bubble the size that the finished message will have. */}
          <span className="meta">
            <time>{time(t, Date.now())}</time>
          </span>
        </div>
      </div>
    </article>
  );
});
