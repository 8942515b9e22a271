/** The file of a message: a picture, a player, or a link that saves it. */

import type { VNode } from "preact";
import { useState } from "preact/hooks";
import type { MediaContent } from "../../sdk/index.js";
import { mediaUrl } from "../../sdk/media/address.js";
import { fileSize, minutes } from "../format.js";
import { useModel } from "../model.js";
import { Icon } from "./icon.js";
import { Picture, previewSize } from "./picture.js";

export const PICTURE_TYPES = /^image\/(avif|gif|jpeg|png|webp)$/;
/** A larger picture without a thumbnail is not loaded until the user asks for it. */
export const MAX_PREVIEW_BYTES = 10_000_000;

export function Attachment({ media }: { media: MediaContent }): VNode {
  const { client } = useModel();
  const [hasFailed, setHasFailed] = useState(false);
  const { mimeType = "", sizeBytes = 0, name = "Attachment", durationMs } = media;
  const url = mediaUrl(client, media.url);
  const isSmallPicture = PICTURE_TYPES.test(mimeType) && sizeBytes <= MAX_PREVIEW_BYTES;
  const preview = mediaUrl(client, media.thumbnailUrl) ?? (isSmallPicture ? url : undefined);
  const onError = (): void => setHasFailed(true);

  if (mimeType.startsWith("video/") && !hasFailed)
    return <Video media={media} url={url} poster={preview} onError={onError} />;
  if (preview && !hasFailed) return <Picture media={media} preview={preview} url={url} onError={onError} />;
  if (mimeType.startsWith("audio/") && !hasFailed) {
    return (
      <div class="attachment recording">
        <audio src={url} controls preload="none" aria-label={durationMs ? "Voice message" : name} onError={onError} />
        <small>{durationMs ? `Voice message, ${minutes(durationMs)}` : name}</small>
      </div>
    );
  }
  return (
    <a class="attachment file" href={url} target="_blank" rel="noreferrer">
      <Icon name="file" />
      <span class="lines">
        <strong dir="auto">{name}</strong>
        <small>{hasFailed ? "The file is damaged or has been deleted." : fileSize(sizeBytes)}</small>
      </span>
    </a>
  );
}

export function Video(props: {
  media: MediaContent;
  url?: string;
  poster?: string;
  autoplay?: boolean;
  onError: () => void;
}): VNode {
  const { media, url, ...rest } = props;
  const size = media.dimensions ? previewSize(media) : { width: 280, height: 180 };
  return (
    <video
      class="attachment"
      src={url}
      controls
      playsInline
      preload="metadata"
      aria-label={media.name ?? "Video"}
      {...size}
      {...rest}
    />
  );
}
