/** Deleting or editing a message deletes the files that it named, in the SDK and in chatctl. */

import assert from "node:assert/strict";
import { readdirSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { after, test } from "node:test";
import { createEncryptedGroup, downloadEncrypted, uploadEncrypted } from "../sdk/e2ee.js";
import { listFiles, mediaUrl, sendFiles, upload } from "../sdk/media.js";
import { ErrorCode, type ChatClient, type MediaContent } from "../sdk/node.js";
import { sendVoiceMessage, type Recording } from "../sdk/voice.js";
import { chatctl } from "./support/chatctl.js";
import { device } from "./support/encrypted.js";
import { Server, temporaryDirectory } from "./support/server.js";
import { eventually } from "./support/waiting.js";

const server = await Server.start();
after(() => server.stop());
const forEveryone = true;

async function fileCount(client: ChatClient): Promise<number> {
  return (await listFiles(client)).length;
}

test("a file ends with the last message that names it, plain or encrypted", async () => {
  const [ann] = await Promise.all([device(server, "ann"), device(server, "ben")]);
  const places = [
    ["ben", upload],
    [(await ann.createGroup("Channel", ["ben"], { channel: true })).id, upload],
    [(await createEncryptedGroup(ann, "Secret", ["ben"])).id, uploadEncrypted],
  ] as const;
  for (const [to, store] of places) {
    const file = (): Promise<MediaContent> => store(ann, new Blob(["bytes"]));
    const picture = { ...(await file()), thumbnailUrl: (await file()).url };
    const [first, second] = [await ann.send(to, picture), await ann.send(to, picture)];
    await ann.delete(first, { forEveryone });
    await ann.edit(second, { ...picture, caption: "the same file" });
    await ann.delete(await ann.send(to, await file()), { forEveryone });
    await ann.edit(await ann.send(to, await file()), "only text");
    await eventually(() => fileCount(ann), 2);
    await ann.delete(second, { forEveryone });
    await eventually(() => fileCount(ann), 0);
  }
});

test("an encrypted thumbnail has no plain address, and is decrypted without a size", async () => {
  const client = await device(server, "thumb");
  const { url } = await uploadEncrypted(client, new Blob(["small"]));
  assert.equal(mediaUrl(client, url), undefined);
  assert.equal(await (await downloadEncrypted(client, { type: "media", url })).text(), "small");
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
    const [deleted, edited] = [await sent(), await sent()];
    assert.equal(await fileCount(gus), 2);
    await run("gus", "delete", ...deleted, "--everyone");
    await eventually(() => fileCount(gus), 1);
    await run("gus", ...way.edit, ...edited, "only text");
    await eventually(() => fileCount(gus), 0);
  }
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
