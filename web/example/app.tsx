/** A chat with the hooks of `chatd-client/react`. Open it as `/?as=alice&to=bob` while `chatd --dev` is running. */

import { browserStorage, type Target } from "chatd-client";
import { ChatProvider, useChat, useConversation, useConversations, useNames } from "chatd-client/react";
import { StrictMode, useState, type ReactElement } from "react";
import { createRoot } from "react-dom/client";

const query = new URLSearchParams(location.search);
const user = query.get("as") ?? "alice";

function App(): ReactElement {
  const { status } = useChat();
  const { items } = useConversations();
  const [target, setTarget] = useState<Target>(query.get("to") ?? "bob");
  return (
    <main>
      <h1>{`${user} is ${status}`}</h1>
      <nav>
        {items.map(({ id, name, unread }) => (
          <button key={id} onClick={() => setTarget(id)}>{`${name} (${unread})`}</button>
        ))}
      </nav>
      <Conversation target={target} />
    </main>
  );
}

function Conversation({ target }: { target: Target }): ReactElement {
  const chat = useConversation(target);
  const nameOf = useNames();
  return (
    <section>
      {chat.hasOlder && <button onClick={chat.loadOlder}>Show older messages</button>}
      {chat.entries.map(
        (it) => it.kind === "message" && <p key={it.id}>{`${nameOf(it.sender, it.senderName)}: ${it.text}`}</p>,
      )}
      {chat.pending.map((it) => (
        <p key={it.clientId}>
          {it.text} {it.error ? <button onClick={() => chat.retry(it)}>Retry</button> : "(sending)"}
        </p>
      ))}
      <small>{chat.typists.map((id) => `${nameOf(id)} is typing… `)}</small>
      <form onSubmit={(event) => (event.preventDefault(), chat.send())}>
        <input aria-label="Message" value={chat.draft} onChange={(event) => chat.setDraft(event.target.value)} />
      </form>
    </section>
  );
}

createRoot(document.getElementById("app") as HTMLElement).render(
  <StrictMode>
    <ChatProvider url="http://127.0.0.1:7443" token={`dev:${user}`} storage={browserStorage(user)} cache>
      <App />
    </ChatProvider>
  </StrictMode>,
);
