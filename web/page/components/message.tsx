/** One message with its reactions and actions, or one that is still unsent. */

import type { VNode } from "preact";
import { useState } from "preact/hooks";
import { splitUrl } from "../../sdk/e2ee/attachment-url.js";
import { isGroup, type Message, type PendingMessage } from "../../sdk/index.js";
import { mediaUrl } from "../../sdk/media/address.js";
import { messageText, sentence, time } from "../format.js";
import { useModel } from "../model.js";
import { Attachment } from "./attachment.js";
import { Avatar } from "./avatar.js";
import { EncryptedAttachment } from "./encrypted-attachment.js";
import { Icon, IconButton } from "./icon.js";

export type Action = "reply" | "edit" | "delete";
export type Delivery = "Sent" | "Delivered" | "Seen" | `Seen by ${number}`;

const QUICK_REACTIONS = ["👍", "❤️", "😂", "🎉", "👀"];

interface Props {
  message: Message;
  /** The message that this one replies to, if it is loaded. */
  quoted: Message | undefined;
  startsRun: boolean;
  /** The newest message is the list's stop for the Tab key. */
  isLast: boolean;
  delivery: Delivery | undefined;
  onAction: (action: Action, message: Message) => void;
}

export function MessageRow({ message, quoted, startsRun, isLast, delivery, onAction }: Props): VNode {
  const model = useModel();
  const [isHovered, setIsHovered] = useState(false);
  const [isFocused, setIsFocused] = useState(false);
  const { mine, sender, deleted, content, reactions } = message;
  const author = model.nameOf(sender, message.senderName);
  const showsAuthor = isGroup(message.conversation) && !mine;
  const isHidden = (it: Message): boolean => isGroup(it.conversation) && model.blocked.has(it.sender);
  if (isHidden(message)) return <p class="notice">Message from a blocked user</p>;

  const toggle = (emoji: string): void => {
    const remove = reactions.some((reaction) => reaction.emoji === emoji && reaction.mine);
    model.attempt(model.client.react(message, emoji, { remove }));
  };
  const file = content.type === "media" ? splitUrl(content.url) : undefined;
  const stored = content.type === "media" && mediaUrl(model.client, file?.url) ? content : undefined;
  const File = file?.secrets ? EncryptedAttachment : Attachment;
  const mayChange = model.has("edits") && !deleted;
  return (
    <article
      class={`message ${mine ? "mine" : ""} ${startsRun ? "starts-run" : ""} ${showsAuthor ? "indented" : ""}`}
      aria-label={`${mine ? "You" : author}, ${time(message.sentAt)}`}
      tabIndex={isLast ? 0 : -1}
      onPointerEnter={(event) => setIsHovered(event.pointerType === "mouse")}
      onPointerLeave={() => setIsHovered(false)}
      onFocusIn={() => setIsFocused(true)}
      onFocusOut={(event) => setIsFocused(event.currentTarget.contains(event.relatedTarget as Node | null))}
    >
      {showsAuthor && startsRun && <Avatar id={sender} name={author} />}
      <div class="body">
        <div class={`bubble ${deleted ? "deleted" : ""}`}>
          {showsAuthor && startsRun && <strong class={`author hue-${sender % 8n}`}>{author}</strong>}
          {message.replyTo !== undefined && (
            <blockquote>
              {quoted && !isHidden(quoted) ? (
                <>
                  <strong>{model.nameOf(quoted.sender, quoted.senderName)}</strong>
                  <span>{messageText(quoted).slice(0, 200)}</span>
                </>
              ) : (
                <span>Reply to an earlier message</span>
              )}
            </blockquote>
          )}
          {stored && <File key={stored.url} media={stored} />}
          <span class="text" dir="auto">
            {stored ? (
              message.text
            ) : content.type === "media" && /^https?:\/\//i.test(content.url) ? (
              <a href={content.url} title={content.url} target="_blank" rel="noreferrer">
                {messageText(message)}
              </a>
            ) : (
              messageText(message)
            )}
          </span>
          <span class={`meta ${delivery?.startsWith("Seen") ? "seen" : ""}`} title={delivery}>
            {message.editedAt !== undefined && "edited "}
            <time>{time(message.sentAt)}</time>
            {delivery && <Icon name={delivery === "Sent" ? "sent" : "delivered"} label={delivery} />}
          </span>
        </div>
        {reactions.length > 0 && (
          <div class="reactions">
            {reactions.map(({ emoji, count, mine: isMine }) => (
              <button key={emoji} aria-pressed={isMine} tabIndex={isFocused ? 0 : -1} onClick={() => toggle(emoji)}>
                {emoji} {count}
              </button>
            ))}
          </div>
        )}
        {isLast && delivery && (
          <span class="delivery" aria-hidden>
            {delivery}
          </span>
        )}
        {(isHovered || isFocused) && (
          <div class="actions" role="group" aria-label="Message actions">
            {mayChange &&
              QUICK_REACTIONS.map((emoji) => (
                <button
                  key={emoji}
                  class="icon-button"
                  aria-label={`React with ${emoji}`}
                  onClick={() => toggle(emoji)}
                >
                  {emoji}
                </button>
              ))}
            {!deleted && <IconButton icon="reply" label="Reply" onClick={() => onAction("reply", message)} />}
            {mayChange && mine && content.type === "text" && (
              <IconButton icon="edit" label="Edit" onClick={() => onAction("edit", message)} />
            )}
            {model.has("edits") && (
              <IconButton icon="trash" label="Delete" onClick={() => onAction("delete", message)} />
            )}
          </div>
        )}
      </div>
    </article>
  );
}

export function PendingRow({ message, onDismiss }: { message: PendingMessage; onDismiss: () => void }): VNode {
  const { error } = message;
  return (
    <article class={`message mine ${error ? "failed" : "pending"}`} aria-label="You, not sent">
      <div class="body">
        <div class="bubble">
          <span class="text" dir="auto">
            {messageText(message)}
          </span>
          <span class="meta">
            <time>{time(message.queuedAt)}</time>
            {!error && <Icon name="clock" label="Waiting to be sent" />}
          </span>
        </div>
        {error && (
          <span class="delivery" role="alert">
            Not sent. {sentence(error)} <button onClick={onDismiss}>Dismiss</button>
          </span>
        )}
      </div>
    </article>
  );
}
