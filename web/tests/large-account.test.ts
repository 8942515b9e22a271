/** The SDK and the web chat with one large account. Nothing may depend on what happens to be loaded. */

import assert from "node:assert/strict";
import { after, afterEach, test } from "node:test";
import type { Page } from "playwright-core";
import { ConversationDirectory, MemberDirectory } from "../sdk/directory.js";
import { openEncryptedDirect } from "../sdk/e2ee.js";
import { encode } from "../sdk/frames.js";
import { act, Browsers, button, check, composer, message, say, shows, withoutChromium } from "./support/browser.js";
import { device } from "./support/encrypted.js";
import { CONVERSATIONS, createGroup, displayName, ME, MEMBERS, post, range } from "./support/large-account.js";
import { REPLIES, seed, startServer, unread, uuid } from "./support/large-account.js";
import { collect, eventually, until } from "./support/waiting.js";
import { wiretap } from "./support/wiretap.js";

const options = { skip: withoutChromium };
const server = await startServer();
const browsers = new Browsers();
afterEach(() => browsers.closeTabs());
after(() => Promise.all([browsers.close(), server.stop()]));
const [me, friend] = [await device(server, ME), await device(server, uuid(2_504))];
// The encrypted conversation is the oldest of all.
const secret = await openEncryptedDirect(friend, ME);
const { everyone, team, root } = await seed(server);

async function showsNoIds(page: Page): Promise<void> {
  assert.doesNotMatch(`${await page.title()} ${await page.locator("body").ariaSnapshot()}`, /6f3c9a12|@server/);
}

test("scrolling reads each row once, and a change reads only its row", async (t) => {
  const tap = wiretap();
  const read = { rows: 0, bytes: 0 };
  const client = await server.user(ME, { WebSocket: tap.WebSocket });
  tap.tamper = (body) => {
    if (body.case !== "conversationsPage") return;
    read.rows += body.value.conversations.length;
    read.bytes += encode(body).length;
  };
  const list = client.conversations();
  while (list.items.length < CONVERSATIONS / 10) await list.loadMore();
  const tenth = read.bytes;
  while (list.items.length < CONVERSATIONS) await list.loadMore();
  t.diagnostic(`ten times the conversations take ${(read.bytes / tenth).toFixed(1)} times the bytes`);
  assert.ok(read.bytes <= 11 * tenth);
  await list.loadAll();
  assert.deepEqual([list.items.length, read.rows], [CONVERSATIONS + 3, CONVERSATIONS + 3]);

  const peer = await server.user(uuid(1));
  const sent = await peer.send(ME, "oops");
  await eventually(() => list.get(peer.id)?.unread, 2);
  await peer.delete(sent, { forEveryone: true });
  await eventually(() => list.get(peer.id)?.unread, 1);
  assert.equal(read.rows, CONVERSATIONS + 4);
  await client.close();
});

for (const hidden of [[], ["lookups"]]) {
  test(`an old conversation is read by its id ${hidden[0] ? "from an older server" : "alone"}`, async () => {
    const client = await server.user(ME, { WebSocket: wiretap(hidden).WebSocket });
    assert.equal((await client.conversation(team))?.unread, REPLIES);
    const list = client.conversations();
    await eventually(() => [list.get(team)?.name, list.get(friend.id)], ["Đội bán hàng", null]);
    assert.equal(list.items.length, hidden[0] ? CONVERSATIONS + 3 : 101);
    await client.close();
  });
}

test("the totals cover the conversations and threads that no list has loaded", async () => {
  const [total, threads] = [me.unread(), me.unreadThreads()];
  await eventually(() => [total.messages, total.conversations], [CONVERSATIONS + REPLIES, CONVERSATIONS + 1]);
  await eventually(() => threads.items.map((it) => [it.conversation, it.root, it.unread]), [[team, root, REPLIES]]);
  await me.setFlags(team, { muted: true });
  await eventually(() => total.messages, CONVERSATIONS);
  await me.setFlags(team, { muted: false });
  for (const view of [total, threads]) view.close();
});

test("conversations and members are found by display name, and the directory follows changes", async () => {
  const [conversations, members] = [new ConversationDirectory(me), new MemberDirectory(me, everyone)];
  assert.deepEqual(
    (await conversations.find("doi ban")).map(({ id }) => id),
    [team],
  );
  assert.equal(conversations.matching("ελενη 7")[0]?.peer?.name, uuid(7));
  assert.deepEqual(conversations.matching("6f3c"), []);
  assert.equal((await members.find("")).length, MEMBERS);
  const [found] = members.matching("サクラ 2995");
  assert.equal(found?.name, uuid(2_995));
  await me.removeMembers(everyone, [found.id]);
  await eventually(() => members.matching("2995"), []);
  for (const view of [conversations, members]) view.close();
});

