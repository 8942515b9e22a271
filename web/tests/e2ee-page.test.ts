/** Encrypted conversations in the web chat, driven in Chromium. */

import assert from "node:assert/strict";
import { randomUUID } from "node:crypto";
import { readFileSync } from "node:fs";
import { after, afterEach, test } from "node:test";
import type { Page } from "playwright-core";
import { createEncryptedGroup, createRecoveryKey, encryptionStatus } from "../sdk/e2ee.js";
import { memoryStorage } from "../sdk/node.js";
import { RECOVERY_KEY } from "../sdk/storage/records.js";
import { act, agree, Browsers, button, check, message, say, shows, withoutChromium } from "./support/browser.js";
import { device, filesWith, joins, reads } from "./support/encrypted.js";
import { Server } from "./support/server.js";
import { eventually, until } from "./support/waiting.js";

const server = await Server.start();
const browsers = new Browsers();
afterEach(() => browsers.closeTabs());
after(() => Promise.all([browsers.close(), server.stop()]));

async function safetyNumber(page: Page): Promise<string | null> {
  await button(page, "Encryption").click();
  const number = await page.locator(".safety-number").textContent();
  await button(page, "Close").click();
  return number;
}

/** Writes a record into the storage of the page's client. */
function putRecord(page: Page, key: string, value: string): Promise<void> {
  return page.evaluate(
    async ([key, value]) => {
      const request = indexedDB.open((await indexedDB.databases())[0]?.name ?? "");
      await new Promise((resolve) => (request.onsuccess = resolve));
      const name = request.result.objectStoreNames[0] ?? "";
      const transaction = request.result.transaction(name, "readwrite");
      transaction.objectStore(name).put(value, key);
      await new Promise((resolve) => (transaction.oncomplete = resolve));
    },
    [key, value],
  );
}

test(
  "an encrypted conversation has files, a safety number and device notices, in several tabs",
  { skip: withoutChromium },
  async () => {
    const [secret, fileText, fileName] = [randomUUID(), `<script>${randomUUID()}</script>`, `${randomUUID()}.html`];
    const alice = await browsers.open(server, "alice");
    await button(alice, "Start a conversation").click();
    await alice.getByLabel("User name").fill("bob");
    await alice.getByRole("switch", { name: "End-to-end encryption" }).click();
    await button(alice, "Open conversation").click();
    await alice.getByText("must have signed in first").waitFor();
    const bob = await browsers.open(server, "bob");
    await button(alice, "Open conversation").click();
    await say(alice, secret);
    await bob.getByRole("link", { name: secret }).getByRole("img", { name: "Encrypted" }).click();
    await act(bob, secret, "React with 👍");
    await button(message(alice, secret), "👍 1").waitFor();
    const number = await safetyNumber(alice);
    assert.equal(await safetyNumber(bob), number);

    // The second tab has no cipher of its own until the first one closes.
    const fragment = new URL(alice.url()).hash;
    const tab = await browsers.open(server, "alice", fragment, alice.context());
    await say(tab, "from the second tab");
    await shows(alice, [secret, "from the second tab"]);
    await alice.close();
    await say(tab, "after the takeover");
    const said = [secret, "from the second tab", "after the takeover"];
    await shows(tab, said);
    await shows(bob, said);

    const group = BigInt(fragment.slice("#c/".length));
    const phone = await device(server, "bob");
    await joins(phone, group);
    await phone.send(group, "from a new device");
    await tab.getByRole("log").getByText("A new device of bob was added. The safety number has changed").waitFor();
    await reads(phone, group, [...said.map(() => "(encrypted)"), "from a new device"]);
    assert.equal(await safetyNumber(tab), (await encryptionStatus(phone, group)).safetyNumber);
    assert.notEqual(await safetyNumber(bob), number);

    await tab.locator("input[type=file]").setInputFiles([
      { name: fileName, mimeType: "text/html", buffer: Buffer.from(fileText) },
      {
        name: "picture.png",
        mimeType: "image/png",
        buffer: await tab.screenshot({ clip: { x: 0, y: 0, width: 120, height: 80 } }),
      },
    ]);
    await button(tab, "Send").click();
    const picture = bob.getByRole("img", { name: "picture.png" });
    await eventually(() => picture.evaluate((it: HTMLImageElement) => it.naturalWidth), 120);
    const saving = bob.waitForEvent("download");
    await bob.getByRole("button", { name: fileName }).click();
    assert.equal(readFileSync(await (await saving).path(), "utf8"), fileText);
    for (const text of [secret, fileText, fileName]) assert.deepEqual(filesWith(server.dataDirectory, text), []);
  },
);

