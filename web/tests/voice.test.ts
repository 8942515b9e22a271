/** Push-to-talk: the SDK's floor and listener, the jitter buffer, and the web chat with a fake microphone. */

import assert from "node:assert/strict";
import { execFile, type PromiseWithChild } from "node:child_process";
import { readFileSync, writeFileSync } from "node:fs";
import { dirname, join } from "node:path";
import { after, afterEach, test } from "node:test";
import { promisify } from "node:util";
import type { Page } from "playwright-core";
import { createEncryptedGroup, downloadEncrypted } from "../sdk/e2ee.js";
import { download } from "../sdk/media.js";
import { ErrorCode } from "../sdk/node.js";
import { FloorBusyError, listen, requestFloor, toOggOpus, type Listener } from "../sdk/voice.js";
import { JitterBuffer } from "../sdk/voice/jitter-buffer.js";
import { Browsers, button, withoutChromium } from "./support/browser.js";
import { device } from "./support/encrypted.js";
import { followsMelody, melodyFile, notesOf } from "./support/melody.js";
import { CHATD, Server, temporaryDirectory } from "./support/server.js";
import { collect, eventually, PATIENCE_MS, until } from "./support/waiting.js";

const microphone = join(temporaryDirectory(), "microphone.wav");
writeFileSync(microphone, melodyFile());
const server = await Server.start();
const browsers = new Browsers([
  "--use-fake-device-for-media-stream",
  "--use-fake-ui-for-media-stream",
  `--use-file-for-fake-audio-capture=${microphone}`,
]);
afterEach(() => browsers.closeTabs());
after(() => Promise.all([browsers.close(), server.stop()]));

/** The starts and ends that a listener reports, and its packets. */
function record(listener: Listener): { events: string[]; packets: Buffer[] } {
  const [events, packets]: [string[], Buffer[]] = [[], []];
  listener.on("start", ({ name }) => events.push(name));
  listener.on("end", (reason) => events.push(reason));
  listener.on("close", (error) => events.push(`closed ${error?.code}`));
  listener.on("packet", ({ data }) => packets.push(Buffer.from(data)));
  return { events, packets };
}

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

/** Keeps every piece of audio that the page schedules for its speakers, with its start in samples. */
const TAP_SPEAKERS = `
  globalThis.played = [];
  const start = AudioBufferSourceNode.prototype.start;
  AudioBufferSourceNode.prototype.start = function (when, ...rest) {
    played.push([Math.round(when * 48000), [...this.buffer.getChannelData(0)]]);
    start.call(this, when, ...rest);
  };`;

async function played(page: Page): Promise<Float32Array> {
  const pieces = await page.evaluate<[number, number[]][]>("played.splice(0)");
  const first = pieces[0]?.[0] ?? 0;
  const samples = new Float32Array((pieces.at(-1)?.[0] ?? 0) - first + 960);
  for (const [at, piece] of pieces) samples.set(piece, at - first);
  return samples;
}

/** Decodes a file with the browser's own Ogg reader. */
async function decoded(page: Page, file: Buffer): Promise<Float32Array> {
  const decode = `new OfflineAudioContext(1, 1, 48000).decodeAudioData(Uint8Array.from([${file.join()}]).buffer)`;
  return Float32Array.from(await page.evaluate<number[]>(`${decode}.then((audio) => [...audio.getChannelData(0)])`));
}

test("what the microphone hears is played live and arrives as a voice message", { skip: withoutChromium }, async () => {
  const cat = await server.user("cat");
  const { id } = await cat.createGroup("choir", ["alice", "bob"]);
  const [heard, messages] = [record(await listen(cat, id)), collect(cat, "message")];
  const listening = await browsers.device();
  await listening.addInitScript(TAP_SPEAKERS);
  const [alice, bob] = await Promise.all([browsers.open(server, "alice"), browsers.open(server, "bob", "", listening)]);
  for (const page of [alice, bob]) await page.getByRole("link", { name: /choir/ }).first().click();

  // The second burst is captured as in browsers without MediaStreamTrackProcessor, and by keyboard.
  for (const burst of [0, 1]) {
    heard.packets.length = 0;
    await button(alice, "Hold to talk").hover();
    if (burst === 1) await alice.evaluate("delete globalThis.MediaStreamTrackProcessor");
    await (burst === 0 ? alice.mouse.down() : alice.keyboard.down(" "));
    await alice.getByText("You are live").waitFor();
    await bob.getByText("alice is speaking…").waitFor();
    if (burst === 0) {
      await button(bob, "Hold to talk").click();
      await bob.getByRole("alert").getByText("lice is speaking").waitFor();
    }
    await until("two seconds are played", () => bob.evaluate("played.length >= 100"));
    if (process.env.VOICE_SCREENSHOTS) {
      await alice.screenshot({ path: join(process.env.VOICE_SCREENSHOTS, `speaker${burst}.png`) });
      await bob.screenshot({ path: join(process.env.VOICE_SCREENSHOTS, `listener${burst}.png`) });
    }
    await (burst === 0 ? alice.mouse.up() : alice.keyboard.up(" "));
    await bob.getByText("alice is speaking…").waitFor({ state: "hidden" });
    followsMelody(notesOf(await played(bob)));

    const { content } = await until("the voice message arrives", () => messages[burst]);
    assert.ok(content.type === "media" && (content.durationMs ?? 0) >= 2_000);
    const file = Buffer.from(await (await download(cat, content)).arrayBuffer());
    assert.ok(heard.packets.length >= 50 && heard.packets.every((packet) => file.includes(packet)));
    followsMelody(notesOf(await decoded(bob, file)));
    await eventually(() => bob.locator("article audio").count(), burst + 1);
  }
  assert.deepEqual(heard.events, ["alice", "released", "alice", "released"]);
});
