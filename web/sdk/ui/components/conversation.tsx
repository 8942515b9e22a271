/** The open conversation: its header, its messages, the composer, and the panel of its open thread. */

import { useEffect, useLayoutEffect, useMemo, useReducer, useState, type DragEvent, type ReactElement } from "react";
import { isOpaque } from "../../directory.js";
import { ErrorCode, isGroup, may } from "../../index.js";
import type { Allowed, DraftTarget, PendingMessage, Target, Timeline } from "../../index.js";
import { useView } from "../../use-view.js";
import { Details } from "../dialogs/details.js";
import { Encryption, useEncryptionStatus } from "../dialogs/encryption.js";
import { Recovery, RecoveryOffer } from "../dialogs/recovery.js";
import { names, presenceText } from "../format.js";
import { useModel } from "../model.js";
import { useTexts } from "../texts.js";
import { Avatar } from "../widgets/avatar.js";
import { Landmark, Replaceable, Title } from "../widgets/host.js";
import { IconButton } from "../widgets/icon.js";
import { mentioned } from "../widgets/rich-text.js";
import { Composer } from "./composer.js";
import { leaveEdit, StrandedDraft } from "./draft.js";
import { focusComposer } from "./focus.js";
import { useGroup, useMarks } from "./group-state.js";
import { Join } from "./join.js";
import { useMessageActions } from "./message-actions.js";
import { MessageLog, type LogOptions } from "./message-log.js";
import { PendingRow } from "./pending-row.js";
import { PinBar } from "./pin-bar.js";
import { useSlowMode } from "./slow-mode.js";
import { ThreadPanel } from "./thread-panel.js";
import { Warnings, useEncryptedTwin } from "./warnings.js";

interface Props {
  /** What is shown. `log` is the conversation without its composer. */
  part: "conversation" | "log" | "thread" | "composer";
  hasBack?: boolean;
}

export function ConversationPane(props: Props): ReactElement | null {
  const { client, account, place, given } = useModel();
  const { conversation: wanted, invitation } = props.part === "thread" || props.part === "composer" ? given : place;
  // A conversation that was opened by name stays open when the place names its id, so that the focus stays too.
  const [opened, setOpened] = useState(wanted);
  const target = opened !== undefined && wanted !== undefined && client.idOf(opened) === wanted ? opened : wanted;
  if (target !== opened) setOpened(target);
  const isInvited = typeof target === "bigint" && invitation && !account.find(target);
  const timeline = useView(
    () => (target === undefined || isInvited ? undefined : client.timeline(target)),
    [target, Boolean(isInvited)],
    () => account.renderSoon(),
  );
  if (isInvited) return <Join key={target} group={target} />;
  return timeline && target !== undefined ? <OpenConversation {...props} target={target} timeline={timeline} /> : null;
}