test(
  "a search that may mean an encrypted conversation stays on the device until the user widens it",
  { skip: withoutChromium },
  async () => {
    const page = await (await browsers.device()).newPage();
    let queries = 0;
    page.on("websocket", (it) => it.on("framesent", ({ payload }) => (queries += Number(payload.includes("gate")))));
    await page.goto(`${server.url}/?as=cy`);
    await page.getByText("Connected", { exact: true }).waitFor({ state: "attached" });
    const di = await device(server, "di");
    await di.send("cy", "the gate is open");
    const { id } = await until("cy has keys", () => createEncryptedGroup(di, "Vault", ["cy"]).catch(() => undefined));
    await di.send(id, "the gate code");
    await page.getByRole("link", { name: /the gate code/ }).click();
    await button(page, "Search messages").click();
    await page.getByLabel("Search messages").fill("gate");
    await page.getByText("1 result", { exact: true }).waitFor();
    await page.getByText("Your words stay on this device.").waitFor();
    assert.equal(queries, 0);
    await page.getByLabel("Only on this device").uncheck();
    await page.getByText("2 results").waitFor();
    await page.getByText("Your words are sent to the server.").waitFor();
    assert.ok(queries > 0);
  },
);

test("a sign-out asks before it erases messages that the archive lacks", { skip: withoutChromium }, async () => {
  const page = await browsers.open(server, "eve");
  // The page gets the record of a device that has created the key.
  const storage = memoryStorage();
  const phone = await device(server, "eve", { storage });
  await createRecoveryKey(phone);
  await putRecord(page, RECOVERY_KEY, (await storage.load()).get(RECOVERY_KEY) ?? assert.fail());
  await page.route("**/v1/media/**", (route) => route.fulfill({ status: 400 }));
  const { id } = await createEncryptedGroup(phone, "Notes");
  await phone.send(id, "the only copy");
  await page.getByRole("link", { name: /the only copy/ }).waitFor();
  await button(page, "Settings").click();
  const question = page.getByRole("alertdialog");
  for (const answer of ["Cancel", "Sign out"]) {
    assert.equal((await phone.devices()).length, 2);
    await button(page, "Sign out").click();
    await button(question, "Sign out").click();
    await question.getByText("Your recovery archive could not be updated").waitFor();
    await button(question, answer).click();
  }
  await eventually(async () => (await phone.devices()).length, 1);
});

test("the notice of a new device names a member who has written nothing", { skip: withoutChromium }, async () => {
  const quiet = ["q1", "q2", "q3", "q4", "quinn"];
  const owner = await device(server, "olga");
  await Promise.all(quiet.map((name) => device(server, name)));
  const page = await browsers.open(server, "nell");
  const { id } = await createEncryptedGroup(owner, "Board", ["nell", ...quiet]);
  await owner.send(id, "the agenda");
  await page.getByRole("link", { name: /the agenda/ }).click();
  await message(page, "the agenda").waitFor();
  await device(server, "quinn");
  await say(page, "the minutes");
  const notice = page.getByRole("log").getByText("A new device of quinn was added");
  await notice.waitFor();
  await page.goto(`${server.url}/?as=nell`);
  await page.getByRole("link", { name: /the minutes/ }).click();
  await notice.waitFor();
});

test("a user saves a recovery key, and restores with it in another browser", { skip: withoutChromium }, async () => {
  const first = await browsers.open(server, "rhea");
  const peer = await device(server, "sol");
  const { id } = await createEncryptedGroup(peer, "Clinic", ["rhea"]);
  await peer.send(id, "the result");
  await first.getByRole("link", { name: /the result/ }).click();
  const look = async (page: Page, name: string): Promise<void> => {
    for (const width of [360, 1100]) {
      await page.setViewportSize({ width, height: 700 });
      await check(page);
      if (process.env.CHAT_SCREENSHOTS)
        await page.screenshot({ path: `${process.env.CHAT_SCREENSHOTS}/recovery-${name}-${width}.png` });
    }
  };
  const enter = async (page: Page, text: string): Promise<void> => {
    await page.getByLabel("Your recovery key").fill(text);
    await page.keyboard.press("Enter");
  };
  await button(first, "Create a recovery key").waitFor();
  await look(first, "offer");
  await button(first, "Create a recovery key").click();
  await button(first, "Show the key").click();
  const key = (await first.locator(".recovery-key").textContent()) ?? "";
  await look(first, "key");
  await button(first, "Close").click();
  await button(first, "Save the recovery key").click();
  await button(first, "Show the key").click();
  await button(first, "I have saved it").click();
  await enter(first, key.slice(1));
  await first.getByRole("alert").getByText("This is not your recovery key").waitFor();
  await enter(first, ` ${key.toLowerCase()} `);
  await button(first, "Done").click();
  await first.locator(".offer").waitFor({ state: "detached" });
  await button(first, "Settings").click();
  await button(first, "View the recovery key").waitFor();
  await look(first, "settings");
  await button(first, "Sign out").click();
  await first.getByText("only your recovery key brings them back").waitFor();
  await agree(first);
  await first.getByLabel("Your name").waitFor();

  const second = await browsers.open(server, "rhea", `#c/${id}`);
  await button(second, "Enter the recovery key").click();
  await enter(second, "0".repeat(64));
  await second.getByRole("alert").getByText("This is not your recovery key").waitFor();
  await look(second, "restore");
  await enter(second, key);
  await second.getByText("1 message was restored.").waitFor();
  await button(second, "Done").click();
  await shows(second, ["the result"]);
});
