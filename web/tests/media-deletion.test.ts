/** Deleting or editing a message deletes the files that it named, in the SDK and in chatctl. */

import assert from "node:assert/strict";
import { once } from "node:events";
import { readdirSync, writeFileSync } from "node:fs";
import type { AddressInfo } from "node:net";
import { join } from "node:path";
import { after, test } from "node:test";
import NodeSocket, { WebSocketServer } from "ws";
import { createEncryptedGroup, downloadEncrypted, uploadEncrypted } from "../sdk/e2ee.js";
import { decode, encode } from "../sdk/frames.js";
import { deleteFile, listFiles, mediaUrl, sendFiles, upload } from "../sdk/media.js";
import { ErrorCode, memoryStorage, type ChatClient, type MediaContent } from "../sdk/node.js";
import { sendVoiceMessage, type Recording } from "../sdk/voice.js";
import { chatctl } from "./support/chatctl.js";
import { device } from "./support/encrypted.js";
import { Server, temporaryDirectory } from "./support/server.js";
import { collect, eventually, until } from "./support/waiting.js";

const server = await Server.start();
after(() => server.stop());
const forEveryone = true;

async function fileCount(client: ChatClient): Promise<number> {
  return (await listFiles(client)).length;
}

test("the SDK deletes a message's file and thumbnail, unless they are kept or the operation fails", async () => {
  const [ann] = await Promise.all([device(server, "ann"), device(server, "ben")]);
  const places = [
    ["ben", upload],
    [(await ann.createGroup("Channel", ["ben"], { channel: true })).id, upload],
    [(await createEncryptedGroup(ann, "Secret", ["ben"])).id, uploadEncrypted],
  ] as const;
  for (const [to, store] of places) {
    const file = (): Promise<MediaContent> => store(ann, new Blob(["bytes"]));
    const picture = { ...(await file()), thumbnailUrl: (await file()).url };
    await ann.delete(await ann.send(to, picture), { forEveryone, keepFiles: true });
    await ann.delete(await ann.send(to, await file()), { forEveryone });
    await ann.edit(await ann.send(to, picture), "kept", [], { keepFiles: true });
    const sent = await ann.send(to, picture);
    await ann.edit(sent, { ...picture, caption: "the same file" });
    await assert.rejects(ann.edit(sent, ""), { code: ErrorCode.EMPTY_CONTENT });
    assert.equal(await fileCount(ann), 2);
    await ann.edit(await ann.send(to, await file()), "only text");
    await ann.delete(sent, { forEveryone });
    assert.equal(await fileCount(ann), 0);
  }
});

test("an encrypted thumbnail has no plain address, and is decrypted without a size", async () => {
  const client = await device(server, "thumb");
  const { url } = await uploadEncrypted(client, new Blob(["small"]));
  assert.equal(mediaUrl(client, url), undefined);
  assert.equal(await (await downloadEncrypted(client, { type: "media", url })).text(), "small");
});

test("a deletion right after an edit deletes the new file, and not the one that the edit has kept", async () => {
  const [kim] = await Promise.all([device(server, "kim"), device(server, "lee")]);
  const places = [
    [(await kim.createGroup("Plain", ["lee"])).id, upload],
    [(await createEncryptedGroup(kim, "Secret", ["lee"])).id, uploadEncrypted],
  ] as const;
  const kept: string[] = [];
  for (const [to, store] of places) {
    const [first, second] = [await store(kim, new Blob(["1"])), await store(kim, new Blob(["2"]))];
    kept.push(first.url.split("#")[0] ?? "");
    const sent = await kim.send(to, first);
    await Promise.all([kim.edit(sent, second, [], { keepFiles: true }), kim.delete(sent, { forEveryone })]);
  }
  assert.deepEqual((await listFiles(kim)).map(({ url }) => url).sort(), kept.sort());
});

