/** Streamed messages in the web chat. */

import assert from "node:assert/strict";
import { after, afterEach, test } from "node:test";
import type { Locator } from "playwright-core";
import { act, Browsers, check, message, withoutChromium } from "./support/browser.js";
import { Server } from "./support/server.js";
import { writer } from "./support/streams.js";
import { eventually, numbered } from "./support/waiting.js";

const options = { skip: withoutChromium };
const [server, browsers] = [await Server.start(), new Browsers()];
afterEach(() => browsers.closeTabs());
after(() => Promise.all([browsers.close(), server.stop()]));

function grows(within: Pick<Locator, "locator">, expected: readonly string[]): Promise<void> {
  return eventually(() => within.locator(".streaming .text").allTextContents(), expected);
}

/** Records the number of rows after each change of the log, and whether anything but a stream's row has changed. */
const WATCH = `(() => {
  const log = document.querySelector("[role=log]");
  globalThis.seen = { rows: new Set(), others: 0 };
  new MutationObserver((changes) => {
    seen.rows.add(log.querySelectorAll("article").length);
    seen.others += changes.filter(({ target }) => !target.parentElement.closest(".streaming")).length;
  }).observe(log, { childList: true, subtree: true, characterData: true });
})()`;

test("a bot's first message grows in each tab, and is replaced in its place", options, async () => {
  await server.api("PUT", "users/helper", { displayName: "Helper" });
  const device = await browsers.device();
  const page = await browsers.open(server, "ann", "#to/helper", device);
  const second = await browsers.open(server, "ann", "#to/helper", device);
  for (const tab of [page, second]) await tab.getByText("No messages yet.").waitFor();
  const stream = writer(server, "helper", "ann", "a");
  const [start, rest] = ["<img src=x onerror=alert(1)> is ", "*text*, see https://example.com"];
  await stream.piece(0, start);
  for (const tab of [page, second]) await grows(tab, [start]);
  await second.close();
  await page.evaluate(WATCH);
  await stream.piece(start.length, rest);
  await grows(page, [`${start}text, see https://example.com`]);
  assert.equal(await page.evaluate("seen.others"), 0);
  assert.equal(await page.locator(".log img, .log .notice").count(), 0);
  assert.doesNotMatch(await page.getByRole("log").ariaSnapshot(), /onerror/);
  await check(page, ".log");
  const box = await page.locator(".bubble").boundingBox();
  await stream.finish(start + rest);
  await grows(page, []);
  assert.deepEqual(await page.evaluate("[...seen.rows]"), [1]);
  assert.deepEqual(await page.locator(".bubble").boundingBox(), box);
  assert.match(await page.getByRole("log").ariaSnapshot(), /onerror/);
});

test("the log follows a stream only from its end, and a reply grows in its thread", options, async () => {
  const bob = await server.user("bob");
  const { id } = await bob.createGroup("Team", ["cy", "helper"]);
  await bob.send(id, numbered(60).join("\n"));
  const root = await bob.send(id, "Any news?");
  const page = await browsers.open(server, "bob", `#c/${id}`);
  await act(page, "Any news?", "Open thread");
  const [log, panel] = [page.locator(".log").first(), page.locator(".replies")];
  await panel.getByText("Any news?").waitFor();
  const stream = writer(server, "helper", id, "a");
  await writer(server, "helper", id, "b", root.id).piece(0, "In the thread");
  await stream.piece(0, "one\ntwo");
  await grows(panel, ["In the thread"]);
  await grows(log, ["one\ntwo"]);
  assert.equal(await log.evaluate((it) => it.scrollTop), 0);
  await log.evaluate((it) => (it.scrollTop = -300));
  await page.getByRole("button", { name: /newest/ }).waitFor();
  const top = async (): Promise<number> => Math.round((await message(page, "m59").boundingBox())?.y ?? NaN);
  const before = await top();
  await stream.piece(7, "\nthree\nfour");
  await grows(log, ["one\ntwo\nthree\nfour"]);
  await eventually(top, before);
});
