/** Search in the SDK: the rules that it shares with the server, the merging of logs, and encrypted conversations. */

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { after, test } from "node:test";
import { createEncryptedGroup } from "../sdk/e2ee.js";
import { ErrorCode, type ChatClient, type Sent } from "../sdk/node.js";
import { matchRanges, search, type SearchOptions, type SearchStep } from "../sdk/search.js";
import { matches, parseQuery } from "../sdk/search/query.js";
import { device, reads } from "./support/encrypted.js";
import { Server, WEB } from "./support/server.js";
import { collect, eventually, numbered, texts, until } from "./support/waiting.js";
import { wiretap } from "./support/wiretap.js";

const server = await Server.start();
after(() => server.stop());

async function steps(client: ChatClient, query: string, options?: SearchOptions): Promise<SearchStep[]> {
  const all = [];
  for await (const step of search(client, query, options)) all.push(step);
  return all;
}

const find = async (...call: Parameters<typeof steps>): Promise<string[]> =>
  (await steps(...call)).flatMap(({ messages }) => texts(messages));

test("the cases that are shared with the server match as listed", () => {
  const cases = JSON.parse(readFileSync(join(WEB, "../wire/tests/search.json"), "utf8")) as [string, string, boolean][];
  assert.ok(cases.length > 40);
  for (const [query, text, expected] of cases) {
    assert.equal(matches(parseQuery(query), [text]), expected, `${query} in ${text}`);
    if (expected) assert.notDeepEqual(matchRanges(query, text), [], `${query} in ${text}`);
  }
});

test("the ranges of matches are those of the original text", () => {
  const marked = (query: string, text: string): string[] =>
    matchRanges(query, text).map(({ start, end }) => text.slice(start, end));
  assert.deepEqual(marked("pho duong", "🎉 Đường,  phố"), ["Đường", "phố"]);
  assert.deepEqual(marked("cafe", "ein Cafe\u0301!"), ["Cafe\u0301"]);
  assert.deepEqual(marked('strasse "a b"', "Straße: a -- b, a bc"), ["Straße", "a -- b"]);
  assert.deepEqual(marked("バッタ 한", "とﾊﾞｯﾀ \u1112\u1161\u11ab글"), ["ﾊﾞｯﾀ", "\u1112\u1161\u11ab"]);
  assert.deepEqual(marked("lun lunch", "lunch, blunt lungs"), ["lunch", "lun"]);
  assert.deepEqual(marked("dont ecole 30", "Don’t: l’école, Nr30"), ["Don’t", "école", "30"]);
  assert.deepEqual(marked("", "text"), []);
});

test("a search merges the inbox and the channels by time, with at most 4 requests in flight", async () => {
  const tap = wiretap();
  const [ana, ben] = [await server.user("ana", { WebSocket: tap.WebSocket }), await server.user("ben")];
  const channels = await Promise.all(numbered(6).map((name) => ben.createGroup(name, ["ana"], { channel: true })));
  const places = [ana.id, ...channels.map(({ id }) => id)];
  const sent = await Promise.all(
    numbered(80, "plum ").map(async (text, at) => ({
      text,
      ...(await ben.send(places[at % 4 ? 0 : at % 7] ?? 0n, text)),
    })),
  );
  await ana.send("ben", { type: "media", url: "https://example.com/a", name: "fig.pdf", caption: "a file" });
  const expected = sent.sort((a, b) => Number(b.id - a.id)).map(({ text }) => text);
  await eventually(() => find(ana, "PLUM"), expected);
  assert.equal(tap.mostSearches, 1);

  // From this cursor on, the server answers for one log at a time, as it does at feature level 4.
  const [request, cursor] = [ana.request.bind(ana), new Uint8Array(9).fill(255).fill(1, 0, 1)];
  ana.request = (body, kind) => {
    if (body.case === "search" && !body.value.cursor?.length) body.value.cursor = cursor;
    return request(body, kind);
  };
  assert.deepEqual(await find(ana, "PLUM"), expected);
  assert.equal(tap.mostSearches, 4);
  const progress = (await steps(ana, "plum")).map((step) => step.progress);
  assert.equal(progress.indexOf(1), progress.length - 1);
  assert.ok(progress.length > 2 && progress.every((it) => it > 0 && it <= 1));

  assert.deepEqual((await find(ana, "plum", { conversation: places[1] })).sort(), ["plum 36", "plum 64", "plum 8"]);
  await eventually(() => find(ana, "", { attachments: true }), ["a file"]);
  assert.deepEqual(await find(ana, "fig", { sender: ana.id }), ["a file"]);
  assert.deepEqual(await find(ana, "fig", { sender: ben.id }), []);

  const abort = new AbortController();
  const running = search(ana, "plum", { signal: abort.signal });
  await running.next();
  const next = running.next();
  abort.abort();
  await assert.rejects(next, { code: ErrorCode.CLOSED });

  // The first step has read the inbox, and holds its results back for the channels.
  const paused = search(ana, "plum");
  assert.deepEqual((await paused.next()).value?.messages, []);
  const [deletions, direct] = [collect(ana, "delete"), sent.filter((it) => it.conversation === ana.id)];
  const [edited, unmatched, deleted] = direct as Sent[] as [Sent, Sent, Sent];
  await ben.edit(edited, "plums");
  await ben.edit(unmatched, "pear");
  await ben.delete(deleted, { forEveryone: true });
  await until("the deletion arrives", () => deletions.length);
  const rest = [];
  for await (const { messages } of paused) rest.push(...texts(messages));
  const remaining = sent.filter((it) => it !== unmatched && it !== deleted);
  assert.deepEqual(
    rest,
    remaining.map((it) => (it === edited ? "plums" : it.text)),
  );
});

