/** Tests the SDK's transfers in Node.js, through a cache. */

import assert from "node:assert/strict";
import type { ServerResponse } from "node:http";
import { after, afterEach, test } from "node:test";
import { WebSocket } from "ws";
import { download, pictureUrl, upload } from "../sdk/media.js";
import { ErrorCode, type ChatOptions } from "../sdk/node.js";
import { app, cache, server, stall } from "./support/cdn.js";
import { png } from "./support/png.js";
import { until } from "./support/waiting.js";

afterEach(() => stall(undefined));
after(() => server.stop());

// This test counts the timers of the whole process, so it runs before any other client exists.
test("closing a client ends the requests and the pauses of its transfers", { timeout: 30_000 }, async (t) => {
  const timers = (): number => process.getActiveResourcesInfo().filter((it) => it === "Timeout").length;
  const before = timers();
  /** An orderly close has a timer of its own until the server answers. */
  class Abrupt extends WebSocket {
    override close(): void {
      this.terminate();
    }
  }
  const eve = await server.user("eve", { WebSocket: Abrupt as unknown as ChatOptions["WebSocket"] });
  const media = await upload(eve, new Blob(["x"]));
  const open = new Set<ServerResponse>();
  stall(open);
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

test("a download also works if the server only redirects, and a file is never taken for a signed URL", async (t) => {
  const cy = await server.user("cy");
  const media = await upload(cy, new Blob([app], { type: "text/uri-list" }));
  assert.equal(await (await download(cy, media)).text(), app);
  const realFetch = fetch;
  t.mock.method(globalThis, "fetch", (url: string) => realFetch(url));
  assert.equal(await (await download(cy, media)).text(), app);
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

test("a picture is loaded only from the client's own server or from a listed host", async () => {
  const eli = await server.user("eli", { pictureHosts: ["CDN.example"] });
  const path = `/v1/media/${"0".repeat(64)}`;
  assert.equal(pictureUrl(eli, `https://other.example${path}`), server.url + path);
  assert.equal(pictureUrl(eli, "https://cdn.example/a.png"), "https://cdn.example/a.png");
  for (const start of [
    "http://cdn.example",
    "https://cdn.example.org",
    "https://cdn.example@other.example",
    "https://",
  ])
    assert.equal(pictureUrl(eli, `${start}/a.png`), undefined, start);
});
