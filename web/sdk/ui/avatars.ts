/** Makes the picture of a user or a group from a file, and stores it. */

import { isGroup, type ChatClient } from "../index.js";
import { discardUpload } from "../media/sending.js";
import { Problem } from "./problems.js";

const SIDE_PIXELS = 256;
const FILE_NAME = "profile-picture";

/** Sets or removes the picture. */
export async function setAvatar(client: ChatClient, owner: bigint, file: File | undefined): Promise<void> {
  const { upload } = await import("../media.js");
  const media = file && (await upload(client, await square(file), { name: FILE_NAME }));
  const avatarUrl = media?.url ?? "";
  await (isGroup(owner) ? client.setGroupAvatar(owner, avatarUrl) : client.setProfile({ avatarUrl })).catch(
    async (error: unknown) => {
      if (media && !(error as { retryable?: boolean }).retryable) await discardUpload(client, media);
      throw error;
    },
  );
}

/** The middle of a picture. Drawing it also drops its metadata. */
async function square(file: File): Promise<Blob> {
  const bitmap = await createImageBitmap(file).catch(() => {
    throw new Problem("error.notPicture");
  });
  const { width, height } = bitmap;
  const side = Math.min(width, height);
  const canvas = new OffscreenCanvas(SIDE_PIXELS, SIDE_PIXELS);
  const context = canvas.getContext("2d") as OffscreenCanvasRenderingContext2D;
  context.imageSmoothingQuality = "high";
  context.drawImage(bitmap, (width - side) / 2, (height - side) / 2, side, side, 0, 0, SIDE_PIXELS, SIDE_PIXELS);
  bitmap.close();
  return canvas.convertToBlob({ type: "image/webp", quality: 0.85 });
}
