/** What the SDK keeps for a user interface: drafts, refused messages, windows of a timeline, and offline copies. */

import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { after, test } from "node:test";
import { promisify } from "node:util";
import { createEncryptedGroup } from "../sdk/e2ee.js";
import { type ChatClient, ErrorCode, fileStorage, memoryStorage, type Message } from "../sdk/node.js";
import { device } from "./support/encrypted.js";
import { Server, temporaryDirectory, WEB } from "./support/server.js";
import { collect, eventually, numbered, texts, until } from "./support/waiting.js";
import { wiretap } from "./support/wiretap.js";

const server = await Server.start();
after(() => server.stop());

test("an id as a string works or is refused, and a user may still have a number as a name", async () => {
  const [ana, ben, numeric] = await Promise.all([
    server.user("ana"),
    server.user("ben"),
    server.user("1234567890123456789"),
  ]);
  const group = String((await ana.createGroup("team", ["ben"])).id);
  const refusal = { code: ErrorCode.INVALID_ARGUMENT, message: /is an id/ };
  for (const id of [group, String(ben.id)]) {
    await assert.rejects(ana.send(id, "lost"), refusal);
    await assert.rejects(ana.block(id), refusal);
    await assert.rejects(ana.addMembers(group, [id]), refusal);
    await assert.rejects(ana.createGroup("other", [id]), refusal);
  }
  const received = collect(numeric, "message");
  await Promise.all(numbered(40).map((text) => ana.send("1234567890123456789", text)));
  await eventually(() => texts(received), numbered(40));
  await ana.send("18000000000000000000", "to a name that looks like a group");

  const sent = await ana.send(BigInt(group), "hello", { mentions: [String(ben.id)] });
  await ana.react({ conversation: group, id: String(sent.id) }, "👍");
  await ana.setFlags(group, { muted: true });
  assert.ok(ana.flags(BigInt(group)).muted && ana.flags(group).muted);
  await ana.removeMembers(group, [String(ben.id)]);
  assert.equal((await ana.group(group)).memberCount, 1);
  await assert.rejects(ana.history("team"), { code: ErrorCode.INVALID_ARGUMENT });
});

test("drafts and refused messages survive a restart, until they are sent or dismissed", async () => {
  const storage = fileStorage(temporaryDirectory());
  const [cy, di] = [await server.user("cy", { storage }), await server.user("di")];
  const { id } = await di.createGroup("club", ["cy"]);
  const sent = await cy.send(id, "first");
  await di.removeMembers(id, [cy.id]);
  await eventually(() => cy.group(id).catch(() => "removed"), "removed");
  for (const text of ["report", "other"]) await assert.rejects(cy.send(id, text), { code: ErrorCode.NOT_MEMBER });
  await assert.rejects(cy.edit(sent, "corrected"));
  const name = "名".repeat(40);
  cy.setDraft(name, { text: "12n", replyTo: 7n });
  await cy.close();

  const again = await server.user("cy", { storage });
  assert.deepEqual(again.draft(name), { text: "12n", replyTo: 7n });
  const [report, other, edit] = again.refused;
  assert.deepEqual(
    [report?.text, report?.error?.code, edit?.text, edit?.editOf],
    ["report", 300, "corrected", sent.id],
  );
  await di.addMembers(id, ["cy"]);
  const received = collect(di, "message");
  for (const it of [other, edit]) again.dismiss(it ?? assert.fail());
  await Promise.all([0, 1].map(() => again.retry(report ?? assert.fail())));
  again.setDraft(id, { text: "last" });
  await again.sendDraft(id);
  await eventually(() => texts(received), ["report", "last"]);
  await again.close();
  const third = await server.user("cy", { storage });
  assert.deepEqual([third.refused, third.draft(id)], [[], { text: "" }]);
});

test("a timeline opens at an old message, and pages to the newest without a hole while messages arrive", async () => {
  const [eli, fay] = [await server.user("eli"), await server.user("fay")];
  const sent = await Promise.all(numbered(260).map((text) => eli.send("fay", text)));
  const idOf = (at: number): bigint => sent[at]?.id ?? assert.fail();
  const timeline = fay.timeline(eli.id);
  assert.equal(((await timeline.revealUnread(idOf(69))) as Message).text, "m70");
  await eli.send("fay", "m260");
  await eventually(() => timeline.message(idOf(3))?.text, "m3");
  assert.deepEqual([texts(timeline.entries), timeline.hasNewer], [numbered(120).slice(20), true]);
  await eli.delete(sent[3] ?? assert.fail(), { forEveryone: true });
  await eventually(() => timeline.message(idOf(3))?.deleted, true);
  await eventually(() => timeline.message(idOf(3) + 1n) === null || idOf(4) === idOf(3) + 1n, true);
  while (timeline.hasNewer) await timeline.loadNewer();
  await eli.send("fay", "m261");
  await eventually(() => texts(timeline.entries), numbered(262).slice(20));
  await timeline.reveal(idOf(5));
  await timeline.reveal();
  assert.deepEqual(texts(timeline.entries), numbered(262).slice(-50));
});

