/** The dialog that mutes or bans a user, and deletes that user's recent messages. */

import { useState, type ReactElement } from "react";
import { Dialog } from "../sdk/ui/dialogs/dialog.js";
import { isolate } from "../sdk/ui/texts.js";
import { path, type Api } from "./api.js";
import { checkUnchanged, deleteMessage, resolve, type Case } from "./cases.js";
import { count, moment } from "./message.js";
import { useLoad, useSession, useWork } from "./session.js";
import type { Page, Sanction } from "./types.js";

const DURATION_SECONDS = {
  "1 hour": 3_600,
  "1 day": 86_400,
  "7 days": 604_800,
  "30 days": 2_592_000,
  "Until it is lifted": 0,
};
const RECENT_MS = 86_400_000;

async function deleteRecent(api: Api, name: string, onProgress: (deleted: number) => void): Promise<number> {
  const since_ms = Date.now() - RECENT_MS;
  let deleted = 0;
  for (let cursor: string | null | undefined; cursor !== null;) {
    onProgress(deleted);
    const step: { deleted: number; next_cursor: string | null } = await api(
      "POST",
      path`users/${name}/message-deletions`,
      { since_ms, cursor },
    );
    deleted += step.deleted;
    cursor = step.next_cursor;
  }
  return deleted;
}

interface Props {
  kind: Sanction["kind"];
  name: string;
  /** The reports that the sanction resolves. */
  about?: Case;
  onDone: (summary: string) => void;
  onClose: () => void;
}

export function SanctionDialog({ kind, name, about, onDone, onClose }: Props): ReactElement {
  const { api } = useSession();
  const work = useWork();
  const [isInGroup, setInGroup] = useState(false);
  const [seconds, setSeconds] = useState(kind === "ban" ? 0 : DURATION_SECONDS["1 day"]);
  const [reason, setReason] = useState("");
  const [deletesMessage, setDeletesMessage] = useState(true);
  const [progress, setProgress] = useState("");
  const group = about?.reports[0].in_group ? about.reports[0].conversation : "";
  const verb = kind === "ban" ? "Ban" : "Mute";
  const current = useLoad(() => api<Page<Sanction>>("GET", path`users/${name}/sanctions`), [name]);
  const replaced = isInGroup ? undefined : current.value?.items.find((it) => it.kind === kind);
  const apply = async (deletesRecent: boolean): Promise<void> => {
    setProgress("");
    if (about) await checkUnchanged(api, about);
    const member = isInGroup ? path`groups/${group}/members/${name}` : path`users/${name}`;
    // The sanction comes first, so that no new message follows the deletions.
    await api("PUT", `${member}/sanctions/${kind}`, { reason, duration_seconds: seconds || undefined });
    let done = `${isolate(name, false)} is ${kind === "ban" ? "banned" : "muted"} in the ${isInGroup ? "group" : "app"}.`;
    if (deletesRecent) {
      const deleted = await deleteRecent(api, name, (it) =>
        setProgress(`${done} Deleted ${count(it, "message")} so far.`),
      );
      done += ` Deleted ${count(deleted, "recent message")}.`;
    }
    setProgress(done);
    if (about && deletesMessage) await deleteMessage(api, about);
    if (about) await resolve(api, about);
    onDone(done);
  };
  return (
    <Dialog title={`${verb} ${isolate(name, false)}`} work={work} onClose={() => work.isBusy || onClose()}>
      {group && (
        <div className="segments" role="radiogroup" aria-label="Where">
          {[false, true].map((it) => (
            <label key={String(it)}>
              <input type="radio" name="where" checked={it === isInGroup} onChange={() => setInGroup(it)} />
              {it ? "In this group" : "In the whole app"}
            </label>
          ))}
        </div>
      )}
      <label className="field">
        Duration
        <select value={seconds} onChange={(event) => setSeconds(Number(event.currentTarget.value))}>
          {Object.entries(DURATION_SECONDS).map(([label, it]) => (
            <option key={it} value={it}>
              {label}
            </option>
          ))}
        </select>
      </label>
      <label className="field">
        Reason, which the user sees
        <input
          data-autofocus
          value={reason}
          maxLength={250}
          onChange={(event) => setReason(event.currentTarget.value)}
        />
      </label>
      {about && (
        <label className="tick">
          <input type="checkbox" checked={deletesMessage} onChange={() => setDeletesMessage(!deletesMessage)} />
          Delete the reported message
        </label>
      )}
      {replaced && (
        <p className="caution">
          This replaces the current {kind}, which lasts until{" "}
          {replaced.until_ms ? moment(replaced.until_ms) : "it is lifted"}.
        </p>
      )}
      {isInGroup && <p className="muted">This replaces any earlier {kind} in this group.</p>}
      <p role="status">{progress}</p>
      <button className="button primary" disabled={work.isBusy} onClick={() => work.run(() => apply(false))}>
        {verb}
      </button>
      {!isInGroup && (
        <>
          <button className="button danger" disabled={work.isBusy} onClick={() => work.run(() => apply(true))}>
            {verb} and delete recent messages
          </button>
          <p className="muted">
            That deletes what the user has sent in the last 24 hours, in all conversations, even if it is the reported
            message. It cannot be undone.
          </p>
        </>
      )}
    </Dialog>
  );
}
