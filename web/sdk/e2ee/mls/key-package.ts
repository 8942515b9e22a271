/** Creates and reads MLS key packages, and the envelope in which every MLS value travels. */

import type { Capabilities, KeyPackage, LeafNode, MLSMessage } from "ts-mls";
import { generateKeyPackageWithKey, makeKeyPackageRef, verifyKeyPackage } from "ts-mls/keyPackage.js";
import { verifyLeafNodeSignatureKeyPackage } from "ts-mls/leafNode.js";
import { decodeMlsMessage, encodeMlsMessage } from "ts-mls/message.js";
import { suite, SUITE_NAME } from "./suite.js";

const CAPABILITIES: Capabilities = {
  versions: ["mls10"],
  ciphersuites: [SUITE_NAME],
  extensions: [],
  proposals: [],
  credentials: ["basic"],
};
const DAY_S = 86_400n;
/** The lifetime of this device's packages. It begins a day early, for devices whose clocks are behind. */
const LIFETIME_S = 90n * DAY_S;
/** The longest lifetime that is accepted (RFC 9420, section 7.2). Packages of chat-e2ee 0.1.3 have it. */
const MAX_LIFETIME_S = 730n * DAY_S;
/** Packages of chatd-client 0.1.3 state this as their end, and count as valid until 2029. */
export const UNLIMITED_S = 2n ** 63n - 1n;
const UNLIMITED_ENDS_S = BigInt(Date.UTC(2029, 0) / 1000);

/** A device's long-term signature key. */
export interface Signer {
  readonly publicKey: Uint8Array;
  readonly signKey: Uint8Array;
}

/** A key package with its private keys. */
export interface OwnPackage {
  /** The name by which a Welcome refers to it. */
  readonly reference: Uint8Array;
  readonly message: Uint8Array;
  readonly initPrivateKey: Uint8Array;
  readonly hpkePrivateKey: Uint8Array;
}

/** What a leaf or a key package says about its device. */
export interface Leaf {
  readonly identity: Uint8Array;
  readonly signatureKey: Uint8Array;
}

export async function newSigner(): Promise<Signer> {
  return (await suite()).signature.keygen();
}

export async function newPackage(identity: Uint8Array, signer: Signer, nowMs = Date.now()): Promise<OwnPackage> {
  const cs = await suite();
  const notBefore = BigInt(Math.floor(nowMs / 1000)) - DAY_S;
  const lifetime = { notBefore, notAfter: notBefore + LIFETIME_S };
  const credential = { credentialType: "basic", identity } as const;
  const made = await generateKeyPackageWithKey(credential, CAPABILITIES, lifetime, [], signer, cs);
  const { initPrivateKey, hpkePrivateKey } = made.privatePackage;
  return {
    reference: await makeKeyPackageRef(made.publicPackage, cs.hash),
    message: encodeMlsMessage({ version: "mls10", wireformat: "mls_key_package", keyPackage: made.publicPackage }),
    initPrivateKey,
    hpkePrivateKey,
  };
}

/** The device that has signed a key package. It throws if the package is malformed, forged, expired or too long-lived. */
export async function packageOwner(message: Uint8Array): Promise<Leaf> {
  const keyPackage = toKeyPackage(message);
  const { signature } = await suite();
  const { notBefore, notAfter } = keyPackage.leafNode.lifetime;
  const now = Math.floor(Date.now() / 1000);
  const isValid =
    keyPackage.cipherSuite === SUITE_NAME &&
    notBefore <= now &&
    (notAfter === UNLIMITED_S ? now < UNLIMITED_ENDS_S : now <= notAfter && notAfter - notBefore <= MAX_LIFETIME_S) &&
    (await verifyKeyPackage(keyPackage, signature)) &&
    (await verifyLeafNodeSignatureKeyPackage(keyPackage.leafNode, signature));
  if (!isValid) throw new Error("the key package has a wrong cipher suite, lifetime or signature");
  return toLeaf(keyPackage.leafNode);
}

export function toKeyPackage(message: Uint8Array): KeyPackage {
  return unwrap(message, "mls_key_package").keyPackage;
}

export function toLeaf({ credential, signaturePublicKey }: LeafNode): Leaf {
  const identity = credential.credentialType === "basic" ? credential.identity : new Uint8Array();
  return { identity, signatureKey: signaturePublicKey };
}

/** Decodes an `MLSMessage`, which must have one of these wire formats. */
export function unwrap<Format extends MLSMessage["wireformat"]>(
  bytes: Uint8Array,
  ...formats: Format[]
): Extract<MLSMessage, { wireformat: Format }> {
  const [message, length] = decodeMlsMessage(bytes, 0) ?? [];
  if (!message || length !== bytes.length || !formats.includes(message.wireformat as Format)) {
    throw new Error(`the bytes are not an ${formats.join(" or ")}`);
  }
  return message as Extract<MLSMessage, { wireformat: Format }>;
}
