/** Repeats a view's read while a backlog holds back the events that would update it. */

import type { Connection } from "../connection.js";

const INTERVAL_MS = 500;
const RETRY_MS = 5_000;

/** Runs one read at a time. Returns the function that stops it. */
export function readAhead(client: Connection, read: () => Promise<void>): () => void {
  let timer: ReturnType<typeof setTimeout> | undefined;
  let [isReading, isStopped] = [false, false];
  const schedule = (waitMs = INTERVAL_MS): void => {
    clearTimeout(timer);
    if (client.isBehind && !isReading && !isStopped) timer = setTimeout(() => void run(), waitMs);
  };
  const run = async (): Promise<void> => {
    const againAt = performance.now() + INTERVAL_MS;
    isReading = true;
    const [{ status }] = await Promise.allSettled([client.isBehind ? read() : Promise.resolve()]);
    isReading = false;
    schedule(status === "rejected" ? RETRY_MS : Math.max(0, againAt - performance.now()));
  };
  const unfollow = client.on("status", () => schedule());
  client.backlogListeners.add(schedule);
  schedule();
  return () => {
    isStopped = true;
    clearTimeout(timer);
    unfollow();
    client.backlogListeners.delete(schedule);
  };
}
