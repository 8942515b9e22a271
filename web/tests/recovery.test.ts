/** The SDK through failures: killed servers, restarted clients, lost answers, wrong clocks and expiring tokens. */

import assert from "node:assert/strict";
import { after, test } from "node:test";
import { WebSocket } from "ws";
import { Device } from "../sdk/engine/device.js";
import { decode, encode } from "../sdk/frames.js";
import { ErrorCode, fileStorage, memoryStorage, type ChatOptions } from "../sdk/node.js";
import { readDevice, readQueue } from "../sdk/storage/records.js";
import { ownPort } from "./support/machine.js";
import { Server, temporaryDirectory } from "./support/server.js";
import { Issuer } from "./support/tokens.js";
import { collect, eventually, numbered, texts, until } from "./support/waiting.js";

const issuer = new Issuer();
const server = await Server.start(["--dev", ...issuer.flags]);
after(() => server.stop());

for (const signal of ["SIGKILL", "SIGTERM"] as const) {
  test(`messages sent across a ${signal} of the server arrive once and in order`, async () => {
    const [ana, ben] = await Promise.all([server.user(`ana ${signal}`), server.user(`ben ${signal}`)]);
    const [received, statuses] = [collect(ben, "message"), collect(ana, "status")];
    const sends = numbered(100).map((text) => ana.send(ben.id, text));
    await sends[20];
    await server.kill(signal);
    sends.push(ana.send(ben.id, "m100"));
    const read = ben.history(ana.id);
    await server.restart();
    await Promise.all([...sends, read]);
    await eventually(() => texts(received), numbered(101));
    await eventually(() => statuses.map(({ status }) => status), ["offline", "online"]);
    await Promise.all([ana.close(), ben.close()]);
  });
}

test("a message whose confirmation is lost is stored once", async () => {
  let losses = 0;
  class Lossy extends WebSocket {
    override emit(name: string | symbol, ...values: unknown[]): boolean {
      const isSent = name === "message" && decode(new Uint8Array(values[0] as ArrayBuffer)).body.case === "sent";
      if (!isSent || losses++ >= 2) return super.emit(name, ...values);
      this.terminate();
      return true;
    }
  }
  const cy = await server.user("cy", { WebSocket: Lossy as unknown as ChatOptions["WebSocket"] });
  await cy.send("di", "once");
  assert.equal(losses, 3);
  assert.deepEqual(texts((await (await server.user("di")).history(cy.id)).items), ["once"]);
});

test("a restarted client sends what it had queued, and gets exactly what it missed", async () => {
  const directory = temporaryDirectory();
  const [first, fay] = await Promise.all([server.user("eli", { storage: fileStorage(directory) }), server.user("fay")]);
  const [early, atFay] = [collect(first, "message"), collect(fay, "message")];
  await fay.send("eli", "seen before");
  await until("it has arrived", () => early.length);
  await first.close();
  const missed = await fay.send("eli", "missed");

  const nowhere = `ws://127.0.0.1:${await ownPort()}`;
  const offline = server.client("eli", { url: nowhere, storage: fileStorage(directory), requestTimeoutMs: 300 });
  const sends = Promise.allSettled(numbered(12).map((text) => offline.send("fay", text)));
  await eventually(() => offline.pending.length, 12);
  await until("the client has tried", () => offline.status === "offline");
  await assert.rejects(offline.ready(), { code: ErrorCode.TIMEOUT, message: /cannot connect to ws:.*ECONNREFUSED/ });
  offline.markSeen({ conversation: fay.id, id: missed.id });
  await offline.close();
  await sends;

  const receipts = collect(fay, "receipt");
  const second = server.client("eli", { url: [nowhere, server.url], storage: fileStorage(directory) });
  const late = collect(second, "message");
  await second.send("fay", "m12");
  await eventually(() => texts(atFay.filter(({ mine }) => !mine)), numbered(13));
  await eventually(() => texts(late), ["missed", ...numbered(13)]);
  await until("the offline mark arrives", () => receipts.some(({ seenUpTo }) => seenUpTo === missed.id));
  await eventually(async () => readQueue(await fileStorage(directory).load()), []);
});

