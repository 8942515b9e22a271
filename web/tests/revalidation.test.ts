/** A device deletes its copies of what has expired or was erased, and keeps those that a restore has lost. */

import assert from "node:assert/strict";
import { randomBytes } from "node:crypto";
import { cpSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { test, type TestContext } from "node:test";
import { backUpHistory, createEncryptedGroup, createRecoveryKey } from "../sdk/e2ee.js";
import { openChunk } from "../sdk/e2ee/archive.js";
import { Store } from "../sdk/e2ee/store.js";
import { storedCopies } from "../sdk/e2ee/transcript.js";
import { download, listFiles } from "../sdk/media.js";
import { memoryStorage, type ChatClient, type ChatStorage } from "../sdk/node.js";
import { DEVICE_KEY, readDevice, writeDevice } from "../sdk/storage/records.js";
import { chatctl } from "./support/chatctl.js";
import { device, reads } from "./support/encrypted.js";
import { Server, temporaryDirectory } from "./support/server.js";
import { eventually, texts, until } from "./support/waiting.js";
import { wiretap } from "./support/wiretap.js";

const DAY_MS = 86_400_000;
const token = join(temporaryDirectory(), "token");
writeFileSync(token, "the admin token of this test");

async function start(t: TestContext): Promise<{ server: Server; admin: (...words: string[]) => Promise<unknown> }> {
  const settings = ["cluster.shards=1", "shards.flush_bytes=65536", `admin.token_file=${token}`];
  const server = await Server.start(["--dev", ...settings.map((it) => `--set=${it}`)]);
  t.after(() => server.stop());
  const flags = ["--admin", server.adminAddress, "--admin-token-file", token];
  return { server, admin: (...words) => chatctl(server)("operator", ...flags, ...words) };
}

/** Makes all messages so far expire. */
async function expire({ server, admin }: Awaited<ReturnType<typeof start>>): Promise<void> {
  const filler = await server.user("filler");
  const first = await filler.send("nobody", "the first");
  for (let sent = 0; sent < 50; sent++) await filler.send("nobody", randomBytes(24_000).toString("base64"));
  await admin("cluster", "retention", "--size=256Ki", "--yes");
  await eventually(async () => (await filler.history(first.conversation, { before: first.id + 1n })).items, []);
}

async function decrypted(storage: ChatStorage): Promise<unknown[]> {
  const copies = await storedCopies(new Store(storage));
  return copies.map(({ event: { what } }) => what.case === "message" && what.value.content?.kind.value).sort();
}

/** Starts the device a day after its last comparison, and waits for the next one. Each page has one event. */
async function dayLater(t: TestContext, server: Server, storage: ChatStorage): Promise<ChatClient> {
  const pass = (): Promise<{ beganAt: number; group?: bigint } | undefined> => new Store(storage).get("revalidation");
  const [last, now] = [(await pass())?.beganAt ?? assert.fail(), Date.now.bind(Date)];
  t.mock.method(Date, "now", () => now() + DAY_MS);
  const tap = wiretap();
  tap.tamper = ({ case: kind, value }) => {
    if (kind === "historyPage" && value.events.splice(1).length > 0)
      Object.assign(value, { more: true, next: value.events[0]?.msgId });
  };
  const client = await device(server, "ana", { storage, cache: true, WebSocket: tap.WebSocket });
  await until("the comparison has ended", async () => {
    const { beganAt = 0, group } = (await pass()) ?? {};
    return beganAt > last && group === undefined;
  });
  return client;
}

test("an erased user's messages leave the storage, the views' copies and the archive within a day", async (t) => {
  const { server } = await start(t);
  const storage = memoryStorage();
  const [ana, bo] = [await device(server, "ana", { storage, cache: true }), await device(server, "bo")];
  const [{ id }, plain] = [await createEncryptedGroup(ana, "Secret", ["bo"]), await ana.createGroup("Plain", ["bo"])];
  for (const group of [id, plain.id]) await ana.send(group, "kept").then(() => bo.send(group, "erased words"));
  await reads(ana, id, ["kept", "erased words"]);
  const timeline = ana.timeline(plain.id);
  await eventually(() => [timeline.loaded, texts(timeline.entries)], [true, ["kept", "erased words"]]);
  const key = Buffer.from((await createRecoveryKey(ana)).replaceAll(" ", ""), "hex");
  await backUpHistory(ana);
  await ana.close();
  const other = await server.user("ana");
  await server.api("POST", "users/bo/erasures", { messages: true });
  for (const group of [id, plain.id])
    await until("it is erased", async () =>
      (await other.history(group)).items.some((it) => it.kind === "message" && it.deleted),
    );
  const copy = async (): Promise<unknown> =>
    (await storage.load())
      .get(`view-${plain.id}`)
      ?.match(/kept|erased words/g)
      ?.at(-1);
  assert.deepEqual([await decrypted(storage), await copy()], [["erased words", "kept"], "erased words"]);

  const later = await dayLater(t, server, storage);
  assert.deepEqual(await decrypted(storage), ["kept"]);
  await eventually(copy, "kept");
  await backUpHistory(later);
  const chunks = await Promise.all(
    (await listFiles(later)).map(async (it) => openChunk(key, await download(later, it))),
  );
  assert.equal(chunks.flat().length, 1);
});

test("the list's copy loses the last message of a conversation that was never opened within a day", async (t) => {
  const { server } = await start(t);
  const storage = memoryStorage();
  const ana = await device(server, "ana", { storage, cache: true });
  const copy = async (): Promise<boolean[]> => {
    const list = (await storage.load()).get("view-list") ?? "";
    return [list.includes("Never opened"), list.includes("old words")];
  };
  await ana.send((await ana.createGroup("Never opened", [])).id, "old words");
  ana.conversations();
  await eventually(copy, [true, true]);
  await ana.close();
  await (await device(server, "ana", { storage, cache: true })).close();
  assert.deepEqual(await copy(), [true, true]);
  await dayLater(t, server, storage);
  await eventually(copy, [true, false]);
});

test("without a gap, the expired messages of a quiet and of a busy group leave the storage", async (t) => {
  const world = await start(t);
  const storage = memoryStorage();
  const ana = await device(world.server, "ana", { storage });
  const [quiet, busy] = [await createEncryptedGroup(ana, "Quiet"), await createEncryptedGroup(ana, "Busy")];
  for (const { id } of [quiet, busy]) await ana.send(id, "old").then(() => reads(ana, id, ["old"]));
  await expire(world);
  await ana.send(busy.id, "new");
  await reads(ana, busy.id, ["new"]);
  await ana.close();
  await dayLater(t, world.server, storage);
  assert.deepEqual(await decrypted(storage), ["new"]);
});

test("after a gap, expired messages and a deleted group leave the storage", async (t) => {
  const world = await start(t);
  const storage = memoryStorage();
  const ana = await device(world.server, "ana", { storage });
  const [stays, deleted] = [await createEncryptedGroup(ana, "Stays"), await createEncryptedGroup(ana, "Deleted")];
  for (const { id } of [stays, deleted]) await ana.send(id, "old").then(() => reads(ana, id, ["old"]));
  await ana.close();
  await world.server.api("DELETE", `groups/${deleted.id}`);
  const other = await world.server.user("ana");
  await eventually(() => other.conversation(deleted.id), undefined);
  await expire(world);

  const later = await device(world.server, "ana", { storage });
  await eventually(() => decrypted(storage), []);
  await eventually(() => new Store(storage).list(`event-${deleted.id}-`), []);
  await later.send(stays.id, "new");
  await reads(later, stays.id, ["new"]);
});

const PASSED = ["a snapshot whose inbox has passed the cursor", "a snapshot that causes no gap"];

for (const kind of ["a snapshot of its disk", ...PASSED, "an empty store"]) {
  test(`the messages that a server has lost to ${kind} stay on the device`, async (t) => {
    const { server } = await start(t);
    const [storage, snapshot] = [memoryStorage(), join(temporaryDirectory(), "data")];
    const ana = await device(server, "ana", { storage });
    const post = (id: bigint, all: string[]): Promise<void> =>
      ana.send(id, all.at(-1) ?? "").then(() => reads(ana, id, all));
    const early = await createEncryptedGroup(ana, "Early");
    await post(early.id, ["saved"]);
    const bo = await device(server, "bo");
    const joined = await createEncryptedGroup(bo, "Joined");
    await server.kill();
    cpSync(server.dataDirectory, snapshot, { recursive: true });
    await server.restart();
    await post(early.id, ["saved", "lost"]);
    await post((await createEncryptedGroup(ana, "Late")).id, ["lost with its group"]);
    await bo.addMembers(joined.id, ["ana"]);
    await bo.send(joined.id, "lost with the membership");
    await reads(ana, joined.id, ["lost with the membership"]);
    await bo.close();
    await ana.close();
    await server.kill();
    rmSync(server.dataDirectory, { recursive: true });
    if (kind !== "an empty store") cpSync(snapshot, server.dataDirectory, { recursive: true });
    await server.restart();
    const causesGap = kind !== "a snapshot that causes no gap";
    if (!causesGap) {
      // The cursor of an earlier release has no id.
      const record = readDevice(await storage.load());
      delete record.cursor?.highestId;
      await storage.put(DEVICE_KEY, writeDevice(record));
    }
    if (PASSED.includes(kind)) {
      // The inbox and the marks pass the device's cursor.
      const ahead = memoryStorage();
      const [other, cy] = [await server.user("ana", { storage: ahead }), await server.user("cy")];
      const { id } = await cy.createGroup("Busy", ["ana"]);
      const cursor = async (of: ChatStorage): Promise<{ inboxSeq: bigint; marksVersion: bigint }> =>
        readDevice(await of.load()).cursor ?? assert.fail();
      await until("the other device is ahead", async () => {
        other.markSeen(await cy.send(id, "more"));
        const [own, others] = [await cursor(storage), await cursor(ahead)];
        return others.inboxSeq > own.inboxSeq && others.marksVersion > own.marksVersion;
      });
      // Without an id, a node notices a cursor from another history only among the events since its start.
      await server.kill();
      await server.restart();
    }

    for (let days = 0; days < 2; days++) {
      await (await dayLater(t, server, storage)).close();
      assert.deepEqual(await decrypted(storage), ["lost", "lost with its group", "lost with the membership", "saved"]);
    }
    assert.equal(readDevice(await storage.load()).restores !== undefined, causesGap);
  });
}
