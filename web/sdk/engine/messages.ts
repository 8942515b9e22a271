/** What a client and the engine tell each other. All of it is plain data, because they may be in different tabs. */

import type { CipherCall, Confirmed } from "../cipher.js";
import type { Failure } from "../errors.js";
import type { Body, BodyInit } from "../frames.js";
import type { Event, Send } from "../gen/chat_pb.js";
import type { Queued } from "../storage/records.js";
import type { Me, Status } from "../types.js";

/** The users whose presence a tab follows, and the groups whose receipts it follows. */
export interface Interests {
  readonly users: readonly bigint[];
  readonly groups: readonly bigint[];
}

/** What an edit replaces in an unsent message. */
export type Revision = Pick<Send, "content" | "mentions">;

/** From a client to the engine. Repeating one is harmless. */
export type Command =
  | { readonly type: "join" }
  | { readonly type: "request"; readonly id: string; readonly body: BodyInit | CipherCall; readonly deadline: number }
  | { readonly type: "enqueue"; readonly item: Queued }
  /** Like `enqueue`, for a message whose files are not uploaded. Version 0.1.5 ignores it, and `uploading` too. */
  | { readonly type: "upload"; readonly item: Queued; readonly unstored: readonly [url: string, file: Blob][] }
  /** Edits a queued message, or without `change` cancels it. */
  | { readonly type: "revise"; readonly id: string; readonly item: string; readonly change: Revision | undefined }
  | { readonly type: "signal"; readonly body: BodyInit }
  | { readonly type: "mark"; readonly conversation: bigint; readonly seenUpTo: bigint }
  | { readonly type: "watch"; readonly tab: string; readonly interests: Interests }
  | { readonly type: "reconnect" }
  | { readonly type: "signOut" };

export interface EngineState {
  readonly status: Status;
  readonly error?: Failure;
  readonly me?: Me;
  /** The user and the app that the device belongs to, as far as that is known. */
  readonly owner?: string;
  readonly clockOffsetMs?: number;
  /** Whether a backlog holds back new events. */
  readonly isBehind?: boolean;
}

/** From the engine to every client. */
export type Update =
  /** A new engine has started, so clients repeat the commands that are still open. */
  | { readonly type: "started" }
  | { readonly type: "state"; readonly state: EngineState }
  | { readonly type: "answer"; readonly id: string; readonly body?: Body | CipherCall; readonly error?: Failure }
  | { readonly type: "queued" | "uploading"; readonly item: Queued }
  /** It has the `item` if that was no longer queued. */
  | {
      readonly type: "settled";
      readonly id: string;
      readonly sent?: Confirmed;
      readonly error?: Failure;
      readonly item?: Queued;
    }
  /** A draft or a refused message has changed. Any tab may publish this. */
  | { readonly type: "stored"; readonly key: string; readonly value: string | undefined }
  | { readonly type: "events"; readonly events: readonly Event[] }
  | { readonly type: "restored" }
  | { readonly type: "push"; readonly body: Body }
  | { readonly type: "error"; readonly error: Failure };

/** `promises` collects those that the listeners of this tab return for events. */
export type Publish = (update: Update, promises?: Promise<unknown>[]) => void;
