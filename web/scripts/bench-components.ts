/**
 * Measures the components in a production React app, beside those of a release: `npm run bench:components [-- COMMIT]`.
 *
 * CPU is the task time of the page's main thread. The two versions take turns, and each figure is the median of the rounds.
 */

import { execSync } from "node:child_process";
import { symlinkSync } from "node:fs";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import type { Page } from "playwright-core";
import { Browsers, message } from "../tests/support/browser.js";
import { Host, sendLines } from "../tests/support/host.js";
import { Server, temporaryDirectory, WEB } from "../tests/support/server.js";
import { numbered, until } from "../tests/support/waiting.js";

/** The default is 0.1.6. */
const RELEASE = process.argv[2] ?? "3b3db29e";
const ROUNDS = Number(process.env.ROUNDS ?? 3);
const KEYS = "that is just what I meant to say";
/** A busy channel has this many messages a second, each sent by itself, from this many viewers. */
const [RATE, VIEWERS, BUSY_MESSAGES] = [20, 20, 100];
const SETTLE_MS = 500;

async function cpuMs(page: Page, work: () => Promise<void>): Promise<number> {
  await sleep(SETTLE_MS);
  const devTools = await page.context().newCDPSession(page);
  await devTools.send("Performance.enable", { timeDomain: "threadTicks" });
  await work();
  await sleep(SETTLE_MS);
  const { metrics } = await devTools.send("Performance.getMetrics");
  await devTools.detach();
  return 1000 * (metrics.find(({ name }) => name === "TaskDuration")?.value ?? NaN);
}

async function measure(host: Host, user: string): Promise<Record<string, number>> {
  const viewers = numbered(VIEWERS, "viewer");
  const { id } = await owner.createGroup("The final", [user, ...viewers], { channel: true });
  await sendLines(server, id, viewers, 0, 999);
  await sendLines(server, id, [user], 999, 1);
  const page = await host.open(await browsers.device(), { user, conversation: id, renderers: ["counting"] });
  await message(page, "line 999").waitFor();
  // A locator would search the page for each key.
  await page.locator("[name=composer]").focus();
  const type = (): Promise<void> => page.keyboard.type(KEYS, { delay: 40 });
  const keyMs = async (): Promise<number> => (await type(), (await cpuMs(page, type)) / KEYS.length);
  const fresh = await keyMs();
  const isAtTop = (log: Element): boolean => (log.scrollBy(0, -1e6), log.textContent.includes("line 0"));
  await until("the history is loaded", () => page.locator(".log").evaluate(isAtTop));
  const loaded = await keyMs();

  let sent = 1_000;
  const receive = async (count: number): Promise<void> => {
    await sendLines(server, id, viewers, sent, count);
    sent += count;
  };
  await page.getByLabel("Go to the newest message").click();
  await receive(300);
  await message(page, `line ${sent - 1}`).waitFor();
  await sleep(SETTLE_MS);
  await page.evaluate("rendered.length = 0");
  await receive(1);
  await sleep(2 * SETTLE_MS);
  const rendered = await page.evaluate<number>("rendered.length");
  const busy = await cpuMs(page, async () => {
    for (let at = 0; at < BUSY_MESSAGES; at++) await Promise.all([receive(1), sleep(1000 / RATE)]);
    await page.waitForFunction(`document.querySelector(".log").textContent.includes("line ${sent - 1}")`, null, {
      polling: 250,
    });
  });
  await page.locator(".log").evaluate((it) => it.scrollBy(0, -300));
  await sleep(SETTLE_MS);
  for (let at = 0; at < 10; at++) await receive(200);
  await until("the page is idle", async () => (await cpuMs(page, () => Promise.resolve())) < 100);
  const rows = await page.locator("article").count();
  await browsers.closeTabs();
  return {
    "ms a key, 50 messages loaded": fresh,
    "ms a key, 1,000 messages loaded": loaded,
    "rows rendered for one message": rendered,
    "rows after 2,000 messages, scrolled up": rows,
    "ms a message in a busy channel": busy / BUSY_MESSAGES,
  };
}

const released = temporaryDirectory();
execSync(`git archive ${RELEASE} web/sdk web/tsconfig.json chatd/page | tar -x -C '${released}'`, {
  cwd: join(WEB, ".."),
});
symlinkSync(join(WEB, "node_modules"), join(released, "web/node_modules"));
const server = await Server.start([
  "--dev",
  "--set=limits.sends_per_second=1000000",
  "--set=limits.sends_burst=1000000",
]);
const [owner, browsers] = [await server.user("owner"), new Browsers()];
const hosts = { [RELEASE]: await Host.start(server, released), current: await Host.start(server) };
try {
  const figures: Record<string, Record<string, number[]>> = {};
  for (let round = 0; round < ROUNDS; round++)
    for (const [version, host] of Object.entries(hosts))
      for (const [name, value] of Object.entries(await measure(host, `${version}-${round}`)))
        ((figures[name] ??= {})[version] ??= []).push(value);
  for (const [name, versions] of Object.entries(figures)) {
    const medians = Object.entries(versions).map(
      ([version, all]) => `${version} ${all.sort((a, b) => a - b)[ROUNDS >> 1]?.toFixed(1)}`,
    );
    console.log(`${name}: ${medians.join(", ")}`);
  }
} finally {
  await Promise.all([...Object.values(hosts).map((it) => it.close()), browsers.close(), server.stop()]);
}
