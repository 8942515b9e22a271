/**
 * The files of queued messages. Until its upload has finished, a message names a file by a URL of the form
 * `local:ID.SECRET`. The id lets the upload resume, and the secret gives an encrypted file the same bytes each time.
 * A copy of a file of the server adds `/` and the URL of that file, which the queue downloads first.
 */

import { base64Decode, base64Encode } from "@bufbuild/protobuf/wire";
import type { Content, MediaReference } from "../gen/chat_pb.js";
import { randomId } from "../ids.js";
import { FILE_PREFIX, recordKey, uploadKey, type Queued } from "./records.js";
import type { ChatStorage } from "./storage.js";

/** A key of 16 bytes and a nonce of 12. */
export const SECRET_BYTES = 28;
const LOCAL = /^local:(\d{1,20})\.([\w-]{38})(?:\/(.+))?$/s;

/** The files that a storage cannot hold. They last as long as the page or the process. */
const unstored = new WeakMap<ChatStorage, Map<string, Blob>>();

export function parseLocal(url: string): { id: bigint; secret: Uint8Array; source?: string } | undefined {
  const [, id, secret, source] = LOCAL.exec(url) ?? [];
  return id && secret ? { id: BigInt(id), secret: base64Decode(secret), source } : undefined;
}

interface Item {
  readonly body: Queued["body"] | { case: "send"; value: { content?: Content } };
}

/** The files of a message or an edit, in their order. */
export function filesOf({ body }: Item): MediaReference[] {
  const content = body.case === "send" || body.case === "edit" ? body.value.content : undefined;
  return content?.kind.case === "media" ? [content.kind.value, ...(content.extras?.moreFiles ?? [])] : [];
}

export function localUrls(item: Item): string[] {
  return filesOf(item)
    .flatMap(({ url, thumbnailUrl }) => [url, thumbnailUrl])
    .filter((url) => LOCAL.test(url));
}

export function newLocalUrl(source?: string): string {
  const secret = base64Encode(crypto.getRandomValues(new Uint8Array(SECRET_BYTES)), "url");
  return `local:${randomId()}.${secret}${source ? `/${source}` : ""}`;
}

/** Resolves with the file's URL. */
export async function putLocal(storage: ChatStorage, file: Blob, url = newLocalUrl()): Promise<string> {
  // A full disk must not keep a file from being sent.
  const isStored = await storage.putFile?.(keyOf(url), file).then(
    () => true,
    () => false,
  );
  if (!isStored) holdUnstored(storage, [[url, file]]);
  return url;
}

/** The item's files that only this tab has. The engine may run in another. */
export function unstoredOf(storage: ChatStorage, item: Queued): [url: string, file: Blob][] {
  return [...(unstored.get(storage) ?? [])].filter(([url]) => localUrls(item).includes(url));
}

export function holdUnstored(storage: ChatStorage, files: readonly [url: string, file: Blob][]): void {
  unstored.set(storage, new Map([...(unstored.get(storage) ?? []), ...files]));
}

export async function getLocal(storage: ChatStorage, url: string): Promise<Blob | undefined> {
  return unstored.get(storage)?.get(url) ?? storage.getFile?.(keyOf(url));
}

/** A file that cannot be removed stays until the user signs out. */
export async function deleteLocal(storage: ChatStorage, urls: readonly string[]): Promise<void> {
  const stored = urls.filter((url) => !unstored.get(storage)?.delete(url));
  await Promise.allSettled(stored.map((url) => storage.delete(keyOf(url))));
}

/** Removes the record that a message has before its upload, and the device's copies of its files. */
export async function removeUploading(storage: ChatStorage, item: Queued): Promise<void> {
  await storage.delete(uploadKey(item.id));
  await deleteLocal(storage, localUrls(item));
}

/** Removes an item from the stored queue. A message whose upload was refused keeps its files. */
export async function removeQueued(storage: ChatStorage, item: Queued): Promise<void> {
  await Promise.all([item.storedAs && removeUploading(storage, item.storedAs), storage.delete(recordKey(item))]);
}

function keyOf(url: string): string {
  return FILE_PREFIX + String(parseLocal(url)?.id);
}
