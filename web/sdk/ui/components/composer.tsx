/** The field in which the user writes, replies and edits. Its state is the conversation's draft. */

import {
  useId,
  useLayoutEffect,
  useRef,
  useState,
  type ClipboardEvent,
  type KeyboardEvent,
  type ReactElement,
  type SyntheticEvent,
} from "react";
import { fromContent, MAX_FILES } from "../../convert.js";
import { wasNotQueued } from "../../errors.js";
import { isGroup, type DraftTarget, type Group, type Message, type Timeline } from "../../index.js";
import { findMentions, mentionNames, parseText, type Span } from "../../text.js";
import { EmojiPicker } from "../dialogs/emoji-picker.js";
import { duration, minutes } from "../format.js";
import { useDraft, useModel } from "../model.js";
import { useTexts } from "../texts.js";
import { onEscape } from "../widgets/guest.js";
import { Icon, IconButton } from "../widgets/icon.js";
import { useCompletion, useMembers } from "../widgets/mentions.js";
import { mentioned, previewText } from "../widgets/rich-text.js";
import { AttachButton, Files, VoiceNote } from "./attach.js";
import { leaveEdit } from "./draft.js";
import { mayTakeFocus } from "./focus.js";
import { canTalk, TalkButton } from "./talk.js";
import type { Twin } from "./warnings.js";

/** The senders of this many entries are offered first for a mention. */
const RECENT_ENTRIES = 300;
/** A text of this length gives the field its full height. */
const MEASURED_UNITS = 2_000;

interface Props {
  target: DraftTarget;
  timeline: Timeline;
  /** The group, unless the conversation is a direct one. */
  group: Group | undefined;
  title: string;
  /** The seconds until the user may send again, or undefined if no slow mode binds the user. */
  wait: number | undefined;
  twin: Twin;
}

