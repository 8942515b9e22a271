/** The file of a message: a picture, a player, or a link that saves it. */

import type { VNode } from "preact";
import { useState } from "preact/hooks";
import type { MediaContent } from "../../sdk/index.js";
import { mediaUrl } from "../../sdk/media/address.js";
import { fileSize, minutes } from "../format.js";
import { useModel } from "../model.js";
import { Icon } from "./icon.js";

export const PICTURE_TYPES = /^image\/(avif|gif|jpeg|png|webp)$/;
/** A larger picture without a thumbnail is not loaded until the user asks for it. */
export const MAX_PREVIEW_BYTES = 10_000_000;
const PREVIEW_PIXELS = 280;

/** The size is set before the picture loads, so that the log does not jump. */
export function previewSize({ dimensions }: MediaContent): { width: number; height: number } {
  const { width = PREVIEW_PIXELS, height = PREVIEW_PIXELS } = dimensions ?? {};
  const scale = Math.min(PREVIEW_PIXELS / Math.max(width, height), 1);
  const side = (pixels: number): number => Math.max(Math.round(pixels * scale), 32);
  return { width: side(width), height: side(height) };
}

export function Attachment({ media }: { media: MediaContent }): VNode {
  const { client } = useModel();
  const [hasFailed, setHasFailed] = useState(false);
  const { mimeType = "", sizeBytes = 0, name = "Attachment", durationMs } = media;
  const url = mediaUrl(client, media.url);
  const isSmallPicture = PICTURE_TYPES.test(mimeType) && sizeBytes <= MAX_PREVIEW_BYTES;
  const preview = mediaUrl(client, media.thumbnailUrl) ?? (isSmallPicture ? url : undefined);
  const onError = (): void => setHasFailed(true);

  if (preview && !hasFailed) {
    return (
      <a class="attachment picture" href={url} target="_blank" rel="noreferrer">
        <img src={preview} alt={name} {...previewSize(media)} loading="lazy" onError={onError} />
      </a>
    );
  }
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
        <small>{hasFailed ? "The file cannot be shown. It may have been deleted." : fileSize(sizeBytes)}</small>
      </span>
    </a>
  );
}
