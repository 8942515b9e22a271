/** A backend that streams one message. */

import type { Server } from "./server.js";

export interface Writer {
  piece(offset: number, text: string): Promise<unknown>;
  finish(text: string): Promise<unknown>;
}

/** `to` is a user's name or a group's id. */
export function writer(server: Server, from: string, to: string | bigint, id: string, root?: bigint): Writer {
  const route = { from, to: typeof to === "string" ? { user: to } : { group: String(to) } };
  const thread = root?.toString();
  return {
    piece: (offset, text) =>
      server.api("POST", "signals", { ...route, type: "stream", data: { id, offset, text, thread } }),
    finish: (text) => server.api("POST", "messages", { ...route, thread, content: { text, fields: { stream: id } } }),
  };
}
