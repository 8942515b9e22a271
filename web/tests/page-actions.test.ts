/** The menu of a message, forwarding, albums and their viewer, and the composer's mentions. */

import assert from "node:assert/strict";
import { after, afterEach, test } from "node:test";
import type { Page } from "playwright-core";
import { createEncryptedGroup } from "../sdk/e2ee.js";
import { download, sendFiles, upload } from "../sdk/media.js";
import { act, agree, Browsers, button, check, composer, message, say, withoutChromium } from "./support/browser.js";
import { device } from "./support/encrypted.js";
import { Server } from "./support/server.js";
import { collect, eventually, numbered, until } from "./support/waiting.js";

const options = { skip: withoutChromium };
const server = await Server.start();
const browsers = new Browsers();
afterEach(() => browsers.closeTabs());
after(() => Promise.all([browsers.close(), server.stop()]));

/** Sends an album of screenshots, which are large enough for thumbnails. */
async function sendAlbum(page: Page, count: number, caption: string): Promise<void> {
  const buffer = await page.screenshot({ clip: { x: 0, y: 0, width: 900, height: 600 } });
  const files = numbered(count, caption).map((name) => ({ name: `${name}.png`, mimeType: "image/png", buffer }));
  await page.locator("input[type=file]").setInputFiles(files);
  await say(page, caption);
  await message(page, caption).waitFor();
}

function widths(page: Page, selector: string): Promise<number[]> {
  return page.locator(selector).evaluateAll((all: HTMLImageElement[]) => all.map((it) => it.naturalWidth));
}

test(
  "an encrypted album has thumbnails, no holes and a viewer, and its forwarded copy comes with a warning",
  options,
  async () => {
    const page = await browsers.open(server, "ana");
    await page.context().grantPermissions(["clipboard-read", "clipboard-write"]);
    const ben = await device(server, "ben");
    await ben.send("ana", "hello");
    const { id } = await createEncryptedGroup(ben, "Private", ["ana"]);
    const received = collect(ben, "message");
    await page.getByRole("link", { name: /Private/ }).click();
    await sendAlbum(page, 5, "trip");
    await eventually(() => widths(page, ".gallery img"), Array(5).fill(480));
    const covered = await page.locator(".gallery").evaluate((album) => {
      const areas = [album, ...album.children].map((it) => it.clientWidth * it.clientHeight);
      return areas.slice(1).reduce((sum, it) => sum + it) / (areas[0] ?? 0);
    });
    assert.ok(covered > 0.95, `${covered}`);
    await button(page, "View trip4.png").click();
    await page.keyboard.press("ArrowRight");
    await page.getByRole("dialog", { name: "trip0.png" }).getByText("1 of 5").waitFor();
    await eventually(() => widths(page, "dialog img"), [900]);
    await check(page);
    await page.keyboard.press("Escape");

    await act(page, "trip", "Copy text");
    await eventually(() => page.evaluate(() => navigator.clipboard.readText()), "trip");
    await act(page, "trip", "Forward");
    await button(page, "Send to ben").click();
    await page.getByRole("alertdialog").getByText("is not end-to-end encrypted").waitFor();
    await agree(page);
    await button(page, "Sent to ben").waitFor();
    await check(page);
    await page.keyboard.press("Escape");
    const { content } = await until("the copy arrives", () =>
      received.find((it) => it.conversation !== id && !it.mine),
    );
    await act(page, "trip", "Delete");
    await button(page, "Delete for everyone").click();
    await page.getByRole("log").getByText("This message was deleted").waitFor();
    assert.ok(content.type === "media" && content.caption === "trip" && content.moreFiles?.length === 4);
    assert.match(await (await download(ben, content)).text(), /^.PNG/);
    assert.match(await (await download(ben, { url: content.thumbnailUrl ?? "" })).text(), /^RIFF/);
  },
);

