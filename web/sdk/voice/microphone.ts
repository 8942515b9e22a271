/** Reads a microphone, and encodes it into Opus packets of 20 ms with WebCodecs. */

import { ErrorCode, refuse } from "../errors.js";
import { PACKET_MS } from "./grants.js";

const BITS_PER_SECOND = 24_000;
/** The chunks of about 10 ms that the browser keeps while the page is busy. */
const BUFFERED_CHUNKS = 500;

type OnSamples = (samples: Float32Array<ArrayBuffer>, sampleRate: number) => void;
type TrackProcessor = new (init: { track: MediaStreamTrack; maxBufferSize: number }) => {
  readonly readable: ReadableStream<AudioData>;
};

export function requireWebCodecs(): void {
  if ("AudioEncoder" in globalThis && "AudioDecoder" in globalThis) return;
  refuse(ErrorCode.UNSUPPORTED, "push-to-talk needs a browser with WebCodecs audio, and a page on HTTPS or localhost");
}

/** Encodes a track. The returned function stops that, and resolves after the last packet. */
export function encodeTrack(
  track: MediaStreamTrack,
  onPacket: (packet: Uint8Array) => void,
  onError: (error: Error) => void,
): () => Promise<void> {
  const encoder = new AudioEncoder({
    output(chunk) {
      const packet = new Uint8Array(chunk.byteLength);
      chunk.copyTo(packet);
      onPacket(packet);
    },
    error: onError,
  });
  let [frames, isStopped] = [0, false];
  const stopReading = readTrack(track, (data, sampleRate) => {
    if (isStopped || encoder.state === "closed") return;
    const format = { sampleRate, numberOfChannels: 1 };
    if (encoder.state === "unconfigured") {
      encoder.configure({
        ...format,
        codec: "opus",
        bitrate: BITS_PER_SECOND,
        opus: { frameDuration: PACKET_MS * 1000 },
      });
    }
    const timestamp = Math.round((frames * 1e6) / sampleRate);
    const audio = new AudioData({ ...format, format: "f32-planar", numberOfFrames: data.length, timestamp, data });
    frames += data.length;
    encoder.encode(audio);
    audio.close();
  });
  return async () => {
    isStopped = true;
    stopReading();
    // A failure has reached `onError`.
    if (encoder.state === "configured") await encoder.flush().catch(() => undefined);
    if (encoder.state !== "closed") encoder.close();
  };
}

/** Passes on the samples of a track's first channel, until the returned function is called. */
function readTrack(track: MediaStreamTrack, onSamples: OnSamples): () => void {
  const Processor = (globalThis as { MediaStreamTrackProcessor?: TrackProcessor }).MediaStreamTrackProcessor;
  if (!Processor) return readThroughWebAudio(track, onSamples);
  const reader = new Processor({ track, maxBufferSize: BUFFERED_CHUNKS }).readable.getReader();
  void (async () => {
    for (let read = await reader.read(); !read.done; read = await reader.read()) {
      const samples = new Float32Array(read.value.numberOfFrames);
      read.value.copyTo(samples, { planeIndex: 0, format: "f32-planar" });
      onSamples(samples, read.value.sampleRate);
      read.value.close();
    }
  })();
  return () => void reader.cancel();
}

/** An audio worklet would need a script file that every application serves, so this uses the node that it replaces. */
function readThroughWebAudio(track: MediaStreamTrack, onSamples: OnSamples): () => void {
  const context = new AudioContext();
  const processor = context.createScriptProcessor(2048, 1, 1);
  processor.onaudioprocess = ({ inputBuffer }) => onSamples(inputBuffer.getChannelData(0), context.sampleRate);
  context
    .createMediaStreamSource(new MediaStream([track]))
    .connect(processor)
    .connect(context.destination);
  return () => void context.close();
}
