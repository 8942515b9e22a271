/** Encrypts and decrypts a file in memory, as a whole. */

import { ErrorCode, refuse } from "../errors.js";
import { hex } from "../ids.js";
import type { FileSecrets } from "./attachment-url.js";
import { aesGcm, digest } from "./webcrypto.js";

export const OPAQUE = "application/octet-stream";
export const TAG_BYTES = 16;
const NO_AAD = new Uint8Array();
const MAX_FILE_BYTES = 100 * 2 ** 20;
const KEY_BYTES = 16;

export function checkSize(bytes: number): void {
  if (bytes > MAX_FILE_BYTES) refuse(ErrorCode.CONTENT_TOO_LARGE, "an encrypted file has at most 100 MiB");
}

/** `secret` is the key followed by the nonce. It must encrypt no other file. */
export async function sealFile(file: Blob, secret: Uint8Array): Promise<{ blob: Blob; secrets: FileSecrets }> {
  checkSize(file.size);
  const [key, nonce] = [secret.slice(0, KEY_BYTES), secret.slice(KEY_BYTES)];
  const ciphertext = await aesGcm.encrypt(key, nonce, NO_AAD, new Uint8Array(await file.arrayBuffer()));
  const sha256 = await digest("SHA-256", ciphertext);
  return { blob: new Blob([ciphertext], { type: OPAQUE }), secrets: { key, nonce, sha256 } };
}

export async function openFile(stored: Blob, secrets: FileSecrets, type: string): Promise<Blob> {
  const ciphertext = new Uint8Array(await stored.arrayBuffer());
  // AES-GCM alone would let a sender make one file that decrypts differently under two keys.
  const isIntact = hex(await digest("SHA-256", ciphertext)) === hex(secrets.sha256);
  const bytes =
    isIntact && (await aesGcm.decrypt(secrets.key, secrets.nonce, NO_AAD, ciphertext).catch(() => undefined));
  if (!bytes)
    refuse(ErrorCode.UNDECRYPTABLE, "the file does not match its message, so it was altered or the key is wrong");
  return new Blob([bytes], { type });
}
