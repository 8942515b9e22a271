/** The ranked conversation list in the SDK and in the web chat, against a node that trains its model. */

import assert from "node:assert/strict";
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { after, test } from "node:test";
import type { ConversationList } from "../sdk/node.js";
import { Browsers, button, withoutChromium } from "./support/browser.js";
import { Server, temporaryDirectory } from "./support/server.js";
import { eventually, until } from "./support/waiting.js";

const TOKEN = "the admin token of this test";
const tokenFile = join(temporaryDirectory(), "token");
writeFileSync(tokenFile, TOKEN);
const server = await Server.start(["--dev", "--set", `admin.token_file=${tokenFile}`]);
const browsers = new Browsers();
after(() => Promise.all([browsers.close(), server.stop()]));

async function ranking(method: string, body?: object): Promise<{ apps: { sends: number }[] }> {
  const response = await fetch(`http://${server.adminAddress}/v1/ranking`, {
    method,
    headers: { authorization: `Bearer ${TOKEN}` },
    body: JSON.stringify(body),
  });
  assert.ok(response.ok, `${response.status}`);
  return (await response.json()) as { apps: { sends: number }[] };
}

function names(list: ConversationList): string[] {
  return list.items.map((it) => it.name);
}

// Ann always writes to her friend, although a newsletter is always more recent.
const [ann, news] = await Promise.all([server.user("ann"), server.user("news")]);
await ranking("PUT", { app: "default", mode: "on", pause_ms: 1 });
await until("the model has learned", async () => {
  await ann.send("friend", "hello");
  await news.send("ann", "headline");
  return ((await ranking("GET")).apps[0]?.sends ?? 0) >= 15;
});

test("a ranked list follows the model, and a new message still moves its conversation up", async () => {
  const list = ann.conversations({ ranked: true });
  await until("the list is ranked", async () => {
    await list.setRanked(true);
    return list.isRanked && names(list)[0] === "friend";
  });
  await news.send("ann", "extra");
  await eventually(() => names(list), ["news", "friend"]);
  await list.setRanked(true);
  assert.deepEqual(names(list), ["friend", "news"]);
  await list.setRanked(false);
  assert.deepEqual([list.isRanked, names(list)], [false, ["news", "friend"]]);
  list.close();
});

test("the web chat has a switch for ranking, and remembers it", { skip: withoutChromium }, async () => {
  const page = await browsers.open(server, "ann");
  const rows = (): Promise<string[]> => page.locator(".row strong").allTextContents();
  await eventually(rows, ["news", "friend"]);
  await button(page, "Settings").click();
  await page.getByRole("switch", { name: "Suggested order" }).click();
  await eventually(rows, ["friend", "news"]);
  await page.reload();
  await eventually(rows, ["friend", "news"]);
});
