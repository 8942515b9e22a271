/** The records in a device's storage, and their encoding. */

import { base64Decode, base64Encode } from "@bufbuild/protobuf/wire";
import type { Failure } from "../errors.js";
import { decode, encode, type Body } from "../frames.js";
import type { Send } from "../gen/chat_pb.js";
import { randomId } from "../ids.js";
import type { Me } from "../types.js";

export const DEVICE_KEY = "device";
/** The storage has this record from the beginning of a sign-out until it is erased. */
export const SIGNING_OUT_KEY = "signing-out";
/** The ids of the blocked users, separated by commas. */
export const BLOCKS_KEY = "blocks";
export const DRAFT_PREFIX = "draft-";
const QUEUE_PREFIX = "queue-";
export const REFUSED_PREFIX = "refused-";
/** Like `REFUSED_PREFIX`, for a message whose files are not uploaded. A tab with version 0.1.5 must not retry those. */
export const FAILED_UPLOAD_PREFIX = "failed-upload-";
export const REFUSED_PREFIXES = [REFUSED_PREFIX, FAILED_UPLOAD_PREFIX];
export const SENT_PREFIX = "sent-";
/** Begins the keys of the lists of files that were uploaded for a discarded message, until they are deleted. */
export const DISCARDED_PREFIX = "discarded-";
/** Begins the keys of messages whose files are not uploaded yet. A tab with version 0.1.5 must not send those. */
const UPLOAD_PREFIX = "upload-";
export const MESSAGE_PREFIXES = [UPLOAD_PREFIX, QUEUE_PREFIX, SENT_PREFIX, ...REFUSED_PREFIXES];
/** Begins the keys of end-to-end encryption, which are too many to load at the start. It sorts after those above. */
export const VAULT_PREFIX = "vault-";
/** The device has this record while it knows a recovery key. */
export const RECOVERY_KEY = `${VAULT_PREFIX}recovery`;
/** The device has this record while the recovery archive has all of its messages. */
export const ARCHIVED_KEY = `${VAULT_PREFIX}archived`;
/** Begins the keys of the views' copies, which are not loaded at the start either. */
export const VIEW_PREFIX = "view-";
/** Begins the keys of the files that wait for their upload. Their values are no texts, and are not loaded at the start. */
export const FILE_PREFIX = "waiting-file-";
/** The most devices that a storage remembers to revoke. The server evicts a user's older ones by default. */
const MAX_SIGNED_OUT = 20;

/** What a device must remember to resume. */
export interface DeviceRecord {
  device: bigint;
  /** The app and user of the first accepted token. */
  owner?: string;
  /** The user, if the option `cache` is set. */
  me?: Omit<Me, "pushPublicKey">;
  cursor?: { inboxSeq: bigint; marksVersion: bigint; generation: number; highestId?: bigint };
  /** How many gaps a restore of the server has caused. That of a disk's snapshot keeps the generation. */
  restores?: number;
  /** The server's clock minus ours. */
  clockOffsetMs: number;
  /** The last `group_seq` that was read from each channel. It is unset until the channels are known. */
  channels?: [bigint, bigint][];
  /** Whether the device has used the option `encryption` with a server that offers it. */
  hasKeys?: boolean;
  /** Read marks that the server has not confirmed, by conversation. */
  marks: [bigint, bigint][];
  /** Whether signing out has removed the device from the server. */
  isRevoked?: boolean;
  /** Earlier devices of this storage that signed out without reaching the server. */
  signedOut?: bigint[];
}

