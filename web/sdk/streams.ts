/** The messages that a backend is still writing. The rules are those of docs/apps/streaming.md, which phones share. */

import { Emitter } from "./emitter.js";
import type { Entry, Signal, StreamedMessage } from "./types.js";
import { fromUtf8, toUtf8 } from "./utf8.js";

/** A stream ends after this time without a piece. */
const SILENCE_MS = 30_000;
const MAX_STREAMS = 256;
const MAX_TEXT_BYTES = 256 << 10;

interface Stream {
  /** It is undefined once the finished message has arrived, so that a late piece shows nothing. */
  message: StreamedMessage | undefined;
  /** The length of the text in UTF-8. */
  bytes: number;
  timer?: ReturnType<typeof setTimeout>;
}

/** The id of the stream that an entry finishes. */
export function streamOf(entry: Entry): unknown {
  return entry.kind === "message" && "fields" in entry.content ? entry.content.fields?.stream : undefined;
}

/** `change` names the conversation whose streams have changed. */
export class Streams extends Emitter<{ change: bigint }> {
  /** The streams by conversation, sender and id, in the order of their first pieces. */
  readonly #streams = new Map<string, Stream>();

  in(conversation: bigint | undefined): StreamedMessage[] {
    return [...this.#streams.values()].flatMap(({ message }) =>
      message?.text && message.conversation === conversation ? message : [],
    );
  }

  /** Adds what a piece has beyond the known text. After a gap, the backend's next repetition continues it. */
  add({ conversation, user, type, data }: Signal): void {
    const { id, offset, text, thread } = Object(data) as Record<string, unknown>;
    if (type !== "stream" || typeof id !== "string" || typeof offset !== "number" || typeof text !== "string") return;
    const stream = this.#open(conversation, user, id);
    if (!stream?.message || offset > stream.bytes || stream.bytes >= MAX_TEXT_BYTES) return;
    const added = toUtf8(text).subarray(stream.bytes - offset);
    // A wrong offset can point into a character.
    if (added[0] === undefined || added[0] >> 6 === 0b10) return;
    const root = typeof thread === "string" && /^\d+$/.test(thread) && BigInt(thread);
    stream.bytes += added.length;
    stream.message = { ...stream.message, text: stream.message.text + fromUtf8(added), thread: root || undefined };
    this.emit("change", conversation);
  }

  /** Ends the stream that a message names in its fields. */
  finish(entry: Entry): void {
    const id = streamOf(entry);
    if (typeof id === "string") this.#hide(this.#open(entry.conversation, entry.sender, id));
  }

  clear(): void {
    for (const key of this.#streams.keys()) this.#remove(key);
  }

  /** Finds or begins a stream, and restarts its silence. At the limit, only a finished stream makes room. */
  #open(conversation: bigint, sender: bigint, id: string): Stream | undefined {
    const key = `${conversation} ${sender} ${id}`;
    if (this.#streams.size >= MAX_STREAMS && !this.#streams.has(key)) {
      const finished = [...this.#streams].find(([, it]) => !it.message);
      if (!finished) return undefined;
      this.#remove(finished[0]);
    }
    const stream = this.#streams.get(key) ?? { message: { conversation, sender, id, text: "" }, bytes: 0 };
    clearTimeout(stream.timer);
    stream.timer = setTimeout(() => this.#remove(key), SILENCE_MS);
    this.#streams.set(key, stream);
    return stream;
  }

  #remove(key: string): void {
    const stream = this.#streams.get(key);
    clearTimeout(stream?.timer);
    this.#streams.delete(key);
    this.#hide(stream);
  }

  #hide(stream: Stream | undefined): void {
    if (!stream?.message) return;
    const { conversation } = stream.message;
    stream.message = undefined;
    this.emit("change", conversation);
  }
}
