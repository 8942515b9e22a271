/** Measures how long a user of the SDK waits on a phone's network, as `bench networks` does for the Rust client. */

import * as network from "../tests/support/network.js";
import { Server } from "../tests/support/server.js";

const DEVICES = [0, 1, 2, 3, 4];

async function row(figure: string, run: (device: number) => Promise<network.Outcome>): Promise<void> {
  const outcomes = await Promise.all(DEVICES.map(run));
  const rounds = outcomes.map((it) => Number(it.seconds.toFixed(2)));
  const connections = Math.max(...outcomes.map((it) => it.connections));
  console.log(JSON.stringify({ figure, value: Math.max(...rounds), unit: "s", rounds, connections }));
}

Server.isMeasured = true;
const server = await Server.start(network.FLAGS);
await network.fill(server, "waiting", 1_000);
await row("list and SENT at 64 kbit/s", () => network.onPhone(server, "waiting", 64, network.firstScreen));
await network.fill(server, "popular", 1_080, 120);
await row("the same with 120 conversations", () => network.onPhone(server, "popular", 64, network.firstScreen));
await row("40 kB at 32 kbit/s", (device) => network.onPhone(server, `sender-${device}`, 32, network.upload));
await row("dead connection", (device) => network.onPhone(server, `mover-${device}`, 2_000, network.networkChange));
await network.fill(server, "behind", 100_000);
for (const kbits of [64, 2_000]) {
  await row(`open conversation at ${kbits} kbit/s`, (device) =>
    network.onPhone(server, "behind", kbits, (phone) => network.openConversation(phone, 3_000 + 200 * device)),
  );
}
await server.stop();
