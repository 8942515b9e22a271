/** The signed-in page: the list beside the open conversation, the connection banner, and global shortcuts. */

import type { VNode } from "preact";
import { useEffect, useLayoutEffect, useMemo, useState } from "preact/hooks";
import { Confirm } from "../dialogs/confirm.js";
import { NewChat } from "../dialogs/new-chat.js";
import { Settings } from "../dialogs/settings.js";
import { count } from "../format.js";
import { ModelContext, type Model } from "../model.js";
import { go, isInvitation, linkTo, useRoute } from "../route.js";
import { ConversationPane } from "./conversation.js";
import { typeIntoComposer } from "./focus.js";
import { Join } from "./join.js";
import { Sidebar } from "./sidebar.js";

/** Words such as "Today" are brought up to date this often, and when the tab is shown again. */
const CLOCK_MS = 20_000;
/** A phone may have suspended a page that was hidden for this long. */
const SUSPENDED_MS = 10_000;

export function Shell({ model, isDev }: { model: Model; isDev: boolean }): VNode {
  // A new context value renders every component that uses the model.
  const [context, setContext] = useState({ model });
  const [dialog, setDialog] = useState<"new" | "settings">();
  const route = useRoute();
  const { client, list } = model;
  const open = model.find(route)?.id;
  // A new conversation keeps its name as the target after its first message, so that the composer keeps the focus.
  const target = useMemo(() => open ?? route, [route, list.loaded]);
  useLayoutEffect(() => void (model.onChange = () => setContext({ model })), [model]);
  // A jump outlasts a change from the name of its conversation to the id, which opens the pane again.
  useLayoutEffect(() => {
    if (model.goal?.conversation !== (open ?? target)) model.goal = undefined;
  }, [target]);

  useEffect(() => {
    const timer = setInterval(model.onChange, CLOCK_MS);
    let hiddenAt = Date.now();
    const onVisibility = (): void => {
      if (document.hidden) hiddenAt = Date.now();
      else if (Date.now() - hiddenAt > SUSPENDED_MS) client.reconnect();
      model.onChange();
    };
    document.addEventListener("visibilitychange", onVisibility);
    return () => {
      clearInterval(timer);
      document.removeEventListener("visibilitychange", onVisibility);
    };
  }, [model]);

  useEffect(() => model.readPermissions(), [dialog, target]);
  const { startDirect, createGroups, createChannels } = model.allowed;
  const onNew = startDirect || createGroups || createChannels ? () => setDialog("new") : undefined;

  const unread = list.items.reduce((sum, it) => sum + (it.muted || it.archived ? 0 : it.unread), 0);
  const title = `${unread > 0 ? `(${unread}) ` : ""}${client.me ? `${client.me.name} · ` : ""}chatd`;
  useEffect(() => void (document.title = title), [title]);

  useEffect(() => {
    const onKey = (event: KeyboardEvent): void => {
      if (document.querySelector("dialog[open]")) return;
      typeIntoComposer(event);
      if (event.key === "k" && (event.ctrlKey || event.metaKey)) {
        document.getElementById("search")?.focus();
      } else if (event.altKey && (event.key === "ArrowDown" || event.key === "ArrowUp")) {
        const ids = list.items.filter((it) => !it.archived).map((it) => it.id);
        go(ids[ids.indexOf(open ?? 0n) + (event.key === "ArrowDown" ? 1 : -1)] ?? target);
      } else {
        return;
      }
      event.preventDefault();
    };
    addEventListener("keydown", onKey);
    return () => removeEventListener("keydown", onKey);
  }, [list, target, open]);

  const [messages, changes] = [client.pending.length, client.pendingOperations.length];
  const waiting = [messages > 0 && count(messages, "message"), changes > 0 && count(changes, "change")].filter(Boolean);
  const refused = client.refused.filter(({ to }) => to !== target && client.idOf(to) !== (open ?? target));
  const other = client.me?.name === "bob" ? "alice" : "bob";
  return (
    <ModelContext.Provider value={context}>
      <div class={`shell ${target === undefined ? "" : "has-thread"}`} role={target === undefined ? "main" : undefined}>
        <div class="connection" role="status">
          {client.status === "offline" && (
            <p>
              <strong>You are offline.</strong>{" "}
              {waiting.length > 0 ? `${waiting.join(" and ")} will be sent on reconnect.` : "Reconnecting…"}{" "}
              <button onClick={() => client.reconnect()}>Retry now</button>
            </p>
          )}
          {refused[0] && (
            <p class="failure">
              {count(refused.length, "message")} could not be sent. <a href={linkTo(refused[0].to)}>Show</a>
            </p>
          )}
          {model.alert && (
            <p class="failure" role="alert">
              {model.alert}
            </p>
          )}
        </div>
        <Sidebar open={open} onNew={onNew} onSettings={() => setDialog("settings")} />
        {target === undefined ? (
          <div class="thread empty">
            <img src="icon.svg" alt="" width="56" height="56" />
            <h2>{list.items.length > 0 || !onNew ? "Choose a conversation" : "Start your first conversation"}</h2>
            {startDirect && createGroups && createChannels && (
              <p class="muted">Write to someone by name, or create a group or a channel.</p>
            )}
            {onNew ? (
              <button class="button primary" onClick={onNew}>
                Start a conversation
              </button>
            ) : (
              <p class="muted">Conversations appear here when you are added to them.</p>
            )}
            {isDev && client.me && (
              <a href={`?as=${other}#to/${encodeURIComponent(client.me.name)}`} target="_blank">
                Open a second tab as {other}
              </a>
            )}
          </div>
        ) : typeof target === "bigint" && open === undefined && isInvitation() ? (
          <Join key={target} group={target} />
        ) : (
          <ConversationPane key={`${typeof target} ${target}`} target={target} />
        )}
        {dialog === "new" && <NewChat onClose={() => setDialog(undefined)} />}
        {dialog === "settings" && <Settings isDev={isDev} onClose={() => setDialog(undefined)} />}
        {model.asking && <Confirm question={model.asking.question} onAnswer={model.asking.answer} />}
      </div>
    </ModelContext.Provider>
  );
}
