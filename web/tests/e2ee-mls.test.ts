/** The checks of Welcomes and key packages, without a server. */

import assert from "node:assert/strict";
import { test } from "node:test";
import type { GroupState, Welcome } from "ts-mls";
import { defaultClientConfig } from "ts-mls/clientConfig.js";
import { decodeGroupState, encodeGroupState } from "ts-mls/clientState.js";
import { createCommit } from "ts-mls/createCommit.js";
import { generateKeyPackageWithKey, makeKeyPackageRef } from "ts-mls/keyPackage.js";
import { encodeMlsMessage } from "ts-mls/message.js";
import { processMessage } from "ts-mls/processMessages.js";
import { emptyPskIndex } from "ts-mls/pskIndex.js";
import { decryptGroupSecrets, encryptGroupSecrets } from "ts-mls/welcome.js";
import { pack } from "../sdk/e2ee/conventions.js";
import { isUpdateDue, newGroupRecord } from "../sdk/e2ee/group-record.js";
import { MlsGroup } from "../sdk/e2ee/mls/group.js";
import { newPackage, newSigner, packageOwner, toKeyPackage, unwrap } from "../sdk/e2ee/mls/key-package.js";
import type { OwnPackage, Signer } from "../sdk/e2ee/mls/key-package.js";
import { suite } from "../sdk/e2ee/mls/suite.js";

const DAY_MS = 86_400_000;
let lastUser = 0n;

async function newDevice(): Promise<{ identity: Uint8Array; signer: Signer; own: OwnPackage }> {
  const [identity, signer] = [pack(++lastUser, 1n), await newSigner()];
  return { identity, signer, own: await newPackage(identity, signer) };
}

async function packages(length: number): Promise<Uint8Array[]> {
  return Promise.all(Array.from({ length }, async () => (await newDevice()).own.message));
}

async function groupOf(size: number): Promise<MlsGroup> {
  const { identity, signer } = await newDevice();
  return (await (await MlsGroup.create(pack(1n, 0n), identity, signer)).commit(await packages(size - 1), [])).next;
}

test("every Welcome of a group that grows and shrinks is accepted, and gives the keys for the next commit", async () => {
  let group = await groupOf(6);
  let committer = group.members[0]?.identity;
  for (let round = 0; round < 9; round++) {
    const { identity, own, signer } = await newDevice();
    const others = group.members.filter((it) => String(it.identity) !== String(committer));
    const removed = others.filter((_, at) => round % 3 === 0 && (at + round) % 4 === 0).map(({ index }) => index);
    const made = await group.commit([own.message], removed);
    const { next, sender } = await MlsGroup.join(made.welcome ?? assert.fail(), own, signer);
    assert.equal(String(sender.identity), String(committer));
    assert.ok((await next.apply((await made.next.commit([], [])).commit)).next);
    [group, committer] = round % 2 === 0 ? [next, identity] : [made.next, committer];
  }
});

test("a Welcome is refused if a parent's unmerged leaves differ from those that were added below it", async () => {
  const thinned = (await (await groupOf(8)).commit([], [2, 3])).next;
  const refilled = (await thinned.commit(await packages(2), [])).next;
  const { own, signer } = await newDevice();
  const join = async (change: (leaves: number[]) => number[]): Promise<unknown> => {
    const [state]: [GroupState, number] = decodeGroupState(refilled.encode(), 0) ?? assert.fail();
    for (const node of state.ratchetTree) {
      if (node?.nodeType === "parent") node.parent.unmergedLeaves = change(node.parent.unmergedLeaves);
    }
    const { welcome } = await MlsGroup.decode(encodeGroupState(state)).commit([own.message], []);
    return MlsGroup.join(welcome ?? assert.fail(), own, signer);
  };
  await join((leaves) => leaves);
  await assert.rejects(
    join(() => []),
    /wrong parent hash/,
  );
  await assert.rejects(
    join((leaves) => [0, ...leaves]),
    /wrong parent hash/,
  );
});

test("a Welcome is refused if its cipher suite or its path secret is wrong", async () => {
  const [{ own, signer }, { hpke }] = [await newDevice(), await suite()];
  const made = await (await groupOf(5)).commit([own.message], [3]);
  const message = unwrap(made.welcome ?? assert.fail(), "mls_welcome");
  const join = (fields: Partial<Welcome>): Promise<unknown> =>
    MlsGroup.join(
      encodeMlsMessage({ ...message, version: "mls10", welcome: { ...message.welcome, ...fields } }),
      own,
      signer,
    );
  await join({});
  await assert.rejects(join({ cipherSuite: "MLS_256_DHKEMX448_AES256GCM_SHA512_Ed448" }), /another cipher suite/);

  const privateKey = await hpke.importPrivateKey(own.initPrivateKey);
  const real = (await decryptGroupSecrets(privateKey, own.reference, message.welcome, hpke)) ?? assert.fail();
  const publicKey = await hpke.importPublicKey(toKeyPackage(own.message).initKey);
  const wrong = { ...real, pathSecret: real.pathSecret?.toReversed() };
  const { enc, ct } = await encryptGroupSecrets(publicKey, message.welcome.encryptedGroupInfo, wrong, hpke);
  const secrets = [{ newMember: own.reference, encryptedGroupSecrets: { kemOutput: enc, ciphertext: ct } }];
  await assert.rejects(join({ secrets }), /path secret that does not match/);
});