test("a picture that could not be loaded returns by itself", options, async () => {
  const [cy, di] = [await browsers.open(server, "cy", "#to/di"), await browsers.open(server, "di", "#to/cy")];
  await di.context().route("**/v1/media/*", (route) => route.abort());
  await sendAlbum(cy, 1, "sofa");
  await button(message(di, "sofa"), "Try again").waitFor();
  assert.doesNotMatch(await message(di, "sofa").innerText(), /damaged|deleted/);
  await di.context().unroute("**/v1/media/*");
  await eventually(() => widths(di, "article img"), [480]);
});

test(
  "a mention is completed after a full-width @ but not in code, and is found after an outage",
  options,
  async (t) => {
    const server = await Server.start();
    t.after(() => server.stop());
    const tanaka = await server.user("u7");
    await tanaka.setProfile({ displayName: "田中" });
    const [first, second] = [await tanaka.createGroup("One", ["eve"]), await tanaka.createGroup("Two", ["eve"])];
    const received = collect(tanaka, "message");
    const eve = await browsers.open(server, "eve", `#c/${first.id}`);
    await composer(eve).fill("＠田");
    await eve.getByRole("option", { name: "田中" }).waitFor();
    await composer(eve).fill("run `git log @田");
    await eve.getByRole("option").waitFor({ state: "detached" });

    await eve.getByRole("link", { name: /Two/ }).click();
    await eve.getByText("created “Two”").last().waitFor();
    await server.kill();
    await eve.getByText("You are offline.").waitFor();
    await say(eve, "＠田中 please");
    await eve.locator("article.pending").waitFor();
    await server.restart();
    await eventually(() => received.map((it) => [it.conversation, it.mentions]), [[second.id, [tanaka.id]]]);
  },
);

test("a member who is added again can write at once", options, async () => {
  const fay = await server.user("fay");
  const gus = await browsers.open(server, "gus");
  const [{ id: member } = assert.fail()] = await fay.profiles(["gus"]);
  for (const channel of [false, true]) {
    const { id } = await fay.createGroup(`Club ${channel}`, ["gus"], { channel });
    await gus.getByRole("link", { name: `Club ${channel}` }).click();
    await composer(gus).waitFor();
    await fay.removeMembers(id, [member]);
    await gus.getByText("You are not a member").waitFor();
    await fay.addMembers(id, ["gus"]);
    await say(gus, `back ${channel}`);
    await message(gus, `back ${channel}`).waitFor();
  }
});

test("the viewer opens at the first click after its picture was deleted", options, async () => {
  const [hal, ida] = [await browsers.open(server, "hal", "#to/ida"), await browsers.open(server, "ida", "#to/hal")];
  await sendAlbum(hal, 1, "kept");
  await sendAlbum(hal, 1, "gone");
  await button(ida, "View gone0.png").click();
  await ida.getByRole("dialog", { name: "gone0.png" }).waitFor();
  await act(hal, "gone", "Delete");
  await button(hal, "Delete for everyone").click();
  await ida.getByRole("dialog").waitFor({ state: "detached" });
  await button(ida, "View kept0.png").click();
  await ida.getByRole("dialog", { name: "kept0.png" }).waitFor();
});

test("a forwarded copy that the server refuses does not show as sent", options, async () => {
  const jo = await server.user("jo");
  await jo.createGroup("News", ["kai"], { permissions: { post: "owners" } });
  await jo.send("kai", "pass it on");
  const page = await browsers.open(server, "kai", "#to/jo");
  await act(page, "pass it on", "Forward");
  await button(page, "Send to News").click();
  await page.getByRole("dialog").getByRole("alert").or(button(page, "Sent to News")).waitFor();
  await page.getByRole("dialog").getByRole("alert").waitFor();
  assert.equal(await button(page, "Sent to News").count(), 0);
});

