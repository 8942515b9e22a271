// Streams a made-up answer to each message that the user `bot` gets. Start `chatd --dev`, then run `node bot.ts`.
import { randomUUID } from "node:crypto";
import { createServer } from "node:http";
import { json } from "node:stream/consumers";
import { setTimeout as sleep } from "node:timers/promises";

type Message = { sender: { name: string }; recipient?: { name: string }; content?: { text?: string } };
const { CHATD_API = "http://127.0.0.1:7446", PORT = "3000", WORD_MS = "100" } = process.env;
const secretPath = `/${randomUUID()}`;

async function call(method: string, path: string, body: object, key: string = randomUUID()): Promise<void> {
  const headers = { authorization: "Bearer chatd_dev", "idempotency-key": key };
  const url = `${CHATD_API}/server/v1/apps/default${path}`;
  const response = await fetch(url, { method, headers, body: JSON.stringify(body) });
  if (!response.ok) throw new Error(await response.text());
}

async function answer({ sender, recipient, content }: Message): Promise<void> {
  if (recipient?.name !== "bot" || sender.name === "bot") return;
  const [id, route] = [randomUUID(), { from: "bot", to: { user: sender.name } }];
  const quote = [...(content?.text ?? "")].slice(0, 200).join("");
  const reply = `You wrote “${quote}”. ${"Let me think about that. ".repeat(6)}I agree.`;
  let [text, repeatedAt] = ["", Date.now()];
  for (const word of reply.split(/(?<= )/)) {
    // Every two seconds the text is repeated from its start. This one is short enough for a single piece.
    const repeats = Date.now() - repeatedAt >= 2_000;
    const data = repeats ? { id, offset: 0, text: text + word } : { id, offset: Buffer.byteLength(text), text: word };
    [text, repeatedAt] = [text + word, repeats ? Date.now() : repeatedAt];
    await call("POST", "/signals", { ...route, type: "stream", data }).catch(console.warn);
    await sleep(Number(WORD_MS));
  }
  await call("POST", "/messages", { ...route, content: { text, fields: { stream: id } } }, id);
}

createServer((request, response) => {
  if (request.url !== secretPath) return void response.writeHead(404).end();
  json(request)
    .finally(() => response.end())
    .then((event) => answer((event as { data: Message }).data))
    .catch(console.error);
}).listen(Number(PORT), "127.0.0.1");
await call("PUT", "/users/bot", {});
await call("PUT", "/webhooks/bot", { url: `http://127.0.0.1:${PORT}${secretPath}`, events: ["message.created"] });
console.log("The bot is ready. Write to the user `bot`.");
