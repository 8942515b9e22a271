/** Deletes the files that were uploaded for messages which the user has discarded. It is loaded on demand. */

import { fileId, ignoreFinal } from "./engine/files.js";
import type { Transport } from "./files/address.js";
import type { SharedRecords } from "./shared-records.js";
import { filesOf } from "./storage/local-files.js";
import { DISCARDED_PREFIX, MESSAGE_PREFIXES, readQueue, VAULT_PREFIX } from "./storage/records.js";
import type { ChatStorage } from "./storage/storage.js";
import type { Status } from "./types.js";

/** It spares a file that the app has put into another message of this device. A record stays until its files are gone. */
export async function deleteDiscarded(
  client: Transport & { readonly status: Status },
  storage: ChatStorage,
  records: SharedRecords,
): Promise<void> {
  for (const [id, text] of records.all(DISCARDED_PREFIX)) {
    const stored = await storage.load(VAULT_PREFIX);
    const others = MESSAGE_PREFIXES.flatMap((prefix) => readQueue(stored, prefix)).filter((it) => it.id !== id);
    const used = new Set(others.flatMap(filesOf).flatMap((it) => [it.url, it.thumbnailUrl].map(fileId)));
    for (const file of (JSON.parse(text) as string[]).map(BigInt).filter((it) => !used.has(it)))
      await client.request({ case: "mediaDelete", value: { id: file } }, "done").catch(ignoreFinal);
    if (client.status !== "closed") records.set(DISCARDED_PREFIX + id, undefined);
  }
}
