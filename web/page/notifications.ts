/** Turns Web Push on and off for this browser. */

import type { ChatClient } from "../sdk/index.js";
import { installWorker } from "./offline.js";
import { Problem } from "./problems.js";

/** Why this browser cannot get notifications, if it cannot. */
export function pushObstacle(client: ChatClient): string | undefined {
  if (!client.me?.pushPublicKey.length) return "This chat does not send notifications.";
  if (!("serviceWorker" in navigator && "PushManager" in globalThis))
    return "This browser cannot show notifications for this site.";
  return undefined;
}

export async function currentSubscription(): Promise<PushSubscription | undefined> {
  if (!("serviceWorker" in navigator)) return undefined;
  return (await (await navigator.serviceWorker.getRegistration())?.pushManager.getSubscription()) ?? undefined;
}

export async function enablePush(client: ChatClient): Promise<void> {
  if ((await Notification.requestPermission()) !== "granted") {
    throw new Problem("Notifications are blocked. Allow them in the browser's settings for this site.");
  }
  const { pushManager } = await installWorker();
  const applicationServerKey = (await client.ready()).pushPublicKey;
  const subscription = await pushManager.subscribe({ userVisibleOnly: true, applicationServerKey });
  try {
    await client.subscribePush(subscription.toJSON());
  } catch (error) {
    await subscription.unsubscribe();
    throw error;
  }
}

export async function disablePush(client: ChatClient): Promise<void> {
  await (await currentSubscription())?.unsubscribe();
  await client.unsubscribePush();
}
