/** Encrypts files before their upload and decrypts them after their download. Each file has a key of its own. */

import type { ChatClient } from "../client.js";
import { ErrorCode, refuse } from "../errors.js";
import { download, preparePicture, upload, type UploadOptions } from "../media.js";
import { discardUpload } from "../media/sending.js";
import { SECRET_BYTES } from "../storage/local-files.js";
import type { MediaContent } from "../types.js";
import { joinUrl, splitUrl } from "../files/attachment-url.js";
import { checkSize, OPAQUE, openFile, sealFile, TAG_BYTES } from "../files/sealing.js";

/** A `blob:` URL has the application's origin, so types that can hold a script, such as HTML and SVG, are dropped. */
const SAFE_TYPE =
  /^(image\/(avif|gif|jpeg|png|webp)|(audio|video)\/(aac|flac|mp[34]|mpeg|ogg|opus|quicktime|wav|webm|x-(flac|m4a|wav)))(?=;|$)/;

/**
 * Uploads a file so that the server learns only its size, and resolves with the content to send to an encrypted group.
 * A picture loses its metadata, and in a browser gets a thumbnail. There is no option `id`, because each call encrypts with a new key.
 */
export async function uploadEncrypted(
  client: ChatClient,
  file: Blob,
  options: Omit<UploadOptions, "id"> = {},
): Promise<MediaContent> {
  checkSize(file.size);
  const { blob, dimensions, thumbnail } = await preparePicture(file);
  const { name = (file as Partial<File>).name, durationMs, ...transfer } = options;
  const store = async (plain: Blob, options: UploadOptions): Promise<string> => {
    const { blob, secrets } = await sealFile(plain, crypto.getRandomValues(new Uint8Array(SECRET_BYTES)));
    return joinUrl((await upload(client, blob, { ...options, id: undefined })).url, secrets);
  };
  const details = { name, durationMs, dimensions, mimeType: blob.type || OPAQUE, sizeBytes: blob.size };
  const media: MediaContent = { type: "media", ...details, url: await store(blob, transfer) };
  try {
    return thumbnail ? { ...media, thumbnailUrl: await store(thumbnail, { signal: transfer.signal }) } : media;
  } catch (error) {
    void discardUpload(client, media);
    throw error;
  }
}

/** Downloads and decrypts a file. For a thumbnail, pass only its URL, because a message does not state its size. */
export async function downloadEncrypted(
  client: ChatClient,
  media: MediaContent,
  options: { signal?: AbortSignal } = {},
): Promise<Blob> {
  const { url, secrets } = splitUrl(media.url);
  if (!secrets) refuse(ErrorCode.INVALID_ARGUMENT, "the file is not encrypted: use download of chatd-client/media");
  const { sizeBytes = 0, mimeType = "" } = media;
  checkSize(sizeBytes);
  const stored = await download(client, { url, sizeBytes: sizeBytes && sizeBytes + TAG_BYTES }, options);
  return openFile(stored, secrets, SAFE_TYPE.exec(mimeType)?.[0] ?? OPAQUE);
}
