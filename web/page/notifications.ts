/** Turns Web Push on and off for this browser. */

import type { ChatClient } from "../sdk/index.js";
import { Problem } from "../sdk/ui/problems.js";
import type { TextKey } from "../sdk/ui/texts/en.js";
import { installWorker } from "./offline.js";

/** Why this browser cannot get notifications, if it cannot. */
export function pushObstacle(client: ChatClient): TextKey | undefined {
  if (!client.me?.pushPublicKey.length) return "page.noPush";
  if (!("serviceWorker" in navigator && "PushManager" in globalThis)) return "page.noBrowserPush";
  return undefined;
}

export async function currentSubscription(): Promise<PushSubscription | undefined> {
  if (!("serviceWorker" in navigator)) return undefined;
  return (await (await navigator.serviceWorker.getRegistration())?.pushManager.getSubscription()) ?? undefined;
}

export async function enablePush(client: ChatClient): Promise<void> {
  if ((await Notification.requestPermission()) !== "granted") {
    throw new Problem("page.pushBlocked");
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
