/** Storage for React Native, in `@react-native-async-storage/async-storage` or a store with the same methods. */

import { inOrder, type ChatStorage } from "./storage.js";

export interface AsyncStore {
  getAllKeys(): Promise<readonly string[]>;
  getItem(key: string): Promise<string | null>;
  setItem(key: string, value: string): Promise<void>;
  removeItem(key: string): Promise<void>;
}

/** `name` must differ between users, so use the user's name or id. The store's other keys stay untouched. */
export function asyncStorage(store: AsyncStore, name: string): ChatStorage {
  const prefix = `chatd/${encodeURIComponent(name)}/`;
  const run = inOrder();
  return {
    load: (below) =>
      run(async () => {
        const values = new Map<string, string>();
        for (const stored of await store.getAllKeys()) {
          const key = stored.slice(prefix.length);
          if (!stored.startsWith(prefix) || (below !== undefined && key >= below)) continue;
          const value = await store.getItem(stored);
          if (value !== null) values.set(key, value);
        }
        return values;
      }),
    get: (key) => run(async () => (await store.getItem(prefix + key)) ?? undefined),
    put: (key, value) => run(() => store.setItem(prefix + key, value)),
    delete: (key) => run(() => store.removeItem(prefix + key)),
  };
}
