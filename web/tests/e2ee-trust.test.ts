/** What a device does when the server or another member misbehaves. */

import assert from "node:assert/strict";
import { after, test } from "node:test";
import { create } from "@bufbuild/protobuf";
import { createEncryptedGroup, encryption, encryptionStatus } from "../sdk/e2ee.js";
import { groupKey, type StoredGroup } from "../sdk/e2ee/encrypted-group.js";
import { MlsGroup } from "../sdk/e2ee/mls/group.js";
import { Store } from "../sdk/e2ee/store.js";
import { ContentSchema, type Event } from "../sdk/gen/chat_pb.js";
import { ErrorCode, memoryStorage, type ChatOptions } from "../sdk/node.js";
import { device, LOCKED, reads } from "./support/encrypted.js";
import { Server } from "./support/server.js";
import { collect, eventually, until } from "./support/waiting.js";

const server = await Server.start();
after(() => server.stop());

/** Encryption for a device whose server alters each event before the device gets it. */
function altering(alter: (event: Event) => void): ChatOptions["encryption"] {
  return (host) => {
    const cipher = encryption({
      ...host,
      async request(body) {
        const answer = await host.request(body);
        if (answer.case === "historyPage") answer.value.events.forEach(alter);
        return answer;
      },
    });
    const events = cipher.events.bind(cipher);
    return Object.assign(cipher, { events: (batch: Event[]) => (batch.forEach(alter), events(batch)) });
  };
}

test("a removed device that keeps its keys and gets every later event decrypts nothing", async () => {
  const storage = memoryStorage();
  const seen: Event[] = [];
  const watching = { encryption: altering((event) => seen.push(structuredClone(event))) };
  const [ann, ben, eve] = await Promise.all([
    device(server, "ann"),
    device(server, "ben", watching),
    device(server, "eve", { storage }),
  ]);
  const { id } = await createEncryptedGroup(ann, "Keys", ["ben", "eve"]);
  await until("Eve has joined", async () => (await encryptionStatus(eve, id)).hasKeys);
  await eve.close();
  const kept = MlsGroup.decode((await new Store(storage).get<StoredGroup>(groupKey(id)))?.mls ?? assert.fail());
  const before = await ann.send(id, "before");
  await ann.removeMembers(id, [eve.id]);
  const later = await ann.send(id, "later");
  await reads(ben, id, ["before", "later"]);

  const ciphertext = (message: { id: bigint }): Uint8Array => {
    const what = seen.find(({ msgId }) => msgId === message.id)?.what;
    const kind = what?.case === "message" ? what.value.content?.kind : undefined;
    return kind?.case === "encrypted" ? kind.value.data : assert.fail("the event has no ciphertext");
  };
  assert.ok(Buffer.from((await kept.decrypt(ciphertext(before))).plaintext).includes("before"));
  await assert.rejects(kept.decrypt(ciphertext(later)));
  const changes = seen.flatMap(({ what }) => (what.case === "groupChange" && what.value.mls) || []);
  const removal = changes.find(({ removed }) => removed.length > 0) ?? assert.fail();
  assert.equal((await kept.apply(removal.commit)).next, undefined);
});

test("a false sender, plaintext and a replayed ciphertext from the server are not shown", async () => {
  let first: Event["what"] | undefined;
  const forgeries: Record<string, (event: Event) => void> = {
    2: (event) => (first ??= structuredClone(event.what)),
    3: (event) => (event.sender = cat.id),
    4: ({ what }) =>
      Object.assign(what.value ?? {}, { content: create(ContentSchema, { kind: { case: "text", value: "forged" } }) }),
    5: (event) => (event.what = structuredClone(first ?? assert.fail())),
  };
  const forging = { encryption: altering((event) => forgeries[String(event.groupSeq)]?.(event)) };
  const [cat, dan, fay] = await Promise.all([
    device(server, "cat"),
    device(server, "dan"),
    device(server, "fay", forging),
  ]);
  const { id } = await createEncryptedGroup(dan, "Forged", ["cat", "fay"]);
  const arrived = collect(fay, "message");
  for (const text of ["one", "two", "three", "four", "five"]) await dan.send(id, text);
  await eventually(() => arrived.map(({ text }) => text), ["one", "", "", "", "five"]);
  await reads(fay, id, ["one", LOCKED, LOCKED, LOCKED, "five"]);
});

test("a device rejects a commit that hides an added device, and is then added again", async () => {
  const hiding = altering(({ what, groupSeq }) => {
    if (groupSeq === 2n && what.case === "groupChange" && what.value.mls) what.value.mls.added = [];
  });
  const [gus, hal] = await Promise.all([
    device(server, "gus"),
    device(server, "hal", { encryption: hiding }),
    device(server, "ida"),
  ]);
  const { id } = await createEncryptedGroup(gus, "Hidden", ["hal"]);
  const errors = collect(hal, "error");
  await gus.addMembers(id, ["ida"]);
  await eventually(() => errors.map(({ code }) => code), [ErrorCode.UNDECRYPTABLE]);
  await hal.send(id, "back again");
  await reads(gus, id, ["back again"]);
  assert.equal((await encryptionStatus(hal, id)).safetyNumber, (await encryptionStatus(gus, id)).safetyNumber);
});

test("a device replaces published key packages whose private keys it lacks, and is then added again", async () => {
  const storage = memoryStorage();
  const jan = await device(server, "jan");
  await (await device(server, "kai", { storage })).close();
  const store = new Store(storage);
  await store.put("identity", { ...(await store.get<object>("identity")), packages: [] });
  const kai = await device(server, "kai", { storage });
  const errors = collect(kai, "error");
  const { id } = await createEncryptedGroup(jan, "Restored", ["kai"]);
  await kai.send(id, "with a new package");
  await reads(jan, id, ["with a new package"]);
  assert.deepEqual(
    errors.map(({ code }) => code),
    [ErrorCode.UNDECRYPTABLE],
  );
});
