/** The console: the actions on reports with their audit lines, hostile content, the user screen, and 10,000 reports. */

import assert from "node:assert/strict";
import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { after, afterEach, test } from "node:test";
import type { BrowserContextOptions, Page } from "playwright-core";
import { createEncryptedGroup, encryption, uploadEncrypted } from "../sdk/e2ee.js";
import { deleteFile, listFiles, upload } from "../sdk/media.js";
import { ErrorCode } from "../sdk/node.js";
import { Browsers, button, check, withoutChromium } from "./support/browser.js";
import { card, createKey, findUser, openConsole, reportAll, signIn } from "./support/console.js";
import { reads } from "./support/encrypted.js";
import { png } from "./support/png.js";
import { Server, temporaryDirectory } from "./support/server.js";
import { collect, eventually, numbered, texts, until } from "./support/waiting.js";

const AUDIT = join(temporaryDirectory(), "audit.log");
const TOKEN = join(temporaryDirectory(), "admin-token");
const SETTINGS = [`admin.token_file=${TOKEN}`, `logging.audit=${AUDIT}`, "limits.sends_burst=100000"];
const MARKUP = "<img src=x onerror=alert(1)>";
const PHONE = { viewport: { width: 340, height: 700 }, colorScheme: "dark" } as const;
const options = { skip: withoutChromium };

writeFileSync(TOKEN, "the-admin-token-of-the-console-tests", { mode: 0o600 });
const server = await Server.start(["--dev", ...SETTINGS.flatMap((it) => ["--set", it])]);
const browsers = new Browsers();
const moderator = await createKey(server, TOKEN, "moderation");
after(() => Promise.all([browsers.close(), server.stop()]));
afterEach(async () => {
  await browsers.closeTabs();
  for (const { id } of await list<{ id: string }>("reports?limit=20")) await server.api("DELETE", `reports/${id}`);
});

async function list<Item>(path: string): Promise<Item[]> {
  return ((await server.api("GET", path)) as { items: Item[] }).items;
}

async function open(key?: string, device?: BrowserContextOptions): Promise<Page> {
  return signIn(await openConsole(server, await browsers.device(device)), key);
}

/** The two clicks of an action. */
async function act(page: Page, text: string, action: string, confirmation = action): Promise<void> {
  await button(card(page, text), action).click();
  await button(page.locator("dialog"), confirmation).click();
}

/** Repeats a report until the message has reached the reporter's inbox. */
function reported(report: () => Promise<void>): Promise<boolean> {
  return until("the report is accepted", () =>
    report().then(
      () => true,
      () => false,
    ),
  );
}

/** The changes that the moderator's key has made, without the repetitions of a request. */
function audited(): string[] {
  const lines = readFileSync(AUDIT, "utf8").split("\n").slice(0, -1);
  return lines
    .map((it) => JSON.parse(it) as { credential: string; method: string; route: string; status: number })
    .filter((it) => it.credential === moderator.id && it.method !== "GET" && it.status < 300)
    .map((it) => `${it.method} ${it.route.split("{app}/")[1]}`)
    .filter((it, at, all) => it !== all[at - 1]);
}

