/** The SDK on a phone's network. */

import assert from "node:assert/strict";
import { after, describe, test } from "node:test";
import { setTimeout } from "node:timers/promises";
import { fill, firstScreen, FLAGS, networkChange, onPhone, openConversation, upload } from "./support/network.js";
import { Server } from "./support/server.js";
import { wiretap } from "./support/wiretap.js";
import { collect, eventually, numbered, texts, until } from "./support/waiting.js";

const server = await Server.start(FLAGS);
after(() => server.stop());
await fill(server, "behind", 1_000);

describe("a slow link", { concurrency: true, timeout: 120_000 }, () => {
  for (const scenario of [firstScreen, openConversation]) {
    test(`${scenario.name} overtakes a backlog`, async () => {
      const { connections, messages } = await onPhone(server, "behind", 64, scenario);
      assert.ok(connections === 1 && messages < 250, `${connections} connections, ${messages} messages`);
    });
  }

  test("a timeline that has missed several pages shows the newest without a hole", async () => {
    await onPhone(server, "behind", 128, async ({ client, friend, cut }) => {
      const [timeline, all] = [client.timeline(friend.id), numbered(120)];
      await until("the timeline is loaded", () => timeline.loaded && client.status === "online");
      await cut();
      await Promise.all(all.map((text) => friend.send("behind", text)));
      const own = client.send(friend.id, "own");
      all.push("own");
      client.reconnect();
      await own;
      await eventually(() => texts(timeline.entries), all.slice(-50));
      await timeline.loadOlder();
      assert.deepEqual(texts(timeline.entries), all.slice(-100));
    });
  });

  test("a backlog of more than the largest window arrives on one connection", async () => {
    await fill(server, "eve", 1_200);
    const { connections } = await onPhone(server, "eve", 2_000, ({ client }) => {
      const messages = collect(client, "message");
      return eventually(() => messages.length, 1_200);
    });
    assert.equal(connections, 1);
  });

  test("an old join in the backlog leaves a timeline as it is", async () => {
    const [owner, all] = [await server.user("owner"), numbered(110)];
    await fill(server, "fay", 400);
    const group = await owner.createGroup("team", []);
    await owner.addMembers(group.id, ["fay"]);
    await Promise.all(all.map((text) => owner.send(group.id, text)));
    await onPhone(server, "fay", 128, async ({ client }) => {
      const [timeline, messages] = [client.timeline(group.id), collect(client, "message")];
      await eventually(() => texts(timeline.entries), all.slice(-50));
      await timeline.loadOlder();
      await eventually(() => messages.length, 510);
      assert.deepEqual(texts(timeline.entries), all.slice(-100));
    });
  });

  test("a slow upload keeps its connection", async () => {
    assert.equal((await onPhone(server, "ana", 18, (phone) => upload(phone, 60_000))).connections, 1);
  });

  test("reconnect replaces a dead connection", async () => {
    await onPhone(server, "ben", 2_000, async (phone) => {
      const changes = collect(phone.client, "status");
      await networkChange(phone);
      const reasons = changes.flatMap(({ error }) => error?.message ?? []);
      assert.deepEqual(reasons, ["the server did not answer after a network change or a suspension"]);
    });
  });

  test("repeated calls of reconnect do not keep a client from connecting", async () => {
    await onPhone(server, "cy", 2_000, ({ client }) =>
      until("the client is online", () => (client.reconnect(), client.status === "online")),
    );
  });
});

test("reconnect keeps a connection that works", async () => {
  const client = await server.user("dee");
  const changes = collect(client, "status");
  client.reconnect();
  await setTimeout(1_500);
  assert.deepEqual(changes, []);
});

test("a backlog in more conversations than a page holds does not reload the list", async () => {
  const [first, tap] = [await server.user("gus"), wiretap()];
  const copies = collect(first, "message");
  await Promise.all(numbered(120, "peer").map((name) => first.send(name, "hello")));
  await eventually(() => copies.length, 120);
  const client = server.client("gus", { replay: true, WebSocket: tap.WebSocket });
  const [list, messages] = [client.conversations(), collect(client, "message")];
  await eventually(() => [list.items.length, messages.length], [100, 120]);
  await setTimeout(1_000);
  // One read is the list's, and the other finds the channels of the new device.
  assert.equal(tap.sent.filter((it) => it.case === "conversations" && it.value.cursor.length === 0).length, 2);
});
