/** A live view of the results of one search, which reads only as many as are wanted. */

import type { ChatError } from "../errors.js";
import { search, type SearchOptions, type SearchStep } from "../search.js";
import type { Message } from "../types.js";
import { View, type ViewSource } from "../views/view.js";
import { followChanges } from "./changes.js";

/** The search begins after this pause, in which the next keystroke closes the view. */
const TYPING_PAUSE_MS = 250;
const RESULTS_AT_ONCE = 30;

export class SearchResults extends View {
  /** The last step, with all results so far. */
  step: SearchStep = { messages: [], progress: 0, deviceOnly: [] };
  isSearching = true;
  #wanted = 0;
  readonly #steps: AsyncGenerator<SearchStep, void>;

  constructor(client: ViewSource, query: string, options: SearchOptions) {
    super(client);
    const abort = new AbortController();
    this.#steps = search(client, query, { ...options, signal: abort.signal });
    const timer = setTimeout(() => void this.#read(), TYPING_PAUSE_MS);
    const { apply, stop } = followChanges(client, { ...options, query }, () => {
      this.step = { ...this.step, messages: apply(this.step.messages) };
      this.changed();
    });
    this.onClose(() => (clearTimeout(timer), abort.abort(), stop()));
  }

  get messages(): readonly Message[] {
    return this.step.messages.slice(0, this.#wanted);
  }

  get hasMore(): boolean {
    return !this.isSearching && !this.error && (this.step.messages.length > this.#wanted || this.step.progress < 1);
  }

  loadMore(): void {
    if (this.hasMore) void this.#read();
  }

  async #read(): Promise<void> {
    this.#wanted += RESULTS_AT_ONCE;
    this.isSearching = true;
    try {
      while (this.step.messages.length < this.#wanted) {
        this.changed();
        const { done, value } = await this.#steps.next();
        if (done) break;
        this.step = { ...value, messages: [...this.step.messages, ...value.messages] };
      }
    } catch (error) {
      this.error = error as ChatError;
    }
    this.isSearching = false;
    this.changed();
  }
}
