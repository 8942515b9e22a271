/** Uploads the files of one queued message. It is loaded on demand, because many clients send none. */

import { clone } from "@bufbuild/protobuf";
import { ErrorCode, refuse, type ChatError } from "../errors.js";
import type { Transport } from "../files/address.js";
import { joinUrl, splitUrl } from "../files/attachment-url.js";
import { preparePicture } from "../files/picture.js";
import { checkSize, openFile, sealFile, TAG_BYTES } from "../files/sealing.js";
import { downloadFromAnyServer, uploadWithRetries } from "../files/transfer.js";
import { SendSchema, type Send } from "../gen/chat_pb.js";
import { deleteLocal, filesOf, getLocal, parseLocal, putLocal } from "../storage/local-files.js";
import { targetOf, type Queued } from "../storage/records.js";
import type { ChatStorage } from "../storage/storage.js";

const THUMBNAIL_BYTES = 1 << 20;
const PROGRESS_INTERVAL_MS = 200;
/** An upload that makes no progress for this long is reported, and then tried again. */
const PATIENCE_MS = 120_000;

interface Options {
  readonly isEncrypted: boolean;
  readonly signal: AbortSignal;
  /** Gets the part that is done, from 0 to 1. */
  readonly onProgress: (progress: number) => void;
}

/** Resolves with the item as it is sent. A repetition skips what the server has. */
export async function uploadFiles(
  server: Transport,
  storage: ChatStorage,
  item: Queued,
  options: Options,
): Promise<Queued> {
  const { isEncrypted, signal } = options;
  const uploaded: string[] = [];
  const ready: Queued = {
    ...item,
    uploaded,
    body: { case: "send", value: clone(SendSchema, item.body.value as Send) },
  };
  // The server sees the files of a plain message by itself.
  const conversation = isEncrypted ? (targetOf(item) as bigint) : undefined;
  const total = filesOf(item).reduce((sum, it) => sum + Number(it.sizeBytes), 1);
  let [done, reportedAt] = [0, 0];
  const onProgress = (sent: number): void => {
    if (Date.now() - reportedAt < PROGRESS_INTERVAL_MS || signal.aborted) return;
    reportedAt = Date.now();
    options.onProgress(Math.min((done + sent) / total, 1));
  };
  const copy = async (url: string, type: string, size: number): Promise<Blob> => {
    const source = splitUrl(
      parseLocal(url)?.source ?? refuse(ErrorCode.NOT_FOUND, "this device no longer has the file: choose it again"),
    );
    if (source.secrets ?? isEncrypted) checkSize(size);
    const sizeBytes = size && size + (source.secrets ? TAG_BYTES : 0);
    const stored = await downloadFromAnyServer(server, { url: source.url, sizeBytes }, signal);
    if (!type && !size && stored.size > THUMBNAIL_BYTES)
      refuse(ErrorCode.CONTENT_TOO_LARGE, "the thumbnail is too large");
    const opened = source.secrets ? await openFile(stored, source.secrets, type) : stored.slice(0, stored.size, type);
    const plain = (await preparePicture(opened)).blob;
    await putLocal(storage, plain, url);
    // The message may have been cancelled meanwhile.
    if (signal.aborted) await deleteLocal(storage, [url]);
    return plain;
  };
  for (const file of filesOf(ready)) {
    for (const field of ["url", "thumbnailUrl"] as const) {
      const local = parseLocal(file[field]);
      if (!local) continue;
      const [type, size] = field === "url" ? [file.mimeType, Number(file.sizeBytes)] : ["", 0];
      const plain =
        (await getLocal(storage, file[field])) ??
        (await copy(file[field], type, size).catch((error: ChatError) => {
          // The copy of a picture does without a thumbnail that is gone.
          if (field === "url" || !local.source || error.retryable || signal.aborted) throw error;
          file.thumbnailUrl = "";
        }));
      if (!plain) continue;
      if (field === "url") Object.assign(file, { sizeBytes: BigInt(plain.size), mimeType: plain.type || type });
      const { blob = plain, secrets = undefined } = isEncrypted ? await sealFile(plain, local.secret) : {};
      const name = isEncrypted ? "" : field === "url" ? file.name : "thumbnail";
      const transfer = { id: local.id, name, patienceMs: PATIENCE_MS, signal, ...(field === "url" && { onProgress }) };
      const { url } = await uploadWithRetries(server, blob, { ...transfer, conversation }, signal);
      uploaded.push(String(local.id));
      file[field] = secrets ? joinUrl(url, secrets) : url;
    }
    done += Number(file.sizeBytes);
  }
  return ready;
}
