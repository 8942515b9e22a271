/** What a client asks of its device's cipher, which may run in another tab. All of it is plain data. */

import type { Failure } from "../errors.js";
import type { Event, GroupState, Search } from "../gen/chat_pb.js";
import type { Member, UserDevice } from "../types.js";

export interface EncryptionStatus {
  /** Whether this device can read and write. Otherwise it waits until it is added, or has something to send. */
  readonly hasKeys: boolean;
  /** Sixty digits that are equal on all devices of the conversation, and change with its devices or their keys. */
  readonly safetyNumber: string | undefined;
  /** The devices that can read new messages. It is empty without keys. */
  readonly devices: readonly (UserDevice & { readonly current: boolean })[];
  /**
   * The members who have none of these devices, and so cannot read new messages. It is empty without keys, and if the
   * server cannot be asked for the members.
   */
  readonly unreadableBy: readonly Member[];
}

export interface ExportOptions {
  readonly label: string;
  readonly context: Uint8Array;
  /** The secret's length in bytes. */
  readonly length: number;
  /** The epoch in which another member has exported the secret. The default is the group's current one. */
  readonly epoch?: bigint;
}

export interface ExportedSecret {
  readonly epoch: bigint;
  readonly secret: Uint8Array;
}

export type SearchFilter = Pick<Search, "query" | "conversation" | "sender" | "attachments">;

/** Whether the account has no recovery key, has one that this device lacks, or has one that this device knows. */
export type RecoveryStatus = "off" | "needsKey" | "on";

export type RecoveryJob =
  | { readonly step: "restore"; readonly key: Uint8Array }
  | { readonly step: "create" | "backUp" | "backUpBeforeSignOut" | "delete" };

export type Call =
  | { readonly type: "recoveryStatus" }
  | { readonly type: "recovery"; readonly id: bigint; readonly job: RecoveryJob }
  | { readonly type: "search"; readonly filter: SearchFilter }
  | {
      readonly type: "create";
      readonly opId: Uint8Array;
      readonly name: string;
      readonly members: readonly string[];
      /** Asks for the one-to-one conversation with this user, which may exist already. */
      readonly peer?: bigint;
    }
  | { readonly type: "reset"; readonly group: bigint }
  | { readonly type: "status"; readonly group: bigint }
  | { readonly type: "export"; readonly group: bigint; readonly options: ExportOptions };

export interface Answers {
  /** The encrypted groups that were searched, and the messages that match. */
  search: { readonly groups: bigint[]; readonly events: Event[] };
  create: GroupState;
  reset: GroupState;
  status: EncryptionStatus;
  export: ExportedSecret;
  recoveryStatus: RecoveryStatus;
  /** A failure is part of the answer, because the engine does not pass on retryable errors. */
  recovery: { readonly count?: number; readonly key?: Uint8Array; readonly failure?: Failure };
}
