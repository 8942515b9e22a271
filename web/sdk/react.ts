"use client";
/** The entry point `chatd-client/react`: a provider and hooks for React 18 or later, and for React Native. */

import { createContext, createElement, useContext, useEffect, useMemo, useReducer, useRef, useState } from "react";
import type { ReactElement, ReactNode } from "react";
import { ChatClient } from "./client.js";
import { ChatError, ErrorCode, refuse } from "./errors.js";
import { toId } from "./ids.js";
import type { ChatOptions } from "./options.js";
import type { SearchOptions } from "./search.js";
import { SearchResults } from "./search/results.js";
import { memoryStorage } from "./storage/storage.js";
import { isAboutToken, otherOwner, readToken } from "./token.js";
import type { Conversation, DraftOptions, DraftTarget, Entry, Id, Me, Message, PendingMessage } from "./types.js";
import type { Pin, Preview, Status, StreamedMessage, Target, ThreadSummary } from "./types.js";
import { useView } from "./use-view.js";
import type { Timeline } from "./views/timeline.js";
import type { UnreadThread } from "./views/unread.js";
import type { View } from "./views/view.js";

export interface ChatState {
  /** It is undefined on the server, and in the first rendering. */
  readonly client: ChatClient | undefined;
  readonly status: Status;
  readonly me: Me | undefined;
  /** Why the client is offline or closed. */
  readonly error: ChatError | undefined;
  /** Replaces a client that a ban has closed. It is set only then, and only by `ChatProvider`. */
  readonly retry?: () => void;
}

/** An app can pass a new token function with each rendering, so the provider calls one at most this often. */
const USER_CHECK_INTERVAL_MS = 2_000;

const ChatContext = createContext<ChatState | undefined>(undefined);

/**
 * Runs a client while it is mounted. It starts another when `url`, the user of `token` or the storage's shared name
 * changes.
 */
export function ChatProvider({ children, ...options }: ChatOptions & { children?: ReactNode }): ReactElement {
  const [state, setState] = useState<{ client?: ChatClient; error?: ChatError }>({});
  const [restarts, restart] = useReducer((count: number) => count + 1, 0);
  const [devices, replaceDevice] = useReducer((count: number) => count + 1, 0);
  /** The token that the newest client has. */
  const lastToken = useRef(options.token);
  const latest = useRef(options);
  useEffect(() => void (latest.current = options));
  const { url, token, storage } = options;
  const user = typeof token === "string" ? (readToken(token).owner ?? token) : typeof token;
  // The queue outlasts a client whose token has expired before its renewal.
  const memory = useMemo(memoryStorage, [String(url), user, devices]);
  useEffect(() => {
    const current = (): string | Promise<string> => {
      const { token } = latest.current;
      return typeof token === "string" ? token : token();
    };
    try {
      const fallback = options.encryption ? undefined : memory;
      const given = { storage: storage ?? fallback, token: typeof token === "function" ? current : token };
      const client = new ChatClient({ ...options, ...given });
      lastToken.current = token;
      setState({ client });
      return () => void client.close();
    } catch (error) {
      // An app that is still fetching its token must not be unmounted.
      if (!(error instanceof ChatError)) throw error;
      console.error(error);
      return setState({ error });
    }
  }, [memory, storage?.sharedName, restarts]);
  const { client, error } = state;
  useEffect(() => {
    // React repeats an effect when it shows a hidden part again.
    if (token === lastToken.current) return;
    lastToken.current = token;
    if (typeof token !== "string" || client?.owner !== user) return;
    if (client.status !== "closed") client.setToken(token);
    else if (isAboutToken(client.error)) restart();
    else replaceDevice();
  }, [token]);
  const value = useClientState(client, error, restart);
  useOtherUser(client, token, replaceDevice);
  return createElement(ChatContext.Provider, { value }, children);
}

/** Calls `onFound` when a new token function returns the token of another user than the client's. */
function useOtherUser(client: ChatClient | undefined, token: ChatOptions["token"], onFound: () => void): void {
  const checked = useRef<{ client?: ChatClient; token?: unknown; at: number }>({ at: -Infinity });
  const owner = client?.deviceOwner;
  useEffect(() => {
    // A new client calls the newest function itself.
    if (checked.current.client !== client) checked.current = { client, token, at: -Infinity };
    if (typeof token === "string" || token === checked.current.token || owner === undefined) return undefined;
    const check = async (): Promise<void> => {
      Object.assign(checked.current, { token, at: Date.now() });
      const isOther = otherOwner(owner, readToken(await token()).owner);
      if (isOther && checked.current.client === client && checked.current.token === token) onFound();
    };
    const waitMs = Math.max(checked.current.at + USER_CHECK_INTERVAL_MS - Date.now(), 0);
    // After a failure, the next rendering tries again.
    const timer = setTimeout(() => void check().catch(() => (checked.current.token = undefined)), waitMs);
    return () => clearTimeout(timer);
  });
}

