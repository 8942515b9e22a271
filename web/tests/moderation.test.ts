/** Moderation in the SDK: bans, mutes, reports, the app's hook, and deleted groups. */

import assert from "node:assert/strict";
import { once } from "node:events";
import { createServer } from "node:http";
import type { AddressInfo } from "node:net";
import { text } from "node:stream/consumers";
import { after, test } from "node:test";
import { createEncryptedGroup, encryption } from "../sdk/e2ee.js";
import { ErrorCode, memoryStorage, type ChatError, type Timeline } from "../sdk/node.js";
import { reads } from "./support/encrypted.js";
import { ownPort } from "./support/machine.js";
import { Server } from "./support/server.js";
import { collect, eventually, texts, until } from "./support/waiting.js";

const server = await Server.start();
after(() => server.stop());
const [ana, ben] = await Promise.all([server.user("ana", { encryption }), server.user("ben", { encryption })]);
const minutesLeft = (at = 0): number => Math.round((at - Date.now()) / 60_000);

test("an admin mutes, bans, lists and lifts, and the user learns the reason and the time", async () => {
  const { id } = await ana.createGroup("club", ["ben"], { permissions: { open: true } });
  await assert.rejects(ben.muteMember(id, "ana"), { code: ErrorCode.NOT_ALLOWED });
  await assert.rejects(ana.muteMember(id, "ben", { durationSeconds: -1 }), { code: ErrorCode.INVALID_ARGUMENT });
  await assert.rejects(ana.banMember(id, `${ben.id}`), /is an id/);
  await ana.muteMember(id, "ben", { reason: "rule 1: be kind", durationSeconds: 600 });
  await assert.rejects(ben.send(id, "hey"), { code: ErrorCode.MUTED, retryable: false, reason: "rule 1: be kind" });
  const refused = ben.refused[0] ?? assert.fail();
  assert.equal(minutesLeft(refused.error?.retryAt), 10);
  assert.equal((await ana.banMember(id, ben.id)).memberCount, 1);
  await assert.rejects(ben.joinGroup(id), { code: ErrorCode.BANNED, reason: "" });
  const { items } = await ana.sanctions(id);
  assert.deepEqual(items.map((it) => [it.kind, it.name, it.reason, it.until && minutesLeft(it.until)]).sort(), [
    ["ban", "ben", "", undefined],
    ["mute", "ben", "rule 1: be kind", 10],
  ]);
  await Promise.all([ana.unbanMember(id, "ben"), ana.unmuteMember(id, "ben")]);
  // These are more pages than a session has bulk credits.
  for (let page = 0; page < 20; page++) assert.deepEqual((await ana.sanctions(id)).items, []);
  await ben.joinGroup(id);
  await ben.retry(refused);
});

test("a ban from the app closes the client, and its queue is sent afterwards", async () => {
  const storage = memoryStorage();
  const statuses = collect(await server.user("cy", { storage }), "status");
  await server.api("PUT", "users/cy/sanctions/ban", { reason: "spam", durationSeconds: 3600 });
  await until("the client has closed", () => statuses.length > 0);
  assert.deepEqual(
    statuses.map(({ status, error }) => [status, error?.code, error?.reason, minutesLeft(error?.retryAt)]),
    [["closed", ErrorCode.BANNED, "spam", 60]],
  );
  const banned = server.client("cy", { storage });
  await assert.rejects(banned.send("ana", "later"), { code: ErrorCode.BANNED, reason: "spam" });
  await banned.close();
  await server.api("DELETE", "users/cy/sanctions/ban");
  const cy = await server.user("cy", { storage });
  await eventually(async () => texts((await ana.history(cy.id)).items), ["later"]);
});

test("a report has the plaintext, and an encrypted group goes on after a ban", async () => {
  const { id } = await createEncryptedGroup(ana, "secret", ["ben"]);
  const [hidden, plain] = [await ben.send(id, "hidden insult"), await ben.send("ana", "plain insult")];
  await reads(ana, id, ["hidden insult"]);
  await ana.report(hidden, "rude");
  await ana.report({ conversation: ben.id, id: plain.id });
  const { items } = (await server.api("GET", "reports")) as { items: Record<string, unknown>[] };
  assert.deepEqual(
    items.map((it) => [it.verified, it.reason, /\w+ insult/.exec(JSON.stringify(it.content))?.[0]]).sort(),
    [
      [false, "rude", "hidden insult"],
      [true, "", "plain insult"],
    ],
  );
  await ana.muteMember(id, "ben");
  await assert.rejects(ben.send(id, "more"), { code: ErrorCode.MUTED });
  await ana.banMember(id, "ben");
  await ana.send(id, "quiet now");
  await reads(ana, id, ["hidden insult", "quiet now"]);
});