test("a key package lasts 90 days, an overlong one is refused, and an unlimited one ends in 2029", async (t) => {
  const start = Date.UTC(2027, 0);
  const now = t.mock.method(Date, "now", () => start);
  const { identity, signer, own } = await newDevice();
  const isValid = (message: Uint8Array, days: number): Promise<boolean> => {
    now.mock.mockImplementation(() => start + days * DAY_MS);
    return packageOwner(message).then(
      () => true,
      () => false,
    );
  };
  const lasting = async (notBefore: bigint, notAfter: bigint): Promise<Uint8Array> => {
    const { credential, capabilities } = toKeyPackage(own.message).leafNode;
    const made = await generateKeyPackageWithKey(
      credential,
      capabilities,
      { notBefore, notAfter },
      [],
      signer,
      await suite(),
    );
    return encodeMlsMessage({ version: "mls10", wireformat: "mls_key_package", keyPackage: made.publicPackage });
  };
  const days = (count: number): bigint => BigInt((start + count * DAY_MS) / 1000);
  const unlimited = await lasting(0n, 2n ** 63n - 1n);
  assert.deepEqual((await packageOwner(own.message)).identity, identity);
  assert.deepEqual([await isValid(own.message, 89), await isValid(own.message, 90)], [true, false]);
  assert.equal(await isValid(await lasting(days(0), days(730)), 1), true);
  assert.equal(await isValid(await lasting(days(0), days(731)), 1), false);
  assert.deepEqual([await isValid(unlimited, 730), await isValid(unlimited, 731)], [true, false]);
});

test("a commit that leaves the root blank is followed, with or without the corrected commit secret", async () => {
  const [committer, reader] = [await newDevice(), await newDevice()];
  const { welcome } = await (await groupOf(2)).commit([committer.own.message, reader.own.message], []);
  const join = async ({ own, signer }: typeof reader): Promise<MlsGroup> =>
    (await MlsGroup.join(welcome ?? assert.fail(), own, signer)).next;
  const [first, second] = [await join(committer), await join(reader)];
  const [stored] = decodeGroupState(first.encode(), 0) ?? assert.fail();
  const extraProposals = [0, 1].map((removed) => ({ proposalType: "remove", remove: { removed } }) as const);
  const context = { state: { ...stored, clientConfig: defaultClientConfig }, cipherSuite: await suite() };
  const uncorrected = await createCommit(context, { extraProposals, wireAsPublicMessage: true });
  for (const commit of [encodeMlsMessage(uncorrected.commit), (await first.commit([], [0, 1])).commit]) {
    assert.equal((await second.apply(commit)).next?.members.length, 2);
  }
});

/** Whether ts-mls follows a commit by itself, as in chatd-client 0.1.3. */
async function followsUncorrected(reader: MlsGroup, commit: Uint8Array): Promise<boolean> {
  const [stored] = decodeGroupState(reader.encode(), 0) ?? assert.fail();
  const [message, state] = [unwrap(commit, "mls_public_message"), { ...stored, clientConfig: defaultClientConfig }];
  return processMessage(message, state, emptyPskIndex, () => "accept", await suite()).then(
    () => true,
    () => false,
  );
}

test("commits under a blank root stay uncorrected for a device of chatd-client 0.1.3, and corrected otherwise", async () => {
  for (const isReleased of [true, false]) {
    const devices = [await newDevice(), await newDevice()] as const;
    if (isReleased) {
      const { credential, capabilities } = toKeyPackage(devices[1].own.message).leafNode;
      const [lifetime, cs] = [{ notBefore: 0n, notAfter: 2n ** 63n - 1n }, await suite()];
      const made = await generateKeyPackageWithKey(credential, capabilities, lifetime, [], devices[1].signer, cs);
      const keyPackage = made.publicPackage;
      const message = encodeMlsMessage({ version: "mls10", wireformat: "mls_key_package", keyPackage });
      devices[1].own = { ...made.privatePackage, message, reference: await makeKeyPackageRef(keyPackage, cs.hash) };
    }
    const { welcome } = await (await groupOf(2)).commit([devices[0].own.message, devices[1].own.message], []);
    const join = async ({ own, signer }: (typeof devices)[0]): Promise<MlsGroup> =>
      (await MlsGroup.join(welcome ?? assert.fail(), own, signer)).next;
    let [committer, reader] = [await join(devices[0]), await join(devices[1])];
    // The devices take turns, so after the second commit no leaf has a lifetime.
    for (const removed of [[0, 1], [], [], []]) {
      const { next, commit } = await MlsGroup.decode(committer.encode()).commit([], removed);
      assert.equal(await followsUncorrected(reader, commit), isReleased);
      const sent = await next.encrypt(Uint8Array.of(1));
      const read = await ((await reader.apply(commit)).next ?? assert.fail()).decrypt(sent.ciphertext);
      [committer, reader] = [read.next, sent.next];
    }
  }
});

test("the key updates of devices are spread over the seventh day", async () => {
  const groups = await Promise.all(Array.from({ length: 40 }, () => groupOf(1)));
  const dueAfter = (days: number): number =>
    groups.filter((mls) => isUpdateDue({ ...newGroupRecord(0n), mls, keysAt: Date.now() - days * DAY_MS })).length;
  assert.deepEqual([dueAfter(6), dueAfter(7)], [0, 40]);
  assert.ok(dueAfter(6.5) > 0 && dueAfter(6.5) < 40);
});
