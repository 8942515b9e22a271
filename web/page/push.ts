/** The service worker, which shows push messages, and opens the page from its stored files if the server is unreachable. */

// The DOM library and the worker library of TypeScript exclude each other, so the few worker types are declared here.
interface WorkerEvent {
  readonly data: { json(): unknown } | null;
  readonly notification: Notification;
  waitUntil(work: Promise<unknown>): void;
}

interface WorkerScope {
  readonly registration: ServiceWorkerRegistration;
  readonly clients: { openWindow(url: string): Promise<unknown> };
  addEventListener(name: "push" | "notificationclick", listener: (event: WorkerEvent) => void): void;
  addEventListener(type: "fetch", listener: (event: FetchEvent) => void): void;
}

interface FetchEvent {
  readonly request: Request;
  respondWith(response: Promise<Response>): void;
}

interface Payload {
  readonly conversation: string;
  readonly sender: { readonly name: string };
  readonly preview?: string;
}

const worker = self as unknown as WorkerScope;

worker.addEventListener("push", (event) => {
  const { conversation, sender, preview } = event.data?.json() as Payload;
  const options = { body: preview || "New message", tag: conversation, icon: "icon.svg" };
  event.waitUntil(worker.registration.showNotification(sender.name, options));
});

worker.addEventListener("notificationclick", (event) => {
  event.notification.close();
  event.waitUntil(worker.clients.openWindow(`${worker.registration.scope}#c/${event.notification.tag}`));
});

worker.addEventListener("fetch", (event) => {
  const { request } = event;
  const { scope } = worker.registration;
  if (!request.url.startsWith(scope) || !/^([\w-]+\.\w+)?([?#]|$)/.test(request.url.slice(scope.length))) return;
  const stored = async (failed: Response): Promise<Response> =>
    (await caches.match(request, { ignoreSearch: true, ignoreVary: true })) ?? failed;
  // A proxy answers with an error of its own while chatd is down.
  event.respondWith(
    fetch(request).then(
      (it) => (it.status >= 500 ? stored(it) : it),
      () => stored(Response.error()),
    ),
  );
});
