/** Who is signed in to the web chat and the components: a change of user, a lifted ban, and a sign-out that ends halfway. */

import assert from "node:assert/strict";
import { after, afterEach, test } from "node:test";
import type { Page } from "playwright-core";
import { agree, Browsers, button, check, composer, message, say, withoutChromium } from "./support/browser.js";
import { Host, show } from "./support/host.js";
import { Server } from "./support/server.js";
import { collect, eventually, until } from "./support/waiting.js";

const options = { skip: withoutChromium };
const server = await Server.start();
const [host, browsers, bob] = [await Host.start(server), new Browsers(), await server.user("bob")];
afterEach(() => browsers.closeTabs());
after(() => Promise.all([host.close(), browsers.close(), server.stop()]));

/** Every value in the databases of the page's origin. */
const STORED = `(async () => {
  const result = (request) => new Promise((done) => (request.onsuccess = () => done(request.result)));
  const values = [];
  for (const { name } of await indexedDB.databases()) {
    const database = await result(indexedDB.open(name));
    values.push(await result(database.transaction("values").objectStore("values").getAll()));
    database.close();
  }
  return JSON.stringify(values);
})()`;

test(
  "the element follows a token function of another user, and keeps its client for one of the same",
  options,
  async () => {
    for (const user of ["ann", "cy"]) await bob.send(user, `for ${user}`);
    const [page, received] = [await (await browsers.device()).newPage(), collect(bob, "message")];
    await page.goto(host.url);
    const signIn = (user: string): Promise<unknown> =>
      page.evaluate(`show({ part: "element", conversation: "${bob.id}",
      token: () => ((window.calls = (window.calls ?? 0) + 1), "dev:${user}") })`);
    await signIn("ann");
    await message(page, "for ann").waitFor();
    await composer(page).fill("a draft in memory");
    await signIn("ann");
    await page.waitForFunction("calls === 2");
    assert.equal(await composer(page).inputValue(), "a draft in memory");
    await signIn("cy");
    await message(page, "for cy").waitFor();
    assert.deepEqual([await message(page, "for ann").count(), await composer(page).inputValue()], [0, ""]);
    await say(page, "an answer");
    await eventually(() => received.filter((it) => !it.mine).map((it) => it.senderName), ["cy"]);
  },
);

test("a component connects again after a ban is lifted", options, async () => {
  await bob.send("dee", "before the ban");
  const page = await host.open(await browsers.device(), { user: "dee", conversation: "bob" });
  await message(page, "before the ban").waitFor();
  await server.api("PUT", "users/dee/sanctions/ban", {});
  await page.getByText("You are banned.").waitFor();
  await check(page, ".chatd");
  await server.api("DELETE", "users/dee/sanctions/ban");
  await bob.send("dee", "after the ban");
  await button(page, "Try again").click();
  await message(page, "after the ban").waitFor();
});

/** Signs out of the web chat with a stored draft. The erasure waits until the page calls `release`. */
async function beginSignOut(name: string): Promise<Page> {
  const page = await browsers.open(server, name, "#to/bob");
  await composer(page).fill("a secret");
  await until("the draft is stored", async () => (await page.evaluate<string>(STORED)).includes("a secret"));
  await button(page, "Settings").click();
  await button(page, "Sign out").click();
  // The erasure needs the lock that the engine releases, and this request is first in line.
  await page.evaluate(
    `void navigator.locks.request("chatd:/ ${name}@default", () => new Promise((done) => (window.release = done)))`,
  );
  await agree(page);
  await until("the engine has stopped", () => page.evaluate<boolean>(`"release" in window`));
  return page;
}

test("the sign-in form waits for the erasure", options, async () => {
  const page = await beginSignOut("eli");
  const form = page.getByLabel("Your name");
  const isWaiting = `navigator.locks.query().then(({ pending }) => pending.length === 2)`;
  await until("the page waits or goes on", async () => (await page.evaluate<boolean>(isWaiting)) || form.count());
  assert.equal(await form.count(), 0);
  await page.evaluate("release()");
  await form.waitFor();
  assert.doesNotMatch(await page.evaluate<string>(STORED), /a secret/);
});

test("the next visit erases the storage of a tab that was closed during its sign-out", options, async () => {
  const page = await beginSignOut("flo");
  await page.close();
  const next = await page.context().newPage();
  await next.goto(server.url);
  await next.getByLabel("Your name").waitFor();
  assert.doesNotMatch(await next.evaluate<string>(STORED), /a secret/);
});

test("the element says why it shows no chat, and offers to join a channel", options, async () => {
  const { id } = (await server.api("POST", "groups", {
    name: "Live",
    owner: "bob",
    channel: true,
    permissions: { open: true },
  })) as { id: string };
  const scene = { user: "gil", part: "element", conversation: id };
  const page = await host.open(await browsers.device(), { ...scene, token: "" });
  await page.getByText("Waiting for the sign-in…").waitFor();
  await show(page, { ...scene, conversation: "order 7" });
  await page.getByText("This conversation is not available.").waitFor();
  await check(page, "chatd-chat");
  await show(page, { ...scene, props: { invitation: "" } });
  await button(page, "Join").click();
  await say(page, "I have joined");
  await message(page, "I have joined").waitFor();
});
