/**
 * The jitter buffer of one burst. It holds each packet until shortly before its time, so that a late one can still take
 * its place, and gives the times at which they play. All times are in ms, on the clock of the audio output.
 */

import { PACKET_MS } from "./grants.js";

/** The delay between the arrival of the first packet and its playback. Each underrun adds to it. */
const FIRST_DELAY_MS = 100;
const MORE_DELAY_MS = 40;
const LONGEST_DELAY_MS = 300;
/** A missing packet is given up this long before the next one plays, which leaves time for decoding. */
const DECODE_MS = 40;
/** Playback skips ahead when it lags by more than this, as after a stalled connection. */
const LONGEST_LAG_MS = 1_000;
const MAX_WAITING = 50;

export interface Scheduled {
  readonly data: Uint8Array;
  readonly atMs: number;
}

export class JitterBuffer {
  readonly #waiting = new Map<number, Uint8Array>();
  #delayMs = FIRST_DELAY_MS;
  /** The number of the next packet to play, and its time. */
  #next: { seq: number; atMs: number } | undefined;

  /** Adds a packet, unless its turn has passed. */
  add(seq: number, data: Uint8Array, nowMs: number): void {
    this.#next ??= { seq, atMs: nowMs + this.#delayMs };
    if (seq >= this.#next.seq && this.#waiting.size < MAX_WAITING) this.#waiting.set(seq, data);
  }

  /** Takes the packets that can be decoded now, in order. After the burst `isOver`, none is waited for. */
  take(nowMs: number, isOver = false): Scheduled[] {
    const taken: Scheduled[] = [];
    for (const [seq, data] of [...this.#waiting].sort(([one], [other]) => one - other)) {
      if (!this.#next) break;
      // A loss plays as silence, but no longer than the buffer's own delay.
      const missingMs = Math.min((seq - this.#next.seq) * PACKET_MS, LONGEST_DELAY_MS);
      let atMs = this.#next.atMs + missingMs;
      if (missingMs > 0 && !isOver && atMs - nowMs > DECODE_MS) break;
      if (atMs < nowMs) {
        this.#delayMs = Math.min(this.#delayMs + MORE_DELAY_MS, LONGEST_DELAY_MS);
        atMs = nowMs + this.#delayMs;
      }
      this.#waiting.delete(seq);
      const isSkipped = atMs - nowMs > LONGEST_LAG_MS;
      this.#next = { seq: seq + 1, atMs: isSkipped ? this.#next.atMs : atMs + PACKET_MS };
      if (!isSkipped) taken.push({ data, atMs });
    }
    return taken;
  }
}
