/** One message with its reactions and actions, or one that is still unsent. */

import type { VNode } from "preact";
import { useState } from "preact/hooks";
import { splitUrl } from "../../sdk/e2ee/attachment-url.js";
import type { Message, PendingMessage, Preview, ThreadSummary } from "../../sdk/index.js";
import { mediaUrl } from "../../sdk/media/address.js";
import { discardUpload } from "../../sdk/media/sending.js";
import { EmojiPicker } from "../dialogs/emoji-picker.js";
import { messageText, plainText, time } from "../format.js";
import { useModel } from "../model.js";
import { explain } from "../problems.js";
import { Attachment } from "./attachment.js";
import { Avatar } from "./avatar.js";
import { EncryptedAttachment } from "./encrypted-attachment.js";
import { keepFocus } from "./focus.js";
import { Icon, IconButton } from "./icon.js";
import { RichText } from "./rich-text.js";

export type Action = "reply" | "edit" | "delete" | "report" | "thread" | "pin" | "unpin";
export type Delivery = "Sent" | "Delivered" | "Seen" | `Seen by ${number}`;

const QUICK_REACTIONS = ["👍", "❤️", "😂", "🎉", "👀"];
/** The letters of Hebrew, Arabic and the other scripts that run from right to left. */
const RIGHT_TO_LEFT = /[\u0590-\u08ff\ufb1d-\ufdff\ufe70-\ufefc]/;

interface Props {
  message: Message & Preview;
  /** The message that this one replies to. It is undefined while it is fetched, and null if it cannot be read. */
  quoted: Message | null | undefined;
  isDirect: boolean;
  startsRun: boolean;
  mayPost: boolean;
  mayReact: boolean;
  /** Whether the message is shown in a thread's panel. */
  isInThread: boolean;
  summary: ThreadSummary | undefined;
  isPinned: boolean;
  mayPin: boolean;
  /** The newest message is the list's stop for the Tab key. */
  isLast: boolean;
  delivery: Delivery | undefined;
  onAction: (action: Action, message: Message) => void;
}

export function MessageRow(props: Props): VNode {
  const { message, quoted, isDirect, startsRun, isLast, mayPost, mayReact, delivery, onAction } = props;
  const { isInThread, summary, isPinned, mayPin } = props;
  const model = useModel();
  const [isHovered, setIsHovered] = useState(false);
  const [isFocused, setIsFocused] = useState(false);
  const [picksEmoji, setPicksEmoji] = useState(false);
  const { waiting, mine, sender, deleted, content, reactions } = message;
  const author = model.nameOf(sender, message.senderName);
  const showsAuthor = !isDirect && !mine;
  if (model.hides(message))
    return (
      <p class="notice" data-message={String(message.id)}>
        Message from a blocked user
      </p>
    );

  const toggle = (emoji: string): void => {
    const remove = reactions.some((reaction) => reaction.emoji === emoji && reaction.mine);
    model.attempt(model.client.react(message, emoji, { remove }));
  };
  const file = content.type === "media" ? splitUrl(content.url) : undefined;
  const stored = content.type === "media" && mediaUrl(model.client, file?.url) ? content : undefined;
  const File = file?.secrets ? EncryptedAttachment : Attachment;
  const mayChange = model.has("edits") && !deleted && mayReact;
  return (
    <article
      data-message={String(message.id)}
      class={`message ${mine ? "mine" : ""} ${startsRun ? "starts-run" : ""} ${showsAuthor ? "indented" : ""} ${isFocused ? "selected" : ""}`}
      aria-label={`${mine ? "You" : author}, ${time(message.sentAt)}`}
      tabIndex={isLast ? 0 : -1}
      onPointerEnter={(event) => setIsHovered(event.pointerType === "mouse")}
      onPointerLeave={() => setIsHovered(false)}
      onFocusIn={({ target }) => {
        // A click on a link or a reaction must not open the actions, which would move it from under the pointer.
        if ((target as Element).matches("article, .actions *, :focus-visible")) setIsFocused(true);
      }}
      onFocusOut={(event) =>
        setIsFocused(isFocused && event.currentTarget.contains(event.relatedTarget as Node | null))
      }
    >
      {showsAuthor && startsRun && <Avatar id={sender} name={author} />}
      <div class="body">
        <div class={`bubble ${deleted ? "deleted" : ""}`}>
          {showsAuthor && startsRun && (
            <strong class={`author hue-${sender % 8n}`} dir="auto">
              {author}
            </strong>
          )}
          {message.replyTo !== undefined && !(isInThread && message.replyTo === message.thread) && (
            <blockquote>
              {quoted && !model.hides(quoted) ? (
                <button title="Go to this message" tabIndex={isFocused ? 0 : -1} onClick={() => model.jumpTo(quoted)}>
                  <strong dir="auto">{model.nameOf(quoted.sender, quoted.senderName)}</strong>
                  <span dir="auto">{plainText(messageText(quoted))}</span>
                </button>
              ) : (
                <span>
                  {quoted === undefined ? "Reply to an earlier message" : "The quoted message is not available"}
                </span>
              )}
            </blockquote>
          )}
          {stored && <File key={stored.url} media={stored} />}
          <span class={textClass(message)} dir="auto">
            {!deleted && (stored || content.type === "text") ? (
              <RichText text={message.text} mentions={message.mentions} />
            ) : content.type === "media" && /^https?:\/\//i.test(content.url) ? (
              <a href={content.url} title={content.url} target="_blank" rel="noreferrer">
                {messageText(message)}
              </a>
            ) : (
              messageText(message)
            )}
          </span>
          <span class={`meta ${delivery?.startsWith("Seen") ? "seen" : ""}`} title={delivery}>
            {isPinned && <Icon name="pin" label="Pinned message" />}
            {message.editedAt !== undefined && "edited "}
            <time>{time(message.sentAt)}</time>
            {waiting && <Icon name="clock" label="Change waiting to be sent" />}
            {delivery && !waiting && <Icon name={delivery === "Sent" ? "sent" : "delivered"} label={delivery} />}
          </span>
        </div>
        {reactions.length > 0 && (
          <div class="reactions">
            {reactions.map(({ emoji, count, mine: isMine }) => (
              <button
                key={emoji}
                aria-pressed={isMine}
                disabled={!mayReact}
                tabIndex={isFocused ? 0 : -1}
                onClick={() => toggle(emoji)}
              >
                {emoji} {count}
              </button>
            ))}
          </div>
        )}
        {summary && summary.replies > 0 && (
          <Replies summary={summary} isTabStop={isFocused} onOpen={() => onAction("thread", message)} />
        )}
        {isLast && delivery && (
          <span class="delivery" aria-hidden>
            {delivery}
          </span>
        )}
      </div>
      {(isHovered || isFocused) && (
        <div class="actions" role="group" aria-label="Message actions">
          {mayChange &&
            QUICK_REACTIONS.map((emoji) => (
              <button key={emoji} class="icon-button" aria-label={`React with ${emoji}`} onClick={() => toggle(emoji)}>
                {emoji}
              </button>
            ))}
          {mayChange && <IconButton icon="emoji" label="More reactions" onClick={() => setPicksEmoji(true)} />}
          {mayPost && !deleted && <IconButton icon="reply" label="Reply" onClick={() => onAction("reply", message)} />}
          {model.has("threads") && !isInThread && (message.thread !== undefined || (mayPost && !deleted)) && (
            <IconButton icon="thread" label="Open thread" onClick={() => onAction("thread", message)} />
          )}
          {mayPin && !deleted && (
            <IconButton
              icon="pin"
              label={isPinned ? "Unpin" : "Pin"}
              onClick={() => onAction(isPinned ? "unpin" : "pin", message)}
            />
          )}
          {mayChange && mayPost && mine && content.type === "text" && (
            <IconButton icon="edit" label="Edit" onClick={() => onAction("edit", message)} />
          )}
          {model.has("edits") && <IconButton icon="trash" label="Delete" onClick={() => onAction("delete", message)} />}
          {model.has("moderation") && !mine && !deleted && content.type !== "encrypted" && (
            <IconButton icon="flag" label="Report" onClick={() => onAction("report", message)} />
          )}
        </div>
      )}
      {picksEmoji && <EmojiPicker onPick={toggle} onClose={() => setPicksEmoji(false)} />}
    </article>
  );
}

