/** The entry point `chatd-client/media`, which uploads, downloads, lists and deletes files. */

import type { Connection } from "./connection.js";
import { toId } from "./ids.js";
import { onServer } from "./files/address.js";
import { preparePicture } from "./files/picture.js";
import { discardUpload } from "./media/sending.js";
import type { UploadOptions } from "./files/transfer.js";
import { upload } from "./media/transfer.js";
import type { Id, MediaContent } from "./types.js";

export { pendingFile, sendFiles, type OutgoingFile } from "./media/queueing.js";
export { pictureUrl } from "./media/picture-url.js";
export type { UploadOptions } from "./files/transfer.js";
export { preparePicture, type Picture } from "./files/picture.js";
export { download, mediaUrl, newUploadId, upload } from "./media/transfer.js";
export type { MediaContent as Media };

/** A file or an unfinished upload of the user. */
export interface StoredFile {
  readonly id: bigint;
  readonly url: string;
  readonly name: string;
  readonly mimeType: string;
  readonly sizeBytes: number;
  readonly createdAt: number;
  readonly finished: boolean;
}

export interface Quota {
  readonly usedBytes: number;
  readonly quotaBytes: number;
  /** The size limit of one file. */
  readonly fileBytes: number;
}

/** Like `upload`, but a picture or a video loses its metadata, and in a browser a picture gets a thumbnail. */
export async function uploadFile(client: Connection, file: Blob, options: UploadOptions = {}): Promise<MediaContent> {
  const { name = (file as Partial<File>).name, signal } = options;
  const { blob, dimensions, thumbnail } = await preparePicture(file);
  const media = { ...(await upload(client, blob, { ...options, name })), ...(dimensions && { dimensions }) };
  if (!thumbnail) return media;
  try {
    return { ...media, thumbnailUrl: (await upload(client, thumbnail, { name: "thumbnail", signal })).url };
  } catch (error) {
    if (options.id === undefined) void discardUpload(client, media);
    throw error;
  }
}

/** All files of the user, oldest first. */
export async function listFiles(client: Connection): Promise<StoredFile[]> {
  const files: StoredFile[] = [];
  let after = 0n;
  do {
    const page = await client.request({ case: "mediaList", value: { after } }, "mediaPage");
    for (const { id, url, name, mimeType, sizeBytes, createdMs, finished } of page.files) {
      const numbers = { sizeBytes: Number(sizeBytes), createdAt: Number(createdMs) };
      files.push({ id, url: onServer(client, url), name, mimeType, finished, ...numbers });
    }
    after = page.next;
  } while (after !== 0n);
  return files.sort((one, other) => one.createdAt - other.createdAt);
}

export async function quota(client: Connection): Promise<Quota> {
  const page = await client.request({ case: "mediaList", value: { after: 2n ** 64n - 1n } }, "mediaPage");
  return { usedBytes: Number(page.usedBytes), quotaBytes: Number(page.quotaBytes), fileBytes: Number(page.fileBytes) };
}

/** Deletes a file or an unfinished upload. Messages keep its URL, which stops working. */
export async function deleteFile(client: Connection, id: Id): Promise<void> {
  await client.request({ case: "mediaDelete", value: { id: toId(id) } }, "done");
}
