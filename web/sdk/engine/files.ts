/** Finds the uploaded files that a message names. */

import type { Requester } from "../cipher.js";
import type { ChatError } from "../errors.js";
import { expect } from "../frames.js";
import type { Content } from "../gen/chat_pb.js";

/** The address in a file's URL: its user, its id and its secret. The key of an encrypted file follows as a fragment. */
const ADDRESS = /\/v1\/media\/([0-9a-f]{64})(#|$)/;

/** Whether the server has all of the user's own files that a content names. */
export async function hasFiles(request: Requester, content: Content | undefined, user: bigint): Promise<boolean> {
  const own = addresses(content).filter((it) => numberAt(it, 0) === user);
  return (await Promise.all(own.map((it) => isStored(request, it)))).every(Boolean);
}

/** A later upload may have the id of a deleted file, so the whole address is compared. */
async function isStored(request: Requester, address: string): Promise<boolean> {
  const answer = await request({ case: "mediaList", value: { after: numberAt(address, 1) - 1n } }).catch(ignoreFinal);
  return answer !== undefined && expect(answer, "mediaPage").files.some(({ url }) => url.endsWith(address));
}

/** The stored files of a content. */
export function addresses(content: Content | undefined): string[] {
  const media = content?.kind.case === "media" ? content.kind.value : undefined;
  const urls = [media, ...(content?.extras?.moreFiles ?? [])].flatMap((it) => [it?.url, it?.thumbnailUrl]);
  return urls.flatMap((url) => ADDRESS.exec(url ?? "")?.[1] ?? []);
}

/** The id of the stored file at a URL. */
export function fileId(url: string): bigint | undefined {
  const address = ADDRESS.exec(url)?.[1];
  return address === undefined ? undefined : numberAt(address, 1);
}

function numberAt(address: string, index: number): bigint {
  return BigInt(`0x${address.slice(index * 16, index * 16 + 16)}`);
}

/** A conversation that cannot be read has no messages, and a server without media has no files. */
export function ignoreFinal(error: ChatError): undefined {
  if (error.retryable) throw error;
  return undefined;
}
