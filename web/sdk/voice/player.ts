/** Plays what a listener hears: packets pass a jitter buffer, WebCodecs decodes them, and Web Audio plays them on time. */

import { PACKET_MS, SAMPLE_RATE } from "./grants.js";
import { JitterBuffer } from "./jitter-buffer.js";
import type { Listener } from "./listener.js";
import { requireWebCodecs } from "./microphone.js";

/**
 * Plays every burst until the returned function is called or the listener closes. `output` is usually the `destination`
 * of an `AudioContext`, which browsers start only after the user has interacted with the page.
 */
export function play(listener: Listener, output: AudioNode): () => void {
  requireWebCodecs();
  let burst: Burst | undefined;
  const end = (): void => {
    burst?.end();
    burst = undefined;
  };
  const stop = (): void => {
    end();
    stops.forEach((it) => it());
  };
  const stops = [
    listener.on("packet", ({ seq, data }) => {
      // A suspended context would play all that it was given when it starts.
      if (output.context.state === "running") (burst ??= new Burst(output)).add(seq, data);
    }),
    listener.on("end", end),
    listener.on("close", stop),
  ];
  return stop;
}

class Burst {
  readonly #buffer = new JitterBuffer();
  readonly #timer = setInterval(() => this.#decode(false), PACKET_MS);
  /** The playback times of the packets in the decoder. */
  #times: number[] = [];
  #decoder = this.#newDecoder();

  constructor(private readonly output: AudioNode) {}

  add(seq: number, data: Uint8Array): void {
    this.#buffer.add(seq, data, this.output.context.currentTime * 1000);
    this.#decode(false);
  }

  end(): void {
    clearInterval(this.#timer);
    this.#decode(true);
    const decoder = this.#decoder;
    // A decoder that has failed is closed already.
    decoder.flush().then(
      () => decoder.close(),
      () => undefined,
    );
  }

  #decode(isOver: boolean): void {
    for (const { data, atMs } of this.#buffer.take(this.output.context.currentTime * 1000, isOver)) {
      if (data.length === 0) continue;
      // A corrupt packet closes the decoder, and must not silence the rest of the burst.
      if (this.#decoder.state === "closed") [this.#decoder, this.#times] = [this.#newDecoder(), []];
      this.#times.push(atMs);
      this.#decoder.decode(new EncodedAudioChunk({ type: "key", timestamp: Math.round(atMs * 1000), data }));
    }
  }

  #newDecoder(): AudioDecoder {
    const decoder = new AudioDecoder({ output: (audio) => this.#schedule(audio), error: () => undefined });
    decoder.configure({ codec: "opus", sampleRate: SAMPLE_RATE, numberOfChannels: 1 });
    return decoder;
  }

  #schedule(audio: AudioData): void {
    const { context } = this.output;
    const buffer = context.createBuffer(1, audio.numberOfFrames, audio.sampleRate);
    audio.copyTo(buffer.getChannelData(0), { planeIndex: 0, format: "f32-planar" });
    audio.close();
    const source = new AudioBufferSourceNode(context, { buffer });
    source.connect(this.output);
    // A start between two samples would be interpolated, and click at every packet.
    const start = Math.round(((this.#times.shift() ?? 0) / 1000) * context.sampleRate) / context.sampleRate;
    const lateBy = Math.max(context.currentTime - start, 0);
    source.start(start, lateBy, PACKET_MS / 1000);
  }
}