/** A message, edit, deletion or reaction that the server has not answered. */
export interface Queued {
  /** The id that it was created with, in hexadecimal. */
  readonly id: string;
  /** Its place in the queue: microseconds since 1970, raised where needed to be ascending. */
  readonly order: number;
  readonly body: Extract<Body, { case: "send" | "edit" | "delete" | "react" }>;
  /** Set from when a message is queued offline until just before it is first sent, so that a later run can change it. */
  isUntried?: boolean;
  /** Set until the members whom the text names have been added to its mentions. */
  findsMentions?: boolean;
  /** Set until its files are uploaded, to the part that is done, from 0 to 1. It is not stored. */
  readonly progress?: number;
  /** The decimal ids of the files that were uploaded for this message alone, unless the server may have stored it. */
  readonly uploaded?: readonly string[];
  /** The item before its upload, if a full disk has left that in the storage. */
  readonly storedAs?: Queued;
  /** Where the server has stored a message, and in which generation it last had it. The ids are decimal. */
  readonly accepted?: { readonly conversation: string; readonly msgId: string; readonly generation: number };
  /** Why the server refused it. */
  readonly error?: Failure;
}

export function readDevice(values: Map<string, string>): DeviceRecord {
  const text = values.get(DEVICE_KEY);
  if (text === undefined) return { device: randomId(), clockOffsetMs: 0, marks: [] };
  const revive = (key: string, value: unknown): unknown =>
    key !== "name" && typeof value === "string" && /^-?\d+n$/.test(value) ? BigInt(value.slice(0, -1)) : value;
  return JSON.parse(text, revive) as DeviceRecord;
}

/** The record of the device that follows a sign-out, if that device has any earlier ones to revoke. */
export function nextDevice({ device, cursor, isRevoked, signedOut = [] }: DeviceRecord): DeviceRecord | undefined {
  const devices = cursor && !isRevoked ? [...signedOut, device].slice(-MAX_SIGNED_OUT) : signedOut;
  return devices.length > 0 ? { ...readDevice(new Map()), signedOut: devices } : undefined;
}

export function writeDevice(record: DeviceRecord): string {
  return JSON.stringify(record, (_, value: unknown) => (typeof value === "bigint" ? `${value}n` : value));
}

export function queueKey(id: string): string {
  return QUEUE_PREFIX + id;
}

export function uploadKey(id: string): string {
  return UPLOAD_PREFIX + id;
}

export function recordKey({ id, progress }: Queued): string {
  return progress === undefined ? queueKey(id) : uploadKey(id);
}

export function revised(item: Queued, change: Partial<Send>): Queued {
  return { ...item, body: { case: "send", value: { ...(item.body.value as Send), ...change } } };
}

export function readUploads(values: Map<string, string>): Queued[] {
  return readQueue(values, UPLOAD_PREFIX).map((item) => ({ ...item, progress: 0 }));
}

export function targetOf({ body }: Queued): string | bigint | undefined {
  return body.case === "send" ? body.value.to?.to.value : body.value.conversation;
}

export function readQueue(values: Map<string, string>, prefix = QUEUE_PREFIX): Queued[] {
  const records = [...values].filter(([key]) => key.startsWith(prefix));
  return readQueued(records.map(([key, text]) => [key.slice(prefix.length), text]));
}

/** The items in these records, oldest first. */
export function readQueued(records: readonly [id: string, text: string][]): Queued[] {
  const items = records.map(([id, text]) => {
    const { frame, ...rest } = JSON.parse(text) as Omit<Queued, "id" | "body"> & { frame: string };
    return { ...rest, id, body: decode(base64Decode(frame)).body as Queued["body"] };
  });
  return items.sort((one, other) => one.order - other.order);
}

export function writeQueued({ order, body, isUntried, findsMentions, uploaded, accepted, error }: Queued): string {
  const frame = base64Encode(encode(body));
  return JSON.stringify({ order, frame, isUntried, findsMentions, uploaded, accepted, error });
}

/** A name may be longer than a file's name can be, so the key has its 64-bit FNV-1a hash. */
export function draftKey(target: string | bigint): string {
  if (typeof target === "bigint") return DRAFT_PREFIX + target;
  const mix = (hash: bigint, it: string): bigint =>
    BigInt.asUintN(64, (hash ^ BigInt(it.codePointAt(0) ?? 0)) * 0x100_0000_01b3n);
  return `${DRAFT_PREFIX}to-${[...target].reduce(mix, 0xcbf2_9ce4_8422_2325n)}`;
}
