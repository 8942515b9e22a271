/** The file of a message: a picture, a player, or a link that saves it. */

import { useState, type ReactElement } from "react";
import type { MediaContent } from "../../index.js";
import { mediaUrl } from "../../media/address.js";
import { fileSize, minutes } from "../format.js";
import { useModel } from "../model.js";
import { useTexts } from "../texts.js";
import { Icon } from "../widgets/icon.js";
import { Picture, previewSize } from "./picture.js";

export const PICTURE_TYPES = /^image\/(avif|gif|jpeg|png|webp)$/;
/** A larger picture without a thumbnail is not loaded until the user asks for it. */
export const MAX_PREVIEW_BYTES = 10_000_000;

export function Attachment({ media }: { media: MediaContent }): ReactElement {
  const t = useTexts();
  const { client } = useModel();
  const [hasFailed, setHasFailed] = useState(false);
  const { mimeType = "", sizeBytes = 0, name = t("file.attachment"), durationMs } = media;
  const url = mediaUrl(client, media.url);
  const isSmallPicture = PICTURE_TYPES.test(mimeType) && sizeBytes <= MAX_PREVIEW_BYTES;
  const preview = mediaUrl(client, media.thumbnailUrl) ?? (isSmallPicture ? url : undefined);
  const onError = (): void => setHasFailed(true);

  if (mimeType.startsWith("video/") && !hasFailed)
    return <Video media={media} url={url} poster={preview} onError={onError} />;
  if (preview && !hasFailed) return <Picture media={media} preview={preview} url={url} onError={onError} />;
  if (mimeType.startsWith("audio/") && !hasFailed) {
    return (
      <div className="attachment recording">
        <audio
          src={url}
          controls
          preload="none"
          aria-label={durationMs ? t("voice.message") : name}
          onError={onError}
        />
        <small>{durationMs ? t("voice.messageLength", { duration: minutes(durationMs) }) : name}</small>
      </div>
    );
  }
  return (
    <a className="attachment file" href={url} target="_blank" rel="noreferrer">
      <Icon name="file" />
      <span className="lines">
        <strong dir="auto">{name}</strong>
        <small>{hasFailed ? t("file.damaged") : fileSize(t, sizeBytes)}</small>
      </span>
    </a>
  );
}

export function Video(props: {
  media: MediaContent;
  url?: string;
  poster?: string;
  autoPlay?: boolean;
  onError: () => void;
}): ReactElement {
  const t = useTexts();
  const { media, url, ...rest } = props;
  const size = media.dimensions ? previewSize(media) : { width: 280, height: 180 };
  return (
    <video
      className="attachment"
      src={url}
      controls
      playsInline
      preload="metadata"
      aria-label={media.name ?? t("file.video")}
      {...size}
      {...rest}
    />
  );
}