test("an encrypted text is not translated, and is not forwarded if the user declines", options, async () => {
  const page = await browsers.open(server, "lou");
  const max = await device(server, "max");
  await max.send("lou", "hello");
  await createEncryptedGroup(max, "Private", ["lou"]);
  const received = collect(max, "message");
  await page.getByRole("link", { name: /Private/ }).click();
  await say(page, "the secret");
  const text = message(page, "the secret").locator(".text");
  assert.equal(await text.evaluate((it: HTMLElement) => it.translate), false);

  await act(page, "the secret", "Forward");
  await button(page, "Send to max").click();
  await button(page.getByRole("alertdialog"), "Cancel").click();
  await page.locator("dialog[aria-busy=false]").waitFor();
  await button(page.getByRole("dialog"), "Close").click();
  await page.getByRole("link", { name: /^max/ }).click();
  await message(page, "hello").waitFor();
  await say(page, "the end");
  const plain = (): string[] => received.filter((it) => it.conversation === it.sender).map((it) => it.text);
  await eventually(plain, ["the end"]);
});

test("a forwarded file waits through an outage, and survives a reload", options, async () => {
  const [nia, ove] = [await server.user("nia"), await server.user("ove")];
  await ove.send("pam", "hello");
  await sendFiles(nia, "pam", [new File(["the plan"], "plan.txt")], { caption: "for Ove" });
  const received = collect(ove, "message");
  const page = await browsers.open(server, "pam", "#to/nia");
  await page.route(/\/v1\/media\/[0-9a-f]{64}/, (route) => route.abort());
  await act(page, "for Ove", "Forward");
  await Promise.all([page.waitForEvent("requestfailed"), button(page, "Send to ove").click()]);
  await Promise.all([page.waitForEvent("requestfailed"), page.reload()]);
  await page.unrouteAll();
  const { content } = await until("it has arrived", () => received.find((it) => it.text === "for Ove"));
  assert.equal(content.type === "media" && (await (await download(ove, content)).text()), "the plan");
});

test("a forwarded picture loses its metadata and a thumbnail that is gone", options, async () => {
  const [al, bo] = [await server.user("al"), await server.user("bo")];
  await bo.send("cat", "hello");
  const received = collect(bo, "message");
  const page = await browsers.open(server, "cat", "#to/al");
  const jpeg = await page.screenshot({ type: "jpeg", clip: { x: 0, y: 0, width: 99, height: 99 } });
  const comment = Buffer.from("\xff\xfe\x00\x0aGPS 52.5", "latin1");
  const photo = new File([Buffer.concat([jpeg.subarray(0, 2), comment, jpeg.subarray(2)])], "a.jpg");
  const thumbnailUrl = `${server.url}/v1/media/${"1".repeat(64)}`;
  await al.send("cat", { ...(await upload(al, photo)), thumbnailUrl, caption: "photo" });
  await act(page, "photo", "Forward");
  await button(page, "Send to bo").click();
  const { content } = await until("it has arrived", () => received.find((it) => it.text === "photo"));
  assert.ok(content.type === "media" && !content.thumbnailUrl, "thumbnail");
  assert.ok(!(await (await download(bo, content)).text()).includes("GPS"), "metadata");
});

test("a cancelled forward is no error", options, async () => {
  const [dan, eli] = [await server.user("dan"), await server.user("eli")];
  await eli.send("fox", "hello");
  await sendFiles(dan, "fox", [new File(["x"], "x.txt")], { caption: "never" });
  const page = await browsers.open(server, "fox", "#to/dan");
  await page.route(/\/v1\/media\/[0-9a-f]{64}/, () => undefined);
  await act(page, "never", "Forward");
  await button(page, "Send to eli").click();
  await button(page.getByRole("dialog"), "Close").click();
  await page.getByRole("link", { name: /^eli/ }).click();
  await button(page, "Cancel upload").click();
  await say(page, "next");
  await message(page, "next").waitFor();
  assert.deepEqual(await page.getByRole("alert").allInnerTexts(), []);
});
