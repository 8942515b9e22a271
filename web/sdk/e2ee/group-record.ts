/** What a device stores about an encrypted group. It is one value, so keys and ciphertexts change together. */

import type { MlsGroup } from "./mls/group.js";
import type { Leaf } from "./mls/key-package.js";

/** A device replaces its keys in a group when they are at most this old. */
const KEY_UPDATE_INTERVAL_MS = 7 * 86_400_000;
/** Each device does so up to this much earlier, because devices that joined together would otherwise race. */
const KEY_UPDATE_SPREAD_MS = 86_400_000;
/** A device starts a new epoch after this many messages, so that no receiver has more keys to skip than it can. */
const MAX_ENCRYPTIONS_PER_EPOCH = 1_000;

/** A message that was encrypted and whose event has not arrived. A retry sends the same bytes (R34). */
export interface Outgoing {
  /** The id of the queued item. */
  readonly item: string;
  readonly clientMsgId: Uint8Array;
  readonly epoch: bigint;
  readonly ciphertext: Uint8Array;
  /** A sender cannot decrypt its own message. */
  readonly plaintext: Uint8Array;
}

/** The ids from one to another, including both. */
export type IdRange = readonly [low: bigint, high: bigint];

export interface GroupRecord {
  /** The keys. They are unset before the device is added, and after it was removed or has missed a commit. */
  mls?: MlsGroup;
  /** When the device joined or last replaced its keys, by its own clock, which the server cannot hold back. */
  keysAt?: number;
  /** Whether the device has missed so many messages of a sender that it can read none until the next epoch. */
  isBehind?: boolean;
  /** The devices at the last commit that this device has verified. */
  leaves: readonly Leaf[];
  /** The `msg_id` and the `group_seq` of the last event that was processed. */
  cursor: bigint;
  groupSeq: bigint;
  /** An epoch whose keys this device is known to lack; 0 for none. */
  lacks: bigint;
  /** The last epoch for which the device has asked to be added. */
  askedFor: bigint;
  /** Fingerprints of the last Welcomes, so that a replayed one cannot bring back old keys. */
  welcomes: readonly string[];
  /** This device's commits that the server may still accept, with the state after each. */
  commits: readonly { readonly commit: Uint8Array; readonly next: Uint8Array }[];
  outgoing: readonly Outgoing[];
  /** The last items whose events have arrived. A crash can bring them back into the queue. */
  delivered: readonly { readonly item: string; readonly msgId: bigint; readonly tsMs: bigint }[];
  /** The newest event that a timeline shows. */
  lastShown: bigint;
  /** The last edits and reactions of other users, which the server counts as unread messages. */
  operations: readonly bigint[];
  /** The server's history that is known to have had all stored events, except those that a restore may have lost. */
  compared?: { readonly history: string; readonly lost: readonly IdRange[] };
}

export function newGroupRecord(cursor: bigint, history?: string): GroupRecord {
  const lists = { leaves: [], welcomes: [], commits: [], outgoing: [], delivered: [], operations: [] };
  const compared = history ? { history, lost: [] } : undefined;
  return { ...lists, compared, cursor, groupSeq: 0n, lacks: 0n, askedFor: 0n, lastShown: 0n };
}

/** Whether the device should commit new keys for itself, even if the group's devices stay the same. */
export function isUpdateDue({ mls, keysAt = 0, isBehind = false }: GroupRecord): boolean {
  const earlierMs = (KEY_UPDATE_SPREAD_MS * (mls?.signatureKey?.[0] ?? 0)) / 256;
  const isOld = Math.abs(Date.now() - keysAt) >= KEY_UPDATE_INTERVAL_MS - earlierMs;
  return mls !== undefined && (isOld || isBehind || mls.encryptions >= MAX_ENCRYPTIONS_PER_EPOCH);
}
