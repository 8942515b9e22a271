/** The values that the SDK gives to an application. Ids are 64-bit, and times are milliseconds since 1970. */

import type { ChatError } from "./errors.js";
import type { Body } from "./frames.js";

/** An id as the SDK gives it, or in decimal as the server API does. */
export type Id = bigint | string;

/** A user's name, or the id of a user, group or channel. */
export type Target = string | bigint;

/** A thread, which is named by the id of its root. */
export interface ThreadRef {
  readonly conversation: bigint;
  readonly thread: bigint;
}

/** A place with a draft of its own. */
export type DraftTarget = Target | ThreadRef;

export interface TextContent {
  readonly type: "text";
  readonly text: string;
  /** The app's own fields: a JSON object of at most 16 KiB. The sender chooses them, so check them before use. */
  readonly fields?: Readonly<Record<string, unknown>>;
}

/** A reference to a file that is stored elsewhere. */
export interface MediaContent {
  readonly type: "media";
  readonly url: string;
  readonly mimeType?: string;
  readonly sizeBytes?: number;
  readonly caption?: string;
  readonly name?: string;
  /** A small picture of the file. That of an encrypted file is encrypted too, and its URL holds its key. */
  readonly thumbnailUrl?: string;
  /** The size of a picture or a video, in pixels. */
  readonly dimensions?: { readonly width: number; readonly height: number };
  /** The length of a recording. */
  readonly durationMs?: number;
  /** The app's own fields: a JSON object of at most 16 KiB. The sender chooses them, so check them before use. */
  readonly fields?: Readonly<Record<string, unknown>>;
  /** Up to 9 files that follow this one. They have no `fields` or `moreFiles` of their own. */
  readonly moreFiles?: readonly MediaContent[];
}

/** Data whose meaning the application defines. */
export interface CustomContent {
  readonly type: "custom";
  readonly customType: string;
  readonly data: Uint8Array;
}

/** What a client can send. A string is a text. */
export type OutgoingContent = string | TextContent | MediaContent | CustomContent;

export type Content =
  | TextContent
  | MediaContent
  | CustomContent
  | { readonly type: "system"; readonly text: string }
  /** A message of an encrypted group that this device cannot decrypt. */
  | { readonly type: "encrypted" }
  | { readonly type: "unknown" };

export interface SendOptions {
  readonly replyTo?: bigint;
  /** The root of the thread in which the message is a reply. */
  readonly thread?: bigint;
  readonly mentions?: readonly bigint[];
  /** Receivers get no push notification. */
  readonly silent?: boolean;
  /** Also mentions the group's members whose names follow an `@` in the text. They are read before it is sent. */
  readonly findMentions?: boolean;
}

/** The options of `send`, whose ids may come from the server API. */
export interface AnySendOptions extends Pick<SendOptions, "silent" | "findMentions"> {
  readonly replyTo?: Id;
  readonly thread?: Id;
  readonly mentions?: readonly Id[];
}

export type DraftOptions = AnySendOptions & Pick<TextContent, "fields">;

/** One reaction of one user. */
export interface Reactor {
  readonly user: bigint;
  readonly emoji: string;
}

export interface Reaction {
  readonly emoji: string;
  readonly count: number;
  readonly mine: boolean;
}

interface EntryBase {
  /** Orders the conversation. */
  readonly id: bigint;
  readonly conversation: bigint;
  readonly sender: bigint;
  readonly senderName: string;
  readonly sentAt: number;
  /** Whether this user is the sender, on any device. */
  readonly mine: boolean;
  /** The position in the user's inbox; 0 for the messages of a channel, and for those from before the user's join. */
  readonly inboxSeq: bigint;
  /** The position in the group's log; 0 outside groups. */
  readonly groupSeq: bigint;
}

export interface Message extends EntryBase {
  readonly kind: "message";
  readonly content: Content;
  /** The text or the caption; empty for other content and after a deletion. */
  readonly text: string;
  readonly replyTo: bigint | undefined;
  /** The root of the thread in which this is a reply. */
  readonly thread?: bigint;
  readonly mentions: readonly bigint[];
  readonly silent: boolean;
  /** The id that the sending client chose. */
  readonly clientId: string;
  readonly editedAt: number | undefined;
  readonly deleted: boolean;
  /** Set if a view withholds the content, because the user has blocked the sender. */
  readonly blocked?: true;
  /** @internal Whether this device has decrypted it. */
  readonly isDecrypted?: true;
  readonly reactions: readonly Reaction[];
  /** The `sequence` of the newest edit, deletion or reaction that this value includes. */
  readonly version: bigint;
}

