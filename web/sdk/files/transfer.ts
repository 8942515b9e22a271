/** Uploads a blob in parts, and downloads one. An upload continues after a failure where it stopped. */

import { backoffMs, Sleepers } from "../backoff.js";
import { ChatError, ErrorCode, refuse, toFailure } from "../errors.js";
import type { MediaPart } from "../gen/chat_pb.js";
import { randomId } from "../ids.js";
import type { MediaContent, Status } from "../types.js";
import { mediaUrl, nextServer, onServer, type Transport } from "./address.js";

const CONCURRENT_PARTS = 3;
/** The time for one part of at most 5 MiB. */
const PART_TIMEOUT_MS = 600_000;
/** The server's limit for a file's name. */
const NAME_BYTES = 255;
/** The type in which the server returns a file's signed URL. It serves no file as this type. */
const URI_LIST = "text/uri-list";

export interface UploadOptions {
  /**
   * The name under which receivers save the file. The default is the name of a `File`. Control characters become
   * spaces, and a name of more than 255 bytes is shortened before its extension.
   */
  readonly name?: string;
  /** The length of a recording. */
  readonly durationMs?: number;
  /** From `newUploadId`. Passing it again with the same blob resumes the upload, even after a restart. */
  readonly id?: bigint;
  /** For how long failures are retried without progress. The default is 30 s. */
  readonly patienceMs?: number;
  readonly onProgress?: (sentBytes: number, totalBytes: number) => void;
  /** Cancels the upload with the error CLOSED, as closing the client does. */
  readonly signal?: AbortSignal;
}

interface Closable {
  readonly status: Status;
  on(name: "status", listener: (event: { status: Status }) => void): () => void;
}

export async function uploadWithRetries(
  client: Transport,
  blob: Blob,
  options: UploadOptions & { readonly conversation?: bigint },
  signal: AbortSignal,
): Promise<MediaContent> {
  const { id = randomId(), durationMs, patienceMs = 30_000, onProgress } = options;
  const name = acceptableName(options.name ?? (blob as Partial<File>).name ?? "");
  const pause = new Sleepers();
  signal.addEventListener("abort", () => pause.wake());
  const mimeType = blob.type || "application/octet-stream";
  const create = { id, name, mimeType, sizeBytes: BigInt(blob.size), conversation: options.conversation };
  let leastMissing = Infinity;
  let since = Date.now();
  for (let failures = 0; ;) {
    try {
      refuseIfAborted(options.signal);
      let state = await client.request({ case: "mediaCreate", value: create }, "mediaUpload");
      const missing = Number(state.missingBytes);
      if (missing < leastMissing) [leastMissing, failures] = [missing, 0];
      await sendParts(client, blob, state.parts, blob.size - missing, { onProgress, signal });
      if (state.parts.reduce((sum, part) => sum + part.sizeBytes, 0) < missing) continue;
      state = await client.request({ case: "mediaFinish", value: { id } }, "mediaUpload");
      if (!state.file?.finished) throw interrupted("parts that were accepted are missing");
      const url = onServer(client, state.file.url);
      return { type: "media", url, mimeType, sizeBytes: blob.size, name, ...(durationMs && { durationMs }) };
    } catch (error) {
      if (failures === 0) since = Date.now();
      const isRetryable = error instanceof ChatError && error.retryable && client.status !== "closed";
      if (!isRetryable || Date.now() - since >= patienceMs) {
        // The server removes the upload after its timeout if this request fails too.
        if (options.id === undefined && leastMissing < Infinity) {
          client.request({ case: "mediaDelete", value: { id } }, "done").catch(() => undefined);
        }
        throw error;
      }
      nextServer(client);
      if (!signal.aborted) await pause.sleep(Math.min(backoffMs(failures++, 0), patienceMs));
    }
  }
}

/** Windows and macOS limit a name to 255 characters, which can be three times the server's limit in bytes. */
export function acceptableName(given: string): string {
  const name = given.replace(/\p{Cc}/gu, " ");
  const sizeOf = (text: string): number => new TextEncoder().encode(text).length;
  const ending = /\.[^.]*$/.exec(name)?.[0] ?? "";
  const extension = sizeOf(ending) <= 16 ? ending : "";
  const stem = [...name.slice(0, name.length - extension.length)].slice(0, NAME_BYTES);
  while (sizeOf(stem.join("") + extension) > NAME_BYTES) stem.pop();
  return stem.join("") + extension;
}

/** Runs a transfer with a signal that aborts when the caller's does, when the client closes, and at the end. */
export async function whileOpen<T>(
  client: Closable | undefined,
  signal: AbortSignal | undefined,
  transfer: (signal: AbortSignal, abort: () => void) => Promise<T>,
): Promise<T> {
  const controller = new AbortController();
  const abort = (): void => controller.abort();
  const stopListening = client?.on("status", ({ status }) => status === "closed" && abort());
  signal?.addEventListener("abort", abort);
  if (signal?.aborted || client?.status === "closed") abort();
  try {
    return await transfer(controller.signal, abort);
  } finally {
    stopListening?.();
    signal?.removeEventListener("abort", abort);
    abort();
  }
}

