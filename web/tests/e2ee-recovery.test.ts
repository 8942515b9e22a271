/** The recovery key, which restores encrypted history on a new device, also between the SDK and the Rust core. */

import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { randomBytes } from "node:crypto";
import { writeFileSync } from "node:fs";
import { dirname, join } from "node:path";
import { after, test } from "node:test";
import { setTimeout } from "node:timers/promises";
import { promisify } from "node:util";
import { backUpHistory, createRecoveryKey, deleteRecovery, recoveryStatus, restoreHistory } from "../sdk/e2ee.js";
import { createEncryptedGroup, downloadEncrypted, encryption, uploadEncrypted } from "../sdk/e2ee.js";
import { openChunk } from "../sdk/e2ee/archive.js";
import { Mutex } from "../sdk/e2ee/mutex.js";
import { Store } from "../sdk/e2ee/store.js";
import type { Copy } from "../sdk/e2ee/transcript.js";
import { deleteFile, download, listFiles, upload } from "../sdk/media.js";
import { ErrorCode, memoryStorage, type ChatClient, type ChatOptions, type Message, type Sent } from "../sdk/node.js";
import { search } from "../sdk/search.js";
import { DEVICE_KEY } from "../sdk/storage/records.js";
import { chatctl } from "./support/chatctl.js";
import { device, filesWith, LOCKED, reads } from "./support/encrypted.js";
import { CHATD, Server, temporaryDirectory } from "./support/server.js";
import { eventually, numbered, PATIENCE_MS, texts, until } from "./support/waiting.js";
import { wiretap } from "./support/wiretap.js";

const server = await Server.start();
after(() => server.stop());
const peer = await device(server, "peer");

/** A user who has received these messages from the peer, and has archived them. */
async function archived(
  name: string,
  messages: string[],
  options: Partial<ChatOptions> = {},
): Promise<{ old: ChatClient; id: bigint; key: string; sent: (at: number) => Sent }> {
  const old = await device(server, name, options);
  const { id } = await createEncryptedGroup(peer, name, [name]);
  const sent = await Promise.all(messages.map((text) => peer.send(id, text)));
  await eventually(async () => texts((await old.history(id, { limit: 1 })).items), messages.slice(-1));
  const key = await createRecoveryKey(old);
  await backUpHistory(old);
  return { old, id, key, sent: (at: number) => sent[at] ?? assert.fail() };
}

/** What the user's archive holds, including the messages that a restore would skip. */
async function archivedCopies(client: ChatClient, key: string): Promise<Copy[]> {
  const files = (await listFiles(client)).filter(({ name, finished }) => finished && name.startsWith("recovery."));
  const bytes = Buffer.from(key.replaceAll(" ", ""), "hex");
  return (await Promise.all(files.map(async (file) => openChunk(bytes, await download(client, file))))).flat();
}

async function found(client: ChatClient, query: string): Promise<string[]> {
  const messages = [];
  for await (const step of search(client, query)) messages.push(...step.messages);
  return texts(messages).reverse();
}

/** The messages of a group, as the Rust example prints them. */
async function lines(client: ChatClient, group: bigint): Promise<string[]> {
  const line = async ({ text, reactions, content }: Message): Promise<string> => {
    const file = content.type === "media" ? await (await downloadEncrypted(client, content)).text() : "";
    return [text, reactions.map(({ emoji, count }) => `${emoji}:${count}`).join(), file].join("\t");
  };
  return Promise.all(
    (await client.history(group)).items
      .filter((it) => it.kind === "message")
      .reverse()
      .map(line),
  );
}

test("a sign-out archives the newest messages before it erases them", async () => {
  const { old, id, key } = await archived("sia", ["early"]);
  await peer.send(id, "late");
  await reads(old, id, ["early", "late"]);
  await old.signOut();
  assert.equal(await restoreHistory(await device(server, "sia"), key), 2);
});