test("a moderator dismisses, deletes, mutes and bans, and the audit log has each action", options, async () => {
  const [ann, bob, mal] = await Promise.all([server.user("ann"), server.user("bob"), server.user("mal")]);
  const { id } = await ann.createGroup("club", ["bob", "mal"]);
  await ann.send(id, "welcome");
  const [fine, rude, spam] = [await mal.send(id, "fine"), await mal.send(id, "rude"), await mal.send(id, "spam")];
  const direct = await mal.send("ann", "threat");
  await mal.send("bob", "unreported");
  for (const user of [ann, bob]) for (const it of [fine, rude, spam]) await reported(() => user.report(it));
  await reported(() => ann.report({ conversation: mal.id, id: direct.id }));

  const deletions = collect(mal, "delete");

  const page = await openConsole(server, await browsers.device());
  await page.getByLabel("API key").fill("wrong");
  await button(page, "Sign in").click();
  await page.getByRole("alert").getByText("missing, wrong or revoked").waitFor();
  await signIn(page, moderator.key);
  await eventually(
    () => page.locator("article .tag").allTextContents(),
    ["2 reports", "2 reports", "2 reports", "1 report"],
  );
  await card(page, "fine").getByText("welcome").waitFor();
  await act(page, "fine", "Dismiss");
  await page.getByText("Dismissed 2 reports.").waitFor();

  await page.context().setOffline(true);
  await act(page, "threat", "Delete");
  await page.locator("dialog").getByText("The server did not answer.").waitFor();
  assert.equal(await card(page, "threat").count(), 1);
  await page.context().setOffline(false);
  await button(page.locator("dialog"), "Delete").click();
  await page.getByText("Deleted the message, and resolved 1 report.").waitFor();
  await eventually(async () => texts((await mal.history(ann.id)).items).includes("threat"), false);

  await button(card(page, "rude"), "Mute").click();
  await page.getByLabel("In this group").check();
  await button(page.locator("dialog"), "Mute").click();
  await page.getByText("mal is muted in the group.").waitFor();
  // The author does not learn who has reported him.
  await eventually(() => deletions.map((it) => [ann.id, bob.id].includes(it.user)), [false, false]);
  await assert.rejects(mal.send(id, "more"), { code: ErrorCode.MUTED });
  await card(page, "spam").getByText("This message was deleted.").waitFor();

  await act(page, "spam", "Ban", "Ban and delete recent messages");
  await page.getByText("There are no open reports.").waitFor();
  await page.getByText("mal is banned in the app. Deleted 3 recent messages.").waitFor();
  await eventually(async () => texts((await bob.history(mal.id)).items).includes("unreported"), false);
  assert.deepEqual(await list("reports"), []);

  await findUser(page, String(mal.id));
  await page.getByText("That needs the scope messages:read.").waitFor();
  await button(page, "Lift the ban").click();
  await page.getByText("The user has no ban or mute").waitFor();
  const [resolution, deletion] = [
    "DELETE reports/{report}/all",
    "DELETE users/{user}/conversations/{conversation}/messages/{message}",
  ];
  await eventually(audited, [
    resolution,
    ...[deletion, resolution],
    ...["PUT groups/{group}/members/{user}/sanctions/{kind}", deletion, resolution],
    ...["PUT users/{user}/sanctions/{kind}", "POST users/{user}/message-deletions", deletion, resolution],
    "DELETE users/{user}/sanctions/{kind}",
  ]);
  assert.deepEqual(await page.evaluate(() => [localStorage.length, sessionStorage.length, document.cookie]), [
    0,
    0,
    "",
  ]);
});

test("markup stays text, and a file loads only on a click and from chatd", options, async () => {
  const name = `${MARKUP}/?#`;
  const [eve, cat] = await Promise.all([
    server.user(name, { encryption, deviceName: MARKUP }),
    server.user("cat", { encryption }),
  ]);
  await eve.setProfile({ displayName: MARKUP, custom: MARKUP });
  const [group, secret] = [await eve.createGroup(MARKUP, ["cat"]), await createEncryptedGroup(eve, "secret", ["cat"])];
  const picture = new Blob([png()], { type: "image/png" });
  // The admin port stands for a foreign host.
  const foreign = `http://${server.adminAddress}`;
  const [kept, withdrawn] = [
    await upload(eve, picture, { name: "kept" }),
    await upload(eve, picture, { name: "withdrawn" }),
  ];
  const messages = [
    await eve.send(group.id, `${MARKUP} ${foreign}/link ${"w".repeat(200)}`),
    await eve.send(group.id, { ...kept, url: foreign + new URL(kept.url).pathname }),
    await eve.send(group.id, {
      ...kept,
      name: MARKUP,
      caption: MARKUP,
      url: `${foreign}/files/${"a".repeat(64)}?signature=1`,
    }),
    await eve.send(group.id, withdrawn),
    await eve.send(secret.id, { ...(await uploadEncrypted(eve, picture, { name: "sealed" })), caption: "look" }),
  ];
  await reads(cat, secret.id, ["look"]);
  for (const it of messages) await reported(() => cat.report(it, MARKUP));
  await deleteFile(eve, (await listFiles(eve)).find((it) => it.name === "withdrawn")?.id ?? 0n);
  await server.api("PUT", `users/${encodeURIComponent(name)}/sanctions/mute`, { reason: MARKUP });

  const device = await browsers.device(PHONE);
  const others: string[] = [];
  device.on("request", (it) => void (it.url().includes(server.apiAddress) || others.push(new URL(it.url()).origin)));
  const page = await signIn(await openConsole(server, device));
  const isInert = async (): Promise<void> => {
    await page.getByText("Loading…").first().waitFor({ state: "hidden" });
    assert.equal(await page.locator("main img[onerror], main a").count(), 0);
    assert.ok(await page.locator("main:visible").evaluate((it) => it.scrollWidth === it.clientWidth));
    await check(page);
  };
  await card(page, "sealed").getByText("This report is not verified.").waitFor();
  await card(page, "signature=1").locator(".reported").getByText("does not load files from this address").waitFor();
  await card(page, "/link")
    .getByRole("heading", { name: `${name} in ${MARKUP}` })
    .waitFor();
  assert.deepEqual(others, []);
  for (const file of ["kept", "withdrawn", "sealed"]) {
    await button(card(page, file).locator(".reported"), "Load file").click();
    await eventually(() => page.getByAltText(file).evaluate((it: HTMLImageElement) => it.naturalWidth), 600);
  }
  assert.deepEqual(new Set(others), new Set([server.url]));
  await isInert();
  await button(card(page, "/link"), "Ban").click();
  await check(page, "dialog");
  await page.keyboard.press("Escape");
  await button(card(page, "/link").getByRole("heading"), name).click();
  await button(page, `${MARKUP} group`).click();
  await button(page, "Delivery").first().click();
  await page.getByText("because the user has written the message").waitFor();
  assert.equal(await page.locator("main:visible").getByText(MARKUP, { exact: true }).count(), 8);
  await isInert();
});

