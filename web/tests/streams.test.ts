/** Signals, streamed messages in the views, and the example bot. */

import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { join } from "node:path";
import { after, test } from "node:test";
import type { ChatClient, Timeline } from "../sdk/node.js";
import { Streams } from "../sdk/streams.js";
import { ownPort } from "./support/machine.js";
import { Server, WEB } from "./support/server.js";
import { writer } from "./support/streams.js";
import { collect, eventually, texts, until } from "./support/waiting.js";

const server = await Server.start();
after(() => server.stop());
await server.api("PUT", "users/writer", {});

async function open(client: ChatClient, target: string | bigint = "writer"): Promise<Timeline> {
  const timeline = client.timeline(target);
  await until("the timeline is loaded", () => timeline.loaded);
  return timeline;
}

function growing(timeline: Timeline): string[] {
  return timeline.streams.map(({ text }) => text);
}

/** Sends a signal, and waits until the client has handled it. */
async function deliver(client: ChatClient, send: () => Promise<unknown>): Promise<void> {
  const signals = collect(client, "signal");
  await send();
  await until("the signal arrives", () => signals.length);
}

test("an app's own signal is an event and no stream, and a backend can type", async () => {
  const ann = await server.user("ann");
  const [timeline, signals] = [await open(ann), collect(ann, "signal")];
  const [route, data] = [
    { from: "writer", to: { user: "ann" } },
    { id: "a", offset: 0, text: "2:1" },
  ];
  await server.api("POST", "signals", { ...route, type: "score", data });
  await server.api("POST", "signals", { ...route, type: "typing", data: true });
  const user = timeline.conversation ?? 0n;
  await eventually(() => ann.typists(user), [user]);
  assert.deepEqual([signals, timeline.streams], [[{ conversation: user, user, type: "score", data }], []]);
});

test("a stream counts bytes, waits at a gap, and a device that joins late catches up", async () => {
  const ben = await server.user("ben");
  const [timeline, stream] = [await open(ben), writer(server, "writer", "ben", "a")];
  for (const [offset, text, expected] of [
    [0, "né", "né"],
    [3, "e 👋", "née 👋"],
    [12, "after a lost piece", "née 👋"],
    [0, "né", "née 👋"],
    [8, "é, from within a character", "née 👋"],
    [5, "👋 好", "née 👋 好"],
  ] as const) {
    await deliver(ben, () => stream.piece(offset, text));
    assert.deepEqual(growing(timeline), [expected]);
  }
  assert.deepEqual(growing(await open(ben)), ["née 👋 好"]);
  const laptop = await server.user("ben");
  const late = await open(laptop);
  await deliver(laptop, () => stream.piece(13, "!"));
  assert.deepEqual(growing(late), []);
  await stream.piece(0, "née 👋 好!");
  await eventually(() => [late, timeline].flatMap(growing), ["née 👋 好!", "née 👋 好!"]);
});

test("the finished message replaces its stream in one change, and a late piece shows nothing", async () => {
  const cy = await server.user("cy");
  const [timeline, stream] = [await open(cy), writer(server, "writer", "cy", "a")];
  const shown = new Set<string>();
  timeline.on("change", () => shown.add(`${texts(timeline.entries).join()}|${growing(timeline).join()}`));
  await deliver(cy, () => stream.piece(0, "Hel"));
  await stream.finish("Hello");
  await eventually(() => [...shown], ["|Hel", "Hello|"]);
  // This device knows the message only from a page.
  const laptop = await server.user("cy");
  const paged = await open(laptop);
  await deliver(laptop, () => stream.piece(0, "Hello"));
  assert.deepEqual(growing(paged), []);
  await cy.delete(timeline.entries[0] ?? assert.fail());
  await eventually(() => timeline.entries, []);
  await deliver(cy, () => stream.piece(0, "Hello"));
  assert.deepEqual(growing(timeline), []);
});