test("a sign-out that cannot update the archive erases nothing, unless it may discard or the device is revoked", async (t) => {
  const own = await Server.start();
  t.after(() => own.stop());
  const storages = [memoryStorage(), memoryStorage(), memoryStorage(), memoryStorage()] as const;
  const open = async (name: string, at: number): Promise<ChatClient> => {
    const client = await device(own, name, { storage: storages[at] });
    await createRecoveryKey(client);
    await backUpHistory(client);
    const { id } = await createEncryptedGroup(client, "Own");
    await client.send(id, "after the backup");
    return client;
  };
  const clients = await Promise.all([open("sol", 0), open("sue", 1), open("sim", 2), open("rev", 3)]);
  const [refused, offline, closed, revoked] = clients;
  const hasKeys = (): Promise<boolean[]> =>
    Promise.all(storages.map(async (it) => [...(await it.load()).keys()].some((key) => key.startsWith("vault-"))));
  await own.permit({ upload: false });
  const { id } = await createEncryptedGroup(refused, "Notes");
  await eventually(async () => {
    await refused.send(id, "a note");
    return backUpHistory(refused).then(
      () => false,
      () => true,
    );
  }, true);
  const unarchived = { code: ErrorCode.UNARCHIVED, message: /archive cannot be updated .*discard: true/ };
  await assert.rejects(refused.signOut(), unarchived);
  await refused.send(id, "still signed in");
  await closed.close();
  await assert.rejects(closed.signOut(), unarchived);

  const other = await own.user("rev");
  await other.revokeDevice((await other.devices()).find((it) => !it.current)?.id ?? assert.fail());
  await eventually(() => revoked.status, "closed");
  await revoked.signOut();

  await own.kill();
  await eventually(() => offline.status === "online", false);
  await assert.rejects(offline.signOut(), unarchived);
  assert.deepEqual(await hasKeys(), [true, true, true, false]);
  await own.restart();
  await Promise.all([refused, offline, closed].map((it) => it.signOut({ discard: true })));
  assert.deepEqual(await hasKeys(), [false, false, false, false]);
});

test("a client that is closed or offline signs out if its archive is complete", async () => {
  const [first, second] = [memoryStorage(), memoryStorage()];
  const [closed, other] = [
    await archived("cas", ["one"], { storage: first }),
    await archived("cob", ["two"], { storage: second }),
  ];
  for (const { old } of [closed, other]) await old.close();
  const offline = server.client("cob", { storage: second, encryption, token: () => Promise.reject(new Error("none")) });
  await Promise.all([closed.old.signOut(), offline.signOut()]);
  for (const storage of [first, second]) assert.deepEqual([...(await storage.load()).keys()], [DEVICE_KEY]);
});

test("a revoked token is no reason to erase messages that the archive lacks", async () => {
  const { old, id } = await archived("tok", ["early"]);
  await peer.send(id, "late");
  await reads(old, id, ["early", "late"]);
  await server.api("DELETE", "users/tok/tokens");
  await eventually(() => old.status, "closed");
  await assert.rejects(old.signOut(), { code: ErrorCode.UNARCHIVED, message: /token/ });
});

test("a sign-out whose last upload never succeeds fails in time, and a later one loses nothing", async (t) => {
  const { old, id, key } = await archived("sid", ["early"]);
  await peer.send(id, "late");
  await reads(old, id, ["early", "late"]);
  // Only files travel over HTTP, so the session stays up.
  const { mock } = t.mock.method(globalThis, "fetch", () => Promise.reject(new TypeError("fetch failed")));
  await assert.rejects(old.signOut(), { code: ErrorCode.UNARCHIVED, message: /timed out after 15000 ms/ });
  mock.restore();
  await old.send(id, "last");
  await old.signOut();
  assert.equal(await restoreHistory(await device(server, "sid"), key), 3);
});

test("encryption needs a storage", () => {
  assert.throws(() => server.client("sam", { encryption, storage: undefined }), /the option storage is missing/);
});

