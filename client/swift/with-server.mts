/** Runs a command beside a chatd and the user `echo` of the TypeScript SDK. Its environment describes the server. */

import { spawn } from "node:child_process";
import { once } from "node:events";
import { join } from "node:path";
import { Server, WEB } from "../../web/tests/support/server.js";

const server = await Server.start();
// The server and the peer end with this process.
const peer = spawn(join(WEB, "node_modules/.bin/tsx"), [join(WEB, "tests/support/echo-peer.ts"), server.url, "echo"], {
  stdio: ["pipe", "pipe", "inherit"],
});
await once(peer.stdout, "data", { signal: AbortSignal.timeout(60_000) });

const [command, ...parameters] = process.argv.slice(2);
const env = { ...process.env, TEST_ADDRESS: server.address, TEST_CA_FILE: join(server.dataDirectory, "tls/cert.pem") };
const [code] = await once(spawn(command, parameters, { env, stdio: "inherit" }), "exit");
process.exit(code ?? 1);
