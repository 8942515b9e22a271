/** Permissions in the SDK: those of the app and of groups, open groups, slow mode, and the earlier history. */

import assert from "node:assert/strict";
import { after, test } from "node:test";
import { createEncryptedGroup, encryption } from "../sdk/e2ee.js";
import { ChatError, ErrorCode, may, memoryStorage, type Message } from "../sdk/node.js";
import { APP_DEFAULTS, GROUP_DEFAULTS } from "../sdk/permissions.js";
import { Server } from "./support/server.js";
import { collect, eventually, numbered, texts, until } from "./support/waiting.js";

const server = await Server.start();
after(() => server.stop());
const [ana, ben] = await Promise.all([server.user("ana"), server.user("ben")]);
const forbidden = { code: ErrorCode.NOT_ALLOWED };

test("a group can reserve its moderation", async () => {
  const group = await ana.createGroup("order");
  const closed = {
    ...GROUP_DEFAULTS,
    add: "backend",
    remove: "backend",
    rename: "backend",
    manage: "backend",
  } as const;
  assert.deepEqual([may(group, "moderate"), may({ ...group, permissions: closed }, "moderate")], [true, false]);
  await ana.setPermissions(group.id, { moderate: "backend" });
  assert.equal(may(await ana.group(group.id), "moderate"), false);
});

test("a group's permissions are set, announced and enforced, and slow mode keeps the message", async () => {
  const notices = collect(ben, "group");
  assert.deepEqual((await ana.createGroup("plain")).permissions, GROUP_DEFAULTS);
  const { id, permissions } = await ana.createGroup("news", ["ben"], { permissions: { post: "admins" } });
  assert.deepEqual(permissions, { ...GROUP_DEFAULTS, post: "admins" });
  assert.deepEqual([may(await ana.group(id), "post"), may(await ben.group(id), "post")], [true, false]);
  await assert.rejects(ben.setPermissions(id, { post: "members" }), forbidden);
  await assert.rejects((await server.user("cy")).joinGroup(id), forbidden);
  for (const bad of [{ post: "admin" }, { pots: "admins" }, { open: "yes" }, { slowModeSeconds: 0.5 }])
    await assert.rejects(ana.setPermissions(id, bad as object), { code: ErrorCode.INVALID_ARGUMENT });

  const change = { post: "members", open: false, slowModeSeconds: 60 } as const;
  await ana.setPermissions(id, change);
  await eventually(
    () => notices.map((it) => [it.change, it.permissions]),
    [
      ["created", { post: "admins" }],
      ["unknown", change],
    ],
  );
  await ben.send(id, "first");
  await assert.rejects(ben.send(id, "second"), { code: ErrorCode.SLOW_MODE, retryable: false });
  assert.deepEqual(
    ben.refused.map(({ text, error }) => [text, (error?.retryAfterMs ?? 0) > 30_000]),
    [["second", true]],
  );
});

for (const channel of [false, true]) {
  test(`a timeline pages into the earlier history of a ${channel ? "channel" : "group"}, and counts reactions once`, async () => {
    const { id } = await ana.createGroup("open", [], { channel, permissions: { open: true, earlierHistory: true } });
    const [first] = await Promise.all(numbered(55).map((text) => ana.send(id, text)));
    assert.ok(first);
    const dee = await server.user(`dee-${channel}`, { storage: memoryStorage(), cache: true });
    await dee.joinGroup(id);
    const timeline = dee.timeline(id);
    await eventually(() => texts(timeline.entries).at(-1), "m54");

    const reactions = collect(dee, "reaction");
    await ana.react(first, "👍");
    await until("the reaction has arrived", () => reactions.length);
    while (timeline.hasOlder) await timeline.loadOlder();
    assert.deepEqual(texts(timeline.entries), numbered(55));
    const counts = (): unknown => (timeline.message(first.id) as Message).reactions.map(({ count }) => count);
    assert.deepEqual(counts(), [1]);
    await dee.react(first, "👍");
    await ana.edit(first, "edited");
    await eventually(() => [counts(), timeline.message(first.id)?.text], [[2], "edited"]);

    // The join is no longer among the newest entries.
    await Promise.all(numbered(55, "new").map((text) => ana.send(id, text)));
    const list = dee.conversations();
    await eventually(() => list.items[0]?.unread, 55);
    const unread = await dee.timeline(id).revealUnread(list.items[0]?.seenUpTo ?? 0n);
    assert.equal((unread as Message).text, "new0");

    // A slow link has small pages.
    const history = dee.history.bind(dee);
    dee.history = (target, options) => history(target, { ...options, limit: 4 });
    assert.equal(((await dee.timeline(id).revealUnread(0n)) as Message).text, "new0");
  });
}

test("a slow page of the earlier history misses nothing, and reactions share their recounts", async () => {
  const { id } = await ana.createGroup("open", [], { permissions: { open: true, earlierHistory: true } });
  const first = await ana.send(id, "first");
  await ana.react(first, "👍");
  const joins = collect(ben, "group");
  await ben.joinGroup(id);
  await until("the join has arrived", () => joins.length);
  const [history, reactions] = [ben.history.bind(ben), collect(ben, "reaction")];
  let [awaited, reads] = [1, 0];
  ben.history = async (...args) => {
    const page = await history(...args);
    if (page.items.some((it) => it.id === first.id) && ++reads)
      await until("the reactions have arrived", () => reactions.length >= awaited);
    return page;
  };
  const timeline = ben.timeline(id);
  const shown = (): unknown =>
    timeline.entries.flatMap((it) => (it.kind === "message" ? [it.text, it.reactions.length] : []));
  await until("the page has been read", () => reads);
  await ana.edit(first, "edited");
  await ana.react(first, "🎉");
  await eventually(shown, ["edited", 2]);

  [awaited, reads] = [21, 0];
  await Promise.all(numbered(20).map((emoji) => ana.react(first, emoji)));
  await until("the message has been read again", () => reads >= 2);
  await eventually(shown, ["edited", 22]);
  assert.equal(reads, 2);
  ben.history = history;
});

test("a timeline loads again if the user joins while its load fails", async () => {
  const { id } = await ana.createGroup("open", [], { permissions: { open: true } });
  const [history, joins] = [ben.history.bind(ben), collect(ben, "group")];
  ben.history = async () => {
    ben.history = history;
    await ben.joinGroup(id);
    await until("the join has arrived", () => joins.length);
    throw new ChatError({ code: ErrorCode.NOT_MEMBER, message: "not a member", retryable: false });
  };
  const timeline = ben.timeline(id);
  await timeline.loadOlder();
  assert.deepEqual([timeline.error, timeline.entries.length], [undefined, 1]);
});

test("an encrypted group shows a change of permissions, and stays readable", async () => {
  const [eve, fay] = await Promise.all([server.user("eve", { encryption }), server.user("fay", { encryption })]);
  const { id } = await createEncryptedGroup(eve, "secret", ["fay"]);
  const timeline = fay.timeline(id);
  await eve.setPermissions(id, { rename: "members" });
  await eve.send(id, "after");
  await eventually(
    () => timeline.entries.slice(-2).map((it) => (it.kind === "notice" ? it.permissions : it.text)),
    [{ rename: "members" }, "after"],
  );
});

test("the app's permissions are read", async () => {
  assert.deepEqual(await ana.permissions(), APP_DEFAULTS);
  await server.permit({ createGroups: false });
  assert.deepEqual(await ana.permissions(), { ...APP_DEFAULTS, createGroups: false, createChannels: false });
  await assert.rejects(ana.createGroup("refused"), forbidden);
});
