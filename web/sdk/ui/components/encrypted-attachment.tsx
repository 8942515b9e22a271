/** An encrypted file of a message. A small picture or recording is decrypted when it is shown, and others on a click. */

import { useEffect, useState, type ReactElement } from "react";
import type { ChatClient, MediaContent } from "../../index.js";
import { fileSize, minutes } from "../format.js";
import { useModel } from "../model.js";
import { explain } from "../problems.js";
import { useTexts } from "../texts.js";
import { Icon } from "../widgets/icon.js";
import { MAX_PREVIEW_BYTES, PICTURE_TYPES, Video } from "./attachment.js";
import { Picture } from "./picture.js";

/** The browser has read a saved file from its URL by then. */
const SAVE_URL_LIFETIME_MS = 60_000;

async function decrypt(client: ChatClient, media: MediaContent, signal?: AbortSignal): Promise<string> {
  const { downloadEncrypted } = await import("../../e2ee/attachments.js");
  return URL.createObjectURL(await downloadEncrypted(client, media, { signal }));
}

export function EncryptedAttachment({ media }: { media: MediaContent }): ReactElement {
  const t = useTexts();
  const { client } = useModel();
  const [url, setUrl] = useState<string>();
  const [note, setNote] = useState<string>();
  const { mimeType = "", sizeBytes = 0, name = t("file.attachment"), durationMs } = media;
  const isPicture = PICTURE_TYPES.test(mimeType);
  const isVideo = mimeType.startsWith("video/");
  const isPlayable = isPicture || isVideo || mimeType.startsWith("audio/");
  const [isWanted, setIsWanted] = useState(false);
  const isShown = isPlayable && (isWanted || sizeBytes <= MAX_PREVIEW_BYTES);

  useEffect(() => {
    if (!isShown) return undefined;
    const leaving = new AbortController();
    const opened = decrypt(client, media, leaving.signal);
    opened.then(setUrl, (error: unknown) => leaving.signal.aborted || setNote(explain(t, error)));
    return () => {
      leaving.abort();
      opened.then(
        (it) => URL.revokeObjectURL(it),
        () => undefined,
      );
    };
  }, [media.url, isShown]);

  const save = async (): Promise<void> => {
    setNote(t("file.decrypting"));
    const href = await decrypt(client, media);
    Object.assign(document.createElement("a"), { href, download: name }).click();
    setTimeout(() => URL.revokeObjectURL(href), SAVE_URL_LIFETIME_MS);
    setNote(undefined);
  };
  const open = (): void => {
    if (isPlayable && !isShown) setIsWanted(true);
    else save().catch((error: unknown) => setNote(explain(t, error)));
  };
  const onError = (): void => setNote(t("file.cannotShow"));

  if (isShown && !note) {
    if (isPicture) return <Picture media={media} preview={url} url={url} onError={onError} />;
    if (isVideo) return <Video media={media} url={url} autoPlay={isWanted} onError={onError} />;
    return (
      <div className="attachment recording">
        <audio src={url} controls aria-label={durationMs ? t("voice.message") : name} onError={onError} />
        <small>{durationMs ? t("voice.messageLength", { duration: minutes(durationMs) }) : name}</small>
      </div>
    );
  }
  return (
    <button className="attachment file" onClick={open}>
      <Icon name="file" />
      <span className="lines">
        <strong dir="auto">{name}</strong>
        <small>{note ?? fileSize(t, sizeBytes)}</small>
      </span>
    </button>
  );
}