test("a new device gets old messages only with replay", async () => {
  const gil = await server.user("gil");
  await gil.send("hal", "old");
  const [plain, replaying] = [server.client("hal"), server.client("hal", { replay: true })];
  const [atPlain, atReplaying] = [collect(plain, "message"), collect(replaying, "message")];
  await plain.ready();
  await gil.send("hal", "new");
  await eventually(() => [texts(atPlain), texts(atReplaying)], [["new"], ["old", "new"]]);
});

test("a storage serves one user and one client at a time, and its failure is reported", async () => {
  const storage = memoryStorage();
  const first = await server.user("ida", { storage });
  const statuses = collect(first, "status");
  const second = await server.user("ida", { storage });
  await eventually(() => statuses.map(({ status, error }) => [status, error?.code]), [["closed", ErrorCode.REPLACED]]);
  await assert.rejects(server.user("jo", { storage }), { code: ErrorCode.IDENTITY_CHANGED, message: /belongs to ida/ });
  await second.signOut();
  await server.user("jo", { storage });

  const full = { ...memoryStorage(), put: () => Promise.reject(new Error("the disk is full")) };
  await assert.rejects(server.client("ida", { storage: full }).send("jo", "hi"), { code: ErrorCode.STORAGE });
});

test("messages that were queued with a clock a day ahead are sent", async (t) => {
  const now = Date.now.bind(Date);
  t.mock.method(Date, "now", () => now() + 86_400_000);
  const kim = server.client("kim");
  const timeline = kim.timeline("lee");
  await Promise.all(numbered(3).map((text) => kim.send("lee", text)));
  await eventually(() => [texts(timeline.entries), timeline.pending], [numbered(3), []]);
  await kim.close();
});

test("a token is refreshed before it expires, without a reconnect", async () => {
  const expiries: number[] = [];
  const token = (): string => {
    expiries.push(Date.now() + 11_000);
    return issuer.token("max", expiries.length === 1 ? 10 : 3600, { device: "77" });
  };
  const max = await server.user("max", { token });
  const statuses = collect(max, "status");
  await until("the first token has expired", () => Date.now() > (expiries[0] ?? 0) + 500);
  await max.send("max", "still here");
  assert.deepEqual([expiries.length, statuses], [2, []]);
});

test("a fixed token is replaced before it expires, but not by that of another user", async () => {
  const client = await server.user("ola", { token: issuer.token("ola", 3) });
  const [statuses, expiry] = [collect(client, "status"), Date.now() + 4_000];
  assert.throws(() => client.setToken(issuer.token("pia")), { code: ErrorCode.IDENTITY_CHANGED });
  for (const it of ["", "Bearer dev:ola", undefined])
    assert.throws(() => client.setToken(it as string), { code: ErrorCode.INVALID_ARGUMENT });
  client.setToken(issuer.token("ola"));
  await until("the first token has expired", () => Date.now() > expiry);
  await client.send("ola", "still here");
  assert.deepEqual(statuses, []);
});

test("a replaced token is offered again if the server has not taken it", async () => {
  let attempts = 0;
  class Failing extends WebSocket {
    override send(data: Uint8Array): void {
      const { req, body } = decode(data);
      if (body.case !== "reauth" || ++attempts > 1) return super.send(data);
      const refusal = encode({ case: "error", value: { code: ErrorCode.UNAVAILABLE, retryable: true } }, req);
      setImmediate(() => this.emit("message", refusal, true));
    }
  }
  const options = { token: issuer.token("oz", 6), WebSocket: Failing as unknown as ChatOptions["WebSocket"] };
  const client = await server.user("oz", options);
  client.on("error", () => undefined);
  client.setToken(issuer.token("oz"));
  await until("it is offered again", () => attempts === 2);
});

test("a client whose first token has expired connects with the one that has replaced it", async () => {
  const client = server.client("quin", { token: issuer.token("quin", -60), WebSocket: replacing() });
  function replacing(): ChatOptions["WebSocket"] {
    return class extends WebSocket {
      constructor(url: string, protocols?: string[]) {
        super(url, protocols);
        client.setToken(issuer.token("quin"));
      }
    } as unknown as ChatOptions["WebSocket"];
  }
  await client.ready();
});

