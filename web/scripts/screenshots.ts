/** Fills a node with sample conversations and photographs the page: `npm run screenshots -- DIRECTORY`. */

import { join } from "node:path";
import type { BrowserContextOptions, Page } from "playwright-core";
import { Browsers, button, composer, message } from "../tests/support/browser.js";
import { Server } from "../tests/support/server.js";

const DIRECTORY = process.argv[2] ?? "../target/screenshots";
const server = await Server.start();
const browsers = new Browsers();

async function shoot(page: Page, name: string): Promise<void> {
  await page.screenshot({ path: join(DIRECTORY, `${name}.png`) });
}

try {
  const user = async (name: string): ReturnType<Server["user"]> => {
    const client = await server.user(name);
    await client.setProfile({ displayName: name.charAt(0).toUpperCase() + name.slice(1) });
    return client;
  };
  const [alice, bob, carol, dave] = await Promise.all([user("alice"), user("bob"), user("carol"), user("dave")]);
  const lunch = await dave.createGroup("Lunch", ["alice", "bob"]);
  await dave.send(lunch.id, "Noodles at half past twelve?");
  await alice.setFlags(lunch.id, { muted: true });
  const request = await dave.send("alice", "Can you review the migration?");
  alice.markSeen({ conversation: dave.id, id: request.id });
  await alice.send("dave", "Done, with two small comments");
  const news = await carol.createGroup("Announcements", ["alice", "bob", "dave"], { channel: true });
  await carol.send(news.id, "The office is closed on Friday");
  await bob.send("alice", "Do you have a minute?");
  await bob.send("alice", "It is about the release notes");

  const { id } = await alice.createGroup("Release team", ["bob", "carol", "dave"]);
  await alice.setFlags(id, { pinned: true });
  const candidate = await bob.send(id, "Release candidate `2.4.0-rc1` is on https://staging.example.com");
  await Promise.all([alice.react(candidate, "🎉"), carol.react(candidate, "🎉"), dave.react(candidate, "👀")]);
  const question = await carol.send(id, "Did anyone try the failover?");
  const answer = await alice.send(id, "Yes, I killed the leader twice.", { replyTo: question.id });
  await alice.edit(answer, "Yes, I killed the leader twice. No message was lost.");
  await carol.react(answer, "👍");
  await dave.send(id, "The dashboards look fine too.");
  await dave.send(id, "@alice Shall we ship **after lunch**?", { mentions: [alice.id] });
  const last = await alice.send(id, "Let's do it 🚀");
  for (const member of [alice, bob, carol, dave]) member.markSeen(last);

  const phone = { viewport: { width: 390, height: 760 }, isMobile: true, hasTouch: true };
  const devices: Record<string, BrowserContextOptions> = {
    light: { viewport: { width: 1100, height: 720 }, deviceScaleFactor: 1.5 },
    dark: { colorScheme: "dark" },
    phone,
    "phone-dark": { ...phone, colorScheme: "dark" },
  };
  const pages = [];
  for (const [name, options] of Object.entries(devices)) {
    const page = await browsers.open(server, "alice", `#c/${id}`, await browsers.device(options));
    await page.getByRole("log").getByText("Bob").first().waitFor();
    carol.typing(id, false);
    carol.typing(id);
    await page.getByText("Carol is typing…").waitFor();
    await shoot(page, name);
    pages.push(page);
  }

  const [light, dark, small, smallDark] = pages as [Page, Page, Page, Page];
  await button(light, "Details").click();
  await light.getByLabel("Role of Bob").waitFor();
  await shoot(light, "details");
  await button(dark, "Settings").click();
  await dark.getByText("This device").waitFor();
  await shoot(dark, "settings");
  await button(small, "Back to conversations").tap();
  await small.getByRole("navigation").waitFor();
  await shoot(small, "phone-list");
  await dark.goto(server.url);
  await dark.getByLabel("Your name").waitFor();
  await shoot(dark, "sign-in");
  await server.kill();
  await composer(smallDark).fill("I am in a tunnel");
  await button(smallDark, "Send").tap();
  await message(smallDark, "Shall we ship").tap();
  await smallDark.getByText("1 message will be sent").waitFor();
  await shoot(smallDark, "phone-offline");
} finally {
  await Promise.all([browsers.close(), server.stop()]);
}
