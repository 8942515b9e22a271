/** Applies edits, deletions and reactions to a copy of a message. */

import { DELETED } from "../convert.js";
import type { Entry, Message, Operation, PendingOperation, Preview, Reaction, ReactionEvent } from "../types.js";
import { toUtf8 } from "../utf8.js";

/** The message after the operation, or undefined if it is deleted for this user. Repeating an operation is harmless. */
export function applyOperation(message: Message, operation: Operation): Message | undefined {
  const version = operation.sequence;
  if (operation.kind === "delete") return operation.forEveryone ? { ...message, ...DELETED, version } : undefined;
  if (message.deleted || version <= message.version) return message;
  if (operation.kind === "reaction") return { ...message, version, reactions: react(message.reactions, operation) };
  const { content, text, mentions, at } = operation;
  return { ...message, version, content, text, mentions, editedAt: at };
}

/** Like `applyOperation`, for any entry. */
export function operate(entry: Entry | undefined, operation: Operation): Entry | undefined {
  return entry?.kind === "message" && entry.id === operation.messageId ? applyOperation(entry, operation) : entry;
}

/** The entry after the user's own operations. It may already include them, because events overtake confirmations. */
export function preview(
  entry: Entry,
  confirmed: readonly PendingOperation[],
  unsent: readonly PendingOperation[],
): Preview | undefined {
  const isOwn = ({ messageId }: PendingOperation): boolean => messageId === entry.id;
  if (entry.kind !== "message") return entry;
  const changed = [...confirmed, ...unsent].filter(isOwn).reduce<Message | undefined>((message, it) => {
    const isDone =
      it.kind === "reaction" && message?.reactions.some(({ emoji, mine }) => mine && emoji === it.emoji) !== it.removed;
    if (!message || isDone) return message;
    const own = { user: 0n, mine: true, at: message.editedAt ?? Date.now(), sequence: message.version + 1n };
    return applyOperation(message, { ...it, ...own });
  }, entry);
  return changed && unsent.some(isOwn) ? { ...changed, waiting: true } : changed;
}

/** The event with which the backend has removed a text has only its 32-bit FNV-1a hash. */
function withdrawnName(emoji: string): string {
  const step = (hash: number, byte: number): number => Math.imul(hash ^ byte, 0x01000193) >>> 0;
  return `removed:${toUtf8(emoji).reduce(step, 0x811c9dc5)}`;
}

function react(reactions: readonly Reaction[], { emoji, removed, mine }: ReactionEvent): Reaction[] {
  if (removed && !reactions.some((it) => it.emoji === emoji))
    emoji = reactions.find((it) => withdrawnName(it.emoji) === emoji)?.emoji ?? emoji;
  const isKnown = reactions.some((reaction) => reaction.emoji === emoji);
  return (isKnown ? reactions : [...reactions, { emoji, count: 0, mine: false }])
    .map((it) =>
      it.emoji === emoji ? { emoji, count: it.count + (removed ? -1 : 1), mine: mine ? !removed : it.mine } : it,
    )
    .filter((reaction) => reaction.count > 0);
}
