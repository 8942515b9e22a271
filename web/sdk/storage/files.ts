/** Storage for Node.js in a directory, with one file per key. */

import { existsSync, openAsBlob } from "node:fs";
import { mkdir, open, readdir, readFile, rename, rm, writeFile } from "node:fs/promises";
import { join } from "node:path";
import { FILE_PREFIX } from "./records.js";
import { inOrder, type ChatStorage } from "./storage.js";

const SUFFIX = ".chatd";
/** The bytes of a file that waits for its upload. The value of its key is its type. */
const BYTES_SUFFIX = ".bytes";

/** The directory belongs to one user and to one process at a time. It is created if needed. */
export function fileStorage(directory: string): ChatStorage {
  const run = inOrder(mkdir(directory, { recursive: true, mode: 0o700 }).catch(() => undefined));
  const storage = {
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
    delete: (key) =>
      run(async () => {
        const suffixes = key.startsWith(FILE_PREFIX) ? [`${BYTES_SUFFIX}.tmp`, BYTES_SUFFIX, SUFFIX] : [SUFFIX];
        for (const suffix of suffixes) await rm(join(directory, key + suffix), { force: true });
      }),
    putFile: async (key, file): Promise<void> => {
      // The key comes first, so that a sign-out also finds the bytes that a crash has left.
      await storage.put(key, file.type);
      const path = join(directory, key + BYTES_SUFFIX);
      await synced(`${path}.tmp`, file.stream());
      await rename(`${path}.tmp`, path);
    },
    getFile: async (key): Promise<Blob | undefined> => {
      const [path, type] = [join(directory, key + BYTES_SUFFIX), await storage.get(key)];
      return existsSync(path) ? openAsBlob(path, { type }) : undefined;
    },
  } satisfies ChatStorage;
  return storage;
}

/** Syncs a path to disk, after it has written `data` there if that is given. */
async function synced(path: string, data?: string | AsyncIterable<Uint8Array>): Promise<void> {
  const file = await open(path, data === undefined ? "r" : "w", 0o600);
  try {
    if (data !== undefined) await writeFile(file, data);
    await file.sync();
  } finally {
    await file.close();
  }
}
