/** Permissions in the web chat: an owner sets them, a guest joins by link, and the page hides what is forbidden. */

import assert from "node:assert/strict";
import { after, test } from "node:test";
import { Browsers, button, check, composer, say, shows, withoutChromium } from "./support/browser.js";
import { Server } from "./support/server.js";
import { eventually, numbered } from "./support/waiting.js";

const server = await Server.start();
const browsers = new Browsers(["--use-fake-device-for-media-stream", "--use-fake-ui-for-media-stream"]);
after(() => Promise.all([browsers.close(), server.stop()]));

test("in slow mode, an eleventh file and a voice note wait in the composer", { skip: withoutChromium }, async () => {
  const { id } = await (await server.user("ida")).createGroup("slow", ["jo"], { permissions: { slowModeSeconds: 60 } });
  const jo = await browsers.open(server, "jo", `#c/${id}`);
  await jo.getByText("between messages").waitFor();
  const files = numbered(11).map((name) => ({ name, mimeType: "text/plain", buffer: Buffer.from(name) }));
  await jo.locator(".composer input[type=file]").setInputFiles(files);
  await button(jo, "Send").click();
  await jo.getByText("you can send again").waitFor();
  await button(jo, "Record a voice note").click();
  const recording = jo.getByRole("group", { name: "Recording" });
  await recording.getByText(/0:(?!00)\d\d/).waitFor();
  await button(jo, "Send the voice note").click();
  await eventually(
    () =>
      jo
        .locator(".composer")
        .getByRole("button", { name: /^Remove / })
        .count(),
    2,
  );
  assert.equal(await button(jo, "Retry").count(), 0);
  await browsers.closeTabs();
});

test("a guest joins by link, and the page follows the permissions", { skip: withoutChromium }, async () => {
  const owner = await server.user("ann");
  const { id } = await owner.createGroup("club", [], { permissions: { earlierHistory: true } });
  await owner.send(id, "earlier");
  await server.permit({ startDirect: false, upload: false, setDisplayName: false });
  const phone = await browsers.device({ viewport: { width: 320, height: 700 } });
  const ann = await browsers.open(server, "ann", `#c/${id}`, phone);
  await button(ann, "Details").click();
  await ann.getByLabel("Slow mode").selectOption("1 minute");
  await ann.getByRole("switch", { name: "Open to join" }).click();
  const link = await ann.getByLabel("Join link").inputValue();
  await check(ann);

  const guest = await phone.newPage();
  await guest.goto(link);
  await guest.getByRole("textbox").fill("gus");
  await guest.getByRole("textbox").press("Enter");
  await button(guest, "Join").waitFor();
  await check(guest);
  await button(guest, "Join").click();
  await shows(guest, ["earlier"]);
  await ann.getByRole("log").getByText("gus joined").waitFor();
  assert.equal(await guest.locator(".composer input[type=file]").count(), 0);

  await say(guest, "hello");
  await guest.getByText(/you can send again in 0:5\d/).waitFor();
  await say(guest, "too soon");
  assert.ok(await button(guest, "Send").isDisabled());
  assert.equal(await composer(guest).inputValue(), "too soon");
  await check(guest);
  await ann.getByLabel("Who can write").selectOption("owners");
  await guest.getByText("Only owners can write here.").waitFor();
  await guest.getByRole("log").getByText("ann changed the permissions: owners can write").waitFor();

  await owner.removeMembers(id, [(await owner.profiles(["gus"]))[0]?.id ?? 0n]);
  await guest.getByText("You are not a member of this conversation.").waitFor();
  await guest.evaluate((hash) => (location.hash = hash), `#join/${id}`);
  await button(guest, "Join").click();
  await guest.getByText("You cannot join with this link.").waitFor();
  await owner.addMembers(id, ["gus"]);
  await guest.goto(`${server.url}/?as=gus#c/${id}`);
  await guest.getByText("Only owners can write here.").waitFor();

  await guest.goto(`${server.url}/?as=gus#to/ann`);
  await guest.getByText("You cannot start a conversation with this user.").waitFor();
  await button(guest, "Back to conversations").click();
  await button(guest, "Settings").click();
  await eventually(() => guest.getByLabel("Display name").isEditable(), false);
  await browsers.closeTabs();
});
