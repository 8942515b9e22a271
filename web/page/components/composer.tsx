/** The field in which the user writes, replies and edits. */

import type { VNode } from "preact";
import { useLayoutEffect, useRef, useState } from "preact/hooks";
import { ErrorCode, type ChatError, type Message, type Target } from "../../sdk/index.js";
import { messageText } from "../format.js";
import { useModel } from "../model.js";
import { AttachButton, Transfers, VoiceNote } from "./attach.js";
import { Icon, IconButton } from "./icon.js";
import { canTalk, TalkButton } from "./talk.js";

/** What the text in the composer will become, if not a plain message. */
export interface Intent {
  readonly action: "reply" | "edit";
  readonly message: Message;
}

interface Props {
  target: Target;
  /** The conversation, once it exists. */
  id: bigint | undefined;
  draftKey: Target;
  title: string;
  intent: Intent | undefined;
  onIntent: (intent: Intent | undefined) => void;
  onEditLast: () => void;
}

export function Composer({ target, id, draftKey, title, intent, onIntent, onEditLast }: Props): VNode {
  const model = useModel();
  const { client } = model;
  const field = useRef<HTMLTextAreaElement>(null);
  const [text, setText] = useState(model.drafts.get(draftKey) ?? "");
  const edited = intent?.action === "edit" ? intent.message : undefined;

  // An edit borrows the field, and the draft returns afterwards.
  useLayoutEffect(() => setText(edited?.text ?? model.drafts.get(draftKey) ?? ""), [edited]);
  useLayoutEffect(() => {
    // On a phone the keyboard would cover the conversation that was just opened.
    if (intent || !matchMedia("(pointer: coarse)").matches) field.current?.focus();
  }, [intent]);
  useLayoutEffect(() => {
    if (!field.current) return;
    field.current.style.height = "auto";
    field.current.style.height = `${field.current.scrollHeight}px`;
  }, [text]);

  const write = (value: string): void => {
    setText(value);
    if (edited) return;
    model.drafts.set(draftKey, value);
    if (id !== undefined) client.typing(id, value !== "");
  };
  const restore = (value: string, error: unknown): void => {
    model.report(error);
    if (model.drafts.get(draftKey)) return;
    model.drafts.set(draftKey, value);
    setText(value);
  };

  const submit = (event: Event): void => {
    event.preventDefault();
    const value = field.current?.value.trim();
    if (!value) return;
    if (!edited) {
      write("");
      // The log shows what the server refuses. These errors come before the message is in the log.
      client.send(target, value, { replyTo: intent?.message.id }).catch((error: ChatError) => {
        if (error.code === ErrorCode.STORAGE || error.code === ErrorCode.QUEUE_FULL) restore(value, error);
      });
    } else if (value !== edited.text) {
      client.edit(edited, value, edited.mentions).catch((error: unknown) => restore(value, error));
    }
    onIntent(undefined);
  };

  const mayAttach = model.has("media") && !edited;
  const attach = (file: File, durationMs?: number): void => {
    model.attempt(model.uploads.send({ file, key: draftKey, target, replyTo: intent?.message.id, durationMs }));
    onIntent(undefined);
  };
  /** Sends the files of a paste or a drop, and leaves text to the browser. */
  const attachAll = (event: Event, data: DataTransfer | null): void => {
    if (!mayAttach || !data?.files.length || data.types.includes("text/plain")) return;
    event.preventDefault();
    for (const file of data.files) attach(file);
  };

  const onKeyDown = (event: KeyboardEvent): void => {
    // Enter also confirms a character of an input method.
    if (event.isComposing) return;
    if (event.key === "Enter" && !event.shiftKey) submit(event);
    if (event.key === "Escape") onIntent(undefined);
    if (event.key === "ArrowUp" && text === "" && !event.altKey) {
      event.preventDefault();
      onEditLast();
    }
  };

  return (
    <form class="composer" onSubmit={submit}>
      <Transfers draftKey={draftKey} />
      {intent && (
        <div class="intent">
          <Icon name={intent.action} />
          <div class="lines">
            <strong>
              {edited ? "Edit message" : `Reply to ${model.nameOf(intent.message.sender, intent.message.senderName)}`}
            </strong>
            <span class="muted">{messageText(intent.message).slice(0, 200)}</span>
          </div>
          <IconButton icon="close" label="Cancel" onClick={() => onIntent(undefined)} />
        </div>
      )}
      <div class="entry">
        <textarea
          id="composer"
          ref={field}
          rows={1}
          dir="auto"
          aria-label="Message"
          placeholder={`Message ${title}`}
          enterkeyhint="send"
          value={text}
          onInput={(event) => write(event.currentTarget.value)}
          onKeyDown={onKeyDown}
          onPaste={(event) => attachAll(event, event.clipboardData)}
          onDrop={(event) => attachAll(event, event.dataTransfer)}
        />
        {mayAttach && <AttachButton onFile={attach} />}
        {mayAttach && <VoiceNote onFile={attach} />}
        {id !== undefined && canTalk(client.me?.capabilities) && (
          <TalkButton key={id} conversation={id} onFile={model.has("media") ? attach : undefined} />
        )}
        <button class="icon-button accent" aria-label={edited ? "Save" : "Send"} disabled={text.trim() === ""}>
          <Icon name={edited ? "sent" : "send"} />
        </button>
      </div>
    </form>
  );
}
