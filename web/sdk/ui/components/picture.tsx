/** The picture of a message, and the viewer that shows it in full. */

import { useState, type ReactElement } from "react";
import type { MediaContent } from "../../index.js";
import { Dialog } from "../dialogs/dialog.js";
import { useTexts } from "../texts.js";

const PREVIEW_PIXELS = 280;

/** The size is set before the picture loads, so that the log does not jump. */
export function previewSize({ dimensions }: MediaContent): { width: number; height: number } {
  const { width = PREVIEW_PIXELS, height = PREVIEW_PIXELS } = dimensions ?? {};
  const scale = Math.min(PREVIEW_PIXELS / Math.max(width, height), 1);
  const side = (pixels: number): number => Math.max(Math.round(pixels * scale), 32);
  return { width: side(width), height: side(height) };
}

export function Picture(props: {
  media: MediaContent;
  preview?: string;
  url?: string;
  onError: () => void;
}): ReactElement {
  const t = useTexts();
  const { media, preview, url, onError } = props;
  const { name = t("file.picture"), caption } = media;
  const [isOpen, setIsOpen] = useState(false);
  const [isZoomed, setIsZoomed] = useState(false);
  const viewer = (
    <Dialog title={name} className="viewer" onClose={() => (setIsOpen(false), setIsZoomed(false))}>
      <button
        className="zoom"
        aria-label={t("file.fullSize")}
        aria-pressed={isZoomed}
        onClick={() => setIsZoomed(!isZoomed)}
      >
        <img src={url} alt={caption || name} />
      </button>
      <a href={url} download={name} target="_blank" rel="noreferrer">
        {t("file.download")}
      </a>
    </Dialog>
  );
  return (
    <>
      <button className="attachment picture" aria-label={t("file.view", { name })} onClick={() => setIsOpen(true)}>
        <img src={preview} alt={preview ? name : ""} {...previewSize(media)} loading="lazy" onError={onError} />
      </button>
      {isOpen && viewer}
    </>
  );
}
