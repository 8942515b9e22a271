/** Types and codecs for the frames of the protocol. */

import { create, fromBinary, toBinary, type MessageInitShape } from "@bufbuild/protobuf";
import { FrameSchema, type Frame } from "./gen/chat_pb.js";
import { ChatError, ErrorCode, toFailure } from "./errors.js";

/** The body of a decoded frame. */
export type Body = Frame["body"];
/** The body of a frame to send, in which fields may be omitted. */
export type BodyInit = NonNullable<MessageInitShape<typeof FrameSchema>["body"]>;
export type Kind = NonNullable<Body["case"]>;
export type ValueOf<K extends Kind> = Extract<Body, { case: K }>["value"];

export function encode(body: BodyInit, req = 0): Uint8Array<ArrayBuffer> {
  try {
    return toBinary(FrameSchema, create(FrameSchema, { req, body }));
  } catch (error) {
    throw new ChatError(toFailure(error, ErrorCode.INVALID_ARGUMENT, "an argument has a wrong type or range"));
  }
}

export function decode(bytes: Uint8Array): Frame {
  return fromBinary(FrameSchema, bytes);
}

/** The value of an answer, which must be of this kind. */
export function expect<K extends Kind>(body: Body, kind: K): ValueOf<K> {
  if (body.case !== kind) {
    throw new ChatError({ code: ErrorCode.MALFORMED, message: `the server sent ${body.case} instead of ${kind}` });
  }
  return body.value as ValueOf<K>;
}
