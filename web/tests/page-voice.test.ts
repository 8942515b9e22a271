/** Push-to-talk in the web chat, with a fake microphone. */

import assert from "node:assert/strict";
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { after, afterEach, test } from "node:test";
import type { Page } from "playwright-core";
import { download } from "../sdk/media.js";
import { listen } from "../sdk/voice.js";
import { Browsers, button, withoutChromium } from "./support/browser.js";
import { followsMelody, melodyFile, notesOf } from "./support/melody.js";
import { record } from "./support/listener.js";
import { Server, temporaryDirectory } from "./support/server.js";
import { collect, eventually, until } from "./support/waiting.js";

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
    await bob.evaluate("played.length = 0");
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
    await until("two seconds are recorded", () => heard.packets.length >= 100);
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
    assert.ok(heard.packets.every((packet) => file.includes(packet)));
    followsMelody(notesOf(await decoded(bob, file)));
    await eventually(() => bob.locator("article audio").count(), burst + 1);
  }
  assert.deepEqual(heard.events, ["alice", "released", "alice", "released"]);
});
