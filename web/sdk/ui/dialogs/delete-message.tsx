/** The dialog that asks for whom a message is deleted. */

import type { ReactElement } from "react";
import type { Message } from "../../index.js";
import { useModel } from "../model.js";
import { useTexts } from "../texts.js";
import { previewText } from "../widgets/rich-text.js";
import { Dialog } from "./dialog.js";

interface Props {
  message: Message;
  mayDeleteForEveryone: boolean;
  mayDeleteForMe: boolean;
  onClose: () => void;
}

export function DeleteMessage({ message, mayDeleteForEveryone, mayDeleteForMe, onClose }: Props): ReactElement {
  const t = useTexts();
  const model = useModel();
  const button = (label: string, forEveryone: boolean): ReactElement => (
    <button
      className="button danger"
      onClick={() => {
        model.attempt(model.client.delete(message, { forEveryone }));
        onClose();
      }}
    >
      {label}
    </button>
  );
  return (
    <Dialog title={t("delete.title")} onClose={onClose}>
      <blockquote>
        <span>{previewText(model, message, 200)}</span>
      </blockquote>
      <p className="muted">{mayDeleteForEveryone || mayDeleteForMe ? t("delete.final") : t("delete.notAllowed")}</p>
      {mayDeleteForEveryone && button(t("delete.forEveryone"), true)}
      {mayDeleteForMe && button(t("delete.forMe"), false)}
    </Dialog>
  );
}
