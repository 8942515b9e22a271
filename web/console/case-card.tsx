/** One reported message, with its context, its reports and the moderator's buttons. */

import { useState, type ReactElement } from "react";
import { Icon } from "../sdk/ui/widgets/icon.js";
import { path } from "./api.js";
import type { Case } from "./cases.js";
import { Body, count, Line, moment, Name, Portrait } from "./message.js";
import { Problem, useLoad, useSession } from "./session.js";
import type { ChatEvent, Content, Page } from "./types.js";

export type Action = "dismiss" | "delete" | "mute" | "ban";

/** The events on each side, and the reports, that a card shows until it is expanded. */
const BRIEF_EVENTS = 1;
const BRIEF_REPORTS = 3;

/** The distinct versions of the message. Reporters can have seen different edits, or supplied different contents. */
function versionsOf({ reports }: Case): Content[] {
  const all = reports.flatMap((it) => [it.content, ...(it.later_contents ?? []), it.current_content]);
  // A withdrawn file has another signature in each report.
  const keyOf = (content: Content): string =>
    JSON.stringify(content, (key, value: unknown) =>
      /url$/.test(key) ? String(value).replace(/(?<=[0-9a-f]{64})\?[^#]*/, "") : value,
    );
  return [...new Map(all.flatMap((it) => (it ? [[keyOf(it), it] as const] : []))).values()];
}

/** The context is read again when `revision` changes. */
export function CaseCard({
  item,
  revision,
  onAct,
}: {
  item: Case;
  revision: number;
  onAct: (action: Action) => void;
}): ReactElement {
  const { api } = useSession();
  const [isExpanded, setExpanded] = useState(false);
  const [{ id, author, conversation, in_group, message, verified }] = item.reports;
  const group = useLoad(
    async () => (in_group ? api<{ name: string }>("GET", path`groups/${conversation}`) : undefined),
    [],
  );
  const context = useLoad(() => api<Page<ChatEvent>>("GET", path`reports/${id}/context`), [id, revision]);
  const events = context.value?.items.toReversed() ?? [];
  const now = events.find((it) => it.id === message);
  const before = events.filter((it) => BigInt(it.id) < BigInt(message));
  const after = events.filter((it) => BigInt(it.id) > BigInt(message));
  const hasMore = Math.max(before.length, after.length) > BRIEF_EVENTS || item.total > BRIEF_REPORTS;
  const reports = isExpanded ? item.reports : item.reports.slice(0, BRIEF_REPORTS);
  const versions = versionsOf(item);
  const line = (it: ChatEvent): ReactElement => <Line key={it.id} event={it} />;
  return (
    <article className="card">
      <div className="inline">
        <Portrait user={author} />
        <h2>
          <Name user={author} />{" "}
          <span className="place">
            in {in_group ? <bdi>{group.value?.name || `the group ${conversation}`}</bdi> : "a direct conversation"}
          </span>
        </h2>
        <span className="tag bad">{count(item.total, "report")}</span>
      </div>
      {!verified && (
        <p className="caution">
          This report is not verified. The group is encrypted, so the reporter has supplied the content and could have
          made it up.
        </p>
      )}
      <div className="columns">
        <ul className="transcript" aria-label="The message in its context">
          {(isExpanded ? before : before.slice(-BRIEF_EVENTS)).map(line)}
          <li className="said reported">
            <p className="muted">
              <strong>Reported message</strong> {now && moment(now.ts_ms)}{" "}
              {now?.deleted && <span className="tag">Deleted</span>}
            </p>
            {versions.length === 0 && <p className="muted">The content is not available.</p>}
            {versions.map((it, at) => (
              <div key={at}>
                {at > 0 && <p className="muted">Another version:</p>}
                <Body content={it} isReported />
              </div>
            ))}
          </li>
          {(isExpanded ? after : after.slice(0, BRIEF_EVENTS)).map(line)}
        </ul>
        <ul className="reasons" aria-label="Reports">
          {reports.map((it) => (
            <li key={it.id}>
              <p className="muted">
                <Icon name="flag" /> <Name user={it.reporter} /> {moment(it.created_ms)}
              </p>
              {it.reason && (
                <p className="words" dir="auto">
                  {it.reason}
                </p>
              )}
            </li>
          ))}
          {item.total > reports.length && (
            <li className="muted">and {count(item.total - reports.length, "more report")}</li>
          )}
        </ul>
      </div>
      <Problem text={context.error && `The context is not available. ${context.error.message}`} />
      <div className="buttons">
        {hasMore && (
          <button className="link" aria-expanded={isExpanded} onClick={() => setExpanded(!isExpanded)}>
            {isExpanded ? "Show less" : "Show more"}
          </button>
        )}
        <button className="button" onClick={() => onAct("dismiss")}>
          Dismiss
        </button>
        <button className="button" onClick={() => onAct("delete")}>
          Delete
        </button>
        <button className="button" disabled={!author.name} onClick={() => onAct("mute")}>
          Mute
        </button>
        <button className="button danger" disabled={!author.name} onClick={() => onAct("ban")}>
          Ban
        </button>
      </div>
    </article>
  );
}