/** The line below a root, which opens its thread. */
function Replies(props: { summary: ThreadSummary; isTabStop: boolean; onOpen: () => void }): VNode {
  const model = useModel();
  const { replies, unread, lastReply: last } = props.summary;
  return (
    <button class="reply-count" tabIndex={props.isTabStop ? 0 : -1} onClick={props.onOpen}>
      <strong>{replies === 1 ? "1 reply" : `${replies.toLocaleString()} replies`}</strong>
      {unread > 0 && (
        <span class="badge" role="img" aria-label={`${unread} new`}>
          {unread > 99 ? "99+" : unread}
        </span>
      )}
      {last && !model.hides(last) && (
        <span class="muted">
          <bdi>{last.mine ? "You" : model.nameOf(last.sender, last.senderName)}</bdi>:{" "}
          <bdi>{plainText(messageText(last))}</bdi>
        </span>
      )}
    </button>
  );
}

/** Each line of a text with right-to-left letters has its own direction, which needs a block. */
function textClass({ text }: { text: string }): string {
  return RIGHT_TO_LEFT.test(text) ? "text bidi" : "text";
}

export function PendingRow(props: {
  message: PendingMessage;
  onRevise: ((message: PendingMessage) => void) | undefined;
}): VNode {
  const model = useModel();
  const { message, onRevise } = props;
  const { error, content, editOf } = message;
  const discard = async (): Promise<void> => {
    const losses = ["It was never sent, and this is its only copy."];
    if (!(await model.confirm({ title: "Discard the message?", losses, action: "Discard" }))) return;
    model.client.dismiss(message);
    if (content.type === "media") await discardUpload(model.client, content);
  };
  return (
    <article class={`message mine ${error ? "failed" : "pending"}`} aria-label="You, not sent">
      <div class="body">
        <div class="bubble" tabIndex={error ? 0 : undefined}>
          <span class={textClass(message)} dir="auto">
            {error ? messageText(message) : <RichText text={messageText(message)} mentions={message.mentions} />}
          </span>
          <span class="meta">
            <time>{time(message.queuedAt)}</time>
            {!error && <Icon name="clock" label="Waiting to be sent" />}
          </span>
        </div>
        {error && (
          <span class="delivery" role="alert">
            {editOf === undefined ? "Not sent." : "Edit not saved."} {explain(error)}{" "}
            <button onClick={() => (model.queue(model.client.retry(message)), keepFocus())}>Retry</button>{" "}
            {onRevise && content.type === "text" && <button onClick={() => onRevise(message)}>Edit</button>}{" "}
            <button onClick={() => void discard()}>Discard</button>
          </span>
        )}
      </div>
    </article>
  );
}
