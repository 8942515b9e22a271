/** Shares the machine with other tests, as `port.rs` and `scratch.rs` in `tests/src` do. */

import { createSocket } from "node:dgram";
import { once } from "node:events";
import { existsSync, readFileSync, statfsSync } from "node:fs";
import { createServer } from "node:net";
import { tmpdir } from "node:os";

const TMPFS = "/dev/shm";
const MIN_FREE_BYTES = 4 * 2 ** 30;
const LOWEST_PORT = 15_100;

let nextPort = LOWEST_PORT;

/** Reserves a port for TCP and UDP until this process exits. */
export async function ownPort(): Promise<number> {
  const firstOutgoing = parseInt(readFileSync("/proc/sys/net/ipv4/ip_local_port_range", "utf8"));
  while (nextPort < firstOutgoing) {
    const port = nextPort++;
    const reservation = createServer().unref();
    const tcp = createServer();
    const udp = createSocket("udp4");
    try {
      await once(reservation.listen(`\0chat-tests-port-${String(port).padStart(91, "0")}`), "listening");
      await once(tcp.listen(port, "127.0.0.1"), "listening");
      await once(udp.bind(port, "127.0.0.1"), "listening");
      return port;
    } catch {
      reservation.close();
    } finally {
      await Promise.all([once(tcp.close(), "close"), once(udp.close(), "close")]);
    }
  }
  throw new Error(`no port from ${LOWEST_PORT} on is free for TCP and UDP`);
}

/** Returns tmpfs if it has room, and otherwise the usual temporary directory. */
export function scratchRoot(): string {
  if (!existsSync(TMPFS)) return tmpdir();
  const { bavail, bsize } = statfsSync(TMPFS);
  return bavail * bsize >= MIN_FREE_BYTES ? TMPFS : tmpdir();
}