function OpenConversation({
  target,
  timeline,
  part,
  hasBack,
}: Props & { target: Target; timeline: Timeline }): ReactElement {
  const t = useTexts();
  const model = useModel();
  const { client, place } = model;
  const conversation = model.account.find(target);
  const id = conversation?.id ?? timeline.conversation;
  const group = useGroup(id);
  const details = group === "left" ? undefined : group;
  const marks = useMarks(id, details?.channel === false && part !== "composer");
  const peer = conversation && model.account.peerOf(conversation);
  const peerId = peer?.id ?? (id === undefined || isGroup(id) ? undefined : id);
  const [showsDetails, setShowsDetails] = useState(false);
  const [showsEncryption, setShowsEncryption] = useState(false);
  const [showsRecovery, setShowsRecovery] = useState(false);
  const encryption = useEncryptionStatus(details);
  const [hasThreads, hasPins] = [model.has("threads") && group !== "left", model.has("pins")];
  const isFixed = part === "thread" || part === "composer";
  const summaries = useView(
    () => (hasThreads && !isFixed ? client.threads(timeline) : undefined),
    [timeline, hasThreads],
  );
  const pins = useView(() => (hasPins && id !== undefined ? client.pins(id) : undefined), [id, hasPins]);
  const root = isFixed ? model.given.thread : place.thread;
  const open =
    id === undefined || root === undefined || timeline.isDeleted ? undefined : { conversation: id, thread: root };
  const [, render] = useReducer((renders: number) => renders + 1, 0);
  const thread = useView(() => open && client.thread({ ...open, id: open.thread }), [open?.thread], render);
  const wait = useSlowMode(peer ? undefined : details, [timeline, thread]);
  // Without threads, the conversation shows a reply itself.
  const goal = useMemo(
    () =>
      place.message === undefined ? undefined : { id: place.message, thread: hasThreads ? place.thread : undefined },
    [place.message, model.moves, hasThreads],
  );
  useLayoutEffect(() => {
    // A former member's jump must not open its thread after a rejoin.
    if (group === "left" && place.thread && place.message && !isFixed) model.go({ ...place, thread: undefined });
  }, [group, place]);
  const openThread = (thread: bigint | undefined): void => model.go({ conversation: id, thread });
  const closeThread = (): void => {
    openThread(undefined);
    // The root can take the focus only once the panel no longer covers it.
    requestAnimationFrame(() => {
      model.root.current?.querySelector<HTMLElement>(`[data-message="${root}"]`)?.focus({ preventScroll: true });
    });
  };

  useEffect(() => {
    if (peerId !== undefined) model.people.refresh(peerId);
  }, [peerId]);

  const isNew = !conversation && !isGroup(id ?? 0n) && timeline.entries.length === 0;
  const twin = useEncryptedTwin(
    isGroup(id ?? 0n) ? undefined : id,
    conversation?.name,
    isNew && !(timeline.loaded && id === undefined),
  );
  // The text on the screen is for the user, and this one names the cause for the developer.
  useEffect(() => void (timeline.error && console.warn(timeline.error)), [timeline.error]);
  const mayPost = !details || may(details, "post");
  const mayPin = hasPins && !timeline.isDeleted && (details ? may(details, "pin") : id !== undefined && !isGroup(id));
  const isDirect = peerId !== undefined;
  const isEncrypted = conversation?.encrypted ?? details?.encrypted ?? isGroup(id ?? 0n);
  const { onAction, active, element } = useMessageActions({
    ...{ conversation, pins, mayPin, isEncrypted },
    group: peer ? undefined : details,
    mayEdit: mayPost && model.has("edits"),
    current: (message) => {
      const loaded = [timeline, thread].flatMap((it) => it?.preview.find(({ id }) => id === message.id) ?? []);
      // The timeline also follows a message that it has trimmed, once it has read that again.
      const found = loaded.find((it) => it.kind === "message") ?? timeline.message(message.id);
      return timeline.isDeleted || found === null ? null : (found ?? message);
    },
    onWrite: (action, message, inThread) => {
      if (action === "thread") return openThread(message.thread ?? message.id);
      const next = action === "edit" ? { edit: { id: message.id, text: message.text } } : { replyTo: message.id };
      void (inThread && thread && open
        ? leaveEdit(model, thread, open, next)
        : leaveEdit(model, timeline, target, next));
    },
  });
  const abilities = useMemo(
    () => ({ isDirect, isEncrypted, mayPost, mayReact: mayPost || !isEncrypted, onAction }),
    [isDirect, isEncrypted, mayPost],
  );
  // A group that the user has left stays in the list.
  if (group === "left" && id !== undefined && place.invitation) return <Join group={id} />;

  const fallback =
    typeof target === "string"
      ? id === undefined && !isOpaque(target)
        ? target
        : model.nameOf(id ?? 0n, target)
      : isGroup(target)
        ? details?.name
        : model.nameOf(target);
  const title = conversation ? model.titleOf(conversation) : fallback || t("conversation.label");
  const isChannel = conversation?.kind === "channel";
  const typists = id === undefined ? [] : model.account.typists(id);
  const senderName = (user: bigint): string => timeline.entries.findLast((it) => it.sender === user)?.senderName ?? "";
  const typing = names(
    t,
    typists.map((user) => (user === peerId ? title : model.nameOf(user, senderName(user)))),
  );
  const kind = isChannel ? t("kind.channel") : details?.encrypted ? t("conversation.encrypted") : t("kind.group");
  const subtitle =
    details && !peer
      ? `${kind} · ${t("members.count", { count: details.memberCount })}`
      : presenceText(t, model.account.presence.get(peerId ?? 0n)) || (details && t("conversation.encrypted"));
  const isBlocked = peerId !== undefined && model.account.blocked.has(peerId);
  const isStranger = isNew && id !== client.me?.id && timeline.loaded;
  const obstacle = timeline.isDeleted
    ? t("conversation.deleted")
    : group === "left"
      ? t("error.notMember")
      : !mayPost
        ? t(`readOnly.${details.permissions?.post as Exclude<Allowed, "members">}`)
        : details?.encrypted && !model.has("e2ee")
          ? t("encryption.unavailable")
          : isStranger && !model.account.allowed.startDirect && t("conversation.cannotStart");
  const mayWrite = !obstacle && !isBlocked;
  const isUnknown = mayWrite && timeline.loaded && id === undefined && model.has("accounts");

  /** A refused edit goes on as an edit, unless its message is gone. */
  const revise = async (message: PendingMessage): Promise<void> => {
    const { editOf, text } = message;
    const original = editOf === undefined ? null : timeline.message(editOf);
    const edit = editOf !== undefined && original !== null && !original?.deleted ? { id: editOf, text } : undefined;
    // A reply returns to its thread, unless that is what the server has refused.
    const isReply = id !== undefined && message.thread && hasThreads && message.error?.code !== ErrorCode.NOT_FOUND;
    const to = isReply ? { conversation: id, thread: message.thread } : target;
    if (!(await leaveEdit(model, timeline, to, { edit }))) return;
    if (isReply) openThread(message.thread);
    if (!edit) client.restoreDraft(to, { ...message, chosen: mentioned(model, message.mentions) });
    client.dismiss(message);
  };
  const onDrop = ({ dataTransfer, target: element }: DragEvent): void => {
    if (!mayWrite || !model.account.mayUpload || !dataTransfer?.files.length) return;
    const inThread = isFixed || (element as Element).closest(".replies") ? open : undefined;
    for (const file of dataTransfer.files) model.uploads.add(inThread ?? target, file);
    focusComposer(model.root, Boolean(inThread));
  };
  const log: LogOptions = {
    ...{ abilities, marks, pins, active },
    hasComposer: mayWrite && part !== "log",
    onRevise: mayWrite ? (message) => void revise(message) : undefined,
  };

  const footer = (to: DraftTarget, source: Timeline): ReactElement => (
    <>
      {(to === target || isFixed) && (
        <Warnings unknown={isUnknown ? title : undefined} encryption={encryption} twin={twin} />
      )}
      {!mayWrite && <StrandedDraft target={to} />}
      {obstacle ? (
        <p className="instead" role={timeline.isDeleted ? "alert" : undefined}>
          {obstacle}
        </p>
      ) : isBlocked ? (
        <p className="instead">
          {t("block.notice", { name: title })}
          <button className="button" onClick={() => model.attempt(model.account.setBlocked(peerId, false))}>
            {t("block.undo")}
          </button>
        </p>
      ) : (
        <Replaceable
          render={model.options.renderComposer}
          value={{ target: to, title, fields: model.options.fields }}
          subject={id}
        >
          <Composer
            target={to}
            timeline={source}
            group={peer ? undefined : details}
            title={title}
            wait={wait}
            twin={twin}
          />
        </Replaceable>
      )}
    </>
  );
  const onBack = hasBack ? () => model.go({}) : undefined;
  if (part === "composer")
    return (
      <div className="thread" onDrop={onDrop}>
        {timeline.pending.map(
          (it) =>
            (it.error || it.progress !== undefined) &&
            it.thread === root && <PendingRow key={it.clientId} message={it} onRevise={log.onRevise} />,
        )}
        {root === undefined ? footer(target, timeline) : open && thread && footer(open, thread)}
      </div>
    );
  return (
    <Landmark
      as="main"
      className={`panes ${part !== "thread" && open && thread ? "both" : ""}`}
      aria-label={title}
      onDrop={onDrop}
    >
      {part !== "thread" && (
        <div className="thread">
          <Replaceable
            render={model.options.renderHeader}
            value={{ conversation, title, subtitle: subtitle ?? "", onBack }}
            subject={id}
          >
            <header role="none">
              {onBack && <IconButton icon="back" label={t("conversation.back")} className="back" onClick={onBack} />}
              <Avatar id={peerId ?? id} name={title} isChannel={isChannel} />
              <div className="lines">
                <Title>{title}</Title>
                {subtitle && <span className="muted">{subtitle}</span>}
              </div>
              {details?.encrypted && model.has("e2ee") && (
                <IconButton icon="lock" label={t("encryption.title")} onClick={() => setShowsEncryption(true)} />
              )}
              {conversation && (
                <IconButton icon="info" label={t("conversation.details")} onClick={() => setShowsDetails(true)} />
              )}
            </header>
          </Replaceable>
          {details?.encrypted && <RecoveryOffer onOpen={() => setShowsRecovery(true)} />}
          {pins && <PinBar pins={pins} />}
          <MessageLog
            {...log}
            timeline={timeline}
            summaries={summaries}
            reading={conversation && { ...conversation, markSeen: (entry) => client.markSeen(entry) }}
            goal={goal}
            openThread={open?.thread}
            typing={typing && t("conversation.typing", { names: typing, count: typists.length })}
          />
          {part === "conversation" && footer(target, timeline)}
        </div>
      )}
      {open && thread && (
        <ThreadPanel
          key={open.thread}
          thread={thread}
          title={title}
          goal={goal}
          log={log}
          composer={mayWrite || isFixed ? footer(open, thread) : <StrandedDraft target={open} />}
          onClose={isFixed ? undefined : closeThread}
        />
      )}
      {element}
      {showsEncryption && details && (
        <Encryption group={details} status={encryption} onClose={() => setShowsEncryption(false)} />
      )}
      {showsRecovery && <Recovery onClose={() => setShowsRecovery(false)} />}
      {showsDetails && conversation && client.me && (
        <Details conversation={conversation} title={title} group={details} onClose={() => setShowsDetails(false)} />
      )}
    </Landmark>
  );
}
