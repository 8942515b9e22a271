/** The open thread: its root, its replies, and a composer of its own. */

import type { VNode } from "preact";
import type { Entry, Group, Thread, ThreadRef } from "../../sdk/index.js";
import { useModel, type Goal } from "../model.js";
import { Composer } from "./composer.js";
import { StrandedDraft } from "./draft.js";
import { IconButton } from "./icon.js";
import { MessageLog, type LogOptions } from "./message-log.js";

interface Props {
  thread: Thread;
  target: ThreadRef;
  /** The title of the conversation. */
  title: string;
  /** The group, unless the conversation is a direct one. */
  group: Group | undefined;
  goal: Goal | undefined;
  mayWrite: boolean;
  /** The countdown of the slow mode, which covers the conversation and its threads. */
  wait: number | undefined;
  log: LogOptions;
  onClose: () => void;
}

export function ThreadPanel({ thread, target, title, group, goal, mayWrite, wait, log, onClose }: Props): VNode {
  const { client } = useModel();
  const { seenUpTo, entries } = thread;
  const unread = entries.filter((it) => !it.mine && it.id > seenUpTo).length;
  // After a failure, the next scroll or reply tries again.
  const markSeen = (reply: Entry): void => {
    if (client.status === "online") client.markThreadSeen(reply).catch(() => undefined);
  };
  const onKeyDown = ({ key, defaultPrevented, target }: KeyboardEvent): void => {
    if (key === "Escape" && !defaultPrevented && !(target as Element).closest("dialog, .log")) onClose();
  };
  return (
    <section class="thread replies" aria-label="Thread" onKeyDown={onKeyDown}>
      <header>
        <div class="lines">
          <h1>Thread</h1>
          <bdi class="muted">{title}</bdi>
        </div>
        <IconButton icon="close" label="Close thread" onClick={onClose} />
      </header>
      <MessageLog {...log} timeline={thread} thread={thread.id} reading={{ seenUpTo, unread, markSeen }} goal={goal} />
      {mayWrite ? (
        <Composer target={target} timeline={thread} group={group} title={title} wait={wait} />
      ) : (
        <StrandedDraft target={target} />
      )}
    </section>
  );
}
