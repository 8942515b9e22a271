/** The window of the message log, and its compact mode. */

import assert from "node:assert/strict";
import { after, afterEach, test } from "node:test";
import type { Page } from "playwright-core";
import { act, Browsers, button, check, composer, message, withoutChromium } from "./support/browser.js";
import { Host, sendLines, show } from "./support/host.js";
import { Server } from "./support/server.js";
import { eventually, numbered, until } from "./support/waiting.js";

const MAX_ROWS = 300;
const MAX_RENDERED_ROWS = 5;
const options = { skip: withoutChromium };
const server = await Server.start(["--dev", "--set=limits.sends_per_second=100000", "--set=limits.sends_burst=100000"]);
const [host, browsers, bob] = [await Host.start(server), new Browsers(), await server.user("bob")];
afterEach(() => browsers.closeTabs());
after(() => Promise.all([host.close(), browsers.close(), server.stop()]));

/**
 * Scrolls in steps until a text is in the page, and resolves with the most rows that the page had. It fails if a step
 * moves the rows by another distance than its own, once the log has settled.
 */
const SCROLL = `async ([step, goal]) => {
  const log = document.querySelector(".log"), frame = () => new Promise(requestAnimationFrame);
  let most = 0;
  for (let steps = 0; ![...log.querySelectorAll(".text")].some((it) => it.textContent === goal); steps++) {
    const edge = log.getBoundingClientRect().top + (step < 0 ? 0 : log.clientHeight - 60);
    const row = [...log.querySelectorAll("article")].find((it) => it.getBoundingClientRect().top >= edge);
    const [before, top] = [log.scrollTop, row.getBoundingClientRect().bottom];
    log.scrollTop += step;
    const moved = log.scrollTop - before;
    for (let frames = 0; frames < 2; frames++) await frame();
    const error = row.getBoundingClientRect().bottom + moved - top;
    if (Math.abs(error) > 2 || steps > 3000) throw new Error(row.textContent + " has jumped by " + error + " in step " + steps);
    most = Math.max(most, log.querySelectorAll("article").length);
  }
  return most;
}`;

function scroll(page: Page, step: number, goal: string): Promise<number> {
  return page.evaluate(`(${SCROLL})(${JSON.stringify([step, goal])})`);
}

test("the log scrolls steadily through a long history with a bounded number of rows", options, async () => {
  const { id } = await bob.createGroup("Team", ["ana"]);
  await sendLines(server, id, ["bob", "bob", "ana"], 0, 600);
  const page = await host.open(await browsers.device(), { user: "ana", conversation: id });
  await message(page, "line 599").waitFor();
  assert.ok((await scroll(page, -350, "line 0")) <= MAX_ROWS);
  assert.ok((await scroll(page, 350, "line 599")) <= MAX_ROWS);
});

test(
  "a key renders no row, a message renders a few, and a busy channel leaves the view where it is",
  options,
  async () => {
    const { id } = await bob.createGroup("Final", ["cy", "newcomer"], { channel: true });
    await sendLines(server, id, ["bob", "cy"], 0, 80);
    const page = await host.open(await browsers.device(), {
      user: "cy",
      part: "Chat",
      conversation: id,
      renderers: ["counting"],
    });
    await message(page, "line 79").waitFor();
    await page.getByText("3 members").waitFor();
    await page.getByText("Connected", { exact: true }).waitFor({ state: "attached" });
    const rendered = (): Promise<string[]> => page.evaluate("[...new Set(rendered.splice(0))]");
    await composer(page).pressSequentially("warming up");
    await rendered();
    await composer(page).pressSequentially(", and typing");
    assert.deepEqual(await rendered(), []);
    const newcomer = await server.user("newcomer");
    await newcomer.setProfile({ displayName: "New Comer" });
    await newcomer.send(id, "hello");
    await message(page, "hello").getByText("New Comer").waitFor();
    assert.ok((await page.evaluate<number>("rendered.length")) <= MAX_RENDERED_ROWS);

    await page.locator(".log").evaluate((it) => it.scrollBy(0, -400));
    await button(page, "Go to the newest message").waitFor();
    const place = await message(page, "line 66").boundingBox();
    await sendLines(server, id, ["bob"], 80, 3_500);
    await page.locator(".row", { hasText: "line 3579" }).waitFor();
    assert.ok((await page.locator("article").count()) <= MAX_ROWS);
    assert.ok(Math.abs(((await message(page, "line 66").boundingBox())?.y ?? 0) - (place?.y ?? 0)) <= 2);
    await button(page, "Go to the newest message").click();
    await message(page, "line 3579").waitFor();
  },
);

test("a compact log opens at the newest message, folds joins, and follows a burst", options, async () => {
  const { id } = await bob.createGroup("Stream", ["di"], { channel: true });
  await sendLines(server, id, ["bob"], 0, 200);
  for (const name of numbered(7, "fan")) await bob.addMembers(id, [name]);
  await bob.send(id, "welcome");
  const page = await host.open(await browsers.device(), {
    user: "di",
    conversation: id,
    part: "element",
    props: { compact: "" },
  });
  await page.getByText("fan0, fan1, fan2, fan3, and 3 others joined").waitFor();
  assert.ok(((await message(page, "welcome").boundingBox())?.height ?? 99) < 30);
  assert.equal(await page.locator(".divider, .jump").count(), 0);
  await check(page, "chatd-chat");
  await sendLines(server, id, ["bob"], 200, 500);
  await until("the newest is in view", async () => {
    const [row, log] = [await message(page, "line 699").boundingBox(), await page.locator(".log").boundingBox()];
    return row && log && row.y < log.y + log.height;
  });
  const di = await server.user("di");
  await eventually(async () => (await di.conversation(id))?.unread, 0);
});