test("a device at its rate limit finishes a deletion with its file", async (t) => {
  const strict = await Server.start(["--dev", "--set", "limits.sends_per_second=10", "--set", "limits.sends_burst=10"]);
  t.after(() => strict.stop());
  const una = await strict.user("una");
  const sent = await una.send("vic", await upload(una, new Blob(["1"])));
  let isDeleted = false;
  void una.delete(sent, { forEveryone }).then(() => (isDeleted = true));
  await until("the deletion has ended", () => isDeleted);
  assert.equal(await fileCount(una), 0);
});

test("a repeated deletion leaves the file that the first one has kept", async () => {
  const [max] = await Promise.all([device(server, "max"), device(server, "ned")]);
  const sent = await max.send("ned", "text");
  await max.edit(sent, await upload(max, new Blob(["1"])));
  await max.delete(sent, { forEveryone, keepFiles: true });
  await until("the deletion", async () =>
    (await max.history(sent.conversation)).items.some((it) => it.kind === "message" && it.deleted),
  );
  await max.delete(sent, { forEveryone });
  assert.equal(await fileCount(max), 1);
});

test("only the author's deletion for everyone deletes a file, and only the one that the message names", async () => {
  const [cat, dan] = await Promise.all([server.user("cat"), server.user("dan")]);
  const { id } = await cat.createGroup("Moderated", ["dan"]);
  const [cats, dans] = [await upload(cat, new Blob(["a"]), { id: 5n }), await upload(dan, new Blob(["b"]), { id: 5n })];
  await cat.delete(await cat.send(id, cats));
  for (const media of [cats, dans]) await cat.delete(await dan.send(id, media), { forEveryone });
  await dan.delete(await dan.send(id, cats), { forEveryone });
  assert.deepEqual([await fileCount(cat), await fileCount(dan)], [1, 1]);
  const outdated = await cat.send(id, cats);
  await deleteFile(cat, 5n);
  await upload(cat, new Blob(["a"]), { id: 5n });
  await cat.delete(outdated, { forEveryone });
  assert.deepEqual([await fileCount(cat), await fileCount(dan)], [1, 1]);
});

test("a file is deleted after a restart, even if its message was deleted before the crash", async () => {
  const disk = memoryStorage();
  const eve = await server.user("eve", { storage: disk });
  const laptop = await server.user("eve");
  const [first, second] = [await upload(eve, new Blob(["1"])), await upload(eve, new Blob(["2"]))];
  const messages = [await eve.send("fay", first), await eve.send("fay", second)] as const;
  await eve.close();
  // The process stops for good once it has stored the files of the first message.
  let hasStopped = false;
  const put = (key: string, value: string): Promise<void> =>
    disk.put(key, value).then(() => {
      hasStopped ||= value.includes('"files":["');
      return value.includes('"files":["') ? new Promise<void>(() => undefined) : undefined;
    });
  const crashing = server.client("eve", { storage: { ...disk, put } });
  for (const message of messages) crashing.delete(message, { forEveryone }).catch(() => undefined);
  await until("the files are stored", () => hasStopped);
  await crashing.close();
  await laptop.delete(messages[0], { forEveryone, keepFiles: true });
  assert.equal(await fileCount(laptop), 2);
  server.client("eve", { storage: disk });
  await eventually(() => fileCount(laptop), 0);
});

test("chatctl gives each message its own file, and deletes it with the message", async () => {
  const [run, gus] = [chatctl(server), await server.user("gus")];
  const path = join(temporaryDirectory(), "notes.txt");
  writeFileSync(path, "notes");
  const [{ group }] = await run("gus", "e2ee", "create", "Notes");
  const ways = [
    { with: "hal", send: ["media", "send", "hal", path], edit: ["edit"] },
    { with: group, send: ["e2ee", "send", group, "--attach", path], edit: ["e2ee", "edit"] },
  ];
  for (const way of ways) {
    const sent = async (): Promise<string[]> => [way.with, (await run("gus", ...way.send))[0].msgId];
    const before = await fileCount(gus);
    await run("gus", "delete", ...(await sent()), "--everyone", "--keep-files");
    await run("gus", ...way.edit, ...(await sent()), "kept", "--keep-files");
    const [deleted, edited] = [await sent(), await sent()];
    assert.equal(await fileCount(gus), before + 4);
    await run("gus", "delete", ...deleted, "--everyone");
    assert.equal(await fileCount(gus), before + 3);
    await run("gus", ...way.edit, ...edited, "only text");
    assert.equal(await fileCount(gus), before + 2);
  }
});

