/** An app with styles of its own, which shows two users' components and the hooks side by side. */

import { useConversation, usePins, useSearch, useThread, useUnread, useUnreadThreads } from "chatd-client/react";
import { Chat, ChatProvider, Composer, Conversation, ConversationList, Search, Thread } from "chatd-client/ui";
import "chatd-client/ui.css";
import { StrictMode, useState } from "react";
import { createRoot } from "react-dom/client";

const query = new URLSearchParams(location.search);
const [url, conversation, root] = [query.get("url"), BigInt(query.get("group")), BigInt(query.get("root"))];
const ARABIC = { "members.count": { two: "عضوان", other: "{count} عضو" } };
const renderers = {
  renderMessage: ({ content }, standard) =>
    content.fields && (
      <>
        {standard}
        <b className="badge">Order {content.fields.order}</b>
      </>
    ),
  renderAttachment: ({ name }) => <i className="badge">{name}</i>,
  renderAvatar: ({ name }) => <u>{name.length}</u>,
};

function Hooks() {
  const thread = useThread({ conversation, id: root }, { markSeen: false });
  const state = [
    thread.root?.text,
    thread.entries.length,
    useConversation(conversation, { markSeen: false, threads: true }).threads?.get(root)?.replies,
    usePins(conversation).items.length,
    useSearch("lunch").messages.length,
    useUnread().messages,
    useUnreadThreads().items.length,
  ];
  return <output>{state.join()}</output>;
}

function Parts() {
  const [place, setPlace] = useState({ conversation });
  return (
    <>
      <Hooks />
      <ConversationList {...place} onNavigate={setPlace} className="list" locale="vi_VN" theme="dark" />
      <Search onNavigate={setPlace} className="finder" />
      <Conversation {...place} {...renderers} composer={false} className="talk" locale="ar" texts={ARABIC} />
      <Composer conversation={place.conversation} className="writer" />
      <Thread conversation={conversation} thread={root} className="side" />
    </>
  );
}

createRoot(document.getElementById("app")).render(
  <StrictMode>
    <ChatProvider url={url} token="dev:uma">
      <Chat className="whole" fields={{ order: 1042 }} />
    </ChatProvider>
    <ChatProvider url={url} token="dev:vic">
      <Parts />
    </ChatProvider>
  </StrictMode>,
);
