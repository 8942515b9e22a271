/** Removes the devices whose sign-out has not reached the server. Few clients have any, so it is loaded on demand. */

import { ErrorCode, type ChatError } from "../errors.js";
import type { Body } from "../frames.js";
import type { Session } from "./session.js";

/**
 * Revokes the devices that signed out of this storage while offline. Resolves with those that must be tried again.
 *
 * A revocation by another device also refuses the revoked one's tokens, which this device may share. So each device
 * revokes itself in a session of its own. `connect` is unset if the token fixes the device, and so is not shared.
 */
export async function revokeEarlier(
  session: Session,
  devices: readonly bigint[],
  connect: ((device: bigint, onPush: (body: Body) => void) => Session) | undefined,
): Promise<bigint[]> {
  const left: bigint[] = [];
  for (const device of devices) {
    const request = { case: "deviceRevoke", value: { device } } as const;
    if (!connect) {
      await session.request(request).catch((error: ChatError) => error.retryable && left.push(device));
      continue;
    }
    const drop = (): void => own.drop("the device was not revoked");
    const own: Session = connect(device, (body) => {
      if (body.case === "welcome") own.request(request).catch(drop);
    });
    void session.ended.then(drop);
    // The server confirms by ending the session.
    if ((await own.ended).code !== ErrorCode.BAD_TOKEN) left.push(device);
  }
  return left;
}