/** A change of a group or channel. */
export interface GroupNotice extends EntryBase {
  readonly kind: "notice";
  readonly change: "created" | "added" | "removed" | "left" | "renamed" | "role" | "devices" | "unknown";
  readonly members: readonly Member[];
  /** The group's name after its creation or a rename. */
  readonly name: string;
  /** The devices that have gained or lost the keys of an encrypted group. */
  readonly devices?: DeviceChanges;
  /** The permissions that a creation or a change has set. For a change, `change` is `unknown`. */
  readonly permissions?: Partial<GroupPermissions>;
  /** The user is removed because the app's backend has deleted the group. */
  readonly deleted?: boolean;
  /** The picture that this change has set, or "" if it has removed it. Without another change, `change` is `unknown`. */
  readonly avatarUrl?: string;
}

export interface UserDevice {
  readonly user: bigint;
  readonly device: bigint;
}

/** A device whose key has changed is in both lists. */
export interface DeviceChanges {
  readonly added: readonly UserDevice[];
  readonly removed: readonly UserDevice[];
  /** An admin has replaced the group's keys. */
  readonly reset: boolean;
}

/** An item of a conversation's history. */
export type Entry = Message | GroupNotice;

interface OperationBase {
  readonly conversation: bigint;
  readonly messageId: bigint;
  readonly user: bigint;
  readonly mine: boolean;
  readonly at: number;
  /** The operation is already part of a message whose `version` is at least this. */
  readonly sequence: bigint;
}

export interface EditEvent extends OperationBase {
  readonly kind: "edit";
  readonly content: Content;
  readonly text: string;
  readonly mentions: readonly bigint[];
}

export interface DeleteEvent extends OperationBase {
  readonly kind: "delete";
  readonly forEveryone: boolean;
}

export interface ReactionEvent extends OperationBase {
  readonly kind: "reaction";
  readonly emoji: string;
  readonly removed: boolean;
}

export type Operation = EditEvent | DeleteEvent | ReactionEvent;

/** A message was pinned or unpinned. The message itself does not change. */
export interface PinEvent extends OperationBase {
  readonly kind: "pin";
  readonly removed: boolean;
}

export interface Pin {
  readonly message: Message;
  readonly pinnedBy: bigint;
  readonly pinnedAt: number;
}

/** A thread as this user sees it. */
export interface ThreadSummary {
  readonly root: bigint;
  /** The replies that were not deleted for everyone. */
  readonly replies: number;
  readonly lastReply: Message | undefined;
  /** The user has written the root or a reply, is mentioned in a reply, or is in a direct conversation. */
  readonly takesPart: boolean;
  /** The replies above `seenUpTo`; 0 unless the user takes part. */
  readonly unread: number;
  readonly seenUpTo: bigint;
}

/** A message in the queue of unsent messages. */
export interface PendingMessage {
  /** Becomes the `clientId` of the message. */
  readonly clientId: string;
  readonly to: Target;
  readonly content: Content;
  readonly text: string;
  readonly replyTo: bigint | undefined;
  /** The root of the thread in which this is a reply. */
  readonly thread?: bigint;
  readonly mentions: readonly bigint[];
  readonly silent: boolean;
  readonly queuedAt: number;
  /** While its files are being uploaded, the part that is done, from 0 to 1. */
  readonly progress?: number;
  /** Why the server refused it. */
  readonly error?: ChatError;
  /** The message that a refused edit was meant to change. */
  readonly editOf?: bigint;
}

type Unsent<Done> = Done extends Operation ? Omit<Done, "user" | "mine" | "at" | "sequence"> : never;

/** An edit, deletion or reaction in the queue. */
export type PendingOperation = Unsent<Operation>;

/** An entry with the user's unsent changes. `waiting` is set if it has any. */
export type Preview = Entry & { readonly waiting?: boolean };

