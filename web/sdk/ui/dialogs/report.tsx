/** The dialog that reports a message to the app's moderators. */

import { useEffect, useRef, useState, type ReactElement } from "react";
import type { Message } from "../../index.js";
import { useModel } from "../model.js";
import { useTexts } from "../texts.js";
import { previewText } from "../widgets/rich-text.js";
import { Dialog, Form, useWork } from "./dialog.js";

/** Any text of this length fits the server's limit of 1,000 bytes. */
const REASON_LENGTH = 300;

export function ReasonField(): ReactElement {
  const t = useTexts();
  return (
    <label className="field">
      {t("report.reason")}
      <input name="reason" dir="auto" maxLength={REASON_LENGTH} data-autofocus />
    </label>
  );
}

export function Report(props: { message: Message; isEncrypted?: boolean; onClose: () => void }): ReactElement {
  const t = useTexts();
  const { message, isEncrypted, onClose } = props;
  const model = useModel();
  const work = useWork();
  const [isDone, setIsDone] = useState(false);
  const done = useRef<HTMLButtonElement>(null);
  useEffect(() => done.current?.focus(), [isDone]);
  const report = (reason: string): void =>
    work.run(() => model.client.report(message, reason).then(() => setIsDone(true)));
  if (isDone)
    return (
      <Dialog title={t("report.sent")} role="alertdialog" onClose={onClose}>
        <p>{t("report.thanks")}</p>
        <button className="button primary" ref={done} onClick={onClose}>
          {t("report.done")}
        </button>
      </Dialog>
    );
  return (
    <Dialog title={t("report.title")} work={work} onClose={onClose}>
      <blockquote>
        <span dir="auto">{previewText(model, message, 200)}</span>
      </blockquote>
      <p className="muted">{isEncrypted ? t("report.encryptedHint") : t("report.hint")}</p>
      <Form onSubmit={(field) => report(field("reason"))}>
        <ReasonField />
        <button className="button danger" disabled={work.isBusy}>
          {t("report.action")}
        </button>
      </Form>
    </Dialog>
  );
}
