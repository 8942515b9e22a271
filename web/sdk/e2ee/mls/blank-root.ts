/**
 * Corrects the commit secret of ts-mls for a tree whose root is blank, as it is when the left half has no members.
 *
 * RFC 9420 (section 12.4.1) and mls-rs derive the commit secret from the last secret of the update path. ts-mls first
 * derives a secret for the blank root, so the right value is the one from which it has derived its own.
 *
 * chatd-client 0.1.3 follows only the uncorrected secret, and every other client but this one only the corrected secret.
 * A device that cannot follow a commit loses messages until it is added again, which fills the left half.
 */

import type { CiphersuiteImpl, GroupState } from "ts-mls";
import { UNLIMITED_S } from "./key-package.js";

export function hasBlankRoot({ ratchetTree }: GroupState): boolean {
  return ratchetTree[(ratchetTree.length - 1) / 2] === undefined;
}

/** Whether to correct a commit that leaves the root blank. `wasCorrected` is about the commit before it. */
export function shouldCorrect(before: GroupState, after: GroupState, wasCorrected: boolean): boolean {
  const { ratchetTree: tree } = before;
  // The devices that still have keys have followed the last commit.
  if (tree.slice(0, (tree.length - 1) / 2).every((node) => node?.nodeType !== "leaf")) return wasCorrected;
  // Only its lifetime reveals a leaf of chatd-client 0.1.3, and only until that device commits new keys.
  return !after.ratchetTree.some(
    (node) =>
      node?.nodeType === "leaf" &&
      node.leaf.leafNodeSource === "key_package" &&
      node.leaf.lifetime.notAfter === UNLIMITED_S,
  );
}

/** A cipher suite for one commit on this state, whose key schedule takes the commit secret from one step earlier. */
export function withoutRootSecret(suite: CiphersuiteImpl, { keySchedule }: GroupState): CiphersuiteImpl {
  const { kdf } = suite;
  const sources = new Map<Uint8Array, Uint8Array>();
  const expand: typeof kdf.expand = async (secret, info, length) => {
    const derived = await kdf.expand(secret, info, length);
    sources.set(derived, secret);
    return derived;
  };
  const extract: typeof kdf.extract = (salt, secret) =>
    kdf.extract(salt, (salt === keySchedule.initSecret && sources.get(secret)) || secret);
  return { ...suite, kdf: { size: kdf.size, expand, extract } };
}