test("two senders with one id have two streams, and a thread shows only its own", async () => {
  const dan = await server.user("dan");
  const { id } = await dan.createGroup("Bots", ["one", "two"]);
  const root = await dan.send(id, "root");
  const [timeline, thread] = [await open(dan, id), dan.thread(root)];
  await eventually(() => timeline.entries.at(-1)?.inboxSeq !== 0n, true);
  const [one, two] = [writer(server, "one", id, "same"), writer(server, "two", id, "same", root.id)];
  await deliver(dan, () => one.piece(0, "first"));
  await deliver(dan, () => two.piece(0, "second"));
  assert.deepEqual([growing(timeline), growing(thread)], [["first", "second"], ["second"]]);
  await one.finish("first");
  await eventually(() => growing(timeline), ["second"]);
});

test("the first message of a bot streams into a view that was opened before the bot existed", async () => {
  const timeline = await open(await server.user("eve"), "newcomer");
  await server.api("PUT", "users/newcomer", {});
  await writer(server, "newcomer", "eve", "a").piece(0, "Welcome");
  await eventually(() => growing(timeline), ["Welcome"]);
});

test("a stream disappears after 30 seconds of silence", async (t) => {
  const fay = await server.user("fay");
  const [timeline, stream] = [await open(fay), writer(server, "writer", "fay", "a")];
  const set = t.mock.method(globalThis, "setTimeout");
  const timers: (typeof set.mock.calls)[number][] = [];
  fay.streams.on("change", () => timers.push(...set.mock.calls.slice(-1)));
  await deliver(fay, () => stream.piece(0, "and"));
  await deliver(fay, () => stream.piece(3, " then"));
  const [expire, delayMs] = timers[1]?.arguments ?? assert.fail();
  assert.deepEqual([delayMs, growing(timeline)], [30_000, ["and then"]]);
  let changes = 0;
  timeline.on("change", () => changes++);
  expire();
  await eventually(() => [changes, growing(timeline)], [1, []]);
});

test("the streams and their texts are bounded, and each piece restarts the silence", (t) => {
  t.mock.timers.enable({ apis: ["setTimeout"] });
  const streams = new Streams();
  const add = (data: unknown): void => streams.add({ conversation: 1n, user: 1n, type: "stream", data });
  for (const data of [null, "text", { id: "a", text: "no offset" }]) add(data);
  assert.deepEqual(streams.in(1n), []);
  for (let id = 0; id < 300; id++) add({ id: String(id), offset: 0, text: "x" });
  t.mock.timers.tick(29_999);
  assert.equal(streams.in(1n).length, 256);
  for (let at = 0; at < 100; at++) add({ id: "0", offset: at * 4_096, text: "x".repeat(4_096) });
  t.mock.timers.tick(1);
  assert.deepEqual(
    streams.in(1n).map(({ text }) => text.length),
    [256 << 10],
  );
});

test("a finished stream makes room for a new one, and closing the client ends all", async () => {
  const [client, peer] = [await server.user("hal"), await server.user("ivy")];
  const messages = collect(client, "message");
  await peer.send("hal", { type: "text", text: "done", fields: { stream: "finished" } });
  await until("the message arrives", () => messages.length);
  for (let id = 0; id < 256; id++)
    client.streams.add({ conversation: 1n, user: 1n, type: "stream", data: { id: String(id), offset: 0, text: "x" } });
  assert.equal(client.streams.in(1n).length, 256);
  await client.close();
  assert.deepEqual(client.streams.in(1n), []);
});

test("the example bot streams its answer, and then sends it once", async (t) => {
  const bot = spawn(process.execPath, [join(WEB, "example/bot.ts")], {
    env: { CHATD_API: `http://${server.apiAddress}`, PORT: String(await ownPort()), WORD_MS: "0" },
    stdio: ["ignore", "pipe", "inherit"],
  });
  t.after(() => bot.kill());
  let output = "";
  bot.stdout.on("data", (text: Buffer) => (output += text.toString()));
  await until("the bot is ready", () => (assert.equal(bot.exitCode, null), output));
  const gus = await server.user("gus");
  const [timeline, seen] = [await open(gus, "bot"), new Set<string>()];
  timeline.on("change", () => growing(timeline).forEach((text) => seen.add(text)));
  await gus.send("bot", "Xin chào 👋");
  const answer = await until("the answer arrives", () => texts(timeline.entries)[1]);
  assert.match(answer, /^You wrote “Xin chào 👋”.*I agree\.$/);
  assert.ok(seen.size > 1 && [...seen].every((text) => answer.startsWith(text)));
  assert.deepEqual([timeline.entries.length, timeline.streams], [2, []]);
});