test("a key is created once, checked, and forgotten by every device when the archive is deleted", async () => {
  const fresh = await device(server, "ada");
  assert.equal(await recoveryStatus(fresh), "off");
  await assert.rejects(restoreHistory(fresh, "0".repeat(64)), { code: ErrorCode.NOT_FOUND });
  const { old, key } = await archived("ada", ["a well kept secret"]);
  assert.match(key, /^[\dA-F]{4}( [\dA-F]{4}){15}$/);
  assert.deepEqual(filesWith(server.dataDirectory, '"operations":[]'), []);
  await assert.rejects(createRecoveryKey(fresh), { code: ErrorCode.CONFLICT });
  await assert.rejects(restoreHistory(fresh, key.slice(1)), /64 hexadecimal digits/);
  await assert.rejects(restoreHistory(fresh, "0".repeat(64)), /key is wrong/);
  assert.deepEqual([await recoveryStatus(old), await recoveryStatus(fresh)], ["on", "needsKey"]);
  await restoreHistory(fresh, key.toLowerCase().replaceAll(" ", "-"));
  assert.equal(await recoveryStatus(fresh), "on");
  await deleteRecovery(fresh);
  assert.deepEqual([await recoveryStatus(old), await listFiles(old)], ["off", []]);
  await createRecoveryKey(fresh);
  assert.equal(await recoveryStatus(old), "needsKey");
  await assert.rejects(backUpHistory(old), { code: ErrorCode.NO_KEYS });
});

test("a device that knows the key returns it again", async () => {
  const { old, key } = await archived("abe", ["one"]);
  assert.equal(await createRecoveryKey(old), key);
});

test("no key is created while the quota is full", async (t) => {
  const small = await Server.start(["--dev", "--set", "media.file_bytes=1Mi", "--set", "media.quota_bytes=1Mi"]);
  const client = await device(small, "amy");
  t.after(() => client.close().then(() => small.stop()));
  await upload(client, new Blob([new Uint8Array(2 ** 20)]), { id: 1n });
  await assert.rejects(createRecoveryKey(client), { code: ErrorCode.QUOTA_EXCEEDED });
  assert.equal(await recoveryStatus(client), "off");
  await deleteFile(client, 1n);
  await createRecoveryKey(client);
  assert.deepEqual(await listFiles(client), []);
});

test("a new key gets a backup by itself, and a failed upload is repeated", async (t) => {
  const { old, id } = await archived("bea", ["one"]);
  await deleteRecovery(old);
  const key = await createRecoveryKey(old);
  await eventually(async () => (await listFiles(old)).map((it) => it.finished), [true]);
  await backUpHistory(old);
  await peer.send(id, "two");
  await reads(old, id, ["one", "two"]);
  const refusing = t.mock.method(globalThis, "fetch", () => Promise.resolve(new Response("", { status: 400 })));
  await assert.rejects(backUpHistory(old), { code: ErrorCode.STORAGE_UNAVAILABLE });
  refusing.mock.restore();
  await backUpHistory(old);
  assert.equal((await listFiles(old)).length, 1);
  const fresh = await device(server, "bea");
  await restoreHistory(fresh, key);
  await reads(fresh, id, ["one", "two"]);
});

test("a backup replaces an index entry that a restore of the cluster has set back", async () => {
  const { old, id, key } = await archived("ben", ["one"]);
  const { name, url } = (await listFiles(old))[0] ?? assert.fail();
  await peer.send(id, "two");
  await reads(old, id, ["one", "two"]);
  await backUpHistory(old);
  await old.setAccountData(0n, name, `${old.accountData(0n, "recovery")} ${url}`);
  await backUpHistory(old);
  assert.equal(await restoreHistory(await device(server, "ben"), key), 2);
  assert.equal((await listFiles(old)).length, 1);
});

test("a backup removes an emptied chunk that a restore of the cluster has brought back", async () => {
  const { old, id, key } = await archived("bex", ["one"]);
  const { name, url } = (await listFiles(old))[0] ?? assert.fail();
  for (const it of (await old.history(id)).items) if (it.kind === "message") await old.delete(it);
  await eventually(() => backUpHistory(old).then(() => listFiles(old)), []);
  await old.setAccountData(0n, name, `${old.accountData(0n, "recovery")} ${url}`);
  await backUpHistory(old);
  assert.equal(await restoreHistory(await device(server, "bex"), key), 0);
});

