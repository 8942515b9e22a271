/** Tests the SDK's transfers and pictures as an app on an origin of its own uses them. */

import assert from "node:assert/strict";
import { after, afterEach, test } from "node:test";
import { buildSync } from "esbuild";
import type { Page } from "playwright-core";
import { upload } from "../sdk/media.js";
import { Browsers, withoutChromium } from "./support/browser.js";
import { app, server } from "./support/cdn.js";
import { bigEndian, latin1, png } from "./support/png.js";
import { WEB } from "./support/server.js";

/** The SDK in the browser. */
declare const sdk: typeof import("../sdk/index.js") & typeof import("../sdk/media.js");

const LOCATION = "48.8584 N, 2.2945 E.";
/** Little-endian EXIF that turns a picture by a quarter. */
const EXIF = `II*\0\x08\0\0\0\x01\0\x12\x01\x03\0\x01\0\0\0\x06\0\0\0\0\0\0\0${LOCATION}`;

const browsers = new Browsers();
afterEach(() => browsers.closeTabs());
after(() => Promise.all([browsers.close(), server.stop()]));
const inChromium = { skip: withoutChromium };

async function openApp(): Promise<Page> {
  const page = await (await browsers.device()).newPage();
  const stdin = { contents: 'export * from "./sdk/index.ts"; export * from "./sdk/media.ts";', resolveDir: WEB };
  await page.goto(app);
  const { outputFiles } = buildSync({ stdin, bundle: true, globalName: "sdk", write: false });
  await page.addScriptTag({ content: outputFiles[0]?.text });
  return page;
}

test("an app on its own origin downloads from a store that allows only that origin", inChromium, async () => {
  const media = await upload(await server.user("ana"), new Blob([png()], { type: "image/png" }));
  const page = await openApp();
  const sizes = await page.evaluate(
    async ({ url, media }) => {
      const client = new sdk.ChatClient({ url, token: "dev:bea" });
      // An element fills the browser's cache with a response that has no CORS headers.
      const signed = await (await fetch(media.url, { headers: { accept: "text/uri-list" } })).text();
      await Object.assign(new Image(), { src: signed }).decode();
      const { size } = await sdk.download(client, media);
      const image = Object.assign(new Image(), { src: media.url });
      await image.decode();
      return [size, image.naturalWidth];
    },
    { url: server.url, media },
  );
  assert.deepEqual(sizes, [png().length, 600]);
});

test("a thumbnail is turned and coloured as the browser shows its picture", inChromium, async () => {
  const linear = png(["gAMA", bigEndian(100_000)], ["eXIf", latin1(EXIF)]);
  const page = await openApp();
  const shown = await page.evaluate(
    async (bytes) => {
      const { dimensions, thumbnail } = await sdk.preparePicture(new Blob([new Uint8Array(bytes)]));
      const bitmap = await createImageBitmap(thumbnail as Blob);
      const context = new OffscreenCanvas(1, 1).getContext("2d") as OffscreenCanvasRenderingContext2D;
      context.drawImage(bitmap, 0, 0);
      return { dimensions, height: bitmap.height, red: context.getImageData(0, 0, 1, 1).data[0] ?? 0 };
    },
    [...linear],
  );
  assert.deepEqual([shown.dimensions, shown.height], [{ width: 2, height: 600 }, 480]);
  // Half of the light is 188 in sRGB.
  assert.ok(Math.abs(shown.red - 188) <= 3, String(shown.red));
});
