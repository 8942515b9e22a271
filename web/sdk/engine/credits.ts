/**
 * Sizes the event credits by the link's throughput (R47). Answers share the link with events, so they wait for every
 * event that the server has credits for. `client/src/session/credits.rs` has the same rules.
 */

/** The credits of HELLO. WELCOME can share a TLS record with their events, and then waits for them. */
export const HELLO_WINDOW = 2;
/** About the time that those events add to the measured round trip on a slow link. */
const HELLO_EVENTS_MS = 100;
/** The window after WELCOME, before anything is known about the link. */
const FIRST_WINDOW = 16;
/** The most events that are under way or not yet stored. */
const MAX_WINDOW = 1024;
/** A window holds at least these bytes, which take half a second at 64 kbit/s. */
const MIN_WINDOW_BYTES = 4_000;
/** The bounds of the time that a whole window should take to arrive, which is otherwise two round trips. */
const MIN_TARGET_MS = 750;
const MAX_TARGET_MS = 6_000;
/** The most that one batch multiplies the window by. */
const MAX_GROWTH = 4;

const clamp = (value: number, least: number, most: number): number => Math.min(Math.max(value, least), most);

export class Credits {
  /** The credits whose events have not arrived. */
  #granted = HELLO_WINDOW;
  #unstored = 0;
  /** The events that the link carries in `#targetMs`. */
  #window = FIRST_WINDOW;
  readonly #targetMs: number;
  /** When HELLO was sent, or the last batch arrived. */
  #lastAt: number;

  /** Begins when WELCOME arrives. */
  constructor(
    roundTripMs: number,
    private readonly send: (credits: number) => void,
  ) {
    this.#targetMs = clamp(2 * (roundTripMs - HELLO_EVENTS_MS), MIN_TARGET_MS, MAX_TARGET_MS);
    this.#lastAt = performance.now() - roundTripMs;
    this.#grant();
  }

  arrived(events: number, bytes: number): void {
    const now = performance.now();
    const elapsed = (now - this.#lastAt) / this.#targetMs;
    // A whole window measures the link. A smaller batch enters a moving average of the rate.
    const isWhole = events >= Math.floor(this.#window);
    const window = isWhole ? events / Math.max(elapsed, 1 / MAX_GROWTH) : (this.#window + events) / (1 + elapsed);
    this.#window = clamp(window, clamp((MIN_WINDOW_BYTES * events) / bytes, 2, FIRST_WINDOW), MAX_WINDOW);
    this.#granted -= events;
    this.#unstored += events;
    this.#lastAt = now;
    this.#grant();
  }

  stored(events: number): void {
    this.#unstored -= events;
    this.#grant();
  }

  #grant(): void {
    const window = Math.floor(this.#window);
    const credits = Math.min(window, MAX_WINDOW - this.#unstored) - this.#granted;
    if (credits < window >> 1) return;
    this.#granted += credits;
    this.send(credits);
  }
}
