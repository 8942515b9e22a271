/**
 * The peer of the Kotlin and Swift tests: `tsx echo-peer.ts URL NAME`. It prints `ready` once its key packages are
 * published, answers each text and each encrypted file, and exits when its standard input closes.
 */

import { downloadEncrypted, encryption, uploadEncrypted } from "../../sdk/e2ee.js";
import { ChatClient, memoryStorage, type Message } from "../../sdk/node.js";

const [url, name] = process.argv.slice(2);
if (!url || !name) throw new Error("usage: echo-peer.ts URL NAME");
process.stdin.on("end", () => process.exit()).resume();

const client = new ChatClient({ url, token: `dev:${name}`, storage: memoryStorage(), encryption });

async function answer({ conversation, content, senderName, text }: Message): Promise<void> {
  if (senderName === name) return;
  if (content.type === "text") await client.send(conversation, `echo: ${text}`);
  if (content.type === "media") {
    const file = await downloadEncrypted(client, content);
    await client.send(conversation, await uploadEncrypted(client, file, { name: content.name }));
  }
}

// The answers keep the order of the messages. A failure ends the process.
let answered = Promise.resolve();
client.on("message", (message) => {
  answered = answered.then(() => answer(message));
});
client.on("error", (error) => console.error(error));
await client.ready();
console.log("ready");
