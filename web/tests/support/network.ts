/** What the SDK does behind the relay of `tests/src/relay.rs`. The tests check the counts, and a benchmark the times. */

import { spawn } from "node:child_process";
import { once } from "node:events";
import { existsSync, readFileSync } from "node:fs";
import { dirname, join } from "node:path";
import { createInterface } from "node:readline";
import { setTimeout } from "node:timers/promises";
import { WebSocket, type ClientOptions } from "ws";
import type { ChatClient, ChatOptions } from "../../sdk/node.js";
import { CHATD, type Server } from "./server.js";
import { collect, numbered, texts, until } from "./waiting.js";

/** The flags of a server whose rate limits do not delay `fill`. */
export const FLAGS = ["--dev", "--set=limits.sends_per_second=1000000", "--set=limits.sends_burst=1000000"];
const SENDERS = 20;
const RELAY = join(dirname(CHATD), "relay");

export interface Phone {
  readonly client: ChatClient;
  /** Another user, who has a perfect network. */
  readonly friend: ChatClient & { readonly id: bigint };
  /** Silences the existing connections. */
  readonly cut: () => Promise<unknown>;
  /** Restarts the measured time. */
  readonly begin: () => void;
}

export type Scenario = (phone: Phone) => Promise<unknown>;

export interface Outcome {
  readonly seconds: number;
  readonly connections: number;
  readonly messages: number;
}

/** Puts messages of 300 bytes from several users into an inbox. */
export async function fill(server: Server, user: string, messages: number, senders = SENDERS): Promise<void> {
  for (const name of numbered(senders, `${user}-sender-`)) {
    const sender = await server.user(name);
    for (let left = messages / senders; left > 0; left -= 100)
      await Promise.all(numbered(Math.min(left, 100)).map(() => sender.send(user, "x".repeat(300))));
    await sender.close();
  }
}

/** Runs a scenario over TLS with a round trip of 300 ms. With `replay`, the device resumes at the start of its inbox. */
export async function onPhone(
  server: Server,
  user: string,
  kbits: number,
  scenario: Scenario,
  replay = true,
): Promise<Outcome> {
  if (!existsSync(RELAY)) throw new Error(`${RELAY} does not exist: run \`cargo build --workspace --bin relay\``);
  const relay = spawn(RELAY, [server.address, `--kbits=${kbits}`]);
  const lines = createInterface(relay.stdout);
  const [address] = (await once(lines, "line")) as [string];
  const ca = readFileSync(join(server.dataDirectory, "tls/cert.pem"));
  let connections = 0;
  class Socket extends WebSocket {
    constructor(url: string, protocol: string) {
      super(url, protocol, { ca, closeTimeout: 500 } as ClientOptions);
      connections++;
    }
  }
  const friend = await server.user(`friend-${relay.pid}`);
  let began = performance.now();
  const options = { url: `wss://${address}`, replay, WebSocket: Socket as unknown as ChatOptions["WebSocket"] };
  const client = server.client(user, options);
  const messages = collect(client, "message");
  const cut = (): Promise<unknown> => (relay.stdin.write("cut\n"), once(lines, "line"));
  try {
    await scenario({ client, friend, cut, begin: () => (began = performance.now()) });
    return { seconds: (performance.now() - began) / 1000, connections, messages: messages.length };
  } finally {
    await client.close();
    relay.stdin.end();
  }
}

export async function firstScreen({ client, friend }: Phone): Promise<void> {
  const list = client.conversations();
  await Promise.all([client.send(friend.id, "hello"), until("the list is loaded", () => list.loaded)]);
}

export async function upload({ client, friend, begin }: Phone, bytes = 40_000): Promise<void> {
  await client.ready();
  begin();
  await client.send(friend.id, "x".repeat(bytes));
}

export async function networkChange({ client, friend, cut, begin }: Phone): Promise<void> {
  const [me, messages] = [await client.ready(), collect(client, "message")];
  await setTimeout(1_000);
  await cut();
  begin();
  client.reconnect();
  await friend.send(me.id, "hello");
  await until("the message arrives", () => messages.length > 0);
}

export async function openConversation({ client, friend, begin }: Phone, pauseMs = 0): Promise<void> {
  const timeline = client.timeline(friend.id);
  const me = await client.ready();
  await until("the timeline is loaded", () => timeline.loaded);
  await setTimeout(pauseMs);
  begin();
  await friend.send(me.id, "new");
  await until("the message is shown", () => texts(timeline.entries).includes("new"));
}