export function Composer({ target, timeline, group, title, wait, twin }: Props): ReactElement {
  const t = useTexts();
  const model = useModel();
  const { client, uploads } = model;
  const field = useRef<HTMLTextAreaElement>(null);
  const [caret, setCaret] = useState(0);
  /** The button of the emoji picker, while that is open. */
  const [picker, setPicker] = useState<HTMLElement>();
  /** Where the caret belongs once an insertion is rendered. */
  const nextCaret = useRef<number>(undefined);
  const { conversation: id } = timeline;
  const isThread = typeof target === "object";
  const slowModeId = useId();
  const { fields } = model.options;
  const isTouch = matchMedia("(pointer: coarse)").matches;
  // An edit borrows the field, and the draft returns afterwards.
  const { edit, replyTo, text: draft, chosen = [] } = useDraft(target);
  const text = edit?.text ?? draft;
  const subjectId = edit?.id ?? replyTo;
  const subject = subjectId === undefined ? undefined : timeline.message(subjectId);
  const waiting = edit ? [] : uploads.of(target).filter((it) => !it.isLeaving);

  const isSlow = wait !== undefined;
  // The countdown starts only once a file under way has become a message.
  const isUploading = (): boolean =>
    uploads.of(target).some((it) => it.isLeaving) || timeline.pending.some((it) => it.progress !== undefined);
  const mustWait = !edit && isSlow && (wait > 0 || isUploading());

  const hasMention = /(?<![\w@])[@＠]/.test(text);
  const members = useMembers(id !== undefined && isGroup(id) ? id : undefined, hasMention);
  const everyone = hasMention ? (members?.matching("") ?? []) : [];
  const isMember = (user: bigint): boolean => !members?.loaded || everyone.some((it) => it.id === user);
  const senders = hasMention ? timeline.entries.slice(-RECENT_ENTRIES).map(({ sender }) => sender) : [];
  const recent = id !== undefined && isGroup(id) ? senders.reverse() : [id ?? 0n];
  const users = hasMention ? [...mentioned(model, [...new Set(recent)].filter(isMember)), ...everyone] : [];
  const preferred = [...(edit ? mentioned(model, subject?.mentions) : []), ...chosen];
  /** The text that is sent once no encrypted conversation with the peer is found. */
  const [held, setHeld] = useState<string>();
  useLayoutEffect(() => {
    if (held === text && twin === "searching") return;
    setHeld(undefined);
    if (held === text && !twin) submit();
  }, [held, text, twin === "searching"]);

  const firstSubject = useRef(subjectId);
  useLayoutEffect(() => {
    // On a phone the keyboard would cover the conversation that was just opened.
    if ((subjectId !== undefined || !isTouch) && (mayTakeFocus(model) || subjectId !== firstSubject.current))
      field.current?.focus();
  }, [subjectId]);
  useLayoutEffect(() => {
    if (!field.current || nextCaret.current === undefined) return;
    field.current.focus();
    field.current.setSelectionRange(nextCaret.current, nextCaret.current);
    nextCaret.current = undefined;
  }, [text, picker]);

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
  const completion = useCompletion(
    text.slice(0, caret),
    model.account.distinct(users),
    (length, value, { id, name, displayName }) => {
      insert(length, value);
      client.setDraft(target, { chosen: [...chosen.filter((it) => it.id !== id), { id, name, displayName }] });
    },
  );
  const cancel = (): void => void leaveEdit(model, timeline, target, edit ? {} : { replyTo: undefined });

  const hasValidFields = (): boolean => {
    try {
      fromContent({ type: "text", text, fields });
      return true;
    } catch (error) {
      model.report(error);
      return false;
    }
  };
  const submit = (event?: SyntheticEvent): void => {
    event?.preventDefault();
    if (mustWait || !hasValidFields()) return;
    if (twin === "searching") return setHeld(text);
    const value = field.current?.value.trim() ?? "";
    const isOpen = ({ text, mention, code, href }: Span): boolean =>
      !mention && !code && !href && /(?<![\w@])[@＠]\S/.test(text);
    // A name that was typed or pasted can be that of a member who has not been read yet.
    const findLater =
      id !== undefined &&
      isGroup(id) &&
      !members?.loaded &&
      parseText(value, preferred.flatMap(mentionNames)).some(isOpen);
    const mentions = findMentions(value, users, preferred).map((user) => user.id);
    if (edit) {
      if (!value || id === undefined || subject === undefined) return;
      client.setDraft(target, { edit: undefined });
      if (value === subject?.text) return;
      const kept = subject?.content.type === "text" ? subject.content : undefined;
      const editing = client.edit({ conversation: id, id: edit.id }, { ...kept, type: "text", text: value }, mentions, {
        findMentions: findLater,
      });
      editing.catch((error: unknown) => wasNotQueued(error) && client.setDraft(target, { edit }));
      model.queue(editing);
    } else if (waiting.length > 0) {
      client.setDraft(target, { text: "", replyTo: undefined });
      const perMessage = model.has("extras") ? MAX_FILES : 1;
      uploads.send(target, waiting.slice(0, perMessage), value, {
        replyTo,
        mentions,
        findMentions: findLater,
        fields,
        chosen,
      });
      for (let at = perMessage; at < waiting.length && !isSlow; at += perMessage)
        uploads.send(target, waiting.slice(at, at + perMessage), "", { fields });
    } else {
      model.queue(client.sendDraft(target, { mentions, findMentions: findLater, fields }));
    }
  };
  const mayAttach = model.account.mayUpload && !edit;
  const attach = (file: File, durationMs?: number): void => {
    uploads.add(target, file, durationMs);
    field.current?.focus();
  };
  const sendRecording = (file: File, durationMs?: number): void => {
    if (mustWait || twin === "searching" || !hasValidFields()) return attach(file, durationMs);
    uploads.send(target, [uploads.add(target, file, durationMs)], "", { replyTo, fields });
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
    if (event.key === "ArrowUp" && text === "" && !event.altKey && !edit && model.has("edits")) {
      event.preventDefault();
      const isHere = (it: { thread?: bigint }): boolean => isThread || !it.thread;
      // The last message may be unsent, or beyond the loaded ones. An earlier one must not take its place.
      if (timeline.hasNewer || timeline.pending.some((it) => !it.error && isHere(it))) return;
      const last = timeline.preview.findLast((it) => it.kind === "message" && it.mine && !it.deleted && isHere(it)) as
        Message | undefined;
      if (last?.content.type === "text") client.setDraft(target, { edit: { id: last.id, text: last.text } });
    }
  };

  const isEmpty = text.trim() === "" && waiting.length === 0;
  return (
    <>
      {group && wait !== undefined && (
        <p className="slow-mode muted" id={slowModeId} role="timer">
          {wait > 0
            ? t("composer.slowModeWait", { duration: minutes(wait * 1000) })
            : t("composer.slowMode", { duration: duration(t, group.permissions?.slowModeSeconds ?? 0) })}
        </p>
      )}
      {held !== undefined && (
        <p className="slow-mode muted" role="status">
          {t("encryption.searching")}
        </p>
      )}
      <form
        ref={onEscape(completion.close ?? (subjectId === undefined ? undefined : cancel))}
        className={`composer ${isEmpty ? "empty" : ""}`}
        onSubmit={submit}
      >
        <Files target={target} />
        {subjectId !== undefined && (
          <div className="intent">
            <Icon name={edit ? "edit" : "reply"} />
            <div className="lines">
              <strong>
                {edit
                  ? t("composer.edit")
                  : subject
                    ? t("composer.replyTo", { name: model.nameOf(subject.sender, subject.senderName) })
                    : t("composer.reply")}
              </strong>
              <span className="muted" dir="auto">
                {subject && previewText(model, subject)}
              </span>
            </div>
            <IconButton icon="close" label={t("common.cancel")} onClick={cancel} />
          </div>
        )}
        {completion.list}
        <div className="entry">
          <div className="growing" data-text={text.slice(0, MEASURED_UNITS)}>
            <textarea
              name="composer"
              ref={field}
              rows={1}
              dir="auto"
              aria-label={isThread ? t("composer.threadLabel") : t("composer.label")}
              aria-describedby={wait === undefined ? undefined : slowModeId}
              aria-autocomplete="list"
              aria-controls={completion.listId}
              aria-activedescendant={completion.activeId}
              placeholder={
                waiting.length > 0
                  ? t("composer.caption")
                  : isThread
                    ? t("composer.threadLabel")
                    : t("composer.placeholder", { name: title })
              }
              enterKeyHint="enter"
              value={text}
              onChange={({ currentTarget }) => write(currentTarget.value, currentTarget.selectionStart)}
              onKeyDown={onKeyDown}
              onKeyUp={({ currentTarget }) => setCaret(currentTarget.selectionStart)}
              onClick={({ currentTarget }) => setCaret(currentTarget.selectionStart)}
              onPaste={onPaste}
            />
          </div>
          <IconButton
            icon="emoji"
            label={t("composer.emoji")}
            popup="dialog"
            onClick={(button) => setPicker(picker ? undefined : button)}
          />
          {mayAttach && <AttachButton onFile={attach} />}
          {mayAttach && <VoiceNote onSend={sendRecording} onKeep={attach} />}
          {id !== undefined && !isThread && canTalk(client.me?.capabilities) && (
            <TalkButton key={id} conversation={id} onFile={model.account.mayUpload ? sendRecording : undefined} />
          )}
          <button
            className="icon-button accent send"
            aria-label={edit ? t("composer.save") : t("composer.send")}
            disabled={isEmpty || mustWait}
            onClick={() => field.current?.focus()}
          >
            <Icon name={edit ? "sent" : "send"} />
          </button>
        </div>
      </form>
      {picker && (
        <EmojiPicker anchor={picker} onPick={(emoji) => insert(0, emoji)} onClose={() => setPicker(undefined)} />
      )}
    </>
  );
}