test("support learns why a message and its notification have or have not arrived", options, async () => {
  const [dan, shop] = await Promise.all([server.user("dan", { deviceName: "Pixel" }), server.user("shop")]);
  await dan.subscribePush({ provider: "fcm", token: "token" });
  await dan.close();
  await shop.send("dan", "shipped");
  const page = await open((await createKey(server, TOKEN, "moderation,messages:read")).key);
  await findUser(page, "nobody");
  await page.getByText("No user of this app has that name or id.").waitFor();
  await findUser(page, "..");
  await page.getByText("A browser cannot put the name “..” into a URL.").waitFor();
  await until("the message has arrived", async () => (await list("users/dan/conversations")).length);
  await findUser(page, "dan");
  await page.getByText(/It has not acknowledged 1 event\. It has had push through fcm/).waitFor();
  await button(page, "shop direct, 1 unread").click();
  await button(page, "Delivery").click();
  await page.getByText("no device has confirmed it yet").waitFor();
  await page.getByText("It has not acknowledged the message. A push notification is due").waitFor();
  await check(page);

  await (await server.user("dan")).block("shop");
  await shop.send("dan", "again");
  await findUser(page, "shop");
  await button(page, "dan direct").click();
  await button(page.locator(".said", { hasText: "again" }), "Delivery").click();
  await page.getByText("The user has blocked the sender, so the message is not shown.").waitFor();
});

test(
  "without its reporter a direct message is deleted as its author, and a refusal keeps the report",
  options,
  async () => {
    const [gus, hal] = await Promise.all([server.user("gus"), server.user("hal")]);
    const { id } = await gus.send("hal", "insult");
    await reported(() => hal.report({ conversation: gus.id, id }));
    await server.api("POST", "users/hal/erasures", { messages: false });
    await until(
      "the report has no name",
      async () => (await list<{ reporter: { name: string } }>("reports"))[0]?.reporter.name === "",
    );
    const page = await open(moderator.key);
    await page.getByLabel("Reports").getByText("Erased user").waitFor();
    const answer = page.waitForResponse((it) => it.request().method() === "DELETE");
    await act(page, "insult", "Delete");
    assert.ok((await answer).url().endsWith(`/users/gus/conversations/${hal.id}/messages/${id}`));
    // The server looks for the message in the erased inbox, and refuses.
    await page.locator("dialog").getByRole("alert").getByText("The request failed").waitFor();
    assert.equal((await list("reports")).length, 1);
  },
);

test("an action stops if the message was edited or another moderator has resolved it", options, async () => {
  const [ida, jon] = await Promise.all([server.user("ida"), server.user("jon")]);
  const { id } = await jon.send("ida", "harmless");
  await reported(() => ida.report({ conversation: jon.id, id }));
  const page = await open(moderator.key);
  await card(page, "harmless").waitFor();
  await jon.edit({ conversation: ida.id, id }, "abuse");
  await until("the report has the edit", async () => (await list<{ edited_ms?: number }>("reports"))[0]?.edited_ms);
  await act(page, "harmless", "Dismiss");
  await page.locator("dialog").getByText("edited meanwhile").waitFor();
  await page.keyboard.press("Escape");
  await button(page, "Refresh").click();
  await card(page, "abuse").waitFor();
  for (const it of await list<{ id: string }>("reports")) await server.api("DELETE", `reports/${it.id}`);
  await act(page, "abuse", "Ban");
  await page.locator("dialog").getByText("it is resolved").waitFor();
  assert.deepEqual(await list("users/jon/sanctions"), []);
});

