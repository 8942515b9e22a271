/** The two MLS libraries work together: `chatctl` (mls-rs) and the SDK (ts-mls) share groups through a real node. */

import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { readFileSync, writeFileSync } from "node:fs";
import { dirname, join } from "node:path";
import { after, test } from "node:test";
import { promisify } from "node:util";
import { createEncryptedGroup, downloadEncrypted, encryptionStatus, uploadEncrypted } from "../sdk/e2ee.js";
import { openEncryptedDirect, resetEncryption } from "../sdk/e2ee.js";
import { ErrorCode, type ChatClient, type Message } from "../sdk/node.js";
import { device, reads } from "./support/encrypted.js";
import { CHATD, Server, temporaryDirectory } from "./support/server.js";
import { eventually, PATIENCE_MS, until } from "./support/waiting.js";

const CHATCTL = join(dirname(CHATD), "chatctl");

const server = await Server.start();
after(() => server.stop());
const directory = temporaryDirectory();

interface Printed {
  group: string;
  msgId: string;
  conversation: string;
  safetyNumber: string;
  event: { message?: { content: { text?: string } }; reactions?: { emoji: string }[] };
  problem: string | null;
}

/** Runs `chatctl e2ee` as a user, and resolves with the JSON value of each line. */
async function rust(user: string, ...words: (string | bigint)[]): Promise<[Printed, ...Printed[]]> {
  const flags = ["--server", `ws://${server.address}`, "--state", directory, "--as", user, "--output", "json"];
  const { stdout } = await promisify(execFile)(CHATCTL, [...flags, "e2ee", ...words.map(String)], {
    timeout: PATIENCE_MS,
  });
  return JSON.parse(`[${stdout.trim().split("\n").join()}]`) as [Printed];
}

async function rustReads(user: string, group: bigint, expected: readonly string[]): Promise<void> {
  const texts = async (): Promise<string[]> =>
    (await rust(user, "history", group)).flatMap(({ event, problem }) => problem ?? event.message?.content.text ?? []);
  await eventually(texts, expected);
}

async function agree(client: ChatClient, user: string, group: bigint): Promise<void> {
  await until("both have the same safety number", async () => {
    const [{ safetyNumber }] = await rust(user, "devices", group);
    return safetyNumber && safetyNumber === (await encryptionStatus(client, group)).safetyNumber;
  });
}

test("Rust adds and removes TypeScript", async () => {
  const [tom, tia] = [await device(server, "tom"), await device(server, "tia")];
  const group = BigInt((await rust("rob", "create", "made-in-rust", "tom"))[0].group);
  await rust("rob", "send", group, "from Rust");
  await tom.send(group, "from TypeScript");
  await rust("rob", "add", group, "tia");
  await rust("rob", "update-keys", group);
  await agree(tia, "rob", group);
  await rust("rob", "remove", group, "tom");
  await rust("rob", "send", group, "without Tom");
  await reads(tia, group, ["without Tom"]);
  await eventually(async () => (await encryptionStatus(tom, group)).hasKeys, false);
  await reads(tom, group, ["from Rust", "from TypeScript"]);
  await rust("rob", "reset", group);
  await tia.send(group, "after the reset");
  await rustReads("rob", group, ["from Rust", "from TypeScript", "without Tom", "after the reset"]);
});

test("TypeScript adds and removes Rust", async () => {
  const [ted] = await Promise.all([device(server, "ted"), rust("ria", "init"), rust("ray", "init")]);
  const { id } = await createEncryptedGroup(ted, "made-in-typescript", ["ria"]);
  await ted.send(id, "from TypeScript");
  await rust("ria", "send", id, "from Rust");
  await ted.addMembers(id, ["ray"]);
  await agree(ted, "ray", id);
  await ted.removeMembers(id, [(await ted.profiles(["ria"]))[0]?.id ?? 0n]);
  await ted.send(id, "without Ria");
  await rustReads("ray", id, ["without Ria"]);
  await rustReads("ria", id, ["from TypeScript", "from Rust"]);
  await resetEncryption(ted, id);
  await rust("ray", "send", id, "after the reset");
  await reads(ted, id, ["from TypeScript", "from Rust", "without Ria", "after the reset"]);
});

test("both find the same one-to-one conversation, and read each other's edits, reactions and files", async () => {
  const tess = await device(server, "tess");
  const [first] = await rust("rex", "send", "tess", "typo");
  const { id } = await openEncryptedDirect(tess, "rex");
  assert.equal(id, BigInt(first.conversation));
  const timeline = tess.timeline(id);
  const second = await tess.send(id, "tpyo");
  await tess.edit(second, "edited in TypeScript");
  await tess.react({ conversation: id, id: BigInt(first.msgId) }, "🎉");
  const media = await uploadEncrypted(tess, new File(["<b>a page</b>"], "page.html", { type: "text/html" }));
  const file = await tess.send(id, media);
  await rust("rex", "edit", id, first.msgId, "edited in Rust");
  await rust("rex", "react", id, second.id, "👍");
  await rust("rex", "download", id, file.id, join(directory, "saved"));
  assert.equal(readFileSync(join(directory, "saved"), "utf8"), "<b>a page</b>");
  const shown = (await rust("rex", "history", id)).filter(({ event }) => event.message?.content.text);
  const expected = [
    ["edited in Rust", "🎉"],
    ["edited in TypeScript", "👍"],
  ];
  assert.deepEqual(
    shown.map(({ event }) => [event.message?.content.text, event.reactions?.[0]?.emoji]),
    expected,
  );

  writeFileSync(join(directory, "notes.txt"), "a file from Rust");
  await rust("rex", "send", id, "--attach", join(directory, "notes.txt"), "the notes");
  const messages = (): Message[] => timeline.entries.filter((it) => it.kind === "message");
  const { content } = await until("the file arrives", () => messages().find(({ text }) => text === "the notes"));
  assert.deepEqual(
    messages()
      .slice(0, 2)
      .map(({ text, reactions }) => [text, reactions[0]?.emoji]),
    expected,
  );
  assert.ok(content.type === "media" && content.name === "notes.txt");
  assert.equal(await (await downloadEncrypted(tess, content)).text(), "a file from Rust");
  assert.equal((await downloadEncrypted(tess, media)).type, "application/octet-stream");
  const wrongKey = media.url.replace(/=[\w-]{22}/, `=${"A".repeat(22)}`);
  await assert.rejects(downloadEncrypted(tess, { ...media, url: wrongKey }), { code: ErrorCode.UNDECRYPTABLE });
});
