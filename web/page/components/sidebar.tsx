/** The list of conversations, with its search field and the user's own entry. */

import type { VNode } from "preact";
import { useState } from "preact/hooks";
import type { Conversation, Target } from "../../sdk/index.js";
import { count, entryText, plainText, recently } from "../format.js";
import { useModel, type Model } from "../model.js";
import { go, linkTo } from "../route.js";
import { Avatar } from "./avatar.js";
import { moveInSidebar } from "./focus.js";
import { Icon, IconButton } from "./icon.js";
import { Search } from "./search.js";

export function Sidebar(props: {
  open: Target | undefined;
  onNew: (() => void) | undefined;
  onSettings: () => void;
}): VNode {
  const model = useModel();
  const { client, list } = model;
  const [query, setQuery] = useState("");
  const [wantsArchive, setWantsArchive] = useState(false);
  const [isSearching, setIsSearching] = useState(false);
  const archived = list.items.filter((it) => it.archived).length;
  const showsArchive = wantsArchive && archived > 0;
  const needle = query.trim().toLowerCase();
  const shown = list.items.filter((it) =>
    needle ? `${model.titleOf(it)} ${it.name}`.toLowerCase().includes(needle) : it.archived === showsArchive,
  );
  const myName = client.me ? model.nameOf(client.me.id, client.me.name) : "";

  const onSearchKey = (event: KeyboardEvent): void => {
    if (event.key === "Enter" && needle && (shown[0] || model.allowed.startDirect)) go(shown[0]?.id ?? query.trim());
    if (event.key !== "Enter" && event.key !== "Escape") return;
    event.preventDefault();
    setQuery("");
  };

  const endSearch = (): void => {
    setIsSearching(false);
    setQuery("");
    requestAnimationFrame(() => document.getElementById("search")?.focus());
  };

  if (isSearching) return <Search initial={query.trim()} onClose={endSearch} />;
  return (
    <nav class="sidebar" aria-label="Conversations" onKeyDown={moveInSidebar}>
      <header>
        <h1>{showsArchive ? "Archive" : "Chats"}</h1>
        {model.has("search") && (
          <IconButton icon="search" label="Search messages" onClick={() => setIsSearching(true)} />
        )}
        {props.onNew && <IconButton icon="plus" label="New conversation" class="accent" onClick={props.onNew} />}
      </header>
      <label class="search">
        <Icon name="search" />
        <input
          id="search"
          aria-label="Search conversations"
          placeholder="Search"
          autocomplete="off"
          value={query}
          onInput={(event) => setQuery(event.currentTarget.value)}
          onKeyDown={onSearchKey}
        />
      </label>
      <div class="rows">
        <ul>
          {shown.map((it) => (
            <Row key={it.id} conversation={it} isOpen={it.id === props.open} />
          ))}
        </ul>
        {shown.length === 0 && (
          <p class="muted note">
            {needle
              ? model.allowed.startDirect
                ? `Press Enter to write to “${query.trim()}”.`
                : "No conversation matches."
              : list.loaded
                ? "No conversations yet"
                : "Loading…"}
          </p>
        )}
        {needle && model.has("search") && (
          <button class="button quiet" onClick={() => setIsSearching(true)}>
            Find it in messages
          </button>
        )}
        {list.hasMore && (
          <button class="button quiet" onClick={() => void list.loadMore()}>
            Show more
          </button>
        )}
        {archived > 0 && !needle && (
          <button class="button quiet" onClick={() => setWantsArchive(!showsArchive)}>
            {showsArchive ? "Back to chats" : `Archived (${archived})`}
          </button>
        )}
      </div>
      <footer>
        <Avatar id={client.me?.id} name={myName} />
        <div class="lines">
          <strong>{myName}</strong>
          <span class={`state ${client.status}`}>{client.status === "online" ? "Connected" : "Connecting…"}</span>
        </div>
        <IconButton icon="settings" label="Settings" onClick={props.onSettings} />
      </footer>
    </nav>
  );
}

function Row({ conversation, isOpen }: { conversation: Conversation; isOpen: boolean }): VNode {
  const model = useModel();
  const { id, kind, last, unread, mentions = 0, muted, pinned } = conversation;
  const title = model.titleOf(conversation);
  const isTyping = model.typists(id).length > 0;
  const draft = !isOpen && model.client.draft(id).text.trim();
  return (
    <li>
      <a href={linkTo(id)} class={`row ${unread > 0 ? "unread" : ""}`} aria-current={isOpen ? "page" : undefined}>
        <Avatar id={model.peerOf(conversation)?.id ?? id} name={title} isChannel={kind === "channel"} />
        <span class="lines">
          <span class="line">
            <strong dir="auto">{title}</strong>
            {last && <time>{recently(last.sentAt)}</time>}
          </span>
          <span class="line">
            <span class={isTyping ? "typing" : "preview"} dir="auto">
              {isTyping ? "typing…" : draft ? `Draft: ${draft.slice(0, 200)}` : preview(model, conversation)}
            </span>
            {conversation.encrypted && <Icon name="lock" label="Encrypted" />}
            {muted && <Icon name="muted" label="Muted" />}
            {pinned && <Icon name="pin" label="Pinned" />}
            {mentions > 0 && (
              <span class="badge" role="img" aria-label={count(mentions, "mention")}>
                @
              </span>
            )}
            {unread > 0 && (
              <span class={`badge ${muted ? "quiet" : ""}`} role="img" aria-label={`${unread} unread`}>
                {unread > 99 ? "99+" : unread}
              </span>
            )}
          </span>
        </span>
      </a>
    </li>
  );
}

function preview(model: Model, conversation: Conversation): string {
  const { last } = conversation;
  if (!last) return "";
  const isDirect = model.peerOf(conversation) !== undefined;
  const text = plainText(entryText(last, model.nameOf, isDirect));
  if (last.kind === "notice" || last.deleted) return text;
  if (last.mine) return `You: ${text}`;
  if (model.hides(last)) return "Message from a blocked user";
  return isDirect ? text : `${model.nameOf(last.sender, last.senderName)}: ${text}`;
}