/** What the user has typed and not sent. */
export interface Draft {
  readonly text: string;
  readonly replyTo?: bigint;
  /** The users who were chosen from a list of mentions, which tells apart those with the same display name. */
  readonly chosen?: readonly Person[];
  /** A message that is being edited, and its new text. */
  readonly edit?: { readonly id: bigint; readonly text: string };
}

/** The server's confirmation that a message is on disk. */
export interface Sent {
  readonly id: bigint;
  readonly conversation: bigint;
  readonly sentAt: number;
  /** The members of an encrypted group who will never read the message, because they had no device. It is never empty. */
  readonly unreadableBy?: readonly Member[];
}

export interface Receipt {
  readonly conversation: bigint;
  readonly user: bigint;
  readonly deliveredUpTo: bigint;
  readonly seenUpTo: bigint;
}

export interface Typing {
  readonly conversation: bigint;
  readonly user: bigint;
  readonly on: boolean;
}

/** Data that the app's backend shows in a conversation. It is never stored, and may be lost. */
export interface Signal {
  readonly conversation: bigint;
  /** The user in whose name it is sent. */
  readonly user: bigint;
  /** A name that the app has chosen, or `stream` for a piece of a streamed message. */
  readonly type: string;
  /** The parsed JSON. */
  readonly data: unknown;
}

/** A message that a backend is still writing. The finished message replaces it. */
export interface StreamedMessage {
  readonly conversation: bigint;
  readonly sender: bigint;
  /** The id that the backend has given it. Two senders may use the same. */
  readonly id: string;
  /** The text so far. */
  readonly text: string;
  /** The root of the thread in which this will be a reply. */
  readonly thread?: bigint;
}

export interface Presence {
  readonly user: bigint;
  readonly online: boolean;
  readonly lastSeenAt: number | undefined;
}

export type Role = "member" | "admin" | "owner";

export interface Member {
  readonly id: bigint;
  readonly name: string;
  readonly role: Role;
}

export interface Group {
  readonly id: bigint;
  readonly name: string;
  readonly channel: boolean;
  readonly encrypted: boolean;
  readonly memberCount: number;
  readonly myRole: Role;
  /** The client always sets it. Without it, the defaults apply. */
  readonly permissions?: GroupPermissions;
  /** The app's own id, if its backend has given the group one. */
  readonly externalId?: string;
  /** Text that the app's backend has set, such as JSON. Changes are not announced. */
  readonly custom?: string;
  /** The group's picture, if it has one. */
  readonly avatarUrl?: string;
}

/** The lowest role that may do something. With `backend`, no user may. */
export type Allowed = "members" | "admins" | "owners" | "backend";

export interface GroupPermissions {
  /** Send messages, edit them and speak. The default is `members`. */
  readonly post: Allowed;
  /** Add members, remove members, and rename the group. The default of each is `admins`. */
  readonly add: Allowed;
  readonly remove: Allowed;
  readonly rename: Allowed;
  /** Pin and unpin messages. The default is `admins`, and the client always sets it. */
  readonly pin?: Allowed;
  /**
   * Mute, ban, and delete the messages of others. Until it is set, `admins` may, unless `add`, `remove`, `rename` and
   * `manage` are all `backend`.
   */
  readonly moderate?: Allowed;
  /** Change roles and these permissions. The default is `owners`, and only the backend can set `backend`. */
  readonly manage: Allowed;
  /** Any user of the app may join. */
  readonly open: boolean;
  /** Those who join from now on can read the messages from before their join. */
  readonly earlierHistory: boolean;
  /** The least time between two messages of a member who is no admin or owner; 0 for none. */
  readonly slowModeSeconds: number;
}

export interface SanctionOptions {
  /** The user is shown this. It has at most 1,000 bytes. */
  readonly reason?: string;
  /** Without it, the ban or mute lasts until it is lifted. */
  readonly durationSeconds?: number;
}

/** A ban or a mute in a group. */
export interface Sanction {
  readonly kind: "ban" | "mute";
  readonly user: bigint;
  /** The user's name; empty if the server does not know it. */
  readonly name: string;
  readonly reason: string;
  readonly since: number;
  readonly until: number | undefined;
}