test("a backup replaces a file that the user has deleted", async () => {
  const { old, key } = await archived("bob", ["one"]);
  for (const { id } of await listFiles(old)) await deleteFile(old, id);
  await backUpHistory(old);
  assert.equal(await restoreHistory(await device(server, "bob"), key), 1);
});

test("an erased user's reactions are not restored", async () => {
  const [old, gone] = [await device(server, "bud"), await device(server, "gone")];
  const { id } = await createEncryptedGroup(peer, "reactions", ["bud", "gone"]);
  const [sent, deleted] = [await peer.send(id, "one"), await peer.send(id, "two")];
  await reads(gone, id, ["one", "two"]);
  await gone.react(sent, "👍");
  await peer.react(sent, "👍");
  await peer.delete(deleted, { forEveryone: true });
  await eventually(async () => (await lines(old, id))[0], "one\t👍:2\t");
  const key = await createRecoveryKey(old);
  await backUpHistory(old);
  const fresh = await device(server, "bud");
  await gone.react(sent, "🎉");
  await gone.send(id, "last");
  await eventually(() => found(fresh, "last"), ["last"]);
  await server.api("POST", "users/gone/erasures", { messages: true });
  await until("it is erased", async () => !texts((await fresh.history(id)).items).includes("last"));
  await restoreHistory(fresh, key);
  assert.equal((await lines(fresh, id))[0], "one\t👍:1\t");
});

test("an erased user's reactions leave a device that has decrypted or restored them, and its archive", async () => {
  const erased = await device(server, "erased");
  const { old, id, key } = await archived("bev", ["before"]);
  await peer.addMembers(id, ["erased"]);
  const sent = await peer.send(id, "one");
  await reads(erased, id, ["one"]);
  await Promise.all([erased.react(sent, "👍"), erased.react(sent, "🎉"), peer.react(sent, "👍")]);
  await eventually(async () => (await lines(old, id))[1], "one\t👍:2,🎉:1\t");
  await backUpHistory(old);
  const fresh = await device(server, "bev");
  await restoreHistory(fresh, key);
  assert.equal((await lines(fresh, id))[1], "one\t👍:2,🎉:1\t");
  await server.api("POST", "users/erased/erasures", { messages: true });
  for (const it of [old, fresh]) await eventually(async () => (await lines(it, id))[1], "one\t👍:1\t");
  assert.deepEqual((await old.reactions(sent)).items, [{ user: peer.id, emoji: "👍" }]);
  await Promise.all([backUpHistory(old), backUpHistory(fresh)]);
  const reactions = (await archivedCopies(old, key)).flatMap((it) => it.reactions ?? []);
  assert.deepEqual(reactions, Array(2).fill(["👍", peer.id]));
});

test("a file that keeps failing holds up no other, and is replaced at the third attempt", async (t) => {
  const { old, key } = await archived("bo", numbered(130, "text ".repeat(200)));
  const [failing, deleted] = await listFiles(old);
  assert.ok(failing && deleted);
  await deleteFile(old, deleted.id);
  const { fetch } = globalThis;
  t.mock.method(globalThis, "fetch", (url: string, init?: RequestInit) =>
    url.endsWith(failing.url.slice(-64)) ? Promise.resolve(new Response("", { status: 503 })) : fetch(url, init),
  );
  await assert.rejects(backUpHistory(old), { code: ErrorCode.STORAGE_UNAVAILABLE, retryable: true });
  assert.equal((await listFiles(old)).length, 2);
  await assert.rejects(restoreHistory(await device(server, "bo"), key), { retryable: true, message: /^[1-9]\d* mess/ });
  await backUpHistory(old);
  assert.equal(await restoreHistory(await device(server, "bo"), key), 130);
});

