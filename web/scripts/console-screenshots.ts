/** Fills a node with sample reports, and photographs the console in both themes on a desktop and a phone. */

import { join } from "node:path";
import { Browsers, button } from "../tests/support/browser.js";
import { card, findUser, openConsole, signIn } from "../tests/support/console.js";
import { Server } from "../tests/support/server.js";
import { until } from "../tests/support/waiting.js";

async function populate(server: Server): Promise<void> {
  const [alice, bob, carol, mallory] = await Promise.all([
    server.user("alice"),
    server.user("bob", { deviceName: "Firefox on Linux" }),
    server.user("carol"),
    server.user("mallory"),
  ]);
  const { id } = await alice.createGroup("Climbers", ["bob", "carol", "mallory"]);
  await alice.send(id, "Who is coming to the crag on Saturday?");
  const spam = await mallory.send(id, "Cheap ropes, 90% off, today only: https://ropes.example/deal");
  await carol.send(id, "Please, not again.");
  const direct = await mallory.send("bob", "Send me your card number and I will reserve one for you.");
  await until("the messages have arrived", async () => (await bob.history(mallory.id)).items.length);
  await Promise.all([alice.report(spam, "Advertising"), carol.report(spam, "The third time this week")]);
  await bob.report({ conversation: mallory.id, id: direct.id }, "This looks like a scam");
  const phone = await server.user("bob", { deviceName: "Pixel 9" });
  await phone.subscribePush({ provider: "fcm", token: "sample" });
  await phone.close();
  await alice.send("bob", "Can you bring the long rope?");
  await server.api("PUT", "users/bob/sanctions/mute", { reason: "Please calm down", durationSeconds: 3600 });
}

export async function photographConsole(directory: string): Promise<void> {
  const server = await Server.start();
  const browsers = new Browsers();
  try {
    await populate(server);
    for (const colorScheme of ["light", "dark"] as const) {
      for (const [size, viewport] of Object.entries({
        desktop: { width: 1000, height: 650 },
        phone: { width: 390, height: 760 },
      })) {
        const page = await openConsole(server, await browsers.device({ colorScheme, viewport }));
        const shoot = (name: string): Promise<Buffer> =>
          page.screenshot({ path: join(directory, `console-${name}-${size}-${colorScheme}.png`) });
        await button(page, "Sign in").waitFor();
        await shoot("sign-in");
        await signIn(page);
        await page.getByText("Please, not again.").waitFor();
        await page.mouse.move(0, 0);
        await shoot("reports");
        await button(card(page, "Cheap ropes"), "Ban").click();
        await shoot("ban");
        await page.keyboard.press("Escape");
        await findUser(page, "bob");
        await page.getByRole("button", { name: "alice direct" }).click();
        await button(page, "Delivery").waitFor();
        await shoot("user");
        await button(page, "Delivery").click();
        await page.getByText("A push notification is due").scrollIntoViewIfNeeded();
        await shoot("delivery");
      }
    }
  } finally {
    await Promise.all([browsers.close(), server.stop()]);
  }
}