/** What the users of the app may do. Only its backend changes this. */
export interface AppPermissions {
  /** Write to a user with whom they have no direct conversation yet. */
  readonly startDirect: boolean;
  /** Create groups, including encrypted conversations. */
  readonly createGroups: boolean;
  readonly createChannels: boolean;
  readonly upload: boolean;
  /** Change this field of their own profile. */
  readonly setDisplayName: boolean;
  readonly setAvatarUrl: boolean;
  readonly setCustom: boolean;
}

/** A user's private settings for a conversation, which all of that user's devices share. */
export interface Flags {
  readonly muted: boolean;
  readonly pinned: boolean;
  readonly archived: boolean;
}

export interface Conversation extends Flags {
  readonly id: bigint;
  readonly kind: "direct" | "group" | "channel";
  readonly encrypted: boolean;
  /** The peer's name or the group's. */
  readonly name: string;
  /** The group's picture, if it has one. */
  readonly avatarUrl?: string;
  readonly last: Entry | undefined;
  readonly unread: number;
  /** The unread messages that mention the user, up to 100, except encrypted ones. The client always sets it. */
  readonly mentions?: number;
  readonly seenUpTo: bigint;
  readonly peerDeliveredUpTo: bigint;
  readonly peerSeenUpTo: bigint;
}

export interface Profile {
  readonly id: bigint;
  readonly name: string;
  readonly displayName: string;
  readonly avatarUrl: string;
  readonly custom: string;
}

/** A user with the names that a search or a mention can use. */
export type Person = Pick<Profile, "id" | "name" | "displayName">;

export interface Device {
  readonly id: bigint;
  readonly name: string;
  readonly lastSeenAt: number;
  readonly current: boolean;
}

export interface AccountDatum {
  /** 0 for data of the whole account. */
  readonly conversation: bigint;
  readonly key: string;
  /** Empty after a deletion. */
  readonly value: string;
}

/** The result of `PushSubscription.toJSON()` in a browser, or the token of a mobile app. */
export type PushTarget =
  | { readonly endpoint?: string; readonly keys?: Readonly<Record<string, string>> }
  | {
      readonly provider: "apns" | "fcm" | "fcm-data";
      readonly token: string;
      /** The `name` of the server's `push.credentials` that reach this build of the app. */
      readonly credentials?: string;
    };

/** One page of a list. Pass `next` to the same method for the following page; it is absent on the last. */
export interface Page<Item, Cursor> {
  readonly items: Item[];
  readonly next: Cursor | undefined;
}

/** The signed-in user, and what the server offers. */
export interface Me {
  readonly id: bigint;
  readonly name: string;
  /** The server's optional features, such as `edits`, `accounts`, `channels`, `push` and `permissions`. */
  readonly capabilities: readonly string[];
  /** The `applicationServerKey` for Web Push; empty if the server has none. */
  readonly pushPublicKey: ReturnType<Uint8Array["slice"]>;
}

/** The client retries by itself while it is `offline`. `closed` is final. */
export type Status = "connecting" | "online" | "offline" | "closed";

/** The events of a client, by name. */
export interface ChatEvents {
  status: { readonly status: Status; readonly error: ChatError | undefined };
  message: Message;
  group: GroupNotice;
  edit: EditEvent;
  delete: DeleteEvent;
  reaction: ReactionEvent;
  pin: PinEvent;
  receipt: Receipt;
  /** @internal This client has raised the read mark of a thread. */
  threadSeen: ThreadRef & { readonly seenUpTo: bigint };
  /** @internal The blocked users have changed. */
  blocks: undefined;
  typing: Typing;
  signal: Signal;
  /** @internal A frame for `chatd-client/voice`. */
  voiceFrame: Extract<Body, { case: "floor" | "voice" }>;
  presence: Presence;
  accountData: AccountDatum;
  queued: PendingMessage;
  sent: Sent & { readonly pending: PendingMessage };
  failed: PendingMessage & { readonly error: ChatError };
  /** @internal The server has confirmed an edit, a deletion or a reaction. */
  operationSent: PendingOperation & { readonly at: number };
  /** The unsent or refused items, a draft or the typists have changed. */
  change: undefined;
  /** Events were missed for good, because of retention or a restore. Read the history again. */
  gap: undefined;
  /** @internal Encrypted history was restored, so views read again. */
  restored: undefined;
  /** Something failed that no promise reports, such as a write to the storage. */
  error: ChatError;
}
