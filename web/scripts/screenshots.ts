/** Fills a node with sample conversations and photographs the page and the console: `npm run screenshots -- DIRECTORY`. */

import { join } from "node:path";
import { upload } from "../sdk/media.js";
import type { BrowserContextOptions, Page } from "playwright-core";
import { act, Browsers, button, composer, message, say } from "../tests/support/browser.js";
import { Host, sendLines } from "../tests/support/host.js";
import { Server } from "../tests/support/server.js";
import { photographConsole } from "./console-screenshots.js";

const DIRECTORY = process.argv[2] ?? "../target/screenshots";
const server = await Server.start();
const [browsers, host] = [new Browsers(), await Host.start(server)];

/** Draws a landscape in one hue. It is source text because it runs in the browser. */
const LANDSCAPE = `(hue) => {
  const canvas = Object.assign(document.createElement("canvas"), { width: 900, height: 600 });
  const pen = canvas.getContext("2d");
  for (let ridge = 0; ridge < 5; ridge++) {
    pen.fillStyle = "hsl(" + (hue + ridge * 9) + " 55% " + (82 - ridge * 13) + "%)";
    pen.beginPath();
    for (let x = 0; x <= 900; x += 10) pen.lineTo(x, ridge && 120 + ridge * 85 + 45 * Math.sin(x / 130 + ridge * hue));
    pen.lineTo(900, 600), pen.lineTo(0, 600), pen.fill();
  }
  return canvas.toDataURL("image/jpeg").split(",")[1];
}`;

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
    light: { viewport: { width: 1100, height: 740 }, deviceScaleFactor: 1.5 },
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
    if (name === "light") await message(page, "Shall we ship").hover();
    await shoot(page, name);
    pages.push(page);
  }

  const [light, dark, small, smallDark] = pages as [Page, Page, Page, Page];
  const trip = await bob.createGroup("Hiking", ["alice"]);
  const sender = await browsers.open(server, "bob", `#c/${trip.id}`);
  const photo = async (hue: number): Promise<{ name: string; mimeType: string; buffer: Buffer }> => {
    const buffer = Buffer.from(await sender.evaluate<string>(`(${LANDSCAPE})(${hue})`), "base64");
    return { name: `ridge-${hue}.jpg`, mimeType: "image/jpeg", buffer };
  };
  await sender.locator("input[type=file]").setInputFiles(await Promise.all([20, 140, 200, 260, 320].map(photo)));
  await say(sender, "The view from the top");
  await message(sender, "The view").waitFor();
  await alice.send(trip.id, await upload(alice, new Blob(["…"], { type: "audio/ogg" }), { durationMs: 14_000 }));
  const stream = await carol.createGroup("The final", ["alice", "bob", "dave"], { channel: true });
  await sendLines(server, stream.id, ["bob", "carol", "dave", "alice"], 0, 30);
  for (const name of ["erin", "frank", "grace"]) await carol.addMembers(stream.id, [name]);
  await bob.send(stream.id, "What a save! Did everybody see how far he had to reach for it?");
  for (const theme of ["light", "dark"]) {
    const scene = { user: "alice", framework: "tailwind", props: { theme } } as const;
    const widget = await host.open(await browsers.device({ viewport: { width: 700, height: 600 } }), {
      ...scene,
      conversation: trip.id,
    });
    await button(widget, "Help").click();
    await widget.getByAltText("ridge-320.jpg").waitFor();
    await shoot(widget, `widget-${theme}`);
    await act(widget, "The view", "More actions");
    await shoot(widget, `menu-${theme}`);
    await widget.getByRole("menuitem", { name: "Forward" }).click();
    await shoot(widget, `forward-${theme}`);
    await widget.keyboard.press("Escape");
    await button(widget, "View ridge-140.jpg").click();
    await widget.locator(".viewer img").waitFor();
    await shoot(widget, `viewer-${theme}`);
    const narrow = await browsers.device({ viewport: { width: 336, height: 620 } });
    const live = await host.open(narrow, { user: "alice", conversation: stream.id, props: { theme, compact: true } });
    await message(live, "What a save").getByText("Bob", { exact: true }).waitFor();
    await shoot(live, `compact-${theme}`);
  }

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
  await Promise.all([host.close(), browsers.close(), server.stop()]);
}
await photographConsole(DIRECTORY);
