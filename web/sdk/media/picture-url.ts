/** Decides which pictures of users and groups may be loaded. Their owners choose the URLs, and must not learn who looks. */

import type { Connection } from "../connection.js";
import { mediaUrl } from "../files/address.js";

/** The address for an `<img>` of an `avatarUrl`. It is undefined unless the picture is uploaded or on a host in `pictureHosts`. */
export function pictureUrl(client: Connection, url: string | undefined): string | undefined {
  const host = /^https:\/\/([^/?#]+)/i.exec(url ?? "")?.[1]?.toLowerCase();
  const isListed = [client.settings.pictureHosts].flat().some((it) => it.toLowerCase() === host);
  return mediaUrl(client, url) ?? (isListed ? url : undefined);
}
