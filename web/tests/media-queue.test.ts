/** Files in the queue of unsent messages. */

import assert from "node:assert/strict";
import { readdirSync } from "node:fs";
import { after, test, type TestContext } from "node:test";
import { WebSocket } from "ws";
import { createEncryptedGroup, downloadEncrypted, uploadEncrypted } from "../sdk/e2ee.js";
import { decode } from "../sdk/frames.js";
import { deleteFile, download, listFiles, pendingFile, sendFiles, upload } from "../sdk/media.js";
import {
  ErrorCode,
  fileStorage,
  memoryStorage,
  type ChatClient,
  type ChatOptions,
  type ChatStorage,
  type MediaContent,
  type PendingMessage,
} from "../sdk/node.js";
import { sendUpload } from "../sdk/media/sending.js";
import { readQueue, readUploads } from "../sdk/storage/records.js";
import { device, filesWith } from "./support/encrypted.js";
import { Server, temporaryDirectory } from "./support/server.js";
import { collect, eventually, texts, until } from "./support/waiting.js";
import { wiretap } from "./support/wiretap.js";

const server = await Server.start(["--dev", "--set=media.file_bytes=1Mi", "--set=media.quota_bytes=1Mi"]);
after(() => server.stop());

/** Makes the store unreachable, until the returned function is called. */
function breakUploads(t: TestContext): () => void {
  const { mock } = t.mock.method(globalThis, "fetch", () => Promise.resolve(new Response("", { status: 503 })));
  return () => mock.restore();
}

async function queued(client: ChatClient): Promise<string> {
  const { content } = await until("the message is queued", () => client.pending[0]);
  return content.type === "media" ? content.url : assert.fail();
}

test("files wait through an outage and a restart, hold up no text, and are encrypted with their group", async (t) => {
  const storage = memoryStorage();
  const [ana, ben] = [await device(server, "ana", { storage }), await device(server, "ben")];
  const { id } = await createEncryptedGroup(ana, "Private", ["ben"]);
  const received = collect(ben, "message");
  const mend = breakUploads(t);
  const files = ["front", "back"].map((it) => new File([`the ${it} side`], `${it}.txt`));
  const closed = assert.rejects(sendFiles(ana, id, files, { caption: "both" }), { code: ErrorCode.CLOSED });
  const url = await queued(ana);
  assert.equal(await (await pendingFile(ana, url))?.text(), "the front side");
  await ana.send(id, "text");
  await ana.close();
  await closed;
  mend();
  const again = await device(server, "ana", { storage });
  await eventually(() => texts(received), ["text", "both"]);
  const { content } = received[1] ?? assert.fail();
  assert.ok(content.type === "media" && content.moreFiles?.[0]?.name === "back.txt");
  assert.equal(await (await downloadEncrypted(ben, content.moreFiles[0])).text(), "the back side");
  assert.deepEqual([filesWith(server.dataDirectory, "side"), filesWith(server.dataDirectory, "back.txt")].flat(), []);
  await eventually(() => pendingFile(again, url), undefined);
  await assert.rejects(sendFiles(await server.user("ben"), id, files), { message: /pass the option encryption/ });
});

test("a cancelled file leaves nothing, and a refused one can be sent again", async (t) => {
  const cy = await server.user("cy");
  const received = collect(cy, "message");
  const mend = breakUploads(t);
  const cancelled = assert.rejects(sendFiles(cy, "di", [new Blob(["no"])]), { code: ErrorCode.CANCELLED });
  const url = await queued(cy);
  await until("the upload has begun", async () => (await listFiles(cy)).length);
  await cy.cancelPending(cy.pending[0] ?? assert.fail());
  await cancelled;
  mend();
  await eventually(async () => [await listFiles(cy), await pendingFile(cy, url)], [[], undefined]);

  await upload(cy, new Blob([new Uint8Array(2 ** 20)]), { id: 1n });
  await assert.rejects(sendFiles(cy, "di", [new Blob(["yes"])]), { code: ErrorCode.QUOTA_EXCEEDED });
  await deleteFile(cy, 1n);
  await cy.retry(cy.refused[0] ?? assert.fail());
  const { content } = await until("it has arrived", () => received[0]);
  assert.equal(content.type === "media" && (await (await download(cy, content)).text()), "yes");
});

