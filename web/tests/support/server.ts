/** Runs a real chatd on reserved loopback ports, and creates clients for it. */

import { spawn, type ChildProcess } from "node:child_process";
import { once } from "node:events";
import { existsSync, mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join, resolve } from "node:path";
import { ChatClient, memoryStorage, type AppPermissions, type ChatOptions } from "../../sdk/node.js";
import { ownPort, scratchRoot } from "./machine.js";
import { until } from "./waiting.js";

export const WEB = resolve(import.meta.dirname, "../..");
export const CHATD = process.env.CHATD ?? resolve(WEB, "../target/debug/chatd");

/** A directory that is removed when the process ends. */
export function temporaryDirectory(parent = tmpdir()): string {
  const directory = mkdtempSync(join(parent, "chat-tests-"));
  directories.push(directory);
  return directory;
}

const directories: string[] = [];
const processes = new Set<ChildProcess>();
process.on("exit", () => {
  for (const child of processes) child.kill("SIGKILL");
  for (const directory of directories) rmSync(directory, { recursive: true, force: true, maxRetries: 5 });
});
for (const signal of ["SIGINT", "SIGTERM"]) process.on(signal, () => process.exit(1));

export class Server {
  /** A benchmark sets this, so that its servers have a real disk and production's thresholds. */
  static isMeasured = false;
  /** What the process has printed on standard output. */
  banner = "";
  readonly #directory = temporaryDirectory(Server.isMeasured ? tmpdir() : scratchRoot());
  readonly #clients: ChatClient[] = [];
  #process: ChildProcess | undefined;

  private constructor(
    readonly address: string,
    readonly adminAddress: string,
    readonly apiAddress: string,
    private readonly flags: readonly string[],
  ) {}

  static async start(flags: readonly string[] = ["--dev"]): Promise<Server> {
    if (!existsSync(CHATD)) throw new Error(`${CHATD} does not exist: run \`cargo build --bin chatd\`, or set CHATD`);
    const address = async (): Promise<string> => `127.0.0.1:${await ownPort()}`;
    const server = new Server(await address(), await address(), await address(), flags);
    await server.restart();
    return server;
  }

  get url(): string {
    return `http://${this.address}`;
  }

  get dataDirectory(): string {
    return join(this.#directory, "data");
  }

  /** Starts the process on the same ports, with its data or, if `erase` is set, without. */
  async restart({ erase = false } = {}): Promise<void> {
    const data = this.dataDirectory;
    if (erase) rmSync(data, { recursive: true });
    const settings = ["log.file_bytes=4194304", "log.ballast_bytes=0", "edge.reconnect_within_ms=100"];
    const flags = ["--data", data, "--listen", this.address, "--admin-listen", this.adminAddress];
    if (this.flags.includes("--dev")) settings.push(`api.listen=${this.apiAddress}`);
    const child = spawn(CHATD, [...flags, ...settings.flatMap((setting) => ["--set", setting]), ...this.flags], {
      env: { ...process.env, CHAT_TESTS_GRACE_MS: Server.isMeasured ? "0" : "5000" },
    });
    processes.add((this.#process = child));
    let log = "";
    this.banner = "";
    child.stdout.on("data", (text: Buffer) => (this.banner += text.toString()));
    child.stderr.on("data", (text: Buffer) => (log += text.toString()));
    await until("chatd is ready", async () => {
      if (child.exitCode !== null) throw new Error(`chatd has exited:\n${log}`);
      const response = await fetch(`http://${this.adminAddress}/readyz`).catch(() => undefined);
      await response?.body?.cancel();
      return response?.ok && this.banner !== "";
    });
  }

  async kill(signal: NodeJS.Signals = "SIGKILL"): Promise<void> {
    const child = this.#process;
    if (!child || !processes.delete(child) || child.exitCode !== null) return;
    child.kill(signal);
    await once(child, "exit");
  }

  /** A client of this user that is closed with the server. */
  client(name: string, options: Partial<ChatOptions> = {}): ChatClient {
    const storage = options.encryption && memoryStorage();
    const client = new ChatClient({ url: this.url, token: `dev:${name}`, storage, ...options });
    this.#clients.push(client);
    return client;
  }

  /** A connected client, and its user's id. */
  async user(name: string, options: Partial<ChatOptions> = {}): Promise<ChatClient & { readonly id: bigint }> {
    const client = this.client(name, options);
    return Object.assign(client, { id: (await client.ready()).id });
  }

  /** Changes the permissions of the default app, as its backend would. */
  async permit(permissions: Partial<AppPermissions>): Promise<void> {
    await this.api("PATCH", "permissions", permissions);
  }

  /** Calls the server API of the default app. The body's keys are converted to snake case. */
  async api(method: string, path: string, body?: object): Promise<unknown> {
    const response = await fetch(`http://${this.apiAddress}/server/v1/apps/default/${path}`, {
      method,
      headers: { "content-type": "application/json", authorization: "Bearer chatd_dev" },
      body: body && JSON.stringify(body).replace(/"\w+":/g, (key) => key.replace(/[A-Z]/g, "_$&").toLowerCase()),
    });
    const text = await response.text();
    if (!response.ok) throw new Error(text);
    return text && JSON.parse(text);
  }

  async stop(): Promise<void> {
    await Promise.all(this.#clients.map((client) => client.close()));
    await this.kill();
  }
}