/** Like `ChatProvider`, for a client that the app creates and closes itself. */
export function ClientProvider({
  client,
  children,
}: {
  client: ChatClient | undefined;
  children?: ReactNode;
}): ReactElement {
  return createElement(ChatContext.Provider, { value: useClientState(client) }, children);
}

/** `error` says why there is no client. */
function useClientState(client: ChatClient | undefined, error?: ChatError, restart?: () => void): ChatState {
  const [changes, render] = useReducer((count: number) => count + 1, 0);
  useEffect(() => {
    render();
    return client?.on("status", () => render());
  }, [client]);
  const status = client?.status ?? (error ? "closed" : "connecting");
  const retry = client?.error?.code === ErrorCode.BANNED ? restart : undefined;
  return useMemo(
    () => ({ client, status, me: client?.me, error: client?.error ?? error, retry }),
    [client, error, changes],
  );
}

/** The client and the state of its connection. */
export function useChat(): ChatState {
  return useContext(ChatContext) ?? refuse(ErrorCode.INVALID_ARGUMENT, "the chat hooks need a ChatProvider above them");
}

export interface ConversationsState {
  readonly items: readonly Conversation[];
  readonly loaded: boolean;
  readonly error: ChatError | undefined;
  readonly hasMore: boolean;
  readonly loadMore: () => void;
}

/** The user's conversations, pinned ones first and then the most recent. */
export function useConversations(): ConversationsState {
  const list = useClientView((client) => client.conversations());
  const { items = [], loaded = false, error, hasMore = false } = list ?? {};
  return { items, loaded, error, hasMore, loadMore: () => void list?.loadMore() };
}

/** A function that gives a user's display name, or else `name`. */
export function useNames(): (user: Id, name?: string) => string {
  return useClientView((client) => client.people())?.nameOf ?? ((_, name = "") => name);
}

export interface ConversationState {
  /** The messages and notices, oldest first, with the user's unsent changes applied. */
  readonly entries: readonly Preview[];
  /** The refused and the unsent messages. */
  readonly pending: readonly PendingMessage[];
  /** The messages that a backend is still writing. */
  readonly streams?: readonly StreamedMessage[];
  readonly loaded: boolean;
  readonly error: ChatError | undefined;
  readonly hasOlder: boolean;
  /** Whether the app's backend has deleted the group since it was opened. */
  readonly isDeleted?: boolean;
  readonly loadOlder: () => void;
  /** The users who are typing. */
  readonly typists: readonly bigint[];
  /** The text in the composer, which survives a restart. */
  readonly draft: string;
  /** Also tells the others that the user is typing. */
  readonly setDraft: (text: string) => void;
  /** Sends the draft. A refused message appears in `pending` with its `error`. */
  readonly send: (options?: DraftOptions) => void;
  readonly retry: (message: PendingMessage) => void;
  readonly dismiss: (message: PendingMessage) => void;
}

/**
 * One conversation. It is marked as read while the page is visible, unless `markSeen` is false. With `threads`, the
 * result has the summaries of the loaded threads by the ids of their roots.
 */
export function useConversation(
  target: Target,
  { markSeen = true, threads = false } = {},
): ConversationState & { readonly threads?: ReadonlyMap<bigint, ThreadSummary> } {
  const timeline = useClientView((client) => client.timeline(target), target);
  const summaries = useClientView(
    (client) => (threads && timeline ? client.threads(timeline) : undefined),
    timeline,
    threads,
  );
  const state = useTimeline(timeline, target, markSeen ? (client, entry) => client.markSeen(entry) : undefined);
  return { ...state, threads: summaries?.items };
}

/** The replies to a message, with a draft and a read mark of their own. `root` is null if the user cannot read it. */
export function useThread(
  root: { readonly conversation: Id; readonly id: Id },
  { markSeen = true } = {},
): ConversationState & { readonly root: Message | null | undefined } {
  const target = { conversation: toId(root.conversation), thread: toId(root.id) };
  const thread = useClientView((client) => client.thread(root), target.conversation, target.thread);
  // After a failure, the next connection tries again.
  const mark = (client: ChatClient, reply: Entry): void => void client.markThreadSeen(reply).catch(() => undefined);
  return { ...useTimeline(thread, target, markSeen ? mark : undefined), root: thread?.root };
}