test("an account at its quota backs up by deleting what the archive no longer needs", async (t) => {
  const small = await Server.start(["--dev", "--set", "media.file_bytes=1Mi", "--set", "media.quota_bytes=1Mi"]);
  t.after(() => small.stop());
  const client = await device(small, "bim");
  const { id } = await createEncryptedGroup(client, "Full");
  const send = async (text: string, expected: string[]): Promise<Sent> => {
    const sent = await client.send(id, text);
    await reads(client, id, expected);
    return sent;
  };
  const first = await send("one", ["one"]);
  const key = await createRecoveryKey(client);
  await backUpHistory(client);
  const { name } = (await listFiles(client))[0] ?? assert.fail();
  await client.delete(first);
  await eventually(() => backUpHistory(client).then(() => listFiles(client)), []);

  // A restore of the cluster has brought the emptied chunk back.
  const { url } = await upload(client, new Blob([new Uint8Array(2 ** 20)]));
  await client.setAccountData(0n, name, `${client.accountData(0n, "recovery")} ${url}`);
  const second = await send("two", ["two"]);
  await send("three", ["two", "three"]);
  await backUpHistory(client);

  const { sizeBytes } = (await listFiles(client))[0] ?? assert.fail();
  await upload(client, new Blob([new Uint8Array(2 ** 20 - sizeBytes)]));
  const fourth = await send("four", ["two", "three", "four"]);
  await assert.rejects(backUpHistory(client), { code: ErrorCode.QUOTA_EXCEEDED });
  assert.equal((await archivedCopies(client, key)).length, 2);
  await Promise.all([client.delete(second), client.delete(fourth)]);
  await eventually(() => backUpHistory(client).then(async () => (await archivedCopies(client, key)).length), 1);
});

test("expired messages leave the archive", async (t) => {
  const token = join(temporaryDirectory(), "token");
  writeFileSync(token, "the admin token of this test");
  const settings = ["cluster.shards=1", "shards.flush_bytes=65536", `admin.token_file=${token}`];
  const small = await Server.start(["--dev", ...settings.map((it) => `--set=${it}`)]);
  t.after(() => small.stop());
  const client = await device(small, "bix");
  const [silent, active] = [await createEncryptedGroup(client, "Silent"), await createEncryptedGroup(client, "Active")];
  for (const { id } of [silent, active]) await client.send(id, "expires");
  const key = await createRecoveryKey(client);
  await eventually(() => backUpHistory(client).then(async () => (await archivedCopies(client, key)).length), 2);
  for (let sent = 0; sent < 50; sent++) await client.send("filler", randomBytes(24_000).toString("base64"));
  const admin = ["--admin", small.adminAddress, "--admin-token-file", token];
  await chatctl(small)("operator", ...admin, "cluster", "retention", "--size=256Ki", "--yes");
  await Promise.all([reads(client, silent.id, []), reads(client, active.id, [])]);
  const { id } = await client.send(active.id, "stays");
  await reads(client, active.id, ["stays"]);
  await backUpHistory(client);
  assert.deepEqual(
    (await archivedCopies(client, key)).map(({ event }) => event.msgId),
    [id],
  );
});

for (const age of ["recent", "old"]) {
  test(`${age} messages are restored into open views, with the edits and reactions from before and after`, async () => {
    const { old, id, key, sent } = await archived(age, ["text one", "text two"]);
    await peer.react(sent(0), "👍");
    await peer.react(sent(0), "👎");
    const reply = await peer.send(id, "text reply", { thread: sent(1).id });
    await peer.pin(sent(1));
    await reads(old, id, ["text one", "text two", "text reply"]);
    await backUpHistory(old);
    const storage = memoryStorage();
    await (await device(server, age, { storage })).close();
    // A new device stores nothing about the messages that are more than a minute older than itself.
    const store = new Store(storage);
    if (age === "old") await store.put("identity", { ...(await store.get<object>("identity")), since: reply.id });
    const fresh = await device(server, age, { storage });
    await peer.edit(sent(0), "text edited");
    await peer.react(sent(0), "👎", { remove: true });
    await fresh.react(sent(0), "👍");
    const [timeline, thread, pins, list] = [
      fresh.timeline(id),
      fresh.thread(sent(1)),
      fresh.pins(id),
      fresh.conversations(),
    ];
    await until("the views are loaded", () => [timeline, thread, pins, list].every((view) => view.loaded));

    assert.equal(await restoreHistory(fresh, key), 3);
    const expected = ["text edited", "text two", "text reply"];
    await eventually(() => texts(timeline.entries), expected);
    await eventually(() => [pins.items[0]?.message.text, ...texts(thread.entries)], expected.slice(1));
    assert.deepEqual(await found(fresh, "text"), expected);
    await peer.edit(sent(1), "later");
    await peer.react(sent(1), "🎉");
    await eventually(() => [thread.root?.text, thread.root?.reactions.length], ["later", 1]);
    assert.equal(await restoreHistory(fresh, key), 0);
    assert.deepEqual(await lines(fresh, id), ["text edited\t👍:2\t", "later\t🎉:1\t", "text reply\t\t"]);
  });
}