test("a sanction has the chosen duration and reason, and deletes only what was chosen", options, async () => {
  const [kim, lee] = await Promise.all([server.user("kim"), server.user("lee")]);
  const channel = await kim.createGroup("news", ["lee"], { channel: true });
  await lee.send(channel.id, "in a channel");
  for (const text of ["first", "second"]) {
    const { id } = await lee.send("kim", text);
    await reported(() => kim.report({ conversation: lee.id, id }));
  }
  const page = await open(moderator.key);
  await button(card(page, "first"), "Mute").click();
  await page.getByLabel("Duration").selectOption("1 hour");
  await page.getByLabel("Reason").fill("calm down");
  await page.getByLabel("Delete the reported message").uncheck();
  await button(page.locator("dialog"), "Mute").click();
  await page.locator("dialog").waitFor({ state: "hidden" });
  const [mute] = await list<{ reason: string; since_ms: number; until_ms: number }>("users/lee/sanctions");
  assert.deepEqual([mute?.reason, mute && Math.round((mute.until_ms - mute.since_ms) / 60_000)], ["calm down", 60]);
  // The channel and the inbox take a request each.
  const request = page.waitForRequest(/message-deletions$/);
  await act(page, "second", "Ban", "Ban and delete recent messages");
  const { since_ms } = (await request).postDataJSON() as { since_ms: number };
  assert.equal(Math.round((Date.now() - since_ms) / 3_600_000), 24);
  await page.getByText("lee is banned in the app. Deleted 3 recent messages.").waitFor();
});

test("a report shows a thumbnail but no SVG, and is resolved after its group was deleted", options, async () => {
  const [max, ned] = await Promise.all([server.user("max"), server.user("ned")]);
  const { id } = await max.createGroup("raid", ["ned"]);
  const thumbnail = await upload(max, new Blob([png()], { type: "image/png" }));
  const file = await upload(max, new Blob(["<svg/>"], { type: "image/svg+xml" }), { name: "logo" });
  const sent = await max.send(id, { ...file, thumbnailUrl: thumbnail.url });
  await reported(() => ned.report(sent));
  const page = await open(moderator.key);
  await button(card(page, "logo"), "Load file").first().click();
  await page.getByRole("link", { name: "Download" }).waitFor();
  await button(card(page, "logo"), "Load file").click();
  await eventually(
    () => page.getByAltText("Thumbnail of logo").evaluate((it: HTMLImageElement) => it.naturalWidth),
    600,
  );
  await server.api("DELETE", `groups/${id}`);
  await act(page, "logo", "Ban");
  await page.getByText("There are no open reports.").waitFor();
});

test("the queue shows 10,000 reports ten messages at a time, with complete counts", options, async () => {
  // With 125 reports for each message, most pages of 200 end within a message.
  const [names, lines] = [numbered(125, "fan"), numbered(80, "offer ")];
  const spammer = await server.user("spammer");
  const { id } = await spammer.createGroup("stadium", names, { channel: true });
  const messages = (await Promise.all(lines.map((it) => spammer.send(id, it)))).map((it) => it.id);
  await Promise.all(names.map((it) => reportAll(server, it, id, messages)));
  const page = await open(moderator.key);
  const shows = async (from: number): Promise<void> => {
    await eventually(() => page.locator(".reported .words").allTextContents(), lines.slice(from, from + 10));
    assert.deepEqual(new Set(await page.locator("article .tag").allTextContents()), new Set(["125 reports"]));
    assert.ok((await page.locator("li").count()) <= 70);
  };
  await shows(0);
  await act(page, "offer 0", "Dismiss");
  for (let from = 1; from < lines.length; from += 10) {
    if (from > 1) await button(page, "Next messages").click();
    await shows(from);
  }
  assert.equal(await button(page, "Next messages").count(), 0);
  await button(page, "Back to the oldest").click();
  await shows(1);
});

test("a request over the rate limit is repeated", options, async (t) => {
  const limited = await Server.start(["--dev", "--set", "api.requests_per_second=1"]);
  t.after(() => limited.stop());
  const page = await openConsole(limited, await browsers.device());
  // A large body is accepted on credit, and so uses up the limit of the next seconds.
  await button(page, "Sign in").waitFor();
  await limited.api("PUT", "users/ivy", { custom: "x".repeat(2048) });
  await signIn(page);
});