test("a file survives a restart in a directory, and shows as failed if the storage could not keep it", async (t) => {
  const directory = temporaryDirectory();
  for (const [caption, storage] of [
    ["gone", { ...fileStorage(directory), putFile: undefined }],
    ["kept", fileStorage(directory)],
  ] as const) {
    const eve = await server.user("eve", { storage });
    const mend = breakUploads(t);
    const closed = assert.rejects(sendFiles(eve, "fay", [new Blob(["x"], { type: "audio/ogg" })], { caption }));
    await until("the message is queued", () => eve.pending.find((it) => it.text === caption));
    await Promise.all([eve.close(), closed]);
    mend();
  }
  const received = collect(await server.user("fay"), "message");
  const again = await server.user("eve", { storage: fileStorage(directory) });
  await eventually(() => again.refused.map((it) => [it.text, it.error?.code]), [["gone", ErrorCode.NOT_FOUND]]);
  const { content } = await until("it has arrived", () => received[0]);
  const file = await download(again, content.type === "media" ? content : assert.fail());
  assert.deepEqual(
    [await file.text(), (await listFiles(again)).find((it) => it.finished)?.mimeType],
    ["x", "audio/ogg"],
  );
  await eventually(() => readdirSync(directory).filter((it) => it.includes("waiting-file")), []);
});

test("the key of an encrypted file is not sent to a plain conversation", async () => {
  const kim = await device(server, "kim");
  const [media, plain] = [await uploadEncrypted(kim, new Blob(["x"])), await upload(kim, new Blob(["y"]))];
  const refusal = { code: ErrorCode.INVALID_ARGUMENT, message: /key/ };
  for (const content of [media, { ...plain, thumbnailUrl: media.url }, { ...plain, moreFiles: [media] }])
    await assert.rejects(kim.send("lou", content), refusal);
  await assert.rejects(kim.edit(await kim.send("lou", plain), media), refusal);
  assert.deepEqual(filesWith(server.dataDirectory, "chatd-key"), []);
});

test("the files of a conversation keep their order, and a cancelled one leaves the storage", async (t) => {
  const storage = memoryStorage();
  const gus = await server.user("gus", { storage });
  const received = collect(gus, "message");
  const mend = breakUploads(t);
  const send = (caption: string): Promise<unknown> => sendFiles(gus, "hal", [new Blob([caption])], { caption });
  const sends = [send("first")];
  await until("the upload has begun", async () => (await listFiles(gus)).length);
  sends.push(assert.rejects(send("cancelled"), { code: ErrorCode.CANCELLED }));
  await gus.cancelPending(await until("it is queued", () => gus.pending[1]));
  assert.equal(readUploads(await storage.load()).length, 1);
  // The first upload now waits for its next attempt, which the second one must not use to overtake it.
  mend();
  await Promise.all([...sends, send("second")]);
  await eventually(() => texts(received), ["first", "second"]);
});

test("a refused album leaves no upload, and no file on the device once it is dismissed", async () => {
  const storage = memoryStorage();
  const ida = await server.user("ida", { storage });
  await assert.rejects(sendFiles(ida, "jo", [new Blob(["fits"]), new Blob([new Uint8Array(2 ** 20)])]));
  await eventually(() => listFiles(ida), []);
  const refused = ida.refused[0] ?? assert.fail();
  const url = refused.content.type === "media" ? refused.content.url : assert.fail();
  assert.ok(await pendingFile(ida, url));
  // A tab with version 0.1.5 would retry what it finds there without an upload.
  assert.deepEqual(readQueue(await storage.load(), "refused-"), []);
  ida.dismiss(refused);
  await eventually(() => pendingFile(ida, url), undefined);
});

