/** Converts between the messages of the protocol and the values of `types.ts`. */

import type { MessageInitShape } from "@bufbuild/protobuf";
import { ErrorCode, refuse } from "./errors.js";
import { fromFields, toFields } from "./fields.js";
import type * as wire from "./gen/chat_pb.js";
import { hex, isGroup } from "./ids.js";
import { GROUP_DEFAULTS, toPermissions } from "./permissions.js";
import type { Content, Entry, Group, Member, Operation, OutgoingContent, Profile, Role, Target } from "./types.js";
import type { MediaContent, Message, PinEvent, Sanction, UserDevice } from "./types.js";

/** These lists are indexed by the protocol's enum values. */
export const ROLES: readonly Role[] = ["member", "member", "admin", "owner"];
const CHANGES = ["unknown", "created", "added", "removed", "left", "renamed", "role"] as const;
export const MAX_FILES = 10;

type FileInit = MessageInitShape<typeof wire.MediaReferenceSchema>;

/** An event after the cipher, which marks those that it has decrypted. */
export type RevealedEvent = wire.Event & { readonly isDecrypted?: true };

export function fromTarget(to: Target): MessageInitShape<typeof wire.TargetSchema> {
  if (typeof to === "string") return { to: { case: "name", value: to } };
  if (typeof to !== "bigint") refuse(ErrorCode.INVALID_ARGUMENT, "a target is a name (string) or an id (bigint)");
  return { to: isGroup(to) ? { case: "group", value: to } : { case: "user", value: to } };
}

export function fromContent(content: OutgoingContent): MessageInitShape<typeof wire.ContentSchema> {
  if (typeof content === "string") return { kind: { case: "text", value: content } };
  // JavaScript callers can pass anything.
  switch ((content as Partial<Content> | undefined)?.type && content.type) {
    case "text":
    case "media":
    case "custom":
      break;
    default:
      refuse(ErrorCode.INVALID_ARGUMENT, "content is a string, or an object of type text, media or custom");
  }
  if (content.type === "custom") {
    return { kind: { case: "custom", value: { type: content.customType, data: content.data } } };
  }
  const fields = fromFields(content.fields);
  const moreFiles = content.type === "media" ? fromMoreFiles(content.moreFiles ?? []) : [];
  const extras = fields || moreFiles.length > 0 ? { fields, moreFiles } : undefined;
  if (content.type === "media") return { kind: { case: "media", value: fromFile(content) }, extras };
  return extras ? { kind: { case: "text", value: content.text }, extras } : fromContent(content.text);
}

function fromFile(file: MediaContent): FileInit {
  const { url, mimeType, caption, sizeBytes = 0, name, thumbnailUrl, dimensions, durationMs = 0 } = file;
  const details = { name, thumbnailUrl, dimensions, durationMs: Math.round(durationMs) };
  return { url, mimeType, caption, sizeBytes: BigInt(sizeBytes), ...details };
}

function fromMoreFiles(files: readonly MediaContent[]): FileInit[] {
  const isFile = (it?: MediaContent): boolean => Boolean(it?.url && !it.fields && !it.moreFiles?.length);
  if (!Array.isArray(files) || !files.every(isFile)) {
    refuse(ErrorCode.INVALID_ARGUMENT, "moreFiles is a list of files with a url, and without fields or moreFiles");
  }
  if (files.length >= MAX_FILES) refuse(ErrorCode.LIMIT_EXCEEDED, `a message has at most ${MAX_FILES} files`);
  return files.map(fromFile);
}

function toFile(from: wire.MediaReference): MediaContent {
  const { url, mimeType, caption, sizeBytes, name, thumbnailUrl, dimensions, durationMs } = from;
  const details = {
    ...(name && { name }),
    ...(thumbnailUrl && { thumbnailUrl }),
    ...(dimensions && { dimensions: { width: dimensions.width, height: dimensions.height } }),
    ...(durationMs && { durationMs }),
  };
  return { type: "media", url, mimeType, caption, sizeBytes: Number(sizeBytes), ...details };
}

/** The content, and the text that stands for it. */
export function toContent(from: wire.Content | undefined): { content: Content; text: string } {
  const kind = from?.kind;
  const fields = toFields(from?.extras?.fields);
  switch (kind?.case) {
    case "text":
      return { content: { type: "text", text: kind.value, ...fields }, text: kind.value };
    case "system":
      return { content: { type: "system", text: kind.value.text }, text: kind.value.text };
    case "custom":
      return { content: { type: "custom", customType: kind.value.type, data: kind.value.data }, text: "" };
    case "media": {
      // The server cannot check an encrypted message.
      const moreFiles = (from?.extras?.moreFiles ?? []).slice(0, MAX_FILES - 1).map(toFile);
      const content = { ...toFile(kind.value), ...fields, ...(moreFiles.length > 0 && { moreFiles }) };
      return { content, text: kind.value.caption };
    }
    case "encrypted":
      return { content: { type: "encrypted" }, text: "" };
    default:
      return { content: { type: "unknown" }, text: "" };
  }
}

