/** A WebSocket class that records a client's frames, and can hide capabilities of the real server or change its answers. */

import { WebSocket } from "ws";
import { decode, encode, type Body } from "../../sdk/frames.js";
import type { ChatOptions } from "../../sdk/node.js";

export interface Wiretap {
  readonly WebSocket: ChatOptions["WebSocket"];
  readonly sent: Body[];
  /** The most searches that were unanswered at once. */
  mostSearches: number;
  /** Changes each frame of the server before the client gets it. */
  tamper?: (body: Body) => void;
  /** The connection that has last sent a frame. */
  socket?: WebSocket;
}

export function wiretap(hidden: readonly string[] = []): Wiretap {
  const searches = new Set<number>();
  class Tapped extends WebSocket {
    override send(bytes: Uint8Array): void {
      const { req, body } = decode(bytes);
      tap.sent.push(body);
      tap.socket = this;
      if (body.case === "search") tap.mostSearches = Math.max(tap.mostSearches, searches.add(req).size);
      super.send(bytes);
    }

    override emit(name: string, ...values: unknown[]): boolean {
      if (name !== "message") return super.emit(name, ...values);
      const { req, body } = decode(new Uint8Array(values[0] as ArrayBuffer));
      searches.delete(req);
      if (body.case === "welcome")
        body.value.capabilities = body.value.capabilities.filter((it) => !hidden.includes(it));
      tap.tamper?.(body);
      return super.emit(name, encode(body, req), true);
    }
  }
  const tap: Wiretap = { WebSocket: Tapped as unknown as ChatOptions["WebSocket"], sent: [], mostSearches: 0 };
  return tap;
}