test("what was deleted, hidden or erased after the backup stays gone", async () => {
  const { old, id, key, sent } = await archived("cat", ["text kept", "text deleted", "text hidden"]);
  const eve = await device(server, "eve");
  const groups = [
    await createEncryptedGroup(eve, "erased", ["cat"]),
    await createEncryptedGroup(peer, "deleted", ["cat"]),
  ] as const;
  await Promise.all([eve.send(groups[0].id, "text erased"), peer.send(groups[1].id, "text of a group")]);
  await eventually(async () => (await found(old, "text")).length, 5);
  await backUpHistory(old);
  await peer.delete(sent(1), { forEveryone: true });
  await old.delete(sent(2));
  await server.api("POST", "users/eve/erasures", { messages: true });
  await server.api("DELETE", `groups/${groups[1].id}`);
  await Promise.all([reads(old, id, ["text kept", ""]), reads(old, groups[0].id, [""]), reads(old, groups[1].id, [])]);
  const fresh = await device(server, "cat");
  assert.equal(await restoreHistory(fresh, key), 1);
  assert.deepEqual(await found(fresh, "text"), ["text kept"]);
  await old.delete(sent(0));
  await reads(old, id, [""]);
  await backUpHistory(old);
  assert.deepEqual(await listFiles(old), []);
});

test("only changed and unlisted chunks are uploaded, and a bad chunk does not stop the others", async () => {
  const { old, key, sent } = await archived("dan", numbered(230, "text ".repeat(200)));
  for (const name of numbered(210)) await old.setAccountData(0n, name, "1");
  const before = await listFiles(old);
  assert.deepEqual(
    before.map(({ sizeBytes }) => sizeBytes < 129_000),
    [true, true, true],
  );
  await peer.edit(sent(0), "text edited");
  await eventually(() => found(old, "edited"), ["text edited"]);
  await backUpHistory(old);
  const kept = (await listFiles(old)).map(({ id }) => before.some((it) => it.id === id));
  assert.deepEqual(kept, [true, true, false]);
  await old.setAccountData(0n, before[1]?.name ?? "", "");
  await backUpHistory(old);
  const second = await device(server, "dan");
  assert.equal(await restoreHistory(second, key), 230);
  await second.close();

  // The chunk with the oldest messages was uploaded last, and stays intact.
  const [missing, damaged, ...others] = (await listFiles(old)).filter(({ name }) => name !== before[2]?.name);
  assert.ok(missing && damaged && others.length === 0);
  await deleteFile(old, missing.id);
  const { url } = await upload(old, new Blob(["damaged ".repeat(10)]));
  await old.setAccountData(0n, damaged.name, `${old.accountData(0n, "recovery")} ${url}`);
  const fresh = await device(server, "dan");
  await assert.rejects(restoreHistory(fresh, key), { code: ErrorCode.UNDECRYPTABLE, message: /^\d\d messages were/ });
  assert.deepEqual(await found(fresh, "edited"), ["text edited"]);
});

