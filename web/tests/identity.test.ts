/** The order of a conversation however it is addressed, a sign-out that ends halfway, and a token that is refused once. */

import assert from "node:assert/strict";
import { after, test } from "node:test";
import { ErrorCode, memoryStorage, type ChatClient, type ChatStorage } from "../sdk/node.js";
import { ownPort } from "./support/machine.js";
import { Server } from "./support/server.js";
import { Issuer } from "./support/tokens.js";
import { collect, eventually, numbered, texts, until } from "./support/waiting.js";

const issuer = new Issuer();
const server = await Server.start(["--dev", ...issuer.flags]);
after(() => server.stop());
const nowhere = `ws://127.0.0.1:${await ownPort()}`;

for (const first of ["name", "id"]) {
  test(`messages to a name and to its id keep their order, beginning with the ${first}`, async () => {
    const [name, storage] = [`peer by ${first}`, memoryStorage()];
    const [peer, other] = await Promise.all([server.user(name), server.user(`other by ${first}`)]);
    const [received, elsewhere] = [collect(peer, "message"), collect(other, "message")];
    const addresses = first === "name" ? [name, peer.id] : [peer.id, name];
    const offline = server.client(`sender by ${first}`, { storage, url: nowhere });
    const all = numbered(24);
    const sends = all.flatMap((text, at) => [
      offline.send(addresses[Math.floor(at / 3) % 2] ?? "", text),
      offline.send(at % 2 ? other.id : `other by ${first}`, text),
    ]);
    await eventually(() => offline.pending.length, sends.length);
    await Promise.all([offline.close(), Promise.allSettled(sends)]);
    server.client(`sender by ${first}`, { storage });
    await until("all have arrived", () => received.length + elsewhere.length === sends.length);
    assert.deepEqual([texts(received), texts(elsewhere)], [all, all]);
  });
}

for (const deletions of [0, 1, 2]) {
  test(`a sign-out that ends after ${deletions} deletions is finished by the next start`, async () => {
    const [name, storage] = [`leaver ${deletions}`, memoryStorage()];
    const first = await server.user(name, { storage });
    await first.close();
    let left = Infinity;
    const dying: ChatStorage = {
      ...storage,
      delete: (key) => (left-- > 0 ? storage.delete(key) : Promise.reject(new Error("the process has ended"))),
    };
    const second = server.client(name, { storage: dying, url: nowhere });
    for (const to of ["a", "b", "c"]) second.setDraft(to, { text: "a secret" });
    const unsent = assert.rejects(second.send("ana", "a secret"), { code: ErrorCode.CLOSED });
    await until("it is queued", () => second.pending[0]);
    await Promise.all([second.close(), unsent]);
    left = deletions;
    await assert.rejects(second.signOut(), /has ended/);

    const third = server.client(name, { storage });
    const queued = collect(third, "queued");
    await third.ready();
    assert.deepEqual([queued, third.hasDrafts, (await third.devices()).length], [[], false, 1]);
    assert.deepEqual([...(await storage.load()).keys()], ["device"]);
  });
}

test("a token function is called again after the server has refused its token, but not after a revocation", async () => {
  const tokens = [new Issuer().token("rotated")];
  const client = server.client("rotated", { token: () => tokens.shift() ?? issuer.token("rotated") });
  const statuses = collect(client, "status");
  await client.send("ana", "sent with the second token");
  assert.deepEqual([statuses[0]?.status, statuses[0]?.error?.code], ["offline", ErrorCode.BAD_TOKEN]);
  const { id } = (await client.devices())[0] ?? assert.fail();
  await (await server.user("rotated")).revokeDevice(id);
  await eventually(() => [client.status, client.error?.code], ["closed", ErrorCode.BAD_TOKEN]);
});

test("a sign-out spares the client that starts on its storage as soon as it is closed", async () => {
  const storage = { ...memoryStorage(), sharedName: "again" };
  const first = await server.user("again", { storage });
  const next = new Promise<ChatClient>((resolve) =>
    first.on("status", () => resolve(server.client("again", { storage }))),
  );
  const signedOut = first.signOut();
  const second = await next;
  await second.ready();
  second.setDraft("ana", { text: "a new draft" });
  await signedOut;
  await second.close();
  assert.match([...(await storage.load()).values()].join(), /a new draft/);
});

test("the sign-out of a closed client ends the tab that still has the device", async () => {
  const storage = { ...memoryStorage(), sharedName: "two tabs" };
  const [leader, follower] = [await server.user("tabs", { storage }), await server.user("tabs", { storage })];
  await follower.close();
  await follower.signOut();
  assert.deepEqual([leader.status, await storage.load()], ["closed", new Map()]);
});