test("an edit and a deletion succeed although the server refuses to delete their files", async (t) => {
  const proxy = new WebSocketServer({ host: "127.0.0.1", port: 0 });
  t.after(() => (proxy.clients.forEach((it) => it.terminate()), proxy.close()));
  proxy.on("connection", (client, { url }) => {
    const node = new NodeSocket(`ws://${server.address}${url}`, client.protocol);
    const opened = once(node, "open");
    node.on("message", (data: Buffer) => client.send(data));
    client.on("close", () => node.close());
    client.on("message", (data: Buffer) => {
      const { req, body } = decode(data);
      if (body.case !== "mediaDelete") void opened.then(() => node.send(data));
      else client.send(encode({ case: "error", value: { code: ErrorCode.NOT_ALLOWED, message: "refused" } }, req));
    });
  });
  await once(proxy, "listening");
  const address = `127.0.0.1:${(proxy.address() as AddressInfo).port}`;
  const [oda, proxied] = [await server.user("oda"), await device(server, "oda", { url: `http://${address}` })];
  const sent = async (): ReturnType<ChatClient["send"]> => oda.send("pat", await upload(oda, new Blob(["stays"])));
  const errors = collect(proxied, "error");
  await proxied.edit(await sent(), "text");
  await proxied.delete(await sent(), { forEveryone });
  assert.equal(errors.filter(({ message }) => message.includes("its files were not deleted")).length, 2);
  const run = chatctl({ address });
  await run("oda", "edit", "pat", (await sent()).id, "text");
  await run("oda", "delete", "pat", (await sent()).id, "--everyone");
  assert.equal(await fileCount(oda), 4);
  await proxied.close();
});

test("a refused message leaves no upload behind", async () => {
  const [run, quy] = [chatctl(server), await server.user("quy")];
  const path = join(temporaryDirectory(), "notes.txt");
  writeFileSync(path, "notes");
  const [{ group }] = await run("quy", "e2ee", "create", "Notes");
  const tooLong = "x".repeat(70_000);
  await assert.rejects(run("quy", "media", "send", "rae", path, "--caption", tooLong), /CONTENT_TOO_LARGE/);
  await assert.rejects(run("quy", "e2ee", "send", group, "--attach", path, tooLong), /CONTENT_TOO_LARGE/);
  const recording = { file: new Blob(["audio"]), durationMs: 20 } as Recording;
  await assert.rejects(sendVoiceMessage(quy, 12_345n, recording), { code: ErrorCode.NOT_FOUND });
  assert.equal(await fileCount(quy), 0);
});

test("the file of an encrypted message leaves the store when the backend deletes its group", async (t) => {
  // The sweep runs as often as uploads time out.
  const quick = await Server.start(["--dev", "--set=media.upload_timeout_s=2"]);
  t.after(() => quick.stop());
  const sam = await device(quick, "sam");
  const [doomed, other] = [await createEncryptedGroup(sam, "Doomed", []), await createEncryptedGroup(sam, "Other", [])];
  await sendFiles(sam, other.id, [new Blob(["stays"])]);
  const stored = (): string[] =>
    readdirSync(join(quick.dataDirectory, "media"), { recursive: true, withFileTypes: true })
      .filter((it) => it.isFile())
      .map(({ name }) => name)
      .sort();
  const [kept, files] = [await listFiles(sam), stored()];
  await sendFiles(sam, doomed.id, [new Blob(["goes"])]);
  assert.ok(stored().length > files.length);
  await quick.api("DELETE", `groups/${doomed.id}`);
  await eventually(() => listFiles(sam), kept);
  await eventually(stored, files);
});
