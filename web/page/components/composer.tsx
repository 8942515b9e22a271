/** The field in which the user writes, replies and edits. Its state is the conversation's draft. */

import type { VNode } from "preact";
import { useLayoutEffect, useRef, useState } from "preact/hooks";
import { wasNotQueued } from "../../sdk/errors.js";
import { isGroup, type DraftTarget, type Group, type Message, type Timeline } from "../../sdk/index.js";
import { findMentions } from "../../sdk/text.js";
import { EmojiPicker } from "../dialogs/emoji-picker.js";
import { duration, messageText, minutes } from "../format.js";
import { useModel, type User } from "../model.js";
import { AttachButton, Files, VoiceNote } from "./attach.js";
import { leaveEdit } from "./draft.js";
import { Icon, IconButton } from "./icon.js";
import { useCompletion, useMembers } from "./mentions.js";
import { canTalk, TalkButton } from "./talk.js";

interface Props {
  target: DraftTarget;
  timeline: Timeline;
  /** The group, unless the conversation is a direct one. */
  group: Group | undefined;
  title: string;
  /** The seconds until the user may send again, or undefined if no slow mode binds the user. */
  wait: number | undefined;
}

export function Composer({ target, timeline, group, title, wait }: Props): VNode {
  const model = useModel();
  const { client, uploads } = model;
  const field = useRef<HTMLTextAreaElement>(null);
  const [caret, setCaret] = useState(0);
  const [picksEmoji, setPicksEmoji] = useState(false);
  /** Where the caret belongs once an insertion is rendered. */
  const nextCaret = useRef<number>(undefined);
  const { conversation: id } = timeline;
  const isThread = typeof target === "object";
  const prefix = isThread ? "reply-" : "";
  const isTouch = matchMedia("(pointer: coarse)").matches;
  // An edit borrows the field, and the draft returns afterwards.
  const { edit, replyTo, text: draft } = client.draft(target);
  const text = edit?.text ?? draft;
  const subjectId = edit?.id ?? replyTo;
  const subject = subjectId === undefined ? undefined : timeline.message(subjectId);
  const waiting = edit ? [] : uploads.of(target).filter(({ cancel }) => !cancel);

  const isSlow = wait !== undefined;
  // The countdown starts only once a file under way has become a message.
  const mustWait = !edit && isSlow && (wait > 0 || uploads.of(target).some(({ cancel }) => cancel));

  const members = useMembers(group, text.includes("@"));
  const senders = id !== undefined && isGroup(id) ? timeline.entries.filter((it) => it.kind === "message") : [];
  const users = model.distinct([
    ...senders.map((it) => ({ id: it.sender, name: it.senderName })).reverse(),
    ...members,
  ]);

  useLayoutEffect(() => {
    // On a phone the keyboard would cover the conversation that was just opened.
    if (subjectId !== undefined || !isTouch) field.current?.focus();
  }, [subjectId]);
  useLayoutEffect(() => {
    if (!field.current) return;
    field.current.style.height = "auto";
    field.current.style.height = `${field.current.scrollHeight}px`;
    if (nextCaret.current === undefined) return;
    field.current.focus();
    field.current.setSelectionRange(nextCaret.current, nextCaret.current);
    nextCaret.current = undefined;
  }, [text, picksEmoji]);

  const write = (value: string, at: number): void => {
    setCaret(at);
    client.setDraft(target, edit ? { edit: { ...edit, text: value } } : { text: value });
    if (id !== undefined && !edit) client.typing(id, value !== "");
  };
  /** Replaces the selection, and this many characters before it. */
  const insert = (length: number, value: string): void => {
    const { selectionStart = 0, selectionEnd = 0 } = field.current ?? {};
    const before = text.slice(0, selectionStart - length) + value;
    write(before + text.slice(selectionEnd), (nextCaret.current = before.length));
  };
  const completion = useCompletion(text.slice(0, caret), users, insert);
  const cancel = (): void => void leaveEdit(model, timeline, target, edit ? {} : { replyTo: undefined });

  const submit = (event: Event): void => {
    event.preventDefault();
    if (mustWait) return;
    const value = field.current?.value.trim() ?? "";
    const mentioned = findMentions<User>(value, users).map((user) => user.id);
    if (edit) {
      if (!value || id === undefined) return;
      // The earlier mentions stay, because their users may not be among the known members.
      const hasLostAll = subject?.text.includes("@") && !value.includes("@");
      const mentions = [...new Set([...((!hasLostAll && subject?.mentions) || []), ...mentioned])];
      client.setDraft(target, { edit: undefined });
      if (value === subject?.text) return;
      const editing = client.edit({ conversation: id, id: edit.id }, value, mentions);
      editing.catch((error: unknown) => wasNotQueued(error) && client.setDraft(target, { edit }));
      model.queue(editing);
    } else if (waiting.length > 0) {
      client.setDraft(target, { text: "", replyTo: undefined });
      waiting
        .slice(0, isSlow ? 1 : undefined)
        .forEach((it, at) => uploads.send(it, at === 0 ? value : "", at === 0 ? { replyTo, mentions: mentioned } : {}));
    } else {
      model.queue(client.sendDraft(target, { mentions: mentioned }));
    }
  };

  const mayAttach = model.mayUpload && !edit;
  const attach = (file: File, durationMs?: number): void => {
    uploads.add(target, file, durationMs);
    field.current?.focus();
  };
  const sendRecording = (file: File, durationMs?: number): void => {
    if (mustWait) return attach(file, durationMs);
    uploads.send(uploads.add(target, file, durationMs), "", { replyTo });
    client.setDraft(target, { replyTo: undefined });
  };
  const onPaste = (event: ClipboardEvent): void => {
    const { files = [], types = [] } = event.clipboardData ?? {};
    // An office program offers a picture of the text that was copied.
    if (!mayAttach || files.length === 0 || types.includes("text/plain")) return;
    event.preventDefault();
    for (const file of files) attach(file);
  };

  const onKeyDown = (event: KeyboardEvent): void => {
    if (completion.takes(event)) return event.preventDefault();
    // A phone has no Shift+Enter, so there Enter starts a new line.
    if (event.key === "Enter" && !event.shiftKey && (!isTouch || event.ctrlKey || event.metaKey)) submit(event);
    if (event.key === "Escape" && subjectId !== undefined) {
      // The same key would close the question that this may open.
      event.preventDefault();
      cancel();
    }
    if (event.key === "ArrowUp" && text === "" && !event.altKey && !edit && model.has("edits")) {
      event.preventDefault();
      const last = timeline.preview.findLast((it) => it.kind === "message" && it.mine && !it.deleted) as
        Message | undefined;
      if (last?.content.type === "text") client.setDraft(target, { edit: { id: last.id, text: last.text } });
    }
  };

  const isEmpty = text.trim() === "" && waiting.length === 0;
  return (
    <>
      {group && wait !== undefined && (
        <p class="slow-mode muted" id={`${prefix}slow-mode`} role="timer">
          {wait > 0
            ? `Slow mode: you can send again in ${minutes(wait * 1000)}`
            : `Slow mode: ${duration(group.permissions?.slowModeSeconds ?? 0)} between messages`}
        </p>
      )}
      <form class={`composer ${isEmpty ? "empty" : ""}`} onSubmit={submit}>
        <Files target={target} />
        {subjectId !== undefined && (
          <div class="intent">
            <Icon name={edit ? "edit" : "reply"} />
            <div class="lines">
              <strong>
                {edit ? "Edit message" : "Reply to "}
                {!edit && <bdi>{subject ? model.nameOf(subject.sender, subject.senderName) : "a message"}</bdi>}
              </strong>
              <span class="muted" dir="auto">
                {subject && messageText(subject).slice(0, 200)}
              </span>
            </div>
            <IconButton icon="close" label="Cancel" onClick={cancel} />
          </div>
        )}
        {completion.list}
        <div class="entry">
          <textarea
            id={`${prefix}composer`}
            ref={field}
            rows={1}
            dir="auto"
            aria-label={isThread ? "Reply in thread" : "Message"}
            aria-describedby={wait === undefined ? undefined : `${prefix}slow-mode`}
            aria-autocomplete="list"
            aria-controls={completion.list && "mentions"}
            aria-activedescendant={completion.activeId}
            placeholder={waiting.length > 0 ? "Add a caption" : isThread ? "Reply in thread" : `Message ${title}`}
            enterkeyhint="enter"
            value={text}
            onInput={({ currentTarget }) => write(currentTarget.value, currentTarget.selectionStart)}
            onKeyDown={onKeyDown}
            onKeyUp={({ currentTarget }) => setCaret(currentTarget.selectionStart)}
            onClick={({ currentTarget }) => setCaret(currentTarget.selectionStart)}
            onPaste={onPaste}
          />
          <IconButton icon="emoji" label="Insert an emoji" onClick={() => setPicksEmoji(true)} />
          {mayAttach && <AttachButton onFile={attach} />}
          {mayAttach && <VoiceNote onSend={sendRecording} onKeep={attach} />}
          {id !== undefined && !isThread && canTalk(client.me?.capabilities) && (
            <TalkButton key={id} conversation={id} onFile={model.mayUpload ? sendRecording : undefined} />
          )}
          <button
            class="icon-button accent send"
            aria-label={edit ? "Save" : "Send"}
            disabled={isEmpty || mustWait}
            onClick={() => field.current?.focus()}
          >
            <Icon name={edit ? "sent" : "send"} />
          </button>
        </div>
      </form>
      {picksEmoji && <EmojiPicker onPick={(emoji) => insert(0, emoji)} onClose={() => setPicksEmoji(false)} />}
    </>
  );
}
