/** Tests the SDK's transfers and pictures as an app on an origin of its own uses them. */

import assert from "node:assert/strict";
import { once } from "node:events";
import { createServer, get, type RequestListener, type ServerResponse } from "node:http";
import type { AddressInfo } from "node:net";
import { after, afterEach, test } from "node:test";
import { crc32, deflateSync } from "node:zlib";
import { buildSync } from "esbuild";
import type { Page } from "playwright-core";
import { download, upload } from "../sdk/media.js";
import { ErrorCode } from "../sdk/node.js";
import { Browsers, withoutChromium } from "./support/browser.js";
import { Server, WEB } from "./support/server.js";
import { until } from "./support/waiting.js";

/** The SDK in the browser. */
declare const sdk: typeof import("../sdk/index.js") & typeof import("../sdk/media.js");

const LOCATION = "48.8584 N, 2.2945 E.";
/** Little-endian EXIF that turns a picture by a quarter. */
const EXIF = `II*\0\x08\0\0\0\x01\0\x12\x01\x03\0\x01\0\0\0\x06\0\0\0\0\0\0\0${LOCATION}`;

async function serve(listener: RequestListener): Promise<string> {
  const http = createServer(listener).listen(0, "127.0.0.1").unref();
  await once(http, "listening");
  return `http://127.0.0.1:${(http.address() as AddressInfo).port}`;
}

const app = await serve((_, response) => response.writeHead(200, { "content-type": "text/html" }).end("<p>app"));
/** If this is set, the cache never answers, and puts its open responses here. */
let stalled: Set<ServerResponse> | undefined;
/** Passes files on with the CORS headers of a bucket that allows only the app's origin. */
const cache = await serve((request, response) => {
  if (stalled) return void stalled.add(response.on("close", () => stalled?.delete(response)));
  get(server.url + request.url, (file) => {
    delete file.headers["access-control-allow-origin"];
    if (request.headers.origin === app) file.headers["access-control-allow-origin"] = app;
    file.pipe(response.writeHead(file.statusCode ?? 502, file.headers));
  });
});
const server: Server = await Server.start(["--dev", "--set", `media.cdn_url=${cache}`]);
const browsers = new Browsers();
afterEach(() => ((stalled = undefined), browsers.closeTabs()));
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

const latin1 = (text: string): Buffer<ArrayBuffer> => Buffer.from(text, "latin1");
const bigEndian = (value: number): Buffer => Buffer.from(value.toString(16).padStart(8, "0"), "hex");

/** A PNG file of 600 by 2 pixels, whose values are all 128. */
function png(...more: [kind: string, data: Buffer][]): Buffer<ArrayBuffer> {
  const row = Buffer.alloc(1 + 3 * 600, 128).fill(0, 0, 1);
  const chunks: typeof more = [
    ["IHDR", Buffer.concat([bigEndian(600), bigEndian(2), latin1("\x08\x02\0\0\0")])],
    ...more,
    ["IDAT", deflateSync(Buffer.concat([row, row]))],
    ["IEND", Buffer.alloc(0)],
  ];
  const parts = chunks.flatMap(([kind, data]) => {
    const named = Buffer.concat([latin1(kind), data]);
    return [bigEndian(data.length), named, bigEndian(crc32(named))];
  });
  return Buffer.concat([latin1("\x89PNG\r\n\x1a\n"), ...parts]);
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

test("a download also works if the server only redirects, and a file is never taken for a signed URL", async (t) => {
  const cy = await server.user("cy");
  const media = await upload(cy, new Blob([app], { type: "text/uri-list" }));
  assert.equal(await (await download(cy, media)).text(), app);
  const realFetch = fetch;
  t.mock.method(globalThis, "fetch", (url: string) => realFetch(url));
  assert.equal(await (await download(cy, media)).text(), app);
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

test("the names that other systems write are accepted, and a file can be an avatar", async () => {
  const dan = await server.user("dan");
  const long = "議".repeat(200);
  const names: [given: string, expected?: string][] = [
    ["Screenshot 2025-01-02 at 9.41.00\u202fAM.png"],
    [`Re\u0301sume\u0301 "final"; it's 100%.pdf`],
    ["👩\u200d👩\u200d👧 \u200fשלום\u200e.jpg"],
    [`${long}.docx`, `${long.slice(0, 83)}.docx`],
    [`1.${long}`, `1.${long.slice(0, 84)}`],
    ["🙂".repeat(100), "🙂".repeat(63)],
    ["two\nlines.txt", "two lines.txt"],
  ];
  for (const [name, expected = name] of names) {
    const media = await upload(dan, new File(["x"], name, { type: "audio/webm;codecs=opus" }));
    await dan.send("ana", media);
    const { headers } = await fetch(media.url, { method: "HEAD" });
    const saved = decodeURIComponent(headers.get("content-disposition")?.split("UTF-8''")[1] ?? "");
    assert.deepEqual([media.name, saved, headers.get("content-type")], [expected, expected, "audio/webm"]);
  }
  const avatarUrl = (await upload(dan, new Blob([png()], { type: "image/png" }))).url;
  assert.equal((await dan.setProfile({ avatarUrl })).avatarUrl, avatarUrl);
});

test("closing a client ends the requests and the pauses of its transfers", { timeout: 30_000 }, async (t) => {
  const timers = (): number => process.getActiveResourcesInfo().filter((it) => it === "Timeout").length;
  const before = timers();
  const eve = await server.user("eve");
  const media = await upload(eve, new Blob(["x"]));
  const open = (stalled = new Set());
  // The part of one upload goes to the cache and stalls. The part of the other fails, so that upload pauses.
  const realFetch = fetch;
  let failures = 0;
  t.mock.method(globalThis, "fetch", (url: string, init: RequestInit) => {
    if (init.method !== "PUT") return realFetch(url, init);
    return (init.body as Blob).size === 1 ? realFetch(cache, init) : Promise.reject(new Error(String(++failures)));
  });
  const transfers = [download(eve, media), upload(eve, new Blob(["x"])), upload(eve, new Blob(["xx"]))];
  const ended = transfers.map((it) => assert.rejects(it, { code: ErrorCode.CLOSED }));
  await until("two requests stall and one upload pauses", () => open.size === 2 && failures >= 3);
  await eve.close();
  await until("the requests are closed", () => open.size === 0);
  assert.ok(timers() <= before, "a timer is left");
  await Promise.all(ended);
  await assert.rejects(download(eve, media), { code: ErrorCode.CLOSED });
});
