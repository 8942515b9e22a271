/** The speaker's side of the protocol: requesting the floor, sending packets and releasing it. */

import type { ChatClient } from "../client.js";
import { toId } from "../ids.js";
import type { Id } from "../types.js";
import { ChatError, ErrorCode, refuse } from "../errors.js";
import { Floor_End, type Floor as FloorFrame } from "../gen/chat_pb.js";
import { isEncrypted, keyOf, newKeyInputs, seal, TAG_BYTES } from "./cipher.js";
import { compare, toEndReason, type EndReason, type Speaker } from "./grants.js";

const MAX_PACKET_BYTES = 1_000;
/** A request in an encrypted group is made this often while commits keep overtaking it. */
const MAX_ATTEMPTS = 3;
const OVERTAKEN: number[] = [ErrorCode.STALE_EPOCH, ErrorCode.COMMIT_NEEDED];

/** Somebody else holds the floor. */
export class FloorBusyError extends ChatError {
  constructor(readonly speaker: Speaker) {
    super({ code: ErrorCode.NO_FLOOR, message: `${speaker.name} is speaking: wait until the floor is free` });
  }
}

/** The right to speak in a conversation. */
export interface Floor {
  /** Resolves when the grant is over. */
  readonly ended: Promise<EndReason>;
  /** Sends the next 20 ms of Opus. It returns false once the grant is over. */
  send(packet: Uint8Array): boolean;
  release(): Promise<void>;
}

/** Rejects with `FloorBusyError` if somebody else is speaking. A device holds one floor at a time. */
export async function requestFloor(client: ChatClient, target: Id): Promise<Floor> {
  const conversation = toId(target);
  if (client.status === "offline") refuse(ErrorCode.DISCONNECTED, "talking needs a connection: try again later");
  const encrypts = await isEncrypted(client, conversation);
  for (let attempt = 1; ; attempt++) {
    const inputs = encrypts ? await newKeyInputs(client, conversation) : undefined;
    let answer: FloorFrame;
    try {
      answer = await client.request({ case: "floorRequest", value: { conversation, ...inputs } }, "floor");
    } catch (error) {
      if (attempt < MAX_ATTEMPTS && OVERTAKEN.includes((error as ChatError).code)) continue;
      throw error;
    }
    if (!answer.mine) throw new FloorBusyError({ id: answer.speaker, name: answer.speakerName });
    // The key must depend on the speaker's own salt, whatever the server has echoed.
    const granted = { ...answer, conversation, ...inputs };
    const key = inputs && keyOf(client, granted);
    const floor = hold(client, granted, key);
    await key?.catch(async (error: unknown) => {
      await floor.release();
      throw error;
    });
    return floor;
  }
}

function hold(client: ChatClient, granted: FloorFrame, key: Promise<CryptoKey> | undefined): Floor {
  const { conversation, term, grant } = granted;
  let [nextSeq, isHeld] = [0, true];
  /** The end of the chain of packets that are being encrypted, which keeps them in order. */
  let sealed: Promise<void> | undefined;
  const signal = (seq: number, data: Uint8Array): void =>
    client.signal({ case: "voice", value: { conversation, term, grant, seq, data } });
  let end!: (reason: EndReason) => void;
  const ended = new Promise<EndReason>((resolve) => {
    const stops = [
      client.on("status", ({ status }) => status !== "online" && end("lost")),
      client.on("voiceFrame", ({ case: kind, value }) => {
        if (kind !== "floor" || value.conversation !== conversation || compare(value, granted) !== 0) return;
        if (value.end !== Floor_End.NONE) end(toEndReason(value.end));
      }),
    ];
    end = (reason) => {
      isHeld = false;
      stops.forEach((stop) => stop());
      resolve(reason);
    };
  });
  return {
    ended,
    send(data) {
      if (data.length + (key ? TAG_BYTES : 0) > MAX_PACKET_BYTES) {
        refuse(ErrorCode.CONTENT_TOO_LARGE, `a packet has ${MAX_PACKET_BYTES} bytes at most: use a lower bit rate`);
      }
      if (!isHeld) return false;
      const seq = nextSeq++;
      if (key) sealed = Promise.all([key.then((it) => seal(it, seq, data)), sealed]).then(([it]) => signal(seq, it));
      else signal(seq, data);
      return true;
    },
    async release() {
      if (!isHeld) return;
      end("released");
      if (sealed) await sealed;
      await client.request({ case: "floorRelease", value: { conversation, term, grant } }, "done");
    },
  };
}