test("encrypted conversations are searched on the device, and bad queries are refused", async () => {
  const tap = wiretap();
  const [cy, di] = [await device(server, "cy"), await device(server, "di", { WebSocket: tap.WebSocket })];
  const { id: conversation } = await createEncryptedGroup(cy, "secret", ["di"]);
  await cy.send(conversation, "Đường one");
  const plain = await cy.send("di", "duong two");
  await cy.edit(await cy.send(conversation, "draft"), "đường three");
  await cy.delete(await cy.send(conversation, "duong four"), { forEveryone: true });
  await reads(di, conversation, ["Đường one", "đường three", ""]);

  assert.deepEqual(await find(di, "duong", { conversation }), ["đường three", "Đường one"]);
  assert.deepEqual(await find(di, "duong", { conversation, sender: di.id }), []);
  assert.deepEqual(await find(di, "draft", { conversation }), []);
  assert.deepEqual(await find(di, "duong", { conversation, attachments: true }), []);
  assert.deepEqual(await find(di, "duong", { local: true }), ["đường three", "Đường one"]);
  assert.equal(tap.mostSearches, 0);
  const sentBefore = tap.sent.length;
  assert.deepEqual(await find(di, "duong"), ["đường three", "duong two", "Đường one"]);
  // The server has that query, so a read that followed a match would tell it a word of the encrypted group.
  assert.ok(!tap.sent.slice(sentBefore).some((it) => it.case === "history"));
  assert.deepEqual((await steps(di, "duong")).at(-1)?.deviceOnly, [conversation]);
  assert.deepEqual(await find(di, "duong", { conversation: conversation ^ 1n }), []);

  for (const options of [{}, { conversation }]) {
    await assert.rejects(find(di, ' "?" ', options), { code: ErrorCode.INVALID_ARGUMENT, message: /empty/ });
    await assert.rejects(find(di, "é".repeat(257), options), { code: ErrorCode.LIMIT_EXCEEDED, message: /512 bytes/ });
    await assert.rejects(find(di, "a ".repeat(33), options), { code: ErrorCode.LIMIT_EXCEEDED, message: /32 words/ });
  }

  // The server passes its own plaintext off as a message of the encrypted group.
  await cy.pin(plain);
  await eventually(
    async () => (await di.request({ case: "pins", value: { conversation: cy.id } }, "pinsPage")).pins.length,
    1,
  );
  tap.tamper = ({ case: kind, value }) => {
    const events = kind === "searchPage" ? value.events : kind === "pinsPage" ? value.pins.map((it) => it.event) : [];
    for (const event of events) if (event) event.conversation = conversation;
  };
  assert.deepEqual(await find(di, "two"), []);
  const pins = di.pins(cy.id);
  await eventually(() => pins.loaded && pins.items, []);

  const keyless = await server.user("di", { WebSocket: tap.WebSocket });
  assert.deepEqual((await steps(keyless, "private", { conversation }))[0]?.deviceOnly, [conversation]);
  assert.ok(!tap.sent.some((it) => it.case === "search" && it.value.query === "private"));
});
