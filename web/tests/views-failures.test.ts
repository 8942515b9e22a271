/** The rare paths of drafts, refused messages and offline copies: a full disk, a slow token, and another user. */

import assert from "node:assert/strict";
import { after, test } from "node:test";
import { ErrorCode, memoryStorage, type ChatOptions, type ChatStorage, type Message } from "../sdk/node.js";
import { Server } from "./support/server.js";
import { collect, eventually, numbered, texts, until } from "./support/waiting.js";

const server = await Server.start();
after(() => server.stop());

const Unreachable = class {
  constructor() {
    throw new Error("offline");
  }
} as unknown as ChatOptions["WebSocket"];
const contents = async (storage: ChatStorage): Promise<string> => [...(await storage.load()).values()].join();

/** A storage that takes no further message while `isFull` is set. */
function fillable(): ChatStorage & { isFull: boolean } {
  const inner = memoryStorage();
  const put = (key: string, value: string): Promise<void> =>
    storage.isFull && key.startsWith("queue-") ? Promise.reject(new Error("full")) : inner.put(key, value);
  const storage = { ...inner, put, isFull: false };
  return storage;
}

test("a refused message stays if its retry cannot be queued", async () => {
  const storage = fillable();
  const [ana, ben] = [await server.user("ana", { storage }), await server.user("ben")];
  await assert.rejects(ana.send((await ben.createGroup("club", [])).id, "report"));
  storage.isFull = true;
  await assert.rejects(ana.retry(ana.refused[0] ?? assert.fail()), { code: ErrorCode.STORAGE });
  assert.equal(ana.refused[0]?.text, "report");
});

test("a draft returns if the disk is full", async () => {
  const storage = fillable();
  const cy = await server.user("cy", { storage });
  cy.setDraft("di", { text: "report", replyTo: 7n });
  storage.isFull = true;
  await assert.rejects(cy.sendDraft("di"), { code: ErrorCode.STORAGE });
  assert.deepEqual(cy.draft("di"), { text: "report", replyTo: 7n });
});

test("typing before the token has arrived keeps the stored draft", async () => {
  const storage = memoryStorage();
  const first = await server.user("eli", { storage });
  first.setDraft("fay", { text: "a long letter" });
  await first.close();
  let answer!: (token: string) => void;
  const token = new Promise<string>((resolve) => (answer = resolve));
  const eli = server.client("eli", { storage, token: () => token });
  await storage.load();
  eli.setDraft("fay", { text: `${eli.draft("fay").text}!` });
  answer("dev:eli");
  await eli.ready();
  assert.match(eli.draft("fay").text, /a long letter/);
});

test("another user's sign-out leaves the storage alone", async () => {
  const storage = memoryStorage();
  const gus = await server.user("gus", { storage });
  gus.setDraft("hal", { text: "a long letter" });
  await gus.close();
  const stranger = server.client("hal", { storage });
  await assert.rejects(stranger.ready(), { code: ErrorCode.IDENTITY_CHANGED });
  await stranger.signOut();
  assert.match(await contents(storage), /a long letter/);
});

test("another user sees no draft or unsent message, and writes no draft", async () => {
  const storage = memoryStorage();
  await (await server.user("lea", { storage })).close();
  const lea = server.client("lea", { storage, WebSocket: Unreachable });
  lea.setDraft("max", { text: "private" });
  lea.send("max", "private").catch(() => undefined);
  await until("it is queued", () => lea.pending.length);
  await lea.close();
  const stranger = server.client("max", { storage, token: () => Promise.resolve("dev:max") });
  stranger.setDraft("lea", { text: "foreign" });
  await assert.rejects(stranger.ready(), { code: ErrorCode.IDENTITY_CHANGED });
  await stranger.close();
  assert.deepEqual([stranger.draft("max").text, stranger.pending], ["", []]);
  assert.doesNotMatch(await contents(storage), /foreign/);
});

test("a page that reaches a closed timeline brings no deleted message back to its copy", async () => {
  const storage = memoryStorage();
  const [ned, oda] = [await server.user("ned", { storage, cache: true }), await server.user("oda")];
  await Promise.all(numbered(60).map((text) => oda.send("ned", text)));
  const secret = await oda.send("ned", "a secret");
  const timeline = ned.timeline(oda.id);
  await timeline.loadOlder();
  await until("the copy is written", async () => /secret/.test(await contents(storage)));
  const history = ned.history.bind(ned);
  const deleted = collect(ned, "delete");
  ned.history = async (...args) => (await until("it is deleted", () => deleted.length), history(...args));
  const loading = timeline.loadOlder();
  timeline.close();
  await oda.delete(secret, { forEveryone: true });
  await loading;
  await ned.close();
  assert.equal(/secret/.test(await contents(storage)), false);
});

test("an old window of a timeline does not replace its copy", async () => {
  const storage = memoryStorage();
  const [pia, rex] = [await server.user("pia", { storage, cache: true }), await server.user("rex")];
  const received = collect(pia, "message");
  const sent = await Promise.all(numbered(120).map((text) => rex.send("pia", text)));
  await until("all have arrived", () => received.length === 120);
  await pia.timeline(rex.id).reveal(sent[0]?.id);
  await pia.close();
  assert.ok(/"m119"/.test(await contents(storage)));
});

test("offline, a timeline that is opened by name shows its copy", async (t) => {
  const server = await Server.start();
  t.after(() => server.stop());
  const options = { storage: memoryStorage(), cache: true };
  const sam = await server.user("sam", options);
  await (await server.user("tia")).send("sam", "hello");
  const [list, read] = [sam.conversations(), sam.timeline("tia")];
  await eventually(() => [list.items.length, read.loaded, texts(read.entries)], [1, true, ["hello"]]);
  await sam.close();
  await server.kill();
  const offline = server.client("sam", options);
  const rows = offline.conversations();
  await until("the list is shown", () => rows.loaded);
  const timeline = offline.timeline("tia");
  await eventually(() => texts(timeline.entries), ["hello"]);
});

test("a preview does not count the user's reaction twice", async () => {
  const [uma, vic] = [await server.user("uma"), await server.user("vic")];
  const sent = await uma.send(vic.id, "hello");
  await uma.react(sent, "👍");
  const timeline = uma.timeline(vic.id);
  await timeline.loadOlder();
  const counts: unknown[] = [];
  uma.on("change", () => counts.push((timeline.preview[0] as Message).reactions[0]?.count));
  await uma.react(sent, "👍");
  assert.deepEqual(new Set(counts), new Set([1]));
});

test("another user's sign-out before the first connection leaves the storage alone", async () => {
  const storage = memoryStorage();
  const owner = await server.user("early owner", { storage });
  owner.setDraft("someone", { text: "still here" });
  await owner.close();
  await server.client("early stranger", { storage }).signOut();
  assert.match(await contents(storage), /still here/);
});
