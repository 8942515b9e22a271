/** The SDK continues from the stores of released versions, which `scripts/fixture.ts` has written. */

import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { readFileSync, rmSync, statSync } from "node:fs";
import { dirname, join, resolve } from "node:path";
import { test, type TestContext } from "node:test";
import { downloadEncrypted, encryption, restoreHistory } from "../sdk/e2ee.js";
import { ErrorCode, fileStorage, type ChatClient } from "../sdk/node.js";
import { device, reads } from "./support/encrypted.js";
import { Server, WEB } from "./support/server.js";
import { collect, eventually, texts, until } from "./support/waiting.js";

/** These stores have no drafts, refused messages or offline copies. */
const WITHOUT_DRAFTS = "9f094fe6";
const WITH_ARCHIVES = ["c17f8750", "3b3db29e"];

/** A stopped node on the data of a release, and the folder with the stores. */
async function unpack(release: string, context: TestContext): Promise<{ server: Server; folder: string }> {
  const server = await Server.start();
  context.after(() => server.stop());
  await server.kill();
  const folder = dirname(server.dataDirectory);
  rmSync(server.dataDirectory, { recursive: true });
  const archive = resolve(WEB, "../tests/fixtures", release, "sdk.tar.gz");
  execFileSync("tar", ["--no-same-owner", "-C", folder, "-xzf", archive]);
  return { server, folder };
}

for (const release of [WITHOUT_DRAFTS, "0d4027be", "89dee699", ...WITH_ARCHIVES]) {
  test(`the stores of ${release} resume, send their queue and decrypt`, async (context) => {
    const { server, folder } = await unpack(release, context);
    if (release !== WITHOUT_DRAFTS) {
      // The offline copy of a timeline expires after 30 days, so this part runs on the day of the fixture.
      const startMs = statSync(join(folder, "ben/view-index.chatd")).mtimeMs - performance.now();
      const clock = context.mock.method(Date, "now", () => Math.round(startMs + performance.now()));
      const offline = server.client("ben", { storage: fileStorage(join(folder, "ben")), encryption, cache: true });
      const [timeline, list] = [offline.timeline("ann"), offline.conversations()];
      await eventually(() => [texts(timeline.entries), list.items.length], [["before the cursor"], 3]);
      const channel = list.items.find(({ kind }) => kind === "channel")?.id ?? assert.fail();
      assert.deepEqual(offline.draft(channel), { text: "a draft", replyTo: 7n });
      assert.deepEqual(
        offline.refused.map(({ error }) => error?.code),
        [ErrorCode.EMPTY_CONTENT],
      );
      await offline.close();
      clock.mock.restore();
    }
    await server.restart();
    const open = (name: string): ChatClient =>
      server.client(name, { storage: fileStorage(join(folder, name)), encryption });

    const ann = open("ann");
    const [atAnn, receipts] = [collect(ann, "message"), collect(ann, "receipt")];
    await ann.ready();
    const ben = open("ben");
    const atBen = collect(ben, "message");
    const missed = ["after the cursor", "fresh news", "in the next epoch", "not yet read"];
    await eventually(() => texts(atBen.filter(({ mine }) => !mine)).sort(), missed);
    await eventually(() => texts(atAnn.filter(({ mine }) => !mine)).sort(), ["queued", "queued in secret"]);
    await until("the stored read mark arrives", () => receipts.some(({ seenUpTo }) => seenUpTo > 0n));

    const secret = atBen.find(({ text }) => text === "not yet read")?.conversation;
    assert.ok(secret);
    await ann.send(secret, "answer");
    for (const client of [ann, ben]) {
      await reads(client, secret, ["already read", "not yet read", "in the next epoch", "queued in secret", "answer"]);
    }
  });
}

for (const release of WITH_ARCHIVES) {
  test(`a new device restores the archives that both SDKs of ${release} have written`, async (context) => {
    const { server, folder } = await unpack(release, context);
    await server.restart();
    for (const user of ["rust", "typescript"]) {
      const client = await device(server, user);
      assert.equal(await restoreHistory(client, readFileSync(join(folder, `${user}.recovery`), "utf8")), 2);
      const list = client.conversations();
      const { id } = await until("the group is listed", () => list.items[0]);
      await reads(client, id, ["edited", "a file"]);
      const [file, edited] = (await client.history(id)).items.filter((it) => it.kind === "message");
      assert.equal(edited?.reactions[0]?.emoji, "👍");
      assert.ok(file?.content.type === "media");
      assert.equal(await (await downloadEncrypted(client, file.content)).text(), "the plan");
    }
  });
}
