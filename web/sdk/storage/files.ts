/** Storage for Node.js in a directory, with one file per key. */

import { mkdir, open, readdir, readFile, rename, rm } from "node:fs/promises";
import { join } from "node:path";
import { inOrder, type ChatStorage } from "./storage.js";

const SUFFIX = ".chatd";

/** The directory belongs to one user and to one process at a time. It is created if needed. */
export function fileStorage(directory: string): ChatStorage {
  const run = inOrder(mkdir(directory, { recursive: true, mode: 0o700 }).catch(() => undefined));
  return {
    load: (below) =>
      run(async () => {
        const values = new Map<string, string>();
        for (const name of await readdir(directory)) {
          if (!name.endsWith(SUFFIX) || (below !== undefined && name >= below)) continue;
          try {
            values.set(name.slice(0, -SUFFIX.length), await readFile(join(directory, name), "utf8"));
          } catch (error) {
            // A client that is shutting down may still delete a message that it has sent.
            if ((error as NodeJS.ErrnoException).code !== "ENOENT") throw error;
          }
        }
        return values;
      }),
    get: (key) =>
      run(() =>
        readFile(join(directory, key + SUFFIX), "utf8").catch((error: NodeJS.ErrnoException) => {
          if (error.code !== "ENOENT") throw error;
          return undefined;
        }),
      ),
    put: (key, value) =>
      run(async () => {
        const temporary = join(directory, `${key}.tmp`);
        await synced(temporary, value);
        await rename(temporary, join(directory, key + SUFFIX));
        // Windows cannot sync a directory.
        if (process.platform !== "win32") await synced(directory);
      }),
    // A deletion that a crash undoes is harmless, because the server recognises a repeated message.
    delete: (key) => run(() => rm(join(directory, key + SUFFIX), { force: true })),
  };
}

/** Syncs a path to disk, after it has written `text` there if that is given. */
async function synced(path: string, text?: string): Promise<void> {
  const file = await open(path, text === undefined ? "r" : "w", 0o600);
  try {
    if (text !== undefined) await file.writeFile(text);
    await file.sync();
  } finally {
    await file.close();
  }
}
