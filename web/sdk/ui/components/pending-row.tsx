/** A message that is unsent, or that has failed. */

import type { ReactElement } from "react";
import { ErrorCode, type PendingMessage } from "../../index.js";
import { messageText, time } from "../format.js";
import { useModel } from "../model.js";
import { explain } from "../problems.js";
import { useTexts } from "../texts.js";
import { Icon, IconButton } from "../widgets/icon.js";
import { RichText, textClass } from "../widgets/rich-text.js";
import { Attachments } from "./attachment.js";
import { keepFocus } from "./focus.js";

export function PendingRow(props: {
  message: PendingMessage;
  onRevise: ((message: PendingMessage) => void) | undefined;
}): ReactElement {
  const t = useTexts();
  const model = useModel();
  const { client } = model;
  const { message, onRevise } = props;
  const { error, content, editOf, progress } = message;
  const text = content.type === "media" ? message.text : messageText(t, message);
  const discard = async (): Promise<void> => {
    const losses = [t("discard.onlyCopy")];
    if (!(await model.confirm({ title: t("discard.message"), losses, action: t("discard.action") }))) return;
    client.dismiss(message);
  };
  const cancel = async (): Promise<void> => {
    keepFocus(model.root);
    await client.cancelPending(message);
    const { to, thread } = message;
    client.restoreDraft(thread && typeof to === "bigint" ? { conversation: to, thread } : to, message);
  };
  return (
    <article className={`message mine ${error ? "failed" : "pending"}`} aria-label={t("message.pending")}>
      <div className="body">
        <div className="bubble" tabIndex={error ? 0 : undefined}>
          {content.type === "media" && <Attachments content={content} />}
          {progress !== undefined && content.type === "media" && (
            <div className="transfer">
              <progress value={progress} aria-label={t("file.uploading", { name: content.name ?? "" })} />
              <IconButton icon="close" label={t("file.cancelUpload")} onClick={() => model.attempt(cancel())} />
            </div>
          )}
          {error ? (
            <span className={textClass(text)} dir="auto">
              {text}
            </span>
          ) : (
            <RichText text={text} mentions={message.mentions} />
          )}
          <span className="meta">
            <time>{time(t, message.queuedAt)}</time>
            {!error && <Icon name="clock" label={t("message.waiting")} />}
          </span>
        </div>
        {error && (
          <span className="delivery" role="alert">
            {editOf === undefined ? t("message.notSent") : t("message.editNotSaved")} {explain(t, error)}{" "}
            {(error.code !== ErrorCode.LOST || error.retryable) && (
              <button onClick={() => (model.queue(client.retry(message)), keepFocus(model.root))}>
                {t("message.retry")}
              </button>
            )}{" "}
            {onRevise && content.type === "text" && (
              <button onClick={() => onRevise(message)}>{t("message.edit")}</button>
            )}{" "}
            <button onClick={() => void discard()}>{t("discard.action")}</button>
          </span>
        )}
      </div>
    </article>
  );
}
