/** Installs the service worker, and stores the page's files for it, so that the page opens without a connection. */

interface TrustedTypes {
  createPolicy(name: string, rules: { createScriptURL(): string }): { createScriptURL(url: string): string };
}

const WORKER = "push.js";
/** The content security policy allows a script URL only from this named policy. */
const workerUrl =
  (globalThis as { trustedTypes?: TrustedTypes }).trustedTypes
    ?.createPolicy("service-worker", { createScriptURL: () => WORKER })
    .createScriptURL(WORKER) ?? WORKER;

export async function installWorker(): Promise<ServiceWorkerRegistration> {
  await navigator.serviceWorker.register(workerUrl);
  return navigator.serviceWorker.ready;
}

/** Browsers offer this only on HTTPS and on localhost. The next start tries again after a failure. */
export function keepPageForOffline(newMessage: string): void {
  if (!("serviceWorker" in navigator)) return;
  const loaded = performance.getEntriesByType("resource").map(({ name }) => name);
  const files = loaded.filter((url) => url.startsWith(location.origin) && /\.(js|css)$/.test(url));
  installWorker()
    .then(() => caches.open("page"))
    // The worker has no catalogue, and reads its one text from here.
    .then((cache) => cache.put("new-message", new Response(newMessage)).then(() => cache))
    .then((cache) => cache.addAll([...new Set(["./", "config.json", "icon.svg", ...files])]))
    .catch(() => undefined);
}