test("a file is sent after a restart if a full disk has kept its upload from being recorded", async () => {
  const base = memoryStorage();
  let hasSent = false;
  const put = (key: string, value: string): Promise<void> =>
    key.startsWith("queue") ? Promise.reject(new Error("full")) : base.put(key, value);
  class Lossy extends WebSocket {
    override send(data: Uint8Array): void {
      if (decode(data).body.case === "send") hasSent = true;
      else super.send(data);
    }
  }
  const storage = { ...base, put };
  const kim = await server.user("kim", { storage, WebSocket: Lossy as unknown as ChatOptions["WebSocket"] });
  const closed = assert.rejects(sendFiles(kim, "lu", [new Blob(["x"])], { caption: "kept" }));
  await until("the file is uploaded", () => hasSent);
  await Promise.all([kim.close(), closed]);
  const received = collect(server.client("kim", { storage }), "message");
  await eventually(() => texts(received), ["kept"]);
});

test("a file waits through an outage that is longer than the timeout of requests", async () => {
  const mo = await server.user("mo", { requestTimeoutMs: 1_000 });
  await server.kill("SIGKILL");
  const sent = sendFiles(mo, "ned", [new Blob(["x"])]);
  sent.catch(() => undefined);
  await queued(mo);
  // The upload's request began earlier, so it has timed out too.
  await assert.rejects(listFiles(mo), { code: ErrorCode.TIMEOUT });
  await server.restart();
  await sent;
});

test("a waiting message can be edited, but no other message can name its files", async (t) => {
  const storage = memoryStorage();
  const oli = await server.user("oli", { storage });
  const received = collect(oli, "message");
  const mend = breakUploads(t);
  const sent = sendFiles(oli, "pat", [new Blob(["dropped"]), new Blob(["kept"])], { caption: "tpyo" });
  await queued(oli);
  const pending = oli.pending[0] ?? assert.fail();
  assert.ok(pending.content.type === "media");
  // A tab with version 0.1.5 would send what it finds there.
  assert.deepEqual(readQueue(await storage.load()), []);
  await assert.rejects(oli.send("pat", pending.content), { message: /not uploaded/ });
  await until("the upload has begun", async () => (await listFiles(oli)).length);
  await oli.editPending(pending, {
    ...pending.content,
    ...pending.content.moreFiles?.[0],
    moreFiles: [],
    caption: "typo",
  });
  assert.equal(await pendingFile(oli, pending.content.url), undefined);
  mend();
  await sent;
  await eventually(() => texts(received), ["typo"]);
  assert.deepEqual(
    (await listFiles(oli)).map((it) => it.sizeBytes),
    [4],
  );
});

test("the device keeps no file of a wrong call, of another user, of a closed client or of a sent message", async () => {
  const [base, files] = [memoryStorage(), new Map<string, Blob>()];
  const storage: ChatStorage = {
    ...base,
    put: (key, value) => (key.startsWith("queue") ? Promise.reject(new Error("full")) : base.put(key, value)),
    putFile: (key, file) => Promise.resolve(void files.set(key, file)),
    getFile: (key) => Promise.resolve(files.get(key)),
    delete: (key) => (files.delete(key), base.delete(key)),
  };
  const [quy, file] = [await server.user("quy", { storage }), new Blob(["x"])];
  for (const wrong of [file, [undefined]])
    await assert.rejects(sendFiles(quy, "pat", wrong as never), { code: ErrorCode.INVALID_ARGUMENT });
  await assert.rejects(sendFiles(quy, "pat", [file], { replyTo: "nope" }));
  await sendFiles(quy, "pat", [file]);
  await quy.close();
  await assert.rejects(sendFiles(quy, "pat", [file]), { code: ErrorCode.CLOSED });
  await eventually(() => files.size, 0);

  const token = async (): Promise<string> => (await queued(stranger), "dev:rex");
  const stranger: ChatClient = server.client("rex", { storage, token });
  await assert.rejects(sendFiles(stranger, "pat", [file]), { code: ErrorCode.IDENTITY_CHANGED });
  await eventually(async () => [files.size, readUploads(await storage.load())], [0, []]);
});

