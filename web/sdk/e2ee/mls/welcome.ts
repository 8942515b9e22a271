/**
 * Joins an MLS group from a Welcome (RFC 9420, section 12.4.3.1), with the steps that ts-mls exports.
 *
 * Its own `joinGroup` demands that all parents above an unmerged leaf list the same unmerged leaves. The RFC does not,
 * and trees that have seen a few removals and additions break that rule, after which no device could join.
 */

import type { CiphersuiteImpl, GroupContext, GroupState, RatchetTree } from "ts-mls";
import { defaultClientConfig } from "ts-mls/clientConfig.js";
import { throwIfDefined, validateRatchetTree } from "ts-mls/clientState.js";
import * as groupInfo from "ts-mls/groupInfo.js";
import { deriveKeySchedule } from "ts-mls/keySchedule.js";
import { verifyParentHashes } from "ts-mls/parentHash.js";
import { pathToRoot } from "ts-mls/pathSecrets.js";
import { toPrivateKeyPath } from "ts-mls/privateKeyPath.js";
import { findLeafIndex, getHpkePublicKey, getSignaturePublicKeyFromLeafIndex } from "ts-mls/ratchetTree.js";
import { createSecretTree } from "ts-mls/secretTree.js";
import { treeHashRoot } from "ts-mls/treeHash.js";
import { directPath, leafToNodeIndex, leafWidth, toLeafIndex, toNodeIndex } from "ts-mls/treemath.js";
import { firstCommonAncestor } from "ts-mls/updatePath.js";
import { decryptGroupInfo, decryptGroupSecrets } from "ts-mls/welcome.js";
import { hex } from "../../ids.js";
import { toKeyPackage, unwrap, type OwnPackage, type Signer } from "./key-package.js";
import { suite } from "./suite.js";

/** The references of the key packages to which a Welcome is encrypted. */
export function welcomedPackages(message: Uint8Array): Uint8Array[] {
  return unwrap(message, "mls_welcome").welcome.secrets.map(({ newMember }) => newMember);
}

export async function openWelcome(message: Uint8Array, own: OwnPackage, signer: Signer): Promise<GroupState> {
  const cs = await suite();
  const { welcome } = unwrap(message, "mls_welcome");
  const initKey = await cs.hpke.importPrivateKey(own.initPrivateKey);
  const secrets = await decryptGroupSecrets(initKey, own.reference, welcome, cs.hpke);
  check(secrets?.psks.length === 0, "is malformed or needs a pre-shared key");
  const noPsk = new Uint8Array(cs.kdf.size);
  const info = await decryptGroupInfo(welcome, secrets.joinerSecret, noPsk, cs);
  const tree = info && groupInfo.ratchetTreeFromExtension(info);
  check(info && tree, "has no ratchet tree");
  const { groupContext, confirmationTag } = info;
  check(groupContext.cipherSuite === cs.name, "has another cipher suite");
  check(groupContext.extensions.length === 0, "needs a group context extension");
  const committer = toLeafIndex(info.signer);
  const committerKey = getSignaturePublicKeyFromLeafIndex(tree, committer);
  check(await groupInfo.verifyGroupInfoSignature(info, committerKey, cs.signature), "has a wrong signature");
  check(await groupInfo.verifyGroupInfoConfirmationTag(info, secrets.joinerSecret, noPsk, cs), "has a wrong tag");
  await checkTree(tree, groupContext, cs);

  const leafIndex = findLeafIndex(tree, toKeyPackage(own.message).leafNode);
  check(leafIndex !== undefined, "has no leaf for this device");
  const pathSecrets = secrets.pathSecret
    ? await pathToRoot(tree, firstCommonAncestor(tree, leafIndex, committer), secrets.pathSecret, cs.kdf)
    : {};
  const { privateKeys } = await toPrivateKeyPath(pathSecrets, leafIndex, cs);
  const [keySchedule, encryptionSecret] = await deriveKeySchedule(secrets.joinerSecret, noPsk, groupContext, cs.kdf);
  return {
    ...{ groupContext, confirmationTag, keySchedule, ratchetTree: tree, signaturePrivateKey: signer.signKey },
    secretTree: await createSecretTree(leafWidth(tree.length), encryptionSecret, cs.kdf),
    privatePath: { leafIndex, privateKeys: { ...privateKeys, [leafToNodeIndex(leafIndex)]: own.hpkePrivateKey } },
    unappliedProposals: {},
    historicalReceiverData: new Map(),
    groupActiveState: { kind: "active" },
  };
}

async function checkTree(tree: RatchetTree, context: GroupContext, cs: CiphersuiteImpl): Promise<void> {
  check(hex(await treeHashRoot(tree, cs.hash)) === hex(context.treeHash), "has a wrong tree hash");
  const keys = tree.flatMap((node) => (node ? [hex(getHpkePublicKey(node))] : []));
  check(new Set(keys).size === keys.length, "has one key in two nodes");
  for (const [at, node] of tree.entries()) {
    if (node?.nodeType !== "parent") continue;
    for (const leaf of node.parent.unmergedLeaves) {
      check(tree[leaf * 2], "lists a blank leaf as unmerged");
      const path = directPath(toNodeIndex(leaf * 2), leafWidth(tree.length));
      const top = path.indexOf(toNodeIndex(at));
      const between = path.slice(0, top).map((index) => tree[index]);
      const isListed = between.every((it) => it?.nodeType !== "parent" || it.parent.unmergedLeaves.includes(leaf));
      check(top >= 0 && isListed, "lists an unmerged leaf inconsistently");
    }
  }
  check(await verifyParentHashes(tree, cs.hash), "has a wrong parent hash");
  // Without its parents, the tree passes through the library's checks of every leaf.
  const leaves = Array.from(tree, (node) => (node?.nodeType === "leaf" ? node : undefined));
  const { lifetimeConfig, authService } = defaultClientConfig;
  const hash = await treeHashRoot(leaves, cs.hash);
  throwIfDefined(await validateRatchetTree(leaves, context, lifetimeConfig, authService, hash, cs));
}

function check(condition: unknown, problem: string): asserts condition {
  if (!condition) throw new Error(`the Welcome ${problem}`);
}