async function sendParts(
  client: Transport,
  blob: Blob,
  parts: readonly MediaPart[],
  storedBytes: number,
  { onProgress, signal }: UploadOptions,
): Promise<void> {
  const waiting = [...parts];
  const sent = new Map<MediaPart, number>();
  const report = (): void =>
    onProgress?.(
      [...sent.values()].reduce((sum, it) => sum + it, storedBytes),
      blob.size,
    );
  const send = async (stop: AbortSignal, abort: () => void): Promise<void> => {
    for (let next = waiting.shift(); next; next = waiting.shift()) {
      const part = next;
      const body = blob.slice(Number(part.offset), Number(part.offset) + part.sizeBytes);
      const url = onServer(client, part.url);
      const timer = setTimeout(abort, PART_TIMEOUT_MS);
      const status = await put(url, body, stop, (bytes) => (sent.set(part, bytes), report())).catch(() => 0);
      clearTimeout(timer);
      refuseIfAborted(signal);
      checkStatus(url, status);
      sent.set(part, part.sizeBytes);
      report();
    }
  };
  report();
  refuseIfAborted(signal);
  // The signal already covers the closing of the client.
  await whileOpen(undefined, signal, (stop, abort) =>
    Promise.all(Array.from({ length: CONCURRENT_PARTS }, () => send(stop, abort))),
  );
}

/** Resolves with the status, or 0 without a response. Only `XMLHttpRequest` reports progress within a request. */
async function put(url: string, body: Blob, signal: AbortSignal, onSent: (bytes: number) => void): Promise<number> {
  if (signal.aborted) return 0;
  if (!("XMLHttpRequest" in globalThis)) {
    const response = await fetch(url, { method: "PUT", body, signal });
    await response.body?.cancel();
    return response.status;
  }
  return new Promise((resolve) => {
    const request = new XMLHttpRequest();
    signal.addEventListener("abort", () => request.abort());
    request.upload.onprogress = ({ loaded }) => onSent(loaded);
    request.onloadend = () => resolve(request.status);
    request.open("PUT", url);
    request.send(body);
  });
}

export async function downloadFromAnyServer(
  client: Transport,
  media: Pick<MediaContent, "url" | "sizeBytes">,
  signal: AbortSignal,
  options: { cache?: "reload" } = {},
): Promise<Blob> {
  for (let attempt = 1; ; attempt++) {
    const url =
      mediaUrl(client, media.url) ?? refuse(ErrorCode.INVALID_ARGUMENT, "the file is not stored by this server");
    let blob: Blob;
    try {
      blob = await get(url, { signal, ...options });
    } catch (error) {
      refuseIfAborted(signal);
      const failure = toFailure(error, ErrorCode.DISCONNECTED, "the download failed");
      nextServer(client);
      if (attempt < client.urls.length && failure.code !== ErrorCode.NOT_FOUND) continue;
      throw new ChatError({ retryable: true, ...failure });
    }
    if (media.sizeBytes && blob.size !== media.sizeBytes) {
      refuse(ErrorCode.MALFORMED, "the file does not have the size that its message announces");
    }
    return blob;
  }
}

/**
 * A browser sends `Origin: null` after a redirect between two other origins, which a bucket's CORS rules refuse. So this
 * asks for the signed URL, and fetches it in a second request. An older server redirects to the file instead.
 */
async function get(stableUrl: string, init: RequestInit): Promise<Blob> {
  let url = stableUrl;
  let response = await fetch(url, { ...init, headers: { accept: URI_LIST } });
  if (response.ok && response.headers.get("content-type") === URI_LIST) {
    url = new URL((await response.text()).trim(), url).href;
    // The browser may have cached the file for an `<img>`, to which a bucket sends no CORS headers.
    response = await fetch(url, init).catch(() => fetch(url, { ...init, cache: "reload" }));
  }
  if (!response.ok) await response.body?.cancel();
  checkStatus(url, response.status);
  return response.blob();
}

/** An error names only the host, because the rest of a URL is a credential. */
function checkStatus(url: string, status: number): void {
  const { host } = new URL(url);
  if (status >= 200 && status < 300) return;
  if (status === 0) throw interrupted(`${host} is unreachable, or its CORS rules refuse this page`);
  if (status === 404) refuse(ErrorCode.NOT_FOUND, "the file was deleted, or its upload was not finished in time");
  // A signed URL that has expired gets 403, and the next attempt has a new one.
  const retryable = status >= 500 || [403, 408, 429].includes(status);
  throw new ChatError({
    code: ErrorCode.STORAGE_UNAVAILABLE,
    message: `${host} answered with status ${status}`,
    retryable,
  });
}

function interrupted(message: string): ChatError {
  return new ChatError({ code: ErrorCode.STORAGE_UNAVAILABLE, message, retryable: true });
}

function refuseIfAborted(signal: AbortSignal | undefined): void {
  if (signal?.aborted) refuse(ErrorCode.CLOSED, "the transfer was cancelled");
}
