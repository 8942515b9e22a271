/** Records what a push-to-talk listener hears. */

import type { Listener } from "../../sdk/voice.js";

/** The starts and ends that a listener reports, and its packets. */
export function record(listener: Listener): { events: string[]; packets: Buffer[] } {
  const [events, packets]: [string[], Buffer[]] = [[], []];
  listener.on("start", ({ name }) => events.push(name));
  listener.on("end", (reason) => events.push(reason));
  listener.on("close", (error) => events.push(`closed ${error?.code}`));
  listener.on("packet", ({ data }) => packets.push(Buffer.from(data)));
  return { events, packets };
}
