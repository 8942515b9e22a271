/** Opens the console in Chromium, and fills a node with reports. */

import { execFile } from "node:child_process";
import { once } from "node:events";
import { dirname, join } from "node:path";
import { promisify } from "node:util";
import type { BrowserContext, Locator, Page } from "playwright-core";
import WebSocket from "ws";
import { decode, encode } from "../../sdk/frames.js";
import { button } from "./browser.js";
import { CHATD, WEB, type Server } from "./server.js";

export interface Key {
  id: string;
  key: string;
}

/** The server must have the same file in `admin.token_file`. */
export async function createKey(server: Server, tokenFile: string, scopes: string): Promise<Key> {
  const words = [
    "--admin",
    server.adminAddress,
    "--admin-token-file",
    tokenFile,
    "--output",
    "json",
    "api-key",
    "create",
    "--name",
    "test",
    "--scope",
    scopes,
  ];
  return JSON.parse((await promisify(execFile)(join(dirname(CHATD), "chatctl"), words)).stdout) as Key;
}

/** A tab that shows the sign-in form. */
export async function openConsole(server: Server, device: BrowserContext): Promise<Page> {
  const url = `http://${server.apiAddress}/console/`;
  // This tries a new build without compiling it into chatd, under the policy that chatd sends.
  if (process.env.CHAT_PAGE_FROM_DISK) {
    const real = [...(await fetch(url)).headers].filter(([name]) => !/^content-(type|length)$/.test(name));
    await device.route(/\/console\/(\w+\.(js|css|svg))?$/, (route) => {
      const path = join(WEB, "../chatd/console", route.request().url().slice(url.length) || "index.html");
      return route.fulfill({ path, headers: Object.fromEntries(real) });
    });
  }
  const page = await device.newPage();
  await page.goto(url);
  return page;
}

/** Without a key it uses the one that `--dev` has filled in. */
export async function signIn(page: Page, key?: string): Promise<Page> {
  if (key) await page.getByLabel("API key").fill(key);
  await button(page, "Sign in").click();
  await button(page, "Sign out").waitFor();
  return page;
}

export async function findUser(page: Page, query: string): Promise<void> {
  await button(page, "Users").click();
  await page.getByLabel("Name or id").fill(query);
  await button(page, "Find").click();
}

export function card(page: Page, text: string): Locator {
  return page.locator("article", { has: page.locator(".reported", { hasText: text }) });
}

/** Reports the messages over a bare WebSocket, which costs far less than a client. */
export async function reportAll(
  server: Server,
  name: string,
  conversation: bigint,
  messages: readonly bigint[],
): Promise<void> {
  const socket = new WebSocket(`ws://${server.address}/v1/ws`, "chat.v1.proto");
  await once(socket, "open");
  const hello = {
    minVersion: 1,
    maxVersion: 1,
    token: `dev:${name}`,
    device: 1n,
    capabilities: ["moderation", "channels"],
  };
  socket.send(encode({ case: "hello", value: hello }));
  let pending = messages.length;
  await new Promise<void>((resolve, reject) => {
    socket.on("close", () => reject(new Error(`the connection of ${name} has closed`)));
    socket.on("message", (bytes: Buffer) => {
      const { body } = decode(bytes);
      if (body.case === "error") reject(new Error(body.value.message));
      if (body.case === "done" && --pending === 0) resolve();
      if (body.case !== "welcome") return;
      for (const [at, msgId] of messages.entries())
        socket.send(encode({ case: "report", value: { conversation, msgId, reason: "spam" } }, at + 1));
    });
  }).finally(() => socket.close());
}
