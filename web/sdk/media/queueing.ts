/** Puts files into the queue of unsent messages, which uploads them. */

import type { ChatClient } from "../client.js";
import { ErrorCode, refuse, wasNotQueued } from "../errors.js";
import { deleteLocal, getLocal, parseLocal, putLocal } from "../storage/local-files.js";
import type { DraftOptions, MediaContent, Sent, Target } from "../types.js";
import { preparePicture } from "../files/picture.js";
import { acceptableName } from "../files/transfer.js";

/** A file, or a recording with its length. */
export type OutgoingFile = Blob | { readonly file: Blob; readonly durationMs?: number };
export type FileOptions = DraftOptions & { readonly caption?: string };

/**
 * Queues a message with up to 10 files, and resolves like `send`. A picture or a video loses its metadata, and the files are
 * encrypted if the group is. The upload waits through any outage.
 */
export async function sendFiles(
  client: ChatClient,
  to: Target,
  files: readonly OutgoingFile[],
  options: FileOptions = {},
): Promise<Sent> {
  return (await queueFiles(client, to, files, options)).sent;
}

/** Resolves once the device has its own copies of the files. */
export async function queueFiles(
  client: ChatClient,
  to: Target,
  files: readonly OutgoingFile[],
  { caption, fields, ...options }: FileOptions,
): Promise<{ sent: Promise<Sent> }> {
  const isFile = (it?: OutgoingFile): boolean => it instanceof Blob || it?.file instanceof Blob;
  if (!(Symbol.iterator in Object(files)) || ![...files].every(isFile))
    refuse(ErrorCode.INVALID_ARGUMENT, "the files must be a list of Blob or File objects");
  const { storage } = client.settings;
  const urls: string[] = [];
  const keep = async (blob: Blob): Promise<string> => {
    const url = await putLocal(storage, blob);
    return (urls.push(url), url);
  };
  try {
    const all: MediaContent[] = [];
    for (const it of files) {
      const { file, durationMs } = it instanceof Blob ? { file: it, durationMs: undefined } : it;
      const { blob, dimensions, thumbnail } = await preparePicture(file);
      all.push({
        ...{ type: "media", name: acceptableName((file as Partial<File>).name ?? ""), durationMs, dimensions },
        ...{ mimeType: blob.type || "application/octet-stream", sizeBytes: blob.size },
        ...{ url: await keep(blob), thumbnailUrl: thumbnail && (await keep(thumbnail)) },
      });
    }
    const [first = refuse(ErrorCode.EMPTY_CONTENT, "the list of files is empty"), ...moreFiles] = all;
    if (client.status === "closed") throw client.error ?? refuse(ErrorCode.CLOSED, "the client was closed");
    const sent = client.queueSend(to, { ...first, moreFiles, caption, fields }, options, { hasLocalFiles: true });
    sent.catch((error: unknown) => void (wasNotQueued(error) && deleteLocal(storage, urls)));
    return { sent };
  } catch (error) {
    await deleteLocal(storage, urls);
    throw error;
  }
}

/** The device's copy of a file or thumbnail of a pending or refused message, until it is uploaded. */
export async function pendingFile(client: ChatClient, url: string): Promise<Blob | undefined> {
  return parseLocal(url) && getLocal(client.settings.storage, url);
}
