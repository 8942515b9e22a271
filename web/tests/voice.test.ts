/** Push-to-talk: the SDK's floor and listener, and the jitter buffer. */

import assert from "node:assert/strict";
import { execFile, type PromiseWithChild } from "node:child_process";
import { readFileSync, writeFileSync } from "node:fs";
import { dirname, join } from "node:path";
import { after, test } from "node:test";
import { promisify } from "node:util";
import { createEncryptedGroup, downloadEncrypted } from "../sdk/e2ee.js";
import { ErrorCode } from "../sdk/node.js";
import { FloorBusyError, listen, requestFloor, toOggOpus } from "../sdk/voice.js";
import { JitterBuffer } from "../sdk/voice/jitter-buffer.js";
import { device } from "./support/encrypted.js";
import { record } from "./support/listener.js";
import { CHATD, Server, temporaryDirectory } from "./support/server.js";
import { collect, eventually, PATIENCE_MS, until } from "./support/waiting.js";

const server = await Server.start();
after(() => server.stop());

test("the jitter buffer reorders, leaves a gap for a loss, and waits longer after an underrun", () => {
  const buffer = new JitterBuffer();
  const arrive = (seq: number, nowMs: number): number[][] => {
    buffer.add(seq, Uint8Array.of(seq), nowMs);
    return buffer.take(nowMs).map(({ data, atMs }) => [data[0] ?? -1, atMs]);
  };
  assert.deepEqual(arrive(0, 0), [[0, 100]]);
  assert.deepEqual(arrive(2, 40), []);
  assert.deepEqual(arrive(1, 50).flat(), [1, 120, 2, 140]);
  assert.deepEqual(arrive(4, 80), []);
  assert.deepEqual(arrive(5, 145).flat(), [4, 180, 5, 200]);
  assert.deepEqual(arrive(3, 150), []);
  assert.deepEqual(arrive(6, 1_000), [[6, 1_140]]);
});

test("the SDK grants one floor, listens again after a restart, and stops for a removed member", async () => {
  const [ann, ben, eve] = await Promise.all([server.user("ann"), server.user("ben"), server.user("eve")]);
  const { id } = await ann.createGroup("crew", ["ben"]);
  await assert.rejects(listen(eve, id), { code: ErrorCode.NOT_MEMBER });
  const heard = record(await listen(ben, id));
  const floor = await requestFloor(ann, id);
  await assert.rejects(
    requestFloor(ben, id),
    (error) => error instanceof FloorBusyError && error.speaker.id === ann.id,
  );
  floor.send(Buffer.from("first"));
  await eventually(() => heard.packets.map(String), ["first"]);
  await server.kill();
  assert.equal(await floor.ended, "lost");
  assert.equal(floor.send(Buffer.from("late")), false);
  await server.restart();
  await Promise.all([ann.ready(), ben.ready()]);
  // This answer follows that of the renewed listening.
  await ben.group(id);
  await (await requestFloor(ann, id)).release();
  await ann.removeMembers(id, [ben.id]);
  await eventually(() => heard.events, ["ann", "lost", "ann", "released", `closed ${ErrorCode.NOT_MEMBER}`]);
});

test("chatctl and the SDK hear each other in an encrypted group", async () => {
  const cwd = temporaryDirectory();
  const flags = ["--server", `ws://${server.address}`, "--state", cwd, "--as", "rusty", "e2ee"];
  const run = promisify(execFile);
  const rust = (...words: string[]): PromiseWithChild<unknown> =>
    run(join(dirname(CHATD), "chatctl"), [...flags, ...words], { cwd, timeout: PATIENCE_MS });
  await rust("init");
  const tess = await device(server, "tess");
  const { id } = await createEncryptedGroup(tess, "secret", ["rusty"]);
  const [heard, messages] = [record(await listen(tess, id)), collect(tess, "message")];
  const frames = collect(tess, "voiceFrame");
  const packets = Array.from({ length: 15 }, (_, at) => Buffer.from(`\xf8 said in secret ${at}.`, "latin1"));
  const isSent = (packet: Buffer): boolean => packets.some((it) => it.equals(packet));

  writeFileSync(join(cwd, "said.opus"), Buffer.from(await toOggOpus(packets).arrayBuffer()));
  await rust("voice", "talk", String(id), "said.opus");
  await eventually(() => heard.events, ["rusty", "released"]);
  assert.ok(heard.packets.length > 0 && heard.packets.every(isSent));
  assert.ok(frames.every((frame) => frame.case !== "voice" || !Buffer.from(frame.value.data).includes("secret")));
  const { content } = await until("the voice message arrives", () => messages[0]);
  assert.ok(content.type === "media");
  assert.ok(Buffer.from(await (await downloadEncrypted(tess, content)).arrayBuffer()).includes(Buffer.concat(packets)));

  const listening = rust("voice", "listen", String(id), "heard.opus");
  let remarks = "";
  listening.child.stderr?.on("data", (text) => (remarks += String(text)));
  await until("chatctl listens", () => remarks.includes("(listening)"));
  const floor = await requestFloor(tess, id);
  for (const packet of packets) floor.send(packet);
  await floor.release();
  await listening;
  assert.ok(readFileSync(join(cwd, "heard.opus")).includes("said in secret"));
});