test("offline, the views show their copies with later events and unsent changes applied", async (t) => {
  const server = await Server.start();
  t.after(() => server.stop());
  const options = { storage: memoryStorage(), cache: true };
  const [gus, hal] = [await server.user("gus", options), await server.user("hal")];
  const [own, secret] = [await gus.send("hal", "5n"), await hal.send("gus", "a secret")];
  const [list, read] = [gus.conversations(), gus.timeline(hal.id)];
  await eventually(() => [list.items.length, read.loaded, texts(read.entries)], [1, true, ["5n", "a secret"]]);
  for (const view of [list, read]) view.close();
  const received = collect(gus, "message");
  await hal.delete(secret, { forEveryone: true });
  await hal.send("gus", "later");
  await until("the message arrives", () => texts(received).includes("later"));
  await gus.close();
  await hal.send("gus", "missed");
  await server.kill();
  assert.doesNotMatch([...(await options.storage.load()).values()].join(), /secret/);

  const offline = server.client("gus", options);
  const [rows, timeline] = [offline.conversations(), offline.timeline(hal.id)];
  await eventually(() => [rows.items[0]?.name, texts(timeline.entries)], ["hal", ["5n", "", "later"]]);
  assert.ok(timeline.isCached && offline.me?.name === "gus");
  const changes = [offline.edit(own, "six"), offline.react(own, "👍")];
  const first = (): unknown[] =>
    timeline.preview
      .slice(0, 1)
      .flatMap((it) => (it.kind === "message" ? [it.text, it.reactions.map(({ count }) => count), it.waiting] : []));
  await eventually(first, ["six", [1], true]);
  await server.restart();
  await Promise.all(changes);
  await eventually(
    () => [texts(timeline.entries), first(), rows.isCached],
    [["six", "", "later", "missed"], ["six", [1], undefined], false],
  );
  await offline.signOut();
  assert.equal((await options.storage.load()).size, 0);
});

test("what another user queues in a storage is withdrawn with the refusal", async () => {
  const storage = memoryStorage();
  await (await server.user("ida", { storage })).close();
  const stranger = server.client("jo", { storage, token: () => Promise.resolve("dev:jo") });
  await assert.rejects(stranger.send("kim", "from jo"), { code: ErrorCode.IDENTITY_CHANGED });
  await stranger.close();
  assert.deepEqual([...(await storage.load()).keys()], ["device"]);
});

test("a closed client leaves no timer, although its token function never answers", async () => {
  const script = `import { ChatClient } from "./sdk/node.ts";
    const chat = new ChatClient({ url: "${server.url}", token: () => new Promise(() => {}) });
    chat.conversations();
    await new Promise((resolve) => setImmediate(resolve));
    await chat.close();
    await new Promise((resolve) => setImmediate(resolve));
    console.log(process.getActiveResourcesInfo().includes("Timeout"));`;
  const flags = ["--import", "tsx", "--input-type=module", "--eval", script];
  assert.equal((await promisify(execFile)(process.execPath, flags, { cwd: WEB })).stdout, "false\n");
});

test("the views withhold what a blocked user writes in a plain group, until the block ends", async () => {
  const [pia, troll] = [await device(server, "pia"), await device(server, "troll")];
  const [{ id }, secret] = [
    await troll.createGroup("Club", ["pia"]),
    await createEncryptedGroup(troll, "Two", ["pia"]),
  ];
  const [root] = await Promise.all([
    troll.send(id, "rude"),
    troll.send(secret.id, "evidence"),
    troll.send("pia", "direct"),
  ]);
  await troll.pin(root);
  await troll.send(id, "ruder", { thread: root.id });
  const shown = (client: ChatClient): (() => unknown) => {
    const [timeline, list, pins] = [client.timeline(id), client.conversations(), client.pins(id)];
    const [threads, thread] = [client.threads(timeline), client.thread(root)];
    return () =>
      [
        ...timeline.preview.filter((it) => it.kind === "message"),
        ...[list.get(id)?.last, pins.items[0]?.message, threads.items.get(root.id)?.lastReply, thread.root],
      ].map((it) => it?.kind === "message" && it.text + (it.blocked ? "(blocked)" : ""));
  };
  const [views, all] = [shown(pia), ["rude", "ruder", "ruder", "rude", "ruder", "rude"]];
  const others = [pia.timeline(secret.id), pia.timeline("troll")];
  await eventually(() => [views(), others.flatMap((it) => texts(it.entries))], [all, ["evidence", "direct"]]);
  await pia.block("troll");
  for (const it of [views, shown(await server.user("pia"))])
    await eventually(
      it,
      all.map(() => "(blocked)"),
    );
  assert.deepEqual(
    others.flatMap((it) => texts(it.entries)),
    ["evidence", "direct"],
  );
  await pia.unblock("troll");
  await eventually(views, all);
});

test("a block and its end reach the views although the list of blocks cannot be read", async () => {
  const tap = wiretap();
  const [ria, pest] = [await server.user("ria", { WebSocket: tap.WebSocket }), await server.user("pest")];
  const { id } = await pest.createGroup("Club", ["ria"]);
  await pest.send(id, "rude");
  const timeline = ria.timeline(id);
  await eventually(() => texts(timeline.entries), ["rude"]);
  tap.tamper = (body) => void (body.case === "blockedPage" && Object.assign(body, { case: "done", value: {} }));
  await ria.block(pest.id);
  await eventually(() => texts(timeline.entries), [""]);
  await ria.unblock(pest.id);
  await eventually(() => texts(timeline.entries), ["rude"]);
});
