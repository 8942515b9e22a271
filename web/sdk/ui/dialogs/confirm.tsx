/** The question before an action that cannot be undone. */

import type { ReactElement } from "react";
import type { Question } from "../model.js";
import { useTexts } from "../texts.js";
import { Dialog } from "./dialog.js";

export function Confirm({
  question,
  onAnswer,
}: {
  question: Question;
  onAnswer: (isYes: boolean) => void;
}): ReactElement {
  const t = useTexts();
  return (
    <Dialog title={question.title} role="alertdialog" onClose={() => onAnswer(false)}>
      {question.losses.map((text) => (
        <p key={text}>{text}</p>
      ))}
      <div className="inline end">
        <button className="button" data-autofocus onClick={() => onAnswer(false)}>
          {t("common.cancel")}
        </button>
        <button className="button danger" onClick={() => onAnswer(true)}>
          {question.action}
        </button>
      </div>
    </Dialog>
  );
}
