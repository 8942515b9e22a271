/** The screen with the reported messages, oldest first. */

import { useEffect, useRef, useState, type ReactElement } from "react";
import { Dialog } from "../sdk/ui/dialogs/dialog.js";
import { CaseCard, type Action } from "./case-card.js";
import { checkUnchanged, deleteMessage, fill, resolve, SHOWN_CASES, type Case, type Cases } from "./cases.js";
import { count } from "./message.js";
import { SanctionDialog } from "./sanction.js";
import { Problem, useSession, useWork } from "./session.js";

function ResolveDialog(props: {
  about: Case;
  deletes: boolean;
  onDone: (summary: string) => void;
  onClose: () => void;
}): ReactElement {
  const { about, deletes, onDone, onClose } = props;
  const { api } = useSession();
  const work = useWork();
  const reports = count(about.total, "report");
  const apply = async (): Promise<void> => {
    await checkUnchanged(api, about);
    // If the deletion fails, the reports keep the message in the queue.
    if (deletes) await deleteMessage(api, about);
    await resolve(api, about);
    onDone(deletes ? `Deleted the message, and resolved ${reports}.` : `Dismissed ${reports}.`);
  };
  return (
    <Dialog
      title={deletes ? "Delete the message?" : `Dismiss ${reports}?`}
      role="alertdialog"
      work={work}
      onClose={() => work.isBusy || onClose()}
    >
      <p>
        {deletes ? `It is deleted for everyone, which resolves ${reports}.` : "The message stays as it is."} This cannot
        be undone.
      </p>
      <div className="inline end">
        <button className="button" disabled={work.isBusy} onClick={onClose}>
          Cancel
        </button>
        <button
          className={`button ${deletes ? "danger" : "primary"}`}
          data-autofocus
          disabled={work.isBusy}
          onClick={() => work.run(apply)}
        >
          {deletes ? "Delete" : "Dismiss"}
        </button>
      </div>
    </Dialog>
  );
}

export function Queue(): ReactElement {
  const { api } = useSession();
  const work = useWork();
  const heading = useRef<HTMLHeadingElement>(null);
  const [cases, setCases] = useState<Cases>({ open: [] });
  const [hasSkipped, setSkipped] = useState(false);
  const [chosen, setChosen] = useState<{ action: Action; about: Case }>();
  const [summary, setSummary] = useState("");
  const [revision, setRevision] = useState(0);
  const reads = useRef(0);
  const show = (rest: Cases): void => {
    const read = ++reads.current;
    setCases(rest);
    work.run(() => fill(api, rest).then((filled) => read === reads.current && setCases(filled)));
  };
  const turn = (isSkipping: boolean): void => {
    setSkipped(isSkipping);
    setSummary("");
    show(isSkipping ? { ...cases, open: cases.open.slice(SHOWN_CASES) } : { open: [] });
    if (isSkipping) heading.current?.focus();
  };
  useEffect(() => turn(false), []);
  // The button that had the focus has left with its card.
  useEffect(() => void (revision > 0 && heading.current?.focus({ preventScroll: true })), [revision]);
  const onClose = (): void => setChosen(undefined);
  const onDone = (text: string): void => {
    onClose();
    setSummary(text);
    setRevision(revision + 1);
    show({ ...cases, open: cases.open.filter((it) => it.key !== chosen?.about.key) });
  };
  // Until the next page is read, the last message may have more reports.
  const complete = cases.open.filter(
    (it) => cases.cursor === null || it.reports[0].message !== cases.open.at(-1)?.reports[0].message,
  );
  return (
    <div className="stack">
      <div className="choice">
        <h1 ref={heading} tabIndex={-1}>
          Reports
        </h1>
        <button className="button" onClick={() => turn(false)}>
          {hasSkipped ? "Back to the oldest" : "Refresh"}
        </button>
      </div>
      <p className="done" role="status">
        {summary}
      </p>
      {complete.slice(0, SHOWN_CASES).map((it) => (
        <CaseCard key={it.key} item={it} revision={revision} onAct={(action) => setChosen({ action, about: it })} />
      ))}
      <Problem text={work.problem} />
      {work.isBusy && <p className="muted">Loading…</p>}
      {cases.cursor === null && complete.length === 0 && (
        <p className="card nothing">{hasSkipped ? "There are no later reports." : "There are no open reports."}</p>
      )}
      {cases.open.length > SHOWN_CASES && (
        <button className="button" onClick={() => turn(true)}>
          Next messages
        </button>
      )}
      {chosen &&
        (chosen.action === "mute" || chosen.action === "ban" ? (
          <SanctionDialog
            kind={chosen.action}
            name={chosen.about.reports[0].author.name}
            about={chosen.about}
            onDone={onDone}
            onClose={onClose}
          />
        ) : (
          <ResolveDialog about={chosen.about} deletes={chosen.action === "delete"} onDone={onDone} onClose={onClose} />
        ))}
    </div>
  );
}