test("mentions are found after a restart, also beyond the first page of members", async () => {
  const storage = memoryStorage();
  const names = numbered(120, "fan");
  const owner = await server.user("rae", { storage });
  const { id } = await owner.createGroup("Fans", names, { channel: true });
  await owner.close();
  const offline = server.client("rae", { storage, token: () => Promise.reject(new Error("offline")) });
  const closed = [0, 20, 40, 60, 80, 100].map((at) => {
    const text = names.slice(at, at + 20).map((it) => `@${it}`);
    return assert.rejects(offline.send(id, text.join(" "), { findMentions: true }));
  });
  await until("they are queued", () => offline.pending.length === closed.length);
  await Promise.all([offline.close(), ...closed]);
  const again = await server.user("rae", { storage });
  await eventually(
    async () => {
      const { items } = await again.history(id);
      return items.flatMap((it) => (it.kind === "message" && it.text.includes("@") ? [it.mentions.length] : []));
    },
    closed.map(() => 20),
  );
});

test("a paced write of the device's record is not left for after the close", async () => {
  const storage = memoryStorage();
  const device = new Device(readDevice(new Map()), storage, () => undefined);
  for (let at = 1; at <= 20; at++) {
    device.record.clockOffsetMs = at;
    device.saveSoon();
    await new Promise(setImmediate);
  }
  await device.idle();
  assert.equal(readDevice(await storage.load()).clockOffsetMs, 20);
});

test("a failing token function and an expired token are retried, but a fixed expired token is final", async () => {
  const results = [() => Promise.reject(new Error("backend down")), () => issuer.token("ned", -60)];
  const ned = server.client("ned", { token: () => results.shift()?.() ?? issuer.token("ned") });
  const statuses = collect(ned, "status");
  assert.equal((await ned.ready()).name, "ned");
  assert.match(statuses[0]?.error?.message ?? "", /token function failed: backend down/);
  await assert.rejects(server.user("ned", { token: issuer.token("ned", -60) }), { code: ErrorCode.TOKEN_EXPIRED });
});

test("after the server has lost its data, the views start again", async () => {
  const oz = await server.user("oz");
  const [gaps, list, timeline] = [collect(oz, "gap"), oz.conversations(), oz.timeline(oz.id)];
  await Promise.all([oz.send("oz", "before"), oz.send("pat", "before")]);
  await eventually(() => [list.items.length, texts(timeline.entries)], [2, ["before"]]);
  await server.kill();
  await server.restart({ erase: true });
  await oz.send("oz", "after");
  await eventually(() => [gaps.length, list.items.length, texts(timeline.entries)], [1, 1, ["after"]]);
});

test("the revocation of a device that has signed out offline leaves its token valid", async (t) => {
  const issuer = new Issuer();
  const own = await Server.start(["--dev", ...issuer.flags]);
  t.after(() => own.stop());
  const options = { token: issuer.token("max"), storage: memoryStorage() };
  const first = await own.user("max", options);
  await first.close();
  await first.signOut();
  const second = await own.user("max", options);
  assert.equal((await second.devices()).length, 1);
  await second.close();
  await own.user("max", options);
});

test("an event whose listener has not finished comes again at the next start, and holds up no other", async () => {
  const storage = memoryStorage();
  const [ned, first] = [await server.user("ned"), await server.user("oda", { storage })];
  const { id } = await ned.createGroup("Channel", ["oda"], { channel: true });
  const handled: string[] = [];
  first.on("message", async ({ text }) => {
    await (text.startsWith("stuck") ? new Promise(() => undefined) : first.devices());
    handled.push(text);
  });
  await ned.send("oda", "done");
  await eventually(() => handled, ["done"]);
  await Promise.all([ned.send("oda", "stuck"), ned.send(id, "stuck in a channel")]);
  await Promise.all([ned.send("oda", "later"), ned.send(id, "later")]);
  await eventually(() => handled, ["done", "later", "later"]);
  await first.close();
  const again = collect(server.client("oda", { storage }), "message");
  await eventually(() => texts(again).sort(), ["later", "later", "stuck", "stuck in a channel"]);
});

test("a listener's rejection is logged, and does not end the process", async (t) => {
  const { mock } = t.mock.method(console, "error", () => undefined);
  const [pat, error] = [await server.user("pat"), new Error("the app has caught this")];
  pat.on("message", () => {
    const work = Promise.reject(error);
    work.catch(() => undefined);
    return work;
  });
  await (await server.user("quy")).send("pat", "hello");
  await eventually(() => mock.calls.map((it) => it.arguments), [[error]]);
});
