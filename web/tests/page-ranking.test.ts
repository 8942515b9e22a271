/** The ranked conversation list in the web chat. */

import { after, test } from "node:test";
import { Browsers, button, withoutChromium } from "./support/browser.js";
import { server } from "./support/ranking.js";
import { eventually } from "./support/waiting.js";

const browsers = new Browsers();
after(() => Promise.all([browsers.close(), server.stop()]));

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
