/** The options of a client, and their validation. */

import type { CipherLoader } from "./cipher.js";
import { ErrorCode, refuse } from "./errors.js";
import { memoryStorage, type ChatStorage } from "./storage/storage.js";

export type SocketConstructor = new (url: string, protocol: string) => WebSocket;

export interface ChatOptions {
  /** The server, such as `https://chat.example` or `ws://127.0.0.1:7443/v1/ws`. Several are tried in turn. */
  readonly url: string | readonly string[];
  /** A token, or a function that fetches one. It is called for each connection and before a token expires. */
  readonly token: string | (() => string | Promise<string>);
  /** Where the device number, the cursor and unsent messages are kept. The default is memory, except with `encryption`. */
  readonly storage?: ChatStorage;
  /** The name under which the user's other devices list this one. */
  readonly deviceName?: string;
  /** Whether a new device gets the whole inbox as events. By default it gets only new ones. */
  readonly replay?: boolean;
  /** How long a request is retried before it fails with TIMEOUT. Queued messages never time out. */
  readonly requestTimeoutMs?: number;
  /** Keeps copies of the views in the storage, which they show while the client is offline. */
  readonly cache?: boolean;
  /** Turns on end-to-end encryption: `encryption` of `chatd-client/e2ee`, or a function that imports and calls it. */
  readonly encryption?: CipherLoader;
  /** The hosts, such as `cdn.example.com`, from which avatars are loaded. By default only uploaded ones are. */
  readonly pictureHosts?: readonly string[];
  /** The WebSocket class, for a runtime that has no global one. */
  readonly WebSocket?: SocketConstructor;
}

export type Settings = Required<Omit<ChatOptions, "url" | "encryption">> &
  Pick<ChatOptions, "encryption"> & { readonly urls: readonly string[] };

export function toSettings(options: ChatOptions): Settings {
  const urls = [options.url].flat().map(socketUrl);
  if (urls.length === 0) refuse(ErrorCode.INVALID_ARGUMENT, "the option url is an empty list: name a server");
  if (!options.token) refuse(ErrorCode.INVALID_ARGUMENT, "the option token is missing: pass a string or a function");
  if (options.encryption && !options.storage)
    refuse(ErrorCode.INVALID_ARGUMENT, "the option storage is missing: encryption needs it for its keys");
  const socket = options.WebSocket ?? globalThis.WebSocket;
  return {
    urls,
    token: options.token,
    storage: options.storage ?? memoryStorage(),
    deviceName: options.deviceName ?? "",
    encryption: options.encryption,
    cache: options.cache ?? false,
    pictureHosts: options.pictureHosts ?? [],
    replay: options.replay ?? false,
    requestTimeoutMs: options.requestTimeoutMs ?? 30_000,
    WebSocket: socket ?? refuse(ErrorCode.UNSUPPORTED, "this runtime has no WebSocket: pass the option WebSocket"),
  };
}

/** The class `URL` of React Native lacks most of its members. */
function socketUrl(text: string): string {
  const [, scheme, host, path, query] = /^(?:http|ws)(s?):\/\/([^\s/?#]+)([^?#]*)([^#]*)/i.exec(text.trim()) ?? [];
  if (!host) refuse(ErrorCode.INVALID_ARGUMENT, `the url "${text}" must begin with http://, https://, ws:// or wss://`);
  return `ws${scheme && "s"}://${host}${(path || "/").replace(/\/$/, "/v1/ws")}${query}`;
}
