/**
 * Writes `tests/fixtures/<commit>/sdk.tar.gz`, which `tests/old-data.test.ts` opens: the stores that a release's SDK
 * leaves for two test users, and the data directory of that release's node. It also has the directories that
 * `client/app/tests/app/stored/write.rs` leaves, and a recovery archive of each SDK with its key.
 *
 *     cargo xtask fixtures sdk COMMIT
 */

import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { existsSync, writeFileSync } from "node:fs";
import { dirname, join, resolve } from "node:path";
import type { ChatClient } from "../sdk/node.js";
import { reads } from "../tests/support/encrypted.js";
import { Server, WEB } from "../tests/support/server.js";
import { collect, eventually, texts } from "../tests/support/waiting.js";

const [commit, web] = process.argv.slice(2);
assert.ok(commit && web && process.env.CHATD, "name the commit, its folder web, and its chatd in CHATD");
const archive = resolve(WEB, "../tests/fixtures", commit, "sdk.tar.gz");
assert.ok(!existsSync(archive), `${archive} exists, and never changes`);
const sdk = (await import(resolve(web, "sdk/node.ts"))) as typeof import("../sdk/node.js");
const e2ee = (await import(resolve(web, "sdk/e2ee.ts"))) as typeof import("../sdk/e2ee.js");

const server = await Server.start(["--dev", "--set", "log.ballast_bytes=0"]);
const folder = dirname(server.dataDirectory);

function open(name: string, store = name): ChatClient {
  const storage = sdk.fileStorage(join(folder, store));
  return new sdk.ChatClient({
    url: server.url,
    token: `dev:${name}`,
    storage,
    encryption: e2ee.encryption,
    cache: true,
  });
}

// The archive has the same messages as that of the Rust writer.
const owner = open("typescript");
const peer = open("peer");
await Promise.all([owner.ready(), peer.ready()]);
const archived = (await e2ee.createEncryptedGroup(peer, "archived", ["typescript"])).id;
const outdated = await peer.send(archived, "outdated");
await peer.edit(outdated, "edited");
await peer.react(outdated, "👍");
await peer.send(archived, { ...(await e2ee.uploadEncrypted(peer, new Blob(["the plan"]))), caption: "a file" });
await reads(owner, archived, ["edited", "a file"]);
writeFileSync(join(folder, "typescript.recovery"), await e2ee.createRecoveryKey(owner));
await e2ee.backUpHistory(owner);
await Promise.all([owner.close(), peer.close()]);
const writer = join(dirname(process.env.CHATD), "examples/fixture");
execFileSync(writer, [`ws://${server.address}`, folder], { timeout: 120_000 });

const [ann, ben] = [open("ann"), open("ben")];
await Promise.all([ann.ready(), ben.ready()]);
const received = collect(ben, "message");
const secret = (await e2ee.createEncryptedGroup(ann, "secret", ["ben"])).id;
const channel = (await ann.createGroup("news", ["ben"], { channel: true })).id;
await ann.send(secret, "already read");
await ann.send(channel, "old news");
const seen = await ann.send("ben", "before the cursor");
await eventually(() => texts(received).sort(), ["already read", "before the cursor", "old news"]);
const timeline = ben.timeline("ann");
const list = ben.conversations();
await eventually(() => [texts(timeline.entries), list.items.length], [["before the cursor"], 3]);
await assert.rejects(ben.send("ann", ""));
ben.setDraft(channel, { text: "a draft", replyTo: 7n });
await ben.close();

// A second device starts an epoch that ben has not seen.
await ann.send(secret, "not yet read");
const phone = open("ann", "phone");
await phone.send(secret, "in the next epoch");
await reads(ann, secret, ["already read", "not yet read", "in the next epoch"]);
await ann.send(channel, "fresh news");
await ann.send("ben", "after the cursor");
const sender = (await ann.ready()).id;
await Promise.all([ann.close(), phone.close()]);
await server.kill();

const offline = open("ben");
const queued = Promise.allSettled([offline.send("ann", "queued"), offline.send(secret, "queued in secret")]);
await eventually(() => offline.pending.length, 2);
offline.markSeen({ conversation: sender, id: seen.id });
await offline.close();
await queued;

const options = ["--sparse", "--hole-detection=raw", "--owner=0", "--group=0", "--sort=name"];
const keys = ["--exclude=data/tls", "--exclude=data/SECRET", "--exclude=data/media/signing.key"];
const names = ["data", "ann", "ben", "ana", "bo", "rust.recovery", "typescript.recovery"];
execFileSync("tar", [...options, ...keys, "-C", folder, "-czf", archive, ...names]);
