/**
 * Measures how long the page takes to open a long conversation: `npm run bench [-- MESSAGES]`.
 *
 * The time runs inside the browser, from the click on the conversation until the frame after its newest message
 * has entered the page. Each round uses a freshly loaded page, so nothing is cached there.
 */

import { Browsers } from "../tests/support/browser.js";
import { Server } from "../tests/support/server.js";

const MESSAGES = Number(process.argv[2] ?? 100_000);
const ROUNDS = 15;
const BATCH = 1_000;
const FILLER = "The quick brown fox jumps over the lazy dog. ".repeat(3);
/** This is source text because it runs in the browser, where the helpers of the TypeScript loader do not exist. */
const OPEN = `new Promise((resolve) => {
  const began = performance.now();
  new MutationObserver((_, observer) => {
    if (!document.querySelector(".log")?.textContent.includes("the newest message")) return;
    observer.disconnect();
    requestAnimationFrame(() => setTimeout(() => resolve(performance.now() - began)));
  }).observe(document.body, { childList: true, subtree: true });
  document.querySelector(".row").click();
})`;

if (!Number.isInteger(MESSAGES) || MESSAGES < 1)
  throw new Error("the argument is the number of messages, such as 100000");
const limits = ["limits.sends_per_second=1000000", "limits.sends_burst=1000000"];
Server.isMeasured = true;
const server = await Server.start(["--dev", ...limits.flatMap((setting) => ["--set", setting])]);
const browsers = new Browsers();
try {
  const alice = await server.user("alice");
  for (let sent = 1; sent < MESSAGES; sent += BATCH) {
    const length = Math.min(BATCH, MESSAGES - sent);
    await Promise.all(Array.from({ length }, (_, at) => alice.send("bob", `${sent + at} ${FILLER}`)));
  }
  const { id } = await alice.send("bob", "the newest message");
  // A conversation with unread messages would open at the first of them.
  (await server.user("bob")).markSeen({ conversation: alice.id, id });
  await alice.close();

  const page = await browsers.open(server, "bob");
  const times: number[] = [];
  let cpuMs = 0;
  for (let round = 0; round < ROUNDS; round++) {
    await page.goto("about:blank");
    await page.goto(`${server.url}/?as=bob`);
    await page.locator(".row").waitFor();
    const devTools = await page.context().newCDPSession(page);
    await devTools.send("Performance.enable", { timeDomain: "threadTicks" });
    times.push(Math.round(await page.evaluate<number>(OPEN)));
    const { metrics } = await devTools.send("Performance.getMetrics");
    cpuMs += 1000 * (metrics.find(({ name }) => name === "TaskDuration")?.value ?? NaN);
    await devTools.detach();
  }
  const sorted = times.toSorted((one, other) => one - other);
  console.log(
    `opening ${MESSAGES} messages: first ${times[0]} ms, median ${sorted[ROUNDS >> 1]} ms, worst ${sorted.at(-1)} ms`,
  );
  console.log(`the page's main thread used ${Math.round(cpuMs / ROUNDS)} ms of CPU on average`);
} finally {
  await Promise.all([browsers.close(), server.stop()]);
}
