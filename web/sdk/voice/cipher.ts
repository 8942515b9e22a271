/**
 * Encrypts the packets of one grant with AES-128-GCM. Its key comes from the group's MLS exporter and serves no other
 * grant, so the packet's number can be the nonce.
 */

import type { ChatClient } from "../client.js";
import { encryptionStatus, exportSecret } from "../e2ee/api.js";
import { ErrorCode, type ChatError } from "../errors.js";
import type { Floor } from "../gen/chat_pb.js";
import { isGroup } from "../ids.js";

export const TAG_BYTES = 16;
const SALT_BYTES = 16;
const EXPORT = { label: "chatd voice v1", length: 16 };

/** The device remembers that a group is encrypted, so a server cannot make it talk there in the clear. */
export async function isEncrypted(client: ChatClient, conversation: bigint): Promise<boolean> {
  try {
    if (isGroup(conversation)) await encryptionStatus(client, conversation);
    return isGroup(conversation);
  } catch (error) {
    const { code } = error as ChatError;
    if (code === ErrorCode.INVALID_ARGUMENT || code === ErrorCode.UNSUPPORTED) return false;
    throw error;
  }
}

/** The speaker's inputs to the key. The device first catches up with the group, and commits what is pending. */
export async function newKeyInputs(client: ChatClient, group: bigint): Promise<Pick<Floor, "epoch" | "salt">> {
  const { epoch } = await exportSecret(client, group, { ...EXPORT, context: new Uint8Array() });
  return { epoch, salt: crypto.getRandomValues(new Uint8Array(SALT_BYTES)) };
}

export async function keyOf(client: ChatClient, floor: Floor): Promise<CryptoKey> {
  const { conversation, term, grant, speaker, salt, epoch } = floor;
  const context = new Uint8Array(24 + salt.length);
  [term, grant, speaker].forEach((number, at) => new DataView(context.buffer).setBigUint64(8 * at, number));
  context.set(salt, 24);
  const { secret } = await exportSecret(client, conversation, { ...EXPORT, context, epoch });
  return crypto.subtle.importKey("raw", Uint8Array.from(secret), "AES-GCM", false, ["encrypt", "decrypt"]);
}

export async function seal(key: CryptoKey, seq: number, packet: Uint8Array): Promise<Uint8Array> {
  return new Uint8Array(await crypto.subtle.encrypt(algorithm(seq), key, Uint8Array.from(packet)));
}

/** Rejects if the packet was altered, or has another key or number. */
export async function unseal(key: CryptoKey, seq: number, sealed: Uint8Array): Promise<Uint8Array> {
  return new Uint8Array(await crypto.subtle.decrypt(algorithm(seq), key, Uint8Array.from(sealed)));
}

function algorithm(seq: number): AesGcmParams {
  const iv = new Uint8Array(12);
  new DataView(iv.buffer).setUint32(8, seq);
  return { name: "AES-GCM", iv };
}