/** What remains of a message that was deleted for everyone. */
export const DELETED = {
  content: { type: "unknown" },
  text: "",
  deleted: true,
  editedAt: undefined,
  replyTo: undefined,
  mentions: [],
  reactions: [],
} as const;

/** The message or notice in an event. Operations, hidden messages and unknown kinds have none. */
export function toEntry(event: RevealedEvent, me: bigint): Entry | undefined {
  const { conversation, sender, senderName, inboxSeq, groupSeq, what } = event;
  const sentAt = Number(event.tsMs);
  const base = { id: event.msgId, conversation, sender, senderName, sentAt, mine: sender === me, inboxSeq, groupSeq };
  if (what.case === "groupChange") {
    const { kind, members, name, mls, permissions, deleted, avatarUrl } = what.value;
    const change = mls && !kind ? "devices" : (CHANGES[kind] ?? "unknown");
    const list = (from: wire.MlsDevice[]): UserDevice[] => from.map(({ user, device }) => ({ user, device }));
    const devices = mls && { devices: { added: list(mls.added), removed: list(mls.removed), reset: mls.reset } };
    const set = {
      ...(permissions && { permissions: toPermissions(permissions) }),
      ...(deleted && { deleted }),
      ...(avatarUrl !== undefined && { avatarUrl }),
    };
    return { ...base, kind: "notice", change, members: members.map(toMember), name, ...devices, ...set };
  }
  if (what.case !== "message" || event.hidden) return undefined;
  return {
    ...base,
    ...toContent(what.value.content),
    kind: "message",
    replyTo: what.value.replyTo || undefined,
    ...(what.value.thread ? { thread: what.value.thread } : {}),
    mentions: what.value.mentions,
    silent: what.value.silent,
    clientId: hex(what.value.clientMsgId),
    editedAt: Number(event.editedMs) || undefined,
    deleted: false,
    reactions: event.reactions.map(({ emoji, count, mine }) => ({ emoji, count, mine })),
    version: event.asOfSeq,
    ...(event.isDecrypted && { isDecrypted: true }),
    ...(event.deleted && DELETED),
  };
}

export function toMessage(event: wire.Event | undefined, me: bigint): Message | undefined {
  const entry = event && toEntry(event, me);
  return entry?.kind === "message" ? entry : undefined;
}

export function toOperation(event: wire.Event, me: bigint): Operation | PinEvent | undefined {
  if (event.what.case !== "operation") return undefined;
  const { target, kind } = event.what.value;
  const base = {
    conversation: event.conversation,
    messageId: target,
    user: event.sender,
    mine: event.sender === me,
    at: Number(event.tsMs),
    sequence: event.inboxSeq || event.groupSeq,
  };
  switch (kind.case) {
    case "edited":
      // The server removes the content of an edit that a later edit or a deletion has replaced.
      if (!kind.value.content) return undefined;
      return { ...base, kind: "edit", ...toContent(kind.value.content), mentions: kind.value.mentions };
    case "deleted":
      return { ...base, kind: "delete", forEveryone: kind.value.forEveryone };
    case "reacted":
      return { ...base, kind: "reaction", emoji: kind.value.emoji, removed: kind.value.removed };
    case "pinned":
      return { ...base, kind: "pin", removed: kind.value.removed };
    default:
      return undefined;
  }
}

export function toMember({ user, name, role }: wire.Member): Member {
  return { id: user, name, role: ROLES[role] ?? "member" };
}

export function toGroup(state: wire.GroupState): Group {
  const { group, name, channel, members, myRole, epoch, permissions, externalId, custom, avatarUrl } = state;
  return {
    id: group,
    name,
    channel,
    encrypted: epoch > 0n,
    memberCount: members,
    myRole: ROLES[myRole] ?? "member",
    permissions: { ...GROUP_DEFAULTS, ...toPermissions(permissions) },
    ...(externalId && { externalId }),
    ...(custom && { custom }),
    ...(avatarUrl && { avatarUrl }),
  };
}

export function toSanction({ ban, user, name, reason, sinceMs, untilMs }: wire.Sanction): Sanction {
  return {
    kind: ban ? "ban" : "mute",
    user,
    name,
    reason,
    since: Number(sinceMs),
    until: Number(untilMs) || undefined,
  };
}

export function toProfile({ user, name, displayName, avatarUrl, custom }: wire.Profile): Profile {
  return { id: user, name, displayName, avatarUrl, custom };
}
