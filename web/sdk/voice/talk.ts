/** One burst from the microphone: it is heard live while the floor is held, and recorded without gaps. */

import type { ChatClient } from "../client.js";
import { toId } from "../ids.js";
import type { Id } from "../types.js";
import { ChatError, ErrorCode, refuse, toFailure } from "../errors.js";
import { requestFloor, type Floor } from "./floor.js";
import { PACKET_MS, type EndReason } from "./grants.js";
import { encodeTrack, requireWebCodecs } from "./microphone.js";
import { toOggOpus } from "./ogg.js";

/** A recording stops at the time limit of a grant. */
const MAX_PACKETS = 60_000 / PACKET_MS;
/** What was said while the floor was requested is heard live up to this length. */
const CATCH_UP_PACKETS = 500 / PACKET_MS;

/** A burst as an Ogg Opus file. */
export interface Recording {
  readonly file: Blob;
  readonly durationMs: number;
}

export interface Talk {
  /** Resolves when others no longer hear the speaker. The recording goes on until `stop`. */
  readonly floorEnded: Promise<EndReason>;
  /** Resolves after `stop`, after 60 seconds, or when the microphone fails. */
  readonly recording: Promise<Recording>;
  /** Releases the floor and the microphone. */
  stop(): Promise<Recording>;
}

/**
 * Opens the microphone and takes the floor. It rejects with `FloorBusyError` if somebody else is speaking.
 * `audio` selects the device and its processing.
 */
export async function talk(client: ChatClient, target: Id, audio: MediaTrackConstraints = {}): Promise<Talk> {
  const conversation = toId(target);
  requireWebCodecs();
  // The user may take long to allow the microphone, and a silent floor is lost after two seconds.
  const stream = await navigator.mediaDevices
    .getUserMedia({ audio: { channelCount: 1, ...audio } })
    .catch((error: unknown) => {
      throw new ChatError(toFailure(error, ErrorCode.NOT_ALLOWED, "the microphone cannot be used"));
    });
  const track = stream.getAudioTracks()[0] ?? refuse(ErrorCode.NOT_FOUND, "the microphone has no audio");
  const packets: Uint8Array[] = [];
  let floor: Floor | undefined;
  let finish!: () => void;
  const finished = new Promise<void>((resolve) => (finish = resolve));
  track.addEventListener("ended", finish);
  const onPacket = (packet: Uint8Array): void => {
    if (packets.length === MAX_PACKETS) return finish();
    packets.push(packet);
    floor?.send(packet);
  };
  const stopEncoding = encodeTrack(track, onPacket, finish);
  const stopMicrophone = (): Promise<void> => stopEncoding().finally(() => track.stop());
  try {
    floor = await requestFloor(client, conversation);
  } catch (error) {
    await stopMicrophone();
    throw error;
  }
  const held = floor;
  for (const packet of packets.slice(-CATCH_UP_PACKETS)) held.send(packet);
  const stopWatching = client.on("status", ({ status }) => status === "closed" && finish());
  const recording = finished.then(stopMicrophone).then(() => {
    stopWatching();
    // The server frees a silent floor by itself.
    held.release().catch(() => undefined);
    return { file: toOggOpus(packets), durationMs: packets.length * PACKET_MS };
  });
  return {
    floorEnded: held.ended,
    recording,
    stop() {
      finish();
      return recording;
    },
  };
}
