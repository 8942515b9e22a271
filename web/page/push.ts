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
  readonly msg_id: string;
  readonly sender: { readonly name: string; readonly display_name?: string };
  readonly preview?: string;
}

const worker = self as unknown as WorkerScope;

/** Browsers require a notification for every push, so a late one shows the newer message again. */
async function showNewest(pushed: Payload): Promise<void> {
  const tag = pushed.conversation;
  const notifications = await worker.registration.getNotifications({ tag }).catch(() => []);
  const shown = notifications.at(-1)?.data as Payload | null | undefined;
  const data = shown && BigInt(shown.msg_id) > BigInt(pushed.msg_id) ? shown : pushed;
  const stored = async (): Promise<string | undefined> => (await caches.match("new-message"))?.text();
  const options = { body: data.preview || (await stored().catch(() => "")), tag, icon: "icon.svg", data };
  const { display_name: displayName, name } = data.sender;
  await worker.registration.showNotification(displayName || (name === "@server" ? "chatd" : name), options);
}

// Pushes that arrive together take turns, so that each sees the notification of the one before it.
let showing = Promise.resolve();

worker.addEventListener("push", (event) => {
  const show = (): Promise<void> => showNewest(event.data?.json() as Payload);
  showing = showing.then(show, show);
  event.waitUntil(showing);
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
