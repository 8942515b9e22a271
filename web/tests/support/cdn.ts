/** Importing this module starts an app's origin, a node, and a cache in front of the node's files. */

import { once } from "node:events";
import { createServer, get, type RequestListener, type ServerResponse } from "node:http";
import type { AddressInfo } from "node:net";
import { Server } from "./server.js";

async function serve(listener: RequestListener): Promise<string> {
  const http = createServer(listener).listen(0, "127.0.0.1").unref();
  await once(http, "listening");
  return `http://127.0.0.1:${(http.address() as AddressInfo).port}`;
}

export const app = await serve((_, response) => response.writeHead(200, { "content-type": "text/html" }).end("<p>app"));
/** If this is set, the cache never answers, and puts its open responses here. */
let stalled: Set<ServerResponse> | undefined;
/** Passes files on with the CORS headers of a bucket that allows only the app's origin. */
export const cache = await serve((request, response) => {
  if (stalled) return void stalled.add(response.on("close", () => stalled?.delete(response)));
  get(server.url + request.url, (file) => {
    delete file.headers["access-control-allow-origin"];
    if (request.headers.origin === app) file.headers["access-control-allow-origin"] = app;
    file.pipe(response.writeHead(file.statusCode ?? 502, file.headers));
  });
});
export const server: Server = await Server.start(["--dev", "--set", `media.cdn_url=${cache}`]);

export function stall(responses: typeof stalled): void {
  stalled = responses;
}
