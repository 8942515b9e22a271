/** What speakers and listeners share: the order of grants, and the reasons why one ends. */

import { Floor_End, type Floor } from "../gen/chat_pb.js";

export const PACKET_MS = 20;
export const SAMPLE_RATE = 48_000;

export type Grant = Pick<Floor, "term" | "grant">;

export interface Speaker {
  readonly id: bigint;
  readonly name: string;
}

/** `lost` means that a connection, the server's leader or the conversation's members have changed. */
export type EndReason = "released" | "silent" | "timeLimit" | "lost";

export function toEndReason(end: Floor_End): EndReason {
  if (end === Floor_End.RELEASED) return "released";
  if (end === Floor_End.SILENT) return "silent";
  return end === Floor_End.TIME_LIMIT ? "timeLimit" : "lost";
}

/** Negative if the first grant is older, and 0 if they are the same. */
export function compare(one: Grant, other: Grant): number {
  return Number(one.term - other.term || one.grant - other.grant);
}