interface Loading {
  readonly loaded: boolean;
  readonly error: ChatError | undefined;
}

/** The pinned messages of a conversation, the newest first. */
export function usePins(conversation: Id): Loading & { readonly items: readonly Pin[] } {
  const {
    items = [],
    loaded = false,
    error,
  } = useClientView((client) => client.pins(conversation), conversation) ?? {};
  return { items, loaded, error };
}

/** The unread messages of all conversations that are neither muted nor archived, and how many of those have any. */
export function useUnread(): Loading & { readonly messages: number; readonly conversations: number } {
  const { messages = 0, conversations = 0, loaded = false, error } = useClientView((client) => client.unread()) ?? {};
  return { messages, conversations, loaded, error };
}

/** The threads of all conversations in which the user takes part and has unread replies. */
export function useUnreadThreads(): Omit<ConversationsState, "items"> & { readonly items: readonly UnreadThread[] } {
  const threads = useClientView((client) => client.unreadThreads());
  const { items = [], loaded = false, error, hasMore = false } = threads ?? {};
  return { items, loaded, error, hasMore, loadMore: () => void threads?.loadMore() };
}

export interface SearchState {
  /** The results, newest first. They follow edits and deletions. */
  readonly messages: readonly Message[];
  readonly isSearching: boolean;
  /** From 0 to 1. */
  readonly progress: number;
  /** The encrypted conversations, whose results cover only the messages that this device has. */
  readonly deviceOnly: readonly bigint[];
  readonly error: ChatError | undefined;
  readonly hasMore: boolean;
  readonly loadMore: () => void;
}

/** Searches messages after a pause in typing. A blank query without a sender or `attachments` searches nothing. */
export function useSearch(query: string, options: Omit<SearchOptions, "signal"> = {}): SearchState {
  const [words, { conversation, sender, attachments, local }] = [query.trim(), options];
  const isWanted = Boolean(words || sender || attachments);
  const open = (client: ChatClient): SearchResults | undefined =>
    isWanted ? new SearchResults(client, words, options) : undefined;
  const results = useClientView(open, words, conversation, sender, attachments, local);
  const { messages = [], isSearching = isWanted, error, hasMore = false, step } = results ?? {};
  const { progress = 0, deviceOnly = [] } = step ?? {};
  return { messages, isSearching, progress, deviceOnly, error, hasMore, loadMore: () => results?.loadMore() };
}

function useTimeline(
  timeline: Timeline | undefined,
  target: DraftTarget,
  markSeen: ((client: ChatClient, entry: Entry) => void) | undefined,
): ConversationState {
  const { client, status } = useChat();
  // React moves the caret unless an input's value changes during its event, and a view reports changes later.
  const [, render] = useReducer((renders: number) => renders + 1, 0);
  const { preview: entries = [], pending = [], loaded = false, error, hasOlder = false, conversation } = timeline ?? {};

  const incoming = entries.filter((it) => it.kind === "message" && !it.mine).at(-1);
  useEffect(() => {
    if (!markSeen || !incoming || !client) return undefined;
    const page = typeof document === "undefined" ? undefined : document;
    const mark = (): void => void (page?.hidden || markSeen(client, incoming));
    mark();
    page?.addEventListener("visibilitychange", mark);
    return () => page?.removeEventListener("visibilitychange", mark);
  }, [client, !markSeen, incoming?.id, status === "online"]);

  const setDraft = (text: string): void => {
    client?.setDraft(target, { text });
    if (conversation !== undefined) client?.typing(conversation, text !== "");
    render();
  };
  // The view shows a refusal, and a draft that could not be queued returns to the composer.
  const ignore = (): void => undefined;
  return {
    ...{ entries, pending, loaded, error, hasOlder, setDraft },
    streams: timeline?.streams ?? [],
    isDeleted: timeline?.isDeleted ?? false,
    loadOlder: () => void timeline?.loadOlder(),
    typists: conversation === undefined ? [] : (client?.typists(conversation) ?? []),
    draft: client?.draft(target).text ?? "",
    send: (options) => void client?.sendDraft(target, options).catch(ignore),
    retry: (message) => void client?.retry(message).catch(ignore),
    dismiss: (message) => client?.dismiss(message),
  };
}

function useClientView<Opened extends View>(
  open: (client: ChatClient) => Opened | undefined,
  ...inputs: unknown[]
): Opened | undefined {
  const { client } = useChat();
  return useView(() => client && open(client), [client, ...inputs]);
}