test("a cancel after a restart keeps the files of a message that may have been sent", async () => {
  const base = memoryStorage();
  const records = new Map<string, string | Blob>();
  const storage: ChatStorage = {
    ...base,
    put: (key, value) => (key.startsWith("queue") ? Promise.reject(new Error("full")) : base.put(key, value)),
    putFile: (key, file) => Promise.resolve(void records.set(key, file)),
    getFile: (key) => Promise.resolve(records.get(key) as Blob),
    // The process ends before it has seen the answer.
    delete: () => Promise.resolve(),
  };
  const sam = await server.user("sam", { storage });
  await sendFiles(sam, "tom", [new Blob(["x"])]);
  await sam.close();
  const files = await listFiles(await server.user("sam"));
  const [{ id: clientId } = assert.fail()] = readUploads(await storage.load());
  const requests: string[] = [];
  class Watched extends WebSocket {
    override send(data: Uint8Array): void {
      requests.push(decode(data).body.case ?? "");
      super.send(data);
    }
  }
  const again = server.client("sam", { storage, WebSocket: Watched as unknown as ChatOptions["WebSocket"] });
  await again.cancelPending({ clientId });
  await until("the server was asked", () => requests.includes("mediaList"));
  // A deletion would follow the answer to that request, and so precede the second of these.
  await listFiles(again);
  assert.deepEqual(await listFiles(again), files);
});

test("the uploads of a refused message go when it is dismissed, also offline, unless another message may name them", async () => {
  const storage = memoryStorage();
  const una = await server.user("una", { storage });
  const refuse = async (name: string): Promise<PendingMessage> => {
    const sending = sendFiles(una, "vic", [new File(["bytes"], name)], { caption: "x".repeat(70_000) });
    await assert.rejects(sending, { code: ErrorCode.CONTENT_TOO_LARGE });
    return una.refused.at(-1) ?? assert.fail();
  };
  const names = async (): Promise<string[]> => (await listFiles(await server.user("una"))).map((it) => it.name).sort();
  const [reused, retried] = [await refuse("reused"), await refuse("retried")];
  await una.send("vic", { ...(reused.content as MediaContent), caption: "" });
  await assert.rejects(una.retry(retried));
  const own = await upload(una, new File(["bytes"], "own"));
  await assert.rejects(una.send("vic", { ...own, caption: "x".repeat(70_000) }));
  for (const it of una.refused) una.dismiss(it);
  await eventually(names, ["own", "reused"]);

  await Promise.all([refuse("offline"), refuse("signed out")]);
  await una.close();
  const offline = server.client("una", { storage, token: () => Promise.reject(new Error("no network")) });
  offline.dismiss(
    await until("it is loaded", () =>
      offline.refused.find((it) => "name" in it.content && it.content.name === "offline"),
    ),
  );
  await offline.close();
  const again = await server.user("una", { storage });
  await eventually(names, ["own", "reused", "signed out"]);
  await again.signOut();
  assert.deepEqual(await names(), ["own", "reused"]);
});

test("a message that is refused as TOO_OLD may be stored, so it keeps its files", async () => {
  const tap = wiretap();
  const wes = await server.user("wes", { WebSocket: tap.WebSocket });
  tap.tamper = (body) =>
    void (body.case === "sent" && Object.assign(body, { case: "error", value: { code: ErrorCode.TOO_OLD } }));
  const tooOld = { code: ErrorCode.TOO_OLD };
  await assert.rejects(sendFiles(wes, "xia", [new File(["bytes"], "queued")]), tooOld);
  await assert.rejects(sendUpload(wes, "xia", await upload(wes, new File(["bytes"], "uploaded"))), tooOld);
  assert.equal(wes.refused.length, 2);
  // A sign-out dismisses both, and waits for the deletions.
  await wes.signOut();
  assert.deepEqual((await listFiles(await server.user("wes"))).map((it) => it.name).sort(), ["queued", "uploaded"]);
});