test(
  "a search finds the oldest encrypted conversation, and never opens a plain one in its place",
  options,
  async () => {
    const received = collect(friend, "message");
    const page = await browsers.open(server, ME);
    await eventually(() => page.title(), `(${CONVERSATIONS + REPLIES}) ${displayName(0)} · chatd`);
    await page.getByLabel("Search conversations").fill("huong 2504");
    await page.keyboard.press("Enter");
    await page.waitForURL(new RegExp(`#c/${secret.id}`));
    await page.evaluate(`location.hash = "#to/${uuid(2_504)}"`);
    await page.reload();
    await page.getByRole("link", { name: "Open the encrypted conversation" }).click();
    await button(page, "Encryption").waitFor();
    await say(page, "for your eyes");
    await eventually(() => received.map((it) => [it.conversation, it.text]), [[secret.id, "for your eyes"]]);

    // The server counts the reaction as a message.
    await friend.react(received[0] ?? assert.fail(), "👍");
    await button(page, "Who reacted").click();
    await page.getByRole("dialog").getByText(displayName(2_504)).waitFor();
    await eventually(() => unread(server, ME), CONVERSATIONS + REPLIES);
    await showsNoIds(page);
  },
);

test("a message mentions those whom its text shows, whether they are pasted, chosen or edited", options, async () => {
  const page = await browsers.open(server, ME, `#c/${everyone}`);
  const timeline = friend.timeline(everyone);
  const mentioned = async (): Promise<string[]> => {
    const ids = timeline.entries.findLast((it) => it.kind === "message")?.mentions ?? [];
    return (await friend.profiles(ids)).map(({ name }) => name).sort();
  };
  await say(page, `@${displayName(2_998)} and @${uuid(2_993)}, not \`@${displayName(5)}\``);
  await eventually(mentioned, [uuid(2_993), uuid(2_998)]);
  await shows(page, [`@${displayName(2_998)} and @${displayName(2_993)}, not @${displayName(5)}`]);
  await showsNoIds(page);
  await act(page, ", not", "Edit");
  await composer(page).fill(`@${displayName(2_998)} and @huong 2992`);
  await page.getByRole("option", { name: displayName(2_992) }).click();
  await page.keyboard.press("Enter");
  await eventually(mentioned, [uuid(2_992), uuid(2_998)]);

  await friend.react(timeline.entries.at(-1) ?? assert.fail(), "🎉");
  await button(page, "Who reacted").click();
  await page.getByRole("dialog").getByText(displayName(2_504)).waitFor();
  await button(page, "Close").click();
  await button(page, "Details").click();
  await page.locator("dialog .members li").first().waitFor();
  await showsNoIds(page);
});

test("a long thread stays folded and unread until it is opened, and going back closes it", options, async () => {
  const phone = await browsers.device({ viewport: { width: 320, height: 700 } });
  const page = await browsers.open(server, ME, `#c/${team}`, phone);
  await eventually(async () => (await me.conversation(team))?.unread, 0);
  await shows(page, ["Where do we eat?"]);
  await page.getByRole("button", { name: /500 replies/ }).click();
  await message(page, "idea 0").waitFor();
  const threads = me.unreadThreads();
  await until("the first replies are read", () =>
    threads.loadMore().then(() => (threads.items[0]?.unread ?? 0) < REPLIES),
  );
  assert.ok((threads.items[0]?.unread ?? 0) > REPLIES - 20);
  threads.close();
  await page.goBack();
  await button(page, "Back to conversations").click();
  await button(page, "Unread threads (1)").click();
  await check(page);
  await page.getByRole("link", { name: /idea 499/ }).click();
  await button(page.getByRole("region", { name: "Thread" }), "Go to the newest message").click();
  await page.getByText("Unread threads").waitFor({ state: "detached" });
});

test("a jump over unread messages leaves them unread", options, async () => {
  const group = await createGroup(server, "News", [1, 0]);
  await post(
    server,
    range(0, 120).map((it) => ({ from: uuid(1), to: { group: String(group) }, content: { text: `bulletin ${it}.` } })),
  );
  await eventually(async () => (await me.conversation(group))?.unread, 120);
  const page = await browsers.open(server, ME);
  await button(page, "Search messages").click();
  await page.getByLabel("Search messages").fill("bulletin 119");
  await page.getByRole("link", { name: /bulletin/ }).click();
  await button(page, "First unread").click();
  const left = await until("some are read", () => me.conversation(group).then((it) => it && it.unread < 120 && it));
  assert.ok(left && left.unread > 100);
});
