/** The SDK on a phone's network. */

import assert from "node:assert/strict";
import { after, describe, test } from "node:test";
import { setTimeout } from "node:timers/promises";
import { fill, firstScreen, FLAGS, networkChange, onPhone, openConversation, upload } from "./support/network.js";
import { Server } from "./support/server.js";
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

  test("a slow upload keeps its connection", async () => {
    assert.equal((await onPhone(server, "ana", 24, (phone) => upload(phone, 60_000))).connections, 1);
  });

  test("reconnect replaces a dead connection", async () => {
    assert.equal((await onPhone(server, "ben", 2_000, networkChange)).connections, 2);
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