test("a deleted group leaves the views and the storage, also of a device that was offline", async () => {
  const storage = memoryStorage();
  const options = { storage, encryption, cache: true, token: () => "dev:dee" };
  const dee = await server.user("dee", options);
  const groups = [
    await ana.createGroup("doomed", ["dee"]),
    await ana.createGroup("doomed", ["dee"], { channel: true }),
    await createEncryptedGroup(ana, "doomed secret", ["dee"]),
  ].map(({ id }) => id);
  const [list, open, copy] = [ana.conversations(), groups.map((id) => ana.timeline(id)), dee.conversations()];
  const secrets = [];
  for (const id of groups) {
    secrets.push(`event-${id}-${(await ana.send(id, "doomed text")).id}`);
    await reads(dee, id, ["doomed text"]);
    await dee.timeline(id).reveal();
    dee.setDraft(id, { text: "doomed draft" });
  }
  await eventually(() => copy.items.length, 3);
  await dee.close();
  const traces = ["doomed text", "doomed draft", '"doomed"', "doomed secret", secrets[2] as string];
  const stored = async (): Promise<string[]> => {
    const decode = (_: string, bytes: string): string => Buffer.from(bytes, "base64").toString();
    const all = [...(await storage.load())].join().replace(/"\$bytes":"(.*?)"/g, decode);
    return traces.filter((it) => all.includes(it));
  };
  assert.deepEqual(await stored(), traces);
  for (const id of groups) {
    await ana.send(id, "missed");
    await server.api("DELETE", `groups/${id}`);
  }
  await eventually(
    () => open.map((it) => [it.isDeleted, it.loaded, it.entries, it.error]),
    groups.map(() => [true, true, [], undefined]),
  );
  await eventually(() => list.items.filter(({ id }) => groups.includes(id)), []);

  const back = server.client("dee", options);
  const [messages, notices, errors] = [collect(back, "message"), collect(back, "group"), collect(back, "error")];
  await eventually(() => notices.filter((it) => it.deleted).length, 3);
  await eventually(stored, []);
  assert.deepEqual([messages, errors, back.hasDrafts], [[], [], false]);

  // The group may have been created again among the missed events.
  ana["emit"]("gap", undefined);
  assert.equal(open[0]?.isDeleted, false);
});

for (const channel of [false, true]) {
  test(`a ${channel ? "channel" : "group"} is joined by its external id, and starts empty when it is created again`, async () => {
    const externalId = `order-${channel}`;
    const create = (custom: string): Promise<unknown> =>
      server.api("POST", "groups", {
        name: "order",
        owner: "ana",
        channel,
        externalId,
        custom,
        permissions: { open: true },
      });
    await assert.rejects(ben.joinGroup({ externalId }), { code: ErrorCode.NOT_FOUND });
    await assert.rejects(ben.joinGroup({ externalId: "" }), { code: ErrorCode.INVALID_ARGUMENT });
    await create("first");
    const { id, ...group } = await ben.joinGroup({ externalId });
    assert.deepEqual([group.externalId, group.custom], [externalId, "first"]);
    const [timelines, list] = [[ana.timeline(id), ben.timeline(id)], ben.conversations()];
    const shown = (): unknown => timelines.map((it) => [it.isDeleted, it.error, ...texts(it.entries)]);
    await ana.send(id, "old");
    await eventually(shown, Array(2).fill([false, undefined, "old"]));
    await server.api("DELETE", `groups/${id}`);
    await eventually(shown, Array(2).fill([true, undefined]));

    await create("second");
    const again = await ben.joinGroup({ externalId });
    assert.deepEqual([again.id, again.custom], [id, "second"]);
    await ana.send(id, "new");
    await eventually(shown, Array(2).fill([false, undefined, "new"]));
    await eventually(() => list.items.filter((it) => it.id === id).map((it) => it.unread), [1]);
  });
}

test("a stored copy drops a text reaction that the backend has removed while the device was offline", async () => {
  const options = { storage: memoryStorage(), cache: true };
  const [phone, troll] = [await server.user("reader", options), await server.user("troll")];
  const sent = await troll.send("reader", "hello");
  const timeline = phone.timeline(troll.id);
  const reactions = ({ entries }: Timeline): string[] =>
    entries.flatMap((it) => (it.kind === "message" ? it.reactions.map(({ emoji }) => emoji) : []));
  await until("the message is loaded", () => timeline.loaded && timeline.entries.length);
  for (const emoji of ["đồ ngốc", "👍"]) await troll.react(sent, emoji);
  await eventually(() => reactions(timeline).sort(), ["đồ ngốc", "👍"]);
  await phone.close();
  const path = `users/reader/conversations/${troll.id}/messages/${sent.id}/reactions/${encodeURIComponent("đồ ngốc")}`;
  await server.api("DELETE", path);
  // No view is open, so only the event can change the copy.
  const again = server.client("reader", options);
  const events = collect(again, "reaction");
  await until("the removal arrives", () => events.some(({ emoji }) => emoji.startsWith("removed:")));
  await again.close();
  const offline = server.client("reader", { ...options, url: `http://127.0.0.1:${await ownPort()}` });
  const copy = offline.timeline(troll.id);
  await until("the copy is shown", () => copy.isCached);
  assert.deepEqual(reactions(copy), ["👍"]);
});

test("the sender sees what the hook has rejected or replaced", async (context) => {
  const hook = createServer((request, response) => {
    void text(request).then((body) => {
      const replace = { action: "replace", content: { text: body.includes("again") ? "*** again" : "***" } };
      const answer = body.includes("buy") ? { action: "reject", reason: "no ads: ever" } : replace;
      response.end(JSON.stringify(answer));
    });
  }).listen(0, "127.0.0.1");
  context.after(() => hook.close().closeAllConnections());
  await once(hook, "listening");
  const url = `http://127.0.0.1:${(hook.address() as AddressInfo).port}`;
  await server.api("PUT", "webhooks/filter", { url, events: ["message.before_send"], failClosed: true });
  const error = await until("the hook is in use", () =>
    ben.send(ben.id, "buy").then(
      () => undefined,
      (it: ChatError) => it,
    ),
  );
  assert.deepEqual([error.code, error.reason], [ErrorCode.REJECTED, "no ads: ever"]);

  const timeline = ana.timeline((await ana.createGroup("filtered")).id);
  await timeline.reveal();
  const sent = await ana.send(timeline.conversation ?? 0n, "darn");
  await eventually(() => texts(timeline.preview), ["***"]);
  await ana.edit(sent, "darn again");
  await eventually(() => texts(timeline.preview), ["*** again"]);
});
