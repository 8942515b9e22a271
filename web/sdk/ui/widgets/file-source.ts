/** Gives an element the source of a plain, an encrypted or an unsent file, and loads it again after a failure. */

import { useEffect, useState } from "react";
import { mediaUrl } from "../../files/address.js";
import { splitUrl } from "../../files/attachment-url.js";
import { ChatError, ErrorCode, type ChatClient, type Content, type MediaContent } from "../../index.js";
import { getLocal, parseLocal } from "../../storage/local-files.js";
import { useModel } from "../model.js";
import { explain } from "../problems.js";

export const PICTURE_TYPES = /^image\/(avif|gif|jpeg|png|webp)$/;
/** A larger picture without a thumbnail is not loaded until the user asks for it. */
const MAX_PREVIEW_BYTES = 10_000_000;
/** After these pauses a file is tried again by itself, and so it is after each reconnect. */
const RETRY_PAUSES_MS = [2_000, 8_000, 30_000];
/** The browser has read a saved file from its URL by then. */
const SAVE_URL_LIFETIME_MS = 60_000;

export function filesIn(content: Content): MediaContent[] {
  return content.type === "media" ? [content, ...(content.moreFiles ?? [])] : [];
}

/** A file of another host is never loaded, so that its owner does not learn who sees the message. */
export function isOwnHost(client: ChatClient, url = ""): boolean {
  return Boolean(mediaUrl(client, splitUrl(url).url) ?? parseLocal(url));
}

/** The thumbnail, or else the picture itself if it is small. */
export function previewOf(client: ChatClient, media: MediaContent): MediaContent | undefined {
  const { thumbnailUrl: url = "", mimeType = "", sizeBytes = 0 } = media;
  if (isOwnHost(client, url)) return { type: "media", url };
  return PICTURE_TYPES.test(mimeType) && sizeBytes <= MAX_PREVIEW_BYTES ? media : undefined;
}

export function picturesIn(client: ChatClient, content: Content): MediaContent[] {
  return filesIn(content).filter(
    (it) => it.mimeType?.startsWith("image/") && isOwnHost(client, it.url) && previewOf(client, it),
  );
}

export async function readFile(client: ChatClient, media: MediaContent, signal?: AbortSignal): Promise<Blob> {
  const local = parseLocal(media.url);
  const copy = local && (await getLocal(client.settings.storage, media.url));
  if (copy || (local && !local.source)) return copy ?? new Blob();
  const url = local?.source ?? media.url;
  const read = splitUrl(url).secrets
    ? (await import("../../e2ee/attachments.js")).downloadEncrypted
    : (await import("../../media/transfer.js")).download;
  return read(client, { ...media, url }, { signal });
}

/** Offers a file for download, also from another origin. */
export async function saveFile(client: ChatClient, media: MediaContent, name: string): Promise<void> {
  // The type keeps a browser from showing the file as a page of this origin.
  const href = URL.createObjectURL(new Blob([await readFile(client, media)], { type: "application/octet-stream" }));
  Object.assign(document.createElement("a"), { href, download: name }).click();
  setTimeout(() => URL.revokeObjectURL(href), SAVE_URL_LIFETIME_MS);
}

export interface FileSource {
  readonly src: string | undefined;
  readonly problem: string | undefined;
  /** It is unset if the problem is final. */
  readonly retry: (() => void) | undefined;
  /** For the element, which does not tell an outage from a damaged file. */
  readonly onError: () => void;
}

/** Without `media`, nothing is loaded. */
export function useFileSource(media: MediaContent | undefined): FileSource {
  const { client, t } = useModel();
  const [attempt, setAttempt] = useState(0);
  const [state, setState] = useState<{ key: string; src?: string; problem?: string; isFinal?: boolean }>();
  const key = `${attempt} ${media?.url}`;
  const direct = mediaUrl(client, media?.url);
  const { src = direct, problem, isFinal } = state?.key === key ? state : {};
  useEffect(() => {
    if (!media || direct) return undefined;
    const leaving = new AbortController();
    const created = readFile(client, media, leaving.signal).then((blob) => URL.createObjectURL(blob));
    created.then(
      (src) => leaving.signal.aborted || setState({ key, src }),
      (error: unknown) => {
        const isFinal = error instanceof ChatError && !error.retryable && error.code !== ErrorCode.STORAGE_UNAVAILABLE;
        const isGone = isFinal && error.code === ErrorCode.NOT_FOUND;
        const problem = isGone ? t("file.damaged") : isFinal ? explain(t, error) : t("file.notLoaded");
        if (!leaving.signal.aborted) setState({ key, problem, isFinal });
      },
    );
    return () => {
      leaving.abort();
      setState(undefined);
      created.then((it) => URL.revokeObjectURL(it)).catch(() => undefined);
    };
  }, [key]);
  const retry = problem && !isFinal ? () => setAttempt(attempt + 1) : undefined;
  useEffect(() => {
    if (!retry) return undefined;
    const timer = attempt < RETRY_PAUSES_MS.length ? setTimeout(retry, RETRY_PAUSES_MS[attempt]) : undefined;
    const stop = client.on("status", ({ status }) => status === "online" && retry());
    return () => (clearTimeout(timer), stop());
  }, [key, Boolean(retry)]);
  const onError = (): void =>
    setState({ key, problem: t(direct ? "file.notLoaded" : "file.cannotShow"), isFinal: !direct });
  return { src: problem ? undefined : src, problem, retry, onError };
}
