/** The app's own fields, several files and the pictures of groups, in the SDK and the server API (R150 to R152). */

import { create } from "@bufbuild/protobuf";
import assert from "node:assert/strict";
import { after, test } from "node:test";
import { toContent } from "../sdk/convert.js";
import { createEncryptedGroup, downloadEncrypted, uploadEncrypted } from "../sdk/e2ee.js";
import { ContentSchema } from "../sdk/gen/chat_pb.js";
import { download, listFiles, upload } from "../sdk/media.js";
import { discardUpload } from "../sdk/media/sending.js";
import { ErrorCode, type MediaContent } from "../sdk/node.js";
import { device } from "./support/encrypted.js";
import { Server } from "./support/server.js";
import { collect, eventually, until } from "./support/waiting.js";
import { wiretap } from "./support/wiretap.js";

const server = await Server.start();
after(() => server.stop());
const fields = { order: 1042, lines: [{ title: "Phở" }, null] };

async function exported(user: string): Promise<string> {
  const url = `http://${server.apiAddress}/server/v1/apps/default/users/${user}/export`;
  return (await fetch(url, { headers: { authorization: "Bearer chatd_dev" } })).text();
}

test("fields and files arrive, a report keeps them, and edits and deletions delete the files", async () => {
  const [ann, ben] = await Promise.all([device(server, "ann"), device(server, "ben")]);
  const [messages, edits] = [collect(ben, "message"), collect(ben, "edit")];
  const places = [
    ["ben", upload, download],
    [(await createEncryptedGroup(ann, "Secret", ["ben"])).id, uploadEncrypted, downloadEncrypted],
  ] as const;
  for (const [to, store, load] of places) {
    const file = (name: string): Promise<MediaContent> => store(ann, new Blob([name]), { name });
    const [first, second, third] = [await file("1"), await file("2"), await file("3")];
    const sent = await ann.send(to, { ...first, caption: "three", fields, moreFiles: [second, third] });
    const message = await until("it arrives", () => messages.pop());
    const content = message.content as MediaContent;
    assert.deepEqual([message.text, content.fields], ["three", fields]);
    const read = async (it: MediaContent): Promise<string> => (await load(ben, it)).text();
    assert.deepEqual(await Promise.all([content, ...(content.moreFiles ?? [])].map(read)), ["1", "2", "3"]);

    await ann.edit(sent, { ...second, fields: { paid: true }, moreFiles: [first] });
    const edited = (await until("the edit arrives", () => edits.pop())).content as MediaContent;
    assert.equal(await read(edited), "2");
    await eventually(async () => (await listFiles(ann)).length, 2);
    await ben.report(message);
    await discardUpload(ann, { ...(await file("4")), moreFiles: [await file("5")] });
    await ann.delete(sent, { forEveryone: true });
    await eventually(() => listFiles(ann), []);
  }
  const { items } = (await server.api("GET", "reports")) as {
    items: { content: { fields: unknown; more_files: [{ url: string }] } }[];
  };
  assert.equal(items.length, 2);
  for (const { content } of items) {
    assert.deepEqual(
      [content.fields, (await fetch(server.url + content.more_files[0].url)).status],
      [{ paid: true }, 200],
    );
  }
});

test("invalid extras are refused, malformed fields are not shown, and an older server gets none", async () => {
  const tap = wiretap(["extras"]);
  const cy = await server.user("cy", { WebSocket: tap.WebSocket });
  const file = { type: "media", url: "https://example.com/a" } as const;
  for (const [extras, code] of [
    [{ fields: { id: 1n } }, ErrorCode.INVALID_ARGUMENT],
    [{ fields: { text: "é".repeat(8_192) } }, ErrorCode.LIMIT_EXCEEDED],
    [{ moreFiles: Array<MediaContent>(10).fill(file) }, ErrorCode.LIMIT_EXCEEDED],
    [{ moreFiles: [{ ...file, fields }] }, ErrorCode.INVALID_ARGUMENT],
    [{ fields }, ErrorCode.UNSUPPORTED],
  ] as const) {
    await assert.rejects(cy.send("cy", { ...file, ...extras }), { code });
  }
  const sent = await cy.send("cy", { ...file, fields: {}, moreFiles: [] });
  await assert.rejects(cy.edit(sent, { ...file, moreFiles: [file] }), { code: ErrorCode.UNSUPPORTED });
  await assert.rejects(cy.setGroupAvatar((await cy.createGroup("Old", [])).id, ""), { code: ErrorCode.UNSUPPORTED });
  for (const fields of ["{", "[]", "null", `{"a":${"[".repeat(5_000)}${"]".repeat(5_000)}}`]) {
    const content = create(ContentSchema, { kind: { case: "text", value: "hi" }, extras: { fields } });
    assert.deepEqual(toContent(content).content, { type: "text", text: "hi" });
  }
});

