/** Tests files in the web chat. */

import assert from "node:assert/strict";
import { randomBytes } from "node:crypto";
import { readFileSync } from "node:fs";
import { after, afterEach, test } from "node:test";
import type { Page } from "playwright-core";
import { download, listFiles, upload, uploadFile } from "../sdk/media.js";
import { act, Browsers, button, withoutChromium } from "./support/browser.js";
import { png } from "./support/png.js";
import { Server } from "./support/server.js";
import { collect, eventually, until } from "./support/waiting.js";

const PART_BYTES = 5 * 2 ** 20;
const LOCATION = "48.8584 N, 2.2945 E";

const server = await Server.start();
const browsers = new Browsers([
  "--use-fake-device-for-media-stream",
  "--use-fake-ui-for-media-stream",
  "--autoplay-policy=no-user-gesture-required",
]);
afterEach(() => browsers.closeTabs());
after(() => Promise.all([browsers.close(), server.stop()]));
const inChromium = { skip: withoutChromium };

async function bytesOf(blob: Blob): Promise<Buffer> {
  return Buffer.from(await blob.arrayBuffer());
}

/** A picture that the browser encodes. */
async function paint(page: Page, type: string): Promise<Buffer> {
  const url = await page.evaluate((type) => {
    const canvas = Object.assign(document.createElement("canvas"), { width: 600, height: 900 });
    const context = canvas.getContext("2d") as CanvasRenderingContext2D;
    for (let at = 0; at < 6; at++) {
      context.fillStyle = `hsl(${200 + at * 25} 70% 60%)`;
      context.fillRect(at * 100, 0, 100, 900);
    }
    return canvas.toDataURL(type);
  }, type);
  return Buffer.from(url.split(",")[1] ?? "", "base64");
}

