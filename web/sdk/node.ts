/**
 * The package's entry point for Node.js, which has files. It connects with `ws`, because the WebSocket of Node.js cannot
 * drop a connection whose server is silent, which then keeps the process alive.
 */

import { WebSocket, type ClientOptions } from "ws";
import { ChatClient as PortableClient } from "./client.js";
import type { ChatOptions, SocketConstructor } from "./options.js";

export * from "./index.js";
export { fileStorage } from "./storage/files.js";

/** How long a closed connection waits for a silent server, and so keeps the process alive. */
const CLOSE_TIMEOUT_MS = 500;

class Socket extends WebSocket {
  constructor(url: string, protocol: string) {
    super(url, protocol, { closeTimeout: CLOSE_TIMEOUT_MS } as ClientOptions);
  }
}

export class ChatClient extends PortableClient {
  constructor(options: ChatOptions) {
    super({ WebSocket: Socket as unknown as SocketConstructor, ...options });
  }
}
