/** The picture of a message, and the viewer that shows it in full. */

import type { VNode } from "preact";
import { createPortal } from "preact";
import { useState } from "preact/hooks";
import type { MediaContent } from "../../sdk/index.js";
import { Dialog } from "../dialogs/dialog.js";

const PREVIEW_PIXELS = 280;

/** The size is set before the picture loads, so that the log does not jump. */
export function previewSize({ dimensions }: MediaContent): { width: number; height: number } {
  const { width = PREVIEW_PIXELS, height = PREVIEW_PIXELS } = dimensions ?? {};
  const scale = Math.min(PREVIEW_PIXELS / Math.max(width, height), 1);
  const side = (pixels: number): number => Math.max(Math.round(pixels * scale), 32);
  return { width: side(width), height: side(height) };
}

export function Picture(props: { media: MediaContent; preview?: string; url?: string; onError: () => void }): VNode {
  const { media, preview, url, onError } = props;
  const { name = "Picture", caption } = media;
  const [isOpen, setIsOpen] = useState(false);
  const [isZoomed, setIsZoomed] = useState(false);
  const viewer = (
    <Dialog title={name} class="viewer" onClose={() => (setIsOpen(false), setIsZoomed(false))}>
      <button class="zoom" aria-label="Full size" aria-pressed={isZoomed} onClick={() => setIsZoomed(!isZoomed)}>
        <img src={url} alt={caption || name} />
      </button>
      <a href={url} download={name} target="_blank" rel="noreferrer">
        Download
      </a>
    </Dialog>
  );
  return (
    <>
      <button class="attachment picture" aria-label={`View ${name}`} onClick={() => setIsOpen(true)}>
        <img src={preview} alt={preview ? name : ""} {...previewSize(media)} loading="lazy" onError={onError} />
      </button>
      {isOpen && createPortal(viewer, document.body)}
    </>
  );
}
