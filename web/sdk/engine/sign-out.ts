/** Removes a device from the server when its user signs out. */

import { ErrorCode, type ChatError } from "../errors.js";
import type { DeviceRecord } from "../storage/records.js";
import type { Session } from "./session.js";

/** How long signing out waits for the server. */
export const SIGN_OUT_TIMEOUT_MS = 5_000;
/** How long a sign-out waits for the update of the recovery archive. */
export const ARCHIVE_TIMEOUT_MS = 15_000;

/** Waits for `work`, but no longer than signing out may take. */
export function waitAtSignOut(work: Promise<void>): Promise<void> {
  return new Promise((resolve) => {
    const timer = setTimeout(resolve, SIGN_OUT_TIMEOUT_MS);
    void work.then(resolve).then(() => clearTimeout(timer));
  });
}

/** Revokes the session's device, which also ends its push subscription. Resolves with whether that has succeeded. */
export async function revoke(session: Session, { device }: DeviceRecord): Promise<boolean> {
  try {
    await session.request({ case: "deviceRevoke", value: { device } });
    return true;
  } catch (error) {
    // The server confirms by ending the session.
    const hasEnded = (error as ChatError).code === ErrorCode.DISCONNECTED;
    return hasEnded && (await session.ended).code === ErrorCode.BAD_TOKEN;
  }
}

/**
 * Removes the push subscription and the keys of a device whose number the token fixes. A revocation would refuse that
 * number for good. A new signature key without packages makes the device's encrypted groups remove it.
 */
export async function withdraw(session: Session, { hasKeys }: DeviceRecord): Promise<boolean> {
  try {
    if (hasKeys) {
      const signatureKey = crypto.getRandomValues(new Uint8Array(32));
      // The server takes a new key only together with a package.
      await session.request({ case: "keyPackagesPut", value: { signatureKey, lastResort: Uint8Array.of(0) } });
      await session.request({ case: "keyPackagesPut", value: { signatureKey, replace: true } });
    }
    await session.request({ case: "pushUnsubscribe", value: {} });
    return true;
  } catch {
    return false;
  }
}
