/** Clients with end-to-end encryption, and a search for plaintext in a server's files. */

import { readdirSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { encryption } from "../../sdk/e2ee.js";
import type { ChatClient, ChatOptions } from "../../sdk/node.js";
import type { Server } from "./server.js";
import { eventually } from "./waiting.js";

/** What `reads` expects in place of a message that the device cannot decrypt. */
export const LOCKED = "(encrypted)";

export function device(server: Server, name: string, options: Partial<ChatOptions> = {}): ReturnType<Server["user"]> {
  return server.user(name, { encryption, ...options });
}

/** Waits until the history of a group has exactly these messages on a device, oldest first. */
export function reads(client: ChatClient, group: bigint, expected: readonly string[]): Promise<void> {
  return eventually(async () => {
    const { items } = await client.history(group, { limit: 200 });
    const messages = items.filter((it) => it.kind === "message").reverse();
    return messages.map((it) => (it.content.type === "encrypted" ? LOCKED : it.text));
  }, expected);
}

/** The files under a directory that contain this text. */
export function filesWith(directory: string, text: string): string[] {
  for (;;) {
    const paths = readdirSync(directory, { recursive: true, withFileTypes: true })
      .filter((entry) => entry.isFile())
      .map((entry) => join(entry.parentPath, entry.name));
    try {
      return paths.filter((path) => readFileSync(path).includes(text));
    } catch (error) {
      // A running node renames files. The search starts again, so that it reads them under their new names.
      if ((error as NodeJS.ErrnoException).code !== "ENOENT") throw error;
    }
  }
}
