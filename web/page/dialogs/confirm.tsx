/** The question before an action that cannot be undone. */

import type { VNode } from "preact";
import { Dialog } from "./dialog.js";

export interface Question {
  readonly title: string;
  /** What is lost, as sentences. */
  readonly losses: readonly string[];
  /** The label of the button that goes ahead. */
  readonly action: string;
}

export function Confirm({ question, onAnswer }: { question: Question; onAnswer: (isYes: boolean) => void }): VNode {
  return (
    <Dialog title={question.title} role="alertdialog" onClose={() => onAnswer(false)}>
      {question.losses.map((text) => (
        <p key={text}>{text}</p>
      ))}
      <div class="inline end">
        <button class="button" autofocus onClick={() => onAnswer(false)}>
          Cancel
        </button>
        <button class="button danger" onClick={() => onAnswer(true)}>
          {question.action}
        </button>
      </div>
    </Dialog>
  );
}
