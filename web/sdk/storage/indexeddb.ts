/** Storage in a browser's IndexedDB, which all tabs of an origin share. */

import type { ChatStorage } from "./storage.js";

const STORE = "values";

/** `name` must differ between users, so use the user's name or id. */
export function browserStorage(name: string): ChatStorage {
  const sharedName = `chatd:${name}`;
  let opened: Promise<IDBDatabase> | undefined;
  /** The deletions since the last other request. They share a transaction, because each waits for the disk. */
  let deleting: { keys: string[]; done: Promise<unknown> } | undefined;

  function open(): Promise<IDBDatabase> {
    return new Promise((resolve, reject) => {
      const request = indexedDB.open(sharedName, 1);
      request.onupgradeneeded = () => request.result.createObjectStore(STORE);
      request.onerror = () => {
        opened = undefined;
        reject(request.error ?? new Error("IndexedDB cannot be opened"));
      };
      request.onsuccess = () => {
        // The browser closes the database when the user clears the site's data.
        request.result.onclose = request.result.onversionchange = () => {
          request.result.close();
          opened = undefined;
        };
        resolve(request.result);
      };
    });
  }

  async function transact<T>(mode: IDBTransactionMode, work: (store: IDBObjectStore) => T): Promise<T> {
    deleting = undefined;
    const transaction = (await (opened ??= open())).transaction(STORE, mode, { durability: "strict" });
    const result = work(transaction.objectStore(STORE));
    return new Promise((resolve, reject) => {
      transaction.oncomplete = () => resolve(result);
      transaction.onabort = () => reject(transaction.error ?? new Error("the transaction was aborted"));
    });
  }

  const get = async <Value>(key: string): Promise<Value | undefined> =>
    (await transact("readonly", (store) => store.get(key))).result as Value | undefined;
  const put = async (key: string, value: string | Blob): Promise<void> =>
    void (await transact("readwrite", (store) => store.put(value, key)));

  return {
    sharedName,
    async load(below) {
      const range = below === undefined ? undefined : IDBKeyRange.upperBound(below, true);
      const [keys, values] = await transact(
        "readonly",
        (store) => [store.getAllKeys(range), store.getAll(range)] as const,
      );
      return new Map(keys.result.map((key, at) => [key as string, values.result[at] as string]));
    },
    ...{ get, put, getFile: get, putFile: put },
    async delete(key) {
      if (!deleting) {
        const keys: string[] = [];
        const end = (): void => void (deleting?.keys === keys && (deleting = undefined));
        const done = transact("readwrite", (store) => (end(), keys.map((it) => store.delete(it))));
        deleting = { keys, done: done.finally(end) };
      }
      deleting.keys.push(key);
      await deleting.done;
    },
    async release() {
      const closing = opened;
      opened = undefined;
      // The database closes after the transactions that have asked for it.
      (await closing?.catch(() => undefined))?.close();
    },
  };
}