test("the page sends pictures without their location, files and voice notes", inChromium, async () => {
  const cy = await server.user("cy");
  const received = collect(cy, "message");
  const bea = await browsers.open(server, "bea", "#to/cy");
  const jpeg = await paint(bea, "image/jpeg");
  // Little-endian EXIF that turns the picture by a quarter.
  const exif = Buffer.from(
    `Exif\0\0II*\0\x08\0\0\0\x01\0\x12\x01\x03\0\x01\0\0\0\x06\0\0\0\0\0\0\0${LOCATION}`,
    "latin1",
  );
  const photo = Buffer.concat([
    jpeg.subarray(0, 2),
    Buffer.from([0xff, 0xe1, 0, exif.length + 2]),
    exif,
    jpeg.subarray(2),
    exif,
  ]);
  const notes = randomBytes(PART_BYTES + 1000);

  // The first part waits until the test has seen the progress bar.
  let release = (): void => undefined;
  const released = new Promise<void>((resolve) => (release = resolve));
  await bea.route(/\/uploads\//, (route) => released.then(() => route.continue()), { times: 1 });
  await bea.locator("input[type=file]").setInputFiles([
    { name: "tower.jpg", mimeType: "image/jpeg", buffer: photo },
    { name: "<b>notes.bin", mimeType: "application/octet-stream", buffer: notes },
  ]);
  await button(bea, "Send").click();
  await bea.getByRole("progressbar", { name: "Uploading tower.jpg" }).waitFor();
  release();
  await until("both files have arrived", () => received[0]);
  const { content } = received[0] ?? assert.fail();
  assert.ok(content.type === "media" && content.thumbnailUrl && content.moreFiles?.length === 1);
  assert.deepEqual(content.dimensions, { width: 900, height: 600 });
  const stored = await bytesOf(await download(cy, content));
  assert.ok(photo.includes(LOCATION) && !stored.includes(LOCATION) && stored.includes(jpeg.subarray(-2000)));

  await button(bea, "Record a voice note").click();
  await bea
    .getByRole("group", { name: "Recording" })
    .getByText(/0:0[1-9]/)
    .waitFor();
  await button(bea, "Send the voice note").click();

  const reader = await browsers.open(server, "cy", "#to/bea");
  await eventually(
    () => reader.getByAltText("tower.jpg").evaluate((image: HTMLImageElement) => image.naturalWidth),
    480,
  );
  const [saved] = await Promise.all([
    reader.waitForEvent("download"),
    reader.getByRole("link", { name: "<b>notes.bin" }).click(),
  ]);
  assert.ok(notes.equals(readFileSync(await saved.path())));
  const player = reader.locator("audio");
  await player.evaluate((audio: HTMLAudioElement) => audio.play());
  await eventually(() => player.evaluate((audio: HTMLAudioElement) => audio.currentTime > 0.1), true);

  // The other two formats lose their metadata and can still be decoded.
  const [png, webp] = [await paint(bea, "image/png"), await paint(bea, "image/webp")];
  const comment = Buffer.from(`\0\0\0${String.fromCharCode(LOCATION.length)}tEXt${LOCATION}CRC!`, "latin1");
  const taggedWebp = Buffer.concat([webp, Buffer.from(`EXIF\x14\0\0\0${LOCATION}\0`, "latin1")]);
  taggedWebp.writeUInt32LE(taggedWebp.length - 8, 4);
  for (const [plain, tagged] of [
    [png, Buffer.concat([png.subarray(0, 33), comment, png.subarray(33)])],
    [webp, taggedWebp],
  ] as const) {
    assert.ok(plain.equals(await bytesOf(await download(cy, await uploadFile(cy, new Blob([tagged]))))));
  }
});

test("uploaded HTML and SVG cannot run script in the chat's origin", inChromium, async () => {
  const dan = await server.user("dan");
  const script = "<script>localStorage.setItem('ran', 'yes')</script>";
  const [html, svg] = [`<!doctype html>${script}`, `<svg xmlns="http://www.w3.org/2000/svg">${script}</svg>`];
  const page = await browsers.open(server, "eve", "#to/dan");
  const ran = (): Promise<string | null> => page.evaluate(() => localStorage.getItem("ran"));
  const tab = await page.context().newPage();
  const files = [
    [html, "text/html"],
    [svg, "image/svg+xml"],
    [html, "image/png"],
    [svg, ""],
  ] as const;
  for (const [text, type] of files) {
    const media = await upload(dan, new Blob([text], { type }), { name: "page.html" });
    await dan.send("eve", media);
    const { headers } = await fetch(media.url, { method: "HEAD" });
    assert.match(
      `${headers.get("x-content-type-options")} ${headers.get("content-security-policy")}`,
      /^nosniff sandbox;/,
    );
    if (type === "image/png") await tab.goto(media.url);
    else await Promise.all([tab.waitForEvent("download"), assert.rejects(tab.goto(media.url), /Download is starting/)]);
    assert.equal(await ran(), null, type);
  }
  await eventually(() => page.locator(".attachment.file").count(), files.length);
  assert.equal(await ran(), null);

  // The same bytes do run under their announced type, so the checks above can fail.
  await tab.route("**/control", (route) => route.fulfill({ body: svg, contentType: "image/svg+xml" }));
  await tab.goto(`${server.url}/control`);
  await eventually(ran, "yes");
});

test("the page deletes a file with its message", inChromium, async () => {
  const ida = await server.user("ida");
  for (const name of ["kept", "removed"])
    await ida.send("jon", { ...(await upload(ida, new Blob([name]), { name })), caption: `${name}!` });
  const page = await browsers.open(server, "ida", "#to/jon");
  await act(page, "removed!", "Delete");
  await button(page, "Delete for everyone").click();
  await eventually(async () => (await listFiles(ida)).map(({ name }) => name), ["kept"]);
});

test("the picture of a stranger or of his group is not loaded from his host", { skip: withoutChromium }, async () => {
  const mal = await server.user("mal");
  await mal.setProfile({ displayName: "Mal Function", avatarUrl: "https://pictures.example/mal.png" });
  const { id } = await mal.createGroup("Bait", ["vic"]);
  await mal.setGroupAvatar(id, "https://pictures.example/group.png");
  await mal.send(id, "hello");
  const device = await browsers.device();
  await device.route("https://pictures.example/*", (route) => route.fulfill({ body: png() }));
  const page = await browsers.open(server, "vic", `#c/${id}`, device);
  await page.getByRole("log").getByText("MF", { exact: true }).waitFor();
  assert.equal(await page.locator(".avatar img").count(), 0);
});
