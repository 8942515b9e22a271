/** Sends the message of an upload, and deletes an upload that no message will name. */

import type { ChatClient } from "../client.js";
import type { Connection } from "../connection.js";
import { fileId } from "../engine/files.js";
import { mayBeStored, type ChatError } from "../errors.js";
import type { MediaContent, SendOptions, Sent, Target } from "../types.js";

function fileIds(media: MediaContent): bigint[] {
  const urls = [media, ...(media.moreFiles ?? [])].flatMap(({ url, thumbnailUrl = "" }) => [url, thumbnailUrl]);
  return urls.flatMap((it) => fileId(it) ?? []);
}

/** Deletes the files and thumbnails that this client has just uploaded. If that fails, `listFiles` shows them. */
export async function discardUpload(client: Connection, media: MediaContent): Promise<void> {
  for (const id of fileIds(media))
    await client.request({ case: "mediaDelete", value: { id } }, "done").catch(() => undefined);
}

/** Like `send`, for an upload that belongs to this message alone. The upload is deleted if the message is refused or cancelled. */
export function sendUpload(
  client: ChatClient,
  to: Target,
  media: MediaContent,
  options: SendOptions = {},
): Promise<Sent> {
  const uploaded = fileIds(media).map(String);
  return (async () => client.queueSend(to, media, options, { uploaded }))().catch(async (error: ChatError) => {
    // A closed client sends its queue at the next start.
    if (mayBeStored(error) || client.status === "closed") throw error;
    for (const it of client.refused)
      if (it.content.type === "media" && it.content.url === media.url) client.dismiss(it);
    await discardUpload(client, media);
    throw error;
  });
}