test("a crash between an upload and its index entry leaves no file behind", async () => {
  const [storage, tap] = [memoryStorage(), wiretap()];
  const { old, id } = await archived("fay", ["one"], { storage, WebSocket: tap.WebSocket });
  await peer.send(id, "two");
  await reads(old, id, ["one", "two"]);
  tap.tamper = (body) => void (body.case === "mediaUpload" && body.value.file?.finished && old.close());
  await assert.rejects(backUpHistory(old), { code: ErrorCode.CLOSED });
  await old.close();
  const again = await device(server, "fay", { storage });
  assert.equal((await listFiles(again)).length, 2);
  await backUpHistory(again);
  assert.equal((await listFiles(again)).length, 1);
});

test("a revoked device's part is deleted once another device has archived its messages", async () => {
  const { old, key } = await archived("gil", ["one"]);
  const fresh = await device(server, "gil");
  await restoreHistory(fresh, key);
  await backUpHistory(fresh);
  assert.equal((await listFiles(fresh)).length, 2);
  await old.signOut();
  await backUpHistory(fresh);
  assert.equal((await listFiles(fresh)).length, 1);
  assert.equal(await restoreHistory(await device(server, "gil"), key), 1);
});

test("a restore outlasts the request timeout and the leading tab, and updates the other tabs", async (t) => {
  const { id, key } = await archived("hal", ["one"]);
  const held: Record<string, Mutex> = {};
  const request = (name: string, _: unknown, work: () => Promise<void>): Promise<void> =>
    (held[name] ??= new Mutex()).run(work);
  Object.defineProperty(globalThis, "navigator", { value: { locks: { request } }, configurable: true });
  const storage = { ...memoryStorage(), sharedName: "hal" };
  const tab = (requestTimeoutMs?: number): Promise<ChatClient> => device(server, "hal", { storage, requestTimeoutMs });
  const [leader, watcher, caller] = [await tab(), await tab(), await tab(3_000)];
  const list = watcher.conversations();
  await reads(watcher, id, [LOCKED]);
  const { fetch } = globalThis;
  t.mock.method(globalThis, "fetch", async (...values: Parameters<typeof fetch>) => {
    await Promise.all([leader.close(), setTimeout(1_600)]);
    return fetch(...values);
  });
  const timeline = watcher.timeline(id);
  assert.equal(await restoreHistory(caller, key), 1);
  await eventually(() => texts(timeline.entries), ["one"]);
  await until(
    "the list has no locked message",
    () => (list.items[0]?.last as Partial<Message>).content?.type !== "encrypted",
  );
});

async function rust(directory: string, ...words: string[]): Promise<string[]> {
  const program = join(dirname(CHATD), "examples/recovery");
  const { stdout } = await promisify(execFile)(program, [server.address, directory, ...words], {
    timeout: PATIENCE_MS,
  });
  return stdout.split("\n").filter((line) => line);
}

const SAMPLE = ["edited\t👍:1\t", "caption\t\tthe file"];

async function sendSample(user: string): Promise<bigint> {
  const { id } = await createEncryptedGroup(peer, "sample", [user]);
  const first = await peer.send(id, "first");
  await peer.edit(first, "edited");
  await peer.react(first, "👍");
  await peer.send(id, { ...(await uploadEncrypted(peer, new Blob(["the file"]))), caption: "caption" });
  return id;
}

test("Rust restores the SDK's archive", async () => {
  const old = await device(server, "ira");
  const id = await sendSample("ira");
  await eventually(() => lines(old, id), SAMPLE);
  const key = await createRecoveryKey(old);
  await backUpHistory(old);
  assert.deepEqual(await rust(temporaryDirectory(), "ira", key), SAMPLE);
});

test("the SDK restores Rust's archive", async () => {
  const directory = temporaryDirectory();
  await rust(directory, "jo");
  const id = await sendSample("jo");
  await eventually(() => rust(directory, "jo"), SAMPLE);
  const key = (await rust(directory, "jo", "create")).at(-1) ?? "";
  const fresh = await device(server, "jo");
  assert.equal(await restoreHistory(fresh, key), 2);
  assert.deepEqual(await lines(fresh, id), SAMPLE);
});
