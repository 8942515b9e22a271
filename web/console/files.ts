/** Decides which files may be loaded, and decrypts them. The sender chooses a message's URL, and must not learn who looks at it. */

import { splitUrl } from "../sdk/files/attachment-url.js";
import { OPAQUE, openFile } from "../sdk/files/sealing.js";
import type { Media } from "./types.js";

export interface FileHosts {
  /** The address of chatd's client port. */
  readonly filesUrl: string;
  /** The sources in the page's content security policy, which include the media store and its CDN. */
  readonly sources: readonly string[];
}

const STABLE = /^[^?#]*(\/v1\/media\/[0-9a-f]{64})$/;
const SIGNED = /^[^?#]*(\/v1\/media\/files\/[0-9a-f]{64}\?[^#]*)$/;
/** SVG is left out, because it is a document of the console's origin when it is opened from a blob. */
const PLAYABLE = /^(?:(image)\/(?:png|jpeg|gif|webp|avif)|(audio|video)\/\w+(?:; ?codecs=[\w.]+)?)$/;

export function kindOf(file: Media): string | undefined {
  const match = PLAYABLE.exec(file.mime_type);
  return match?.[1] ?? match?.[2];
}

/** The address from which the file may be loaded, if any. Only a report has signed URLs of the media store. */
export function addressOf(hosts: FileHosts, file: Media, isReported: boolean): string | undefined {
  const { url } = splitUrl(file.url);
  const own = (STABLE.exec(url) ?? SIGNED.exec(url))?.[1];
  if (own) return hosts.filesUrl + own;
  // A wildcard matches nothing here, because it covers the buckets of strangers too.
  const origin = /^(https?:\/\/[^/?#*]+)\/(?:[^?#]*\/)?files\/[0-9a-f]{64}\?/.exec(url)?.[1];
  return isReported && origin && hosts.sources.includes(origin) ? url : undefined;
}

async function get(url: string | URL, accept = "*/*"): Promise<Response> {
  const response = await fetch(url, { headers: { accept } });
  if (!response.ok) throw new Error(`The file cannot be loaded: HTTP status ${response.status}.`);
  return response;
}

/** The source for an element or a link. That of an encrypted file is a blob URL, which the caller revokes. */
export async function sourceOf(file: Media, address: string): Promise<string> {
  const { secrets } = splitUrl(file.url);
  if (!secrets) return address;
  // A bucket's CORS rules refuse a redirected request, so chatd returns the signed URL in a body.
  const signed = STABLE.test(address) ? (await (await get(address, "text/uri-list")).text()).trim() : address;
  const stored = await (await get(new URL(signed, address))).blob();
  return URL.createObjectURL(await openFile(stored, secrets, kindOf(file) ? file.mime_type : OPAQUE));
}