test("unread messages that are loaded, but above the window, stay unread", options, async () => {
  const { id } = await bob.createGroup("Busy", ["eve"]);
  await bob.send(id, "welcome");
  const eve = await server.user("eve");
  const scene = { user: "eve", conversation: id };
  const page = await host.open(await browsers.device(), scene);
  await message(page, "welcome").waitFor();
  await eventually(async () => (await eve.conversation(id))?.unread, 0);
  // In so high a log, the first row of the window is in view.
  await page.setViewportSize({ width: 1100, height: 9_000 });
  await show(page, { ...scene, box: { display: "none" } });
  await sendLines(server, id, ["bob"], 0, 150);
  await message(page, "line 149").waitFor({ state: "attached" });
  await show(page, { ...scene, box: { "--chatd-height": "8000px" } });
  await page.locator(".jump.accent").waitFor();
  assert.notEqual((await eve.conversation(id))?.unread, 0);
});

test("the focus stays in the chat when a burst moves its row out of the window", options, async () => {
  const { id } = await bob.createGroup("Fast", ["fay"]);
  const welcome = await bob.send(id, "welcome");
  const page = await host.open(await browsers.device(), { user: "fay", part: "Chat", conversation: id });
  await message(page, "welcome").focus();
  await sendLines(server, id, ["bob"], 0, 120);
  await page.locator(".row", { hasText: "line 119" }).waitFor();
  await eventually(() => page.locator(".chatd:focus-within").count(), 1);
  // The timeline then trims the message, whose row must still follow it.
  await sendLines(server, id, ["bob"], 120, 330);
  await message(page, "line 449").waitFor();
  await bob.delete(welcome, { forEveryone: true });
  await message(page, "welcome").waitFor({ state: "detached" });
});

test("a stream holds still while the user acts on a message, and then follows again", options, async () => {
  const { id } = await bob.createGroup("Live", ["gil"], { channel: true });
  await sendLines(server, id, ["bob"], 0, 60);
  const page = await host.open(await browsers.device(), { user: "gil", conversation: id, props: { compact: true } });
  const row = message(page, "line 55");
  await row.hover();
  await button(row, "More actions").hover();
  const place = await row.boundingBox();
  const staysDuring = async (first: number): Promise<void> => {
    await sendLines(server, id, ["bob"], first, 30);
    await message(page, `line ${first + 29}`).waitFor({ state: "attached" });
    assert.ok(Math.abs(((await row.boundingBox())?.y ?? 0) - (place?.y ?? 0)) < 2);
  };
  await staysDuring(60);
  await button(row, "More actions").click();
  await page.getByRole("menuitem", { name: "Report" }).hover();
  await staysDuring(90);
  await page.mouse.move(0, 0);
  await page.keyboard.press("Escape");
  await eventually(() => page.locator(".log").evaluate((it) => it.scrollTop), 0);
  await page.locator(".jump").waitFor({ state: "detached" });
});

test("a burst that arrives behind a message's menu stays unread", options, async () => {
  const { id } = await bob.createGroup("Paused", ["hal"]);
  await sendLines(server, id, ["bob", "hal"], 0, 30);
  const page = await host.open(await browsers.device(), { user: "hal", conversation: id });
  await act(page, "line 28", "More actions");
  await sendLines(server, id, ["bob"], 30, 70);
  await message(page, "line 99").waitFor({ state: "attached" });
  await page.keyboard.press("Escape");
  await eventually(() => page.locator(".log").evaluate((it) => it.scrollTop), 0);
  await button(page, "Mark as read").waitFor();
});

test("the up arrow edits no earlier message in place of one that is not loaded or not sent", options, async () => {
  const { id } = await bob.createGroup("Arrow", ["uli"]);
  const uli = await server.user("uli");
  const old = await uli.send(id, "an old one");
  await sendLines(server, id, ["bob"], 0, 300);
  await uli.send(id, "the last one");
  const scene = { user: "uli", conversation: id };
  const page = await host.open(await browsers.device(), { ...scene, props: { message: old.id } });
  const edited = async (): Promise<unknown> => {
    await composer(page).press("ArrowUp");
    return page.evaluate(`client.draft(${id}n).edit?.text`);
  };
  await message(page, "an old one").waitFor();
  assert.equal(await edited(), undefined);
  await button(page, "Go to the newest message").click();
  await message(page, "the last one").waitFor();
  assert.equal(await edited(), "the last one");
  await composer(page).press("Escape");
  await page.evaluate(`void (WebSocket.prototype.send = () => undefined)`);
  await composer(page).fill("an unsent one");
  await composer(page).press("Enter");
  await page.locator("article.pending").waitFor();
  assert.equal(await edited(), undefined);
});
