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

/** Runs `work` once the tab that runs the storage's engine has written its last record. */
export async function withoutEngine(
  storage: ChatStorage,
  work: () => Promise<void>,
  signal?: AbortSignal,
): Promise<void> {
  const locks = (globalThis.navigator as Partial<Navigator> | undefined)?.locks;
  await (locks && storage.sharedName !== undefined ? locks.request(storage.sharedName, { signal }, work) : work());
}

/** Erases a storage whose sign-out has begun, unless a new client does so first. */
export async function finishSignOut(storage: ChatStorage): Promise<void> {
  const work = async (): Promise<void> => ((await isSigningOut(storage)) ? erase(storage) : undefined);
  try {
    while (await isSigningOut(storage)) {
      const waiting = new AbortController();
      const timer = setTimeout(() => waiting.abort(), RECHECK_MS);
      await withoutEngine(storage, () => (clearTimeout(timer), work()), waiting.signal).catch((error: unknown) => {
        if (!waiting.signal.aborted) throw error;
        // The tab that has signed out may have ended before it told the engine.
        const tabs = new BroadcastChannel(storage.sharedName ?? "");
        tabs.postMessage({ isSigningOut: true });
        tabs.close();
      });
    }
  } finally {
    await storage.release?.();
  }
}