test("a picture is announced and exported, and goes with an erasure or the earlier names", async () => {
  const [dee, eve] = await Promise.all([device(server, "dee"), device(server, "eve")]);
  const notices = collect(eve, "group");
  const groups = [await dee.createGroup("Plain", ["eve"]), await createEncryptedGroup(dee, "Secret", ["eve"])];
  for (const { id } of groups) {
    await assert.rejects(eve.setGroupAvatar(id, "mine.png"), { code: ErrorCode.NOT_ALLOWED });
    for (const url of ["rude.png", ""]) {
      assert.equal((await dee.setGroupAvatar(id, url)).avatarUrl, url || undefined);
      await eventually(() => [notices.at(-1)?.change, notices.at(-1)?.avatarUrl], ["unknown", url]);
    }
    await server.api("PATCH", `groups/${id}`, { name: "Clean", deleteEarlierNames: true });
    await dee.setGroupAvatar(id, "face.png");
  }
  const channel = await dee.createGroup("Channel", ["eve"], { channel: true });
  groups.push(await dee.setGroupAvatar(channel.id, "face.png"));
  const pictures = async (): Promise<unknown> => (await exported("eve")).match(/\w+\.png/g);
  // Each group has a line of its own, and the inbox has the events of all but the channel.
  await eventually(pictures, Array(5).fill("face.png"));
  await server.api("POST", "users/dee/erasures", { messages: true });
  await eventually(pictures, null);
  for (const { id } of groups) await eventually(async () => (await eve.group(id)).avatarUrl, undefined);
});

test("the backend imports, sends and exports all three", async () => {
  const fay = await server.user("fay");
  const [messages, createdMs] = [collect(fay, "message"), Date.UTC(2019, 5, 8)];
  const group = { externalId: "shop", name: "Shop", owner: "gus", members: ["fay"], createdMs, replace: {} };
  let id = "";
  for (const avatarUrl of ["old.png", "new.png"]) {
    ({ id } = (await server.api("POST", "import/groups", { ...group, avatarUrl })) as { id: string });
    assert.equal((await fay.group(id)).avatarUrl, avatarUrl);
  }
  const content = { media: { url: "a.pdf" }, moreFiles: [{ url: "b.pdf" }], fields };
  const message = { from: "gus", to: { group: id }, content };
  await server.api("POST", "import/messages", { messages: [{ ...message, tsMs: createdMs + 1_000 }] });
  await server.api("POST", "messages", message);
  const shown = (): unknown =>
    messages.map((it) => it.content as MediaContent).map((it) => [it.fields, it.moreFiles?.[0]?.url]);
  await eventually(shown, Array(2).fill([fields, "b.pdf"]));
  assert.deepEqual((await exported("fay")).match(/Phở|b\.pdf/g)?.sort(), ["Phở", "Phở", "b.pdf", "b.pdf"]);
  await server.api("PATCH", `groups/${id}`, { avatarUrl: "" });
  assert.equal((await fay.group(id)).avatarUrl, undefined);
  for (const [content, error] of [
    [{ text: "a", fields: [] }, /content.fields/],
    [{ text: "a", moreFiles: [{ url: "b" }] }, /needs a first file/],
    [{ text: "a", media: { url: "b" } }, /exactly one/],
  ] as const) {
    await assert.rejects(server.api("POST", "messages", { ...message, content }), error);
  }
});
