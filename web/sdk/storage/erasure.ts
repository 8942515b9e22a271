/** Erases a storage when its user signs out, or later if the tab or the process has ended halfway. */

import { DEVICE_KEY, nextDevice, readDevice, SIGNING_OUT_KEY, VAULT_PREFIX, writeDevice } from "./records.js";
import type { ChatStorage } from "./storage.js";

/** An erasure that waits for another tab looks this often whether it is still needed. */
const RECHECK_MS = 1_000;

/** Makes whoever opens the storage erase it, and resolves with whether it could. A full disk prevents no sign-out. */
export function markSigningOut(storage: ChatStorage): Promise<boolean> {
  return storage.put(SIGNING_OUT_KEY, "true").then(
    () => true,
    () => false,
  );
}

export async function isSigningOut(storage: ChatStorage): Promise<boolean> {
  return (await storage.load(VAULT_PREFIX)).has(SIGNING_OUT_KEY);
}

/** Leaves only the devices that the next one has to revoke. No engine may use the storage meanwhile. */
export async function erase(storage: ChatStorage): Promise<void> {
  const stored = await storage.load();
  const next = nextDevice(readDevice(stored));
  const keys = [...stored.keys()].filter((key) => key !== SIGNING_OUT_KEY && key !== DEVICE_KEY);
  await Promise.all(keys.map((key) => storage.delete(key)));
  await (next ? storage.put(DEVICE_KEY, writeDevice(next)) : storage.delete(DEVICE_KEY));
  await storage.delete(SIGNING_OUT_KEY);
}

/**
 * Erases a storage whose sign-out has begun, unless a new client does so first. It waits until the tab that runs the engine
 * has written its last record.
 */
export async function finishSignOut(storage: ChatStorage, lacksMark = false): Promise<void> {
  const [locks, name] = [(globalThis.navigator as Partial<Navigator> | undefined)?.locks, storage.sharedName];
  const isDue = async (): Promise<boolean> => lacksMark || isSigningOut(storage);
  const work = async (): Promise<void> => {
    if (await isDue()) await erase(storage);
    lacksMark = false;
  };
  while (await isDue()) {
    // Without a mark, the request must keep its place before that of a new client.
    const signal = locks && !lacksMark ? AbortSignal.timeout(RECHECK_MS) : undefined;
    if (!locks || name === undefined) await work();
    else
      await locks.request(name, { signal }, work).catch((error: Error) => {
        if (error.name !== "TimeoutError") throw error;
        // This makes the engine look for the mark.
        const tabs = new BroadcastChannel(name);
        tabs.postMessage({ command: { type: "join" } });
        tabs.close();
      });
  }
}
