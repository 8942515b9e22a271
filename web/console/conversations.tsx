/** A user's conversations and their messages, one page at a time. */

import { useState, type ReactElement, type ReactNode } from "react";
import { hasCode, path, withCursor } from "./api.js";
import { Explanation } from "./delivery.js";
import { Line } from "./message.js";
import { Loaded, Problem, useLoad, useSession } from "./session.js";
import type { ChatEvent, Conversation, Page, User } from "./types.js";

const PAGE_ITEMS = 20;

function Pages<Item>(props: { list: string; noun: string; children: (item: Item) => ReactNode }): ReactElement {
  const { api } = useSession();
  const [cursors, setCursors] = useState<string[]>([]);
  const page = useLoad(() => api<Page<Item>>("GET", withCursor(props.list, PAGE_ITEMS, cursors.at(-1))), [cursors]);
  if (hasCode(page.error, "MISSING_SCOPE"))
    return (
      <p className="caution">
        This key cannot read conversations, messages or their delivery. That needs the scope messages:read.
      </p>
    );
  return (
    <Loaded from={page.error && cursors.length > 0 ? { value: { items: [], next_cursor: null } } : page}>
      {({ items, next_cursor: next }) => (
        <div className="stack">
          <Problem text={page.error?.message} />
          {items.length === 0 && !next && !page.error && <p className="muted">There are no {props.noun}.</p>}
          <ul className="transcript">{items.map(props.children)}</ul>
          <div className="buttons">
            {cursors.length > 0 && (
              <button className="button small" onClick={() => setCursors(cursors.slice(0, -1))}>
                Newer {props.noun}
              </button>
            )}
            {next && (
              <button
                className="button small"
                disabled={next === cursors.at(-1)}
                onClick={() => setCursors([...cursors, next])}
              >
                Older {props.noun}
              </button>
            )}
          </div>
        </div>
      )}
    </Loaded>
  );
}

function Message({ user, within, event }: { user: User; within: Conversation; event: ChatEvent }): ReactElement {
  const [isOpen, setOpen] = useState(false);
  // A blocked message is only in its sender's history, so the user's own direct message is explained for its recipient.
  const isOutgoing = within.kind === "direct" && event.sender.id === user.id && within.name !== "";
  return (
    <Line event={event}>
      {!event.change && (
        <button className="link" aria-expanded={isOpen} onClick={() => setOpen(!isOpen)}>
          Delivery
        </button>
      )}
      {isOpen && (
        <Explanation
          name={isOutgoing ? within.name : user.name}
          conversation={isOutgoing ? user.id : within.id}
          message={event.id}
          isChannel={within.kind === "channel"}
        />
      )}
    </Line>
  );
}

export function Conversations({ user }: { user: User }): ReactElement {
  const [open, setOpen] = useState<Conversation>();
  const list = path`users/${user.name}/conversations`;
  return (
    <section className="card">
      <h2>Conversations</h2>
      <div className={open && "columns reversed"}>
        <Pages<Conversation> list={list} noun="conversations">
          {(it) => (
            <li key={it.id}>
              <button className="entry" aria-pressed={it.id === open?.id} onClick={() => setOpen(it)}>
                <strong>
                  <bdi>{it.name || (it.kind === "direct" ? "Erased user" : "Unnamed")}</bdi>
                </strong>{" "}
                <span className="muted">
                  {it.kind}
                  {it.unread > 0 && `, ${it.unread} unread`}
                </span>
              </button>
            </li>
          )}
        </Pages>
        {open && (
          <Pages<ChatEvent> key={open.id} list={`${list}/${open.id}/messages`} noun="messages">
            {(it) => <Message key={it.id} user={user} within={open} event={it} />}
          </Pages>
        )}
      </div>
    </section>
  );
}
