/** The list beyond its first page, the directory, and the marks and reactors of encrypted conversations. */

import assert from "node:assert/strict";
import { after, test } from "node:test";
import { ConversationDirectory } from "../sdk/directory.js";
import { openEncryptedDirect } from "../sdk/e2ee.js";
import { device } from "./support/encrypted.js";
import { post, range, startServer, unread } from "./support/large-account.js";
import { collect, eventually, until } from "./support/waiting.js";
import { wiretap } from "./support/wiretap.js";

const server = await startServer();
after(() => server.stop());

/** Pushes the user's conversations off the first page. */
async function bury(user: string): Promise<void> {
  const before = await unread(server, user);
  await post(
    server,
    range(0, 100).map((it) => ({ from: `other${it}`, to: { user }, content: { text: "hello" } })),
  );
  await eventually(() => unread(server, user), before + 100);
}

test("a reload keeps the rows that were asked for, and drops the others beyond its pages", async () => {
  const ann = await server.user("ann");
  const [asked, other] = [await ann.createGroup("asked", []), await ann.createGroup("other", [])];
  const list = ann.conversations();
  await eventually(() => [list.items.length, list.get(asked.id)?.name], [2, "asked"]);
  await bury("ann");
  await list.setRanked(false);
  assert.equal(list.get(asked.id)?.name, "asked");
  assert.ok(!list.items.some(({ id }) => id === other.id));
});

test("a row that is first asked for during a reload stays", async () => {
  const tap = wiretap();
  const bo = await server.user("bo", { WebSocket: tap.WebSocket });
  const { id } = await bo.createGroup("old", []);
  const list = bo.conversations();
  await eventually(() => list.items.length, 1);
  await bury("bo");
  await eventually(() => list.items.length, 101);
  tap.tamper = (body) => void (body.case === "conversationsPage" && list.get(id));
  await list.setRanked(false);
  assert.equal(list.get(id)?.name, "old");
});

test("a row whose read has failed is read again", async (t) => {
  const [cy, di] = [await server.user("cy"), await server.user("di")];
  const list = cy.conversations();
  await list.loadAll();
  const request = t.mock.method(cy, "request", () => Promise.reject(new Error("busy")));
  await di.send("cy", "hello");
  await until("the read has failed", () => list.error);
  request.mock.restore();
  await list.loadAll();
  assert.equal(list.items[0]?.id, di.id);
});

test("the encrypted conversation precedes a newer plain one", async () => {
  const [ed, flo] = [await device(server, "ed"), await device(server, "flo")];
  const { id } = await openEncryptedDirect(ed, "flo");
  await ed.send("flo", "plain");
  const directory = new ConversationDirectory(ed);
  await eventually(async () => (await directory.find("flo")).map((it) => it.id), [id, flo.id]);
});

test("the directory finds a conversation by its peer while it checks a change of the group", async () => {
  const [gil, hal] = [await device(server, "gil"), await device(server, "hal")];
  await hal.setProfile({ displayName: "Henry" });
  const { id } = await openEncryptedDirect(gil, "hal");
  const directory = new ConversationDirectory(gil);
  await eventually(async () => (await directory.find("henry")).length, 1);
  const counts: number[] = [];
  gil.on("group", () => counts.push(directory.matching("henry").length));
  await gil.setRole(id, hal.id, "admin");
  await until("the change has arrived", () => counts.length);
  assert.equal(counts[0], 1);
});

test("an encrypted conversation that a reaction moves above the cursor is still listed", async () => {
  const [ida, jo] = [await device(server, "ida"), await device(server, "jo")];
  const [received, reactions] = [collect(jo, "message"), collect(ida, "reaction")];
  const { id } = await openEncryptedDirect(ida, "jo");
  await ida.send(id, "secret");
  const message = await until("it has arrived", () => received[0]);
  await bury("ida");
  const list = ida.conversations();
  await until("the first page has arrived", () => list.loaded);
  await jo.react(message, "👍");
  await until("the reaction has arrived", () => reactions[0]);
  const found = await new ConversationDirectory(ida, list).find("jo");
  assert.equal(found[0]?.id, id);
});

test("encrypted reactions are listed by emoji, and are marked as read only after the message below them", async () => {
  const [kim, lu] = [await device(server, "kim"), await device(server, "lu")];
  const reactions = collect(lu, "reaction");
  const { id } = await openEncryptedDirect(kim, "lu");
  const sent = await kim.send(id, "unread");
  for (const emoji of ["👍", "🎉"]) await kim.react(sent, emoji);
  await eventually(() => reactions.length, 2);
  assert.deepEqual((await lu.reactions(sent, { emoji: "🎉" })).items, [{ user: kim.id, emoji: "🎉" }]);
  await lu.conversation(id);
  // Marks leave in their order, so a wrong one would be stored before this one.
  const plain = collect(lu, "message");
  await kim.send("lu", "later");
  lu.markSeen(await until("it has arrived", () => plain[0]));
  await eventually(async () => (await lu.conversation(kim.id))?.unread, 0);
  assert.equal(await unread(server, "lu"), 3);
  lu.markSeen(sent);
  await eventually(() => unread(server, "lu"), 0);
});

test("a search in one conversation finds a message once after the edit of a hidden one", async () => {
  const [max, nia] = [await server.user("max"), await server.user("nia")];
  const received = collect(nia, "message");
  const hidden = await max.send("nia", "hay");
  await nia.delete(await until("it has arrived", () => received[0]));
  await max.send("nia", "needle");
  await max.edit(hidden, "straw");
  const page = await nia.request({ case: "search", value: { query: "needle", conversation: max.id } }, "searchPage");
  assert.equal(page.events.length, 1);
});

test("a draft stays if its fields are refused", async () => {
  const oli = await server.user("oli");
  oli.setDraft("max", { text: "kept" });
  await assert.rejects(oli.sendDraft("max", { fields: { id: 1n } }));
  assert.equal(oli.draft("max").text, "kept");
});
