/** What the page knows beyond the SDK's views: presence, blocked users, chosen files, the open question and the last error. */

import { createContext } from "preact";
import { useContext } from "preact/hooks";
import { encryptedPeer } from "../sdk/e2ee/api.js";
import { wasNotQueued } from "../sdk/errors.js";
import {
  ErrorCode,
  isGroup,
  type ChatClient,
  type ChatError,
  type ConversationList,
  type People,
} from "../sdk/index.js";
import type { ChatStorage, Conversation, Member, Message, Presence, Target } from "../sdk/index.js";
import { APP_DEFAULTS } from "../sdk/permissions.js";
import type { Question } from "./dialogs/confirm.js";
import { count, names } from "./format.js";
import { explain } from "./problems.js";
import { Uploads } from "./uploads.js";

const ALERT_SHOWN_MS = 8_000;
/** The page follows the presence of the peers of this many recent conversations. */
const WATCHED_PEERS = 200;
/** The blocked users and the peers of encrypted conversations, for an offline start. Signing out erases the storage. */
const PEOPLE_KEY = "view-page-people";
const RANKING_KEY = "chatd-ranked";

export type User = Pick<Member, "id" | "name">;

type Capability =
  | "edits"
  | "accounts"
  | "channels"
  | "media"
  | "e2ee"
  | "ranking"
  | "permissions"
  | "moderation"
  | "search"
  | "threads"
  | "pins"
  | "mentions";

/** A message to which the logs scroll. Each jump is a new object. */
export type Goal = Pick<Message, "conversation" | "id" | "thread">;

interface StoredPeople {
  readonly blocked: [user: string, name: string][];
  readonly peers: [group: string, user: string, name: string][];
}

export class Model {
  readonly list: ConversationList;
  readonly people: People;
  readonly nameOf: People["nameOf"];
  readonly uploads: Uploads;
  readonly presence = new Map<bigint, Presence>();
  /** The names of blocked users. */
  blocked = new Map<bigint, string>();
  /** What the app lets its users do. */
  allowed = APP_DEFAULTS;
  alert: string | undefined;
  goal: Goal | undefined;
  asking: { readonly question: Question; readonly answer: (isYes: boolean) => void } | undefined;
  wantsRanking = localStorage.getItem(RANKING_KEY) === "true";
  onChange = (): void => undefined;
  /** The other user of each encrypted direct conversation. */
  readonly #peers = new Map<bigint, User | undefined>();
  /** The encrypted conversations whose members have been asked for since the last connection or change. */
  readonly #checked = new Set<bigint>();
  /** Peers from whom a message has arrived, which makes their presence visible. */
  readonly #heardFrom = new Set<bigint>();
  #watched = "";
  #alertTimer: ReturnType<typeof setTimeout> | undefined;

  constructor(
    readonly client: ChatClient,
    private readonly storage: ChatStorage,
  ) {
    this.list = client.conversations({ ranked: this.wantsRanking });
    this.people = client.people();
    this.nameOf = this.people.nameOf;
    this.people.on("change", () => this.onChange());
    this.uploads = new Uploads(client, () => this.onChange());
    this.list.on("change", () => {
      this.#watchPeers();
      this.onChange();
    });
    client.on("status", ({ status }) => {
      if (status === "online") this.#connected();
      else this.presence.clear();
      if (status === "closed") this.uploads.clear();
      this.onChange();
    });
    client.on("presence", (presence) => {
      this.presence.set(presence.user, presence);
      this.onChange();
    });
    client.on("group", ({ conversation }) => this.#checked.delete(conversation));
    client.on("message", ({ conversation, sender }) => {
      if (conversation !== sender || this.#heardFrom.has(sender)) return;
      this.#heardFrom.add(sender);
      client.watchPresence([]);
      this.#watched = "";
      this.#watchPeers();
    });
    this.#restorePeople().catch(() => undefined);
    client.on("change", () => this.onChange());
    client.on("error", (error) => this.report(error));
  }

  has(capability: Capability): boolean {
    return this.client.me?.capabilities.includes(capability) ?? false;
  }

  get mayUpload(): boolean {
    return this.has("media") && this.allowed.upload;
  }

  /** The server announces no change of the app's permissions, so they are read again where they matter. */
  readPermissions(): void {
    const set = (allowed: Model["allowed"]): void => {
      this.allowed = allowed;
      this.onChange();
    };
    // The next connection tries again.
    if (this.client.status === "online") this.client.permissions().then(set, () => undefined);
  }

  find(target: Target | undefined): Conversation | undefined {
    return this.list.items.find((it) => it.id === target || (it.kind === "direct" && it.name === target));
  }

  /** The other user of a direct conversation, whether or not it is encrypted. */
  peerOf(conversation: Conversation): User | undefined {
    if (conversation.kind === "direct") return conversation;
    if (conversation.encrypted && !this.#checked.has(conversation.id)) this.#checkPeer(conversation);
    return this.#peers.get(conversation.id);
  }

  titleOf(conversation: Conversation): string {
    if (conversation.id === this.client.me?.id) return "Notes to self";
    const peer = this.peerOf(conversation);
    // An erasure empties the name of a conversation with that user.
    return (peer ? this.nameOf(peer.id, peer.name) : conversation.name) || "Unnamed conversation";
  }

  /** The peers of the conversations, and then everyone whom the page has shown. */
  knownUsers(): User[] {
    const senders = this.list.items.flatMap(({ last }) => (last ? { id: last.sender, name: last.senderName } : []));
    return this.distinct([...this.list.items.flatMap((it) => this.peerOf(it) ?? []), ...senders, ...this.people.known]);
  }

  /** Each of these users once, except this user and the blocked and erased ones. */
  distinct(users: readonly User[]): User[] {
    const others = users.filter(({ id, name }) => name && id !== this.client.me?.id && !this.blocked.has(id));
    return [...new Map(others.map((it) => [it.id, it])).values()];
  }

  /** The first users who have this text in their name or display name. */
  matching(users: readonly User[], text: string, limit: number): User[] {
    const displayNames = new Map(this.people.known.map(({ id, displayName }) => [id, displayName]));
    const needle = text.toLowerCase();
    return users
      .filter((it) => `${it.name}\n${displayNames.get(it.id) ?? ""}`.toLowerCase().includes(needle))
      .slice(0, limit);
  }

  /** Scrolls to a message once its conversation is open. A reply opens its thread. */
  jumpTo({ conversation, id, thread }: Goal): void {
    this.goal = { conversation, id, thread };
    this.onChange();
  }

  /** Whether a message is hidden, because a blocked user has written it outside a conversation of two. */
  hides({ conversation: id, sender }: Message): boolean {
    if (!this.blocked.has(sender) || !isGroup(id)) return false;
    const conversation = this.find(id);
    return !conversation || !this.peerOf(conversation);
  }

  typists(conversation: bigint): bigint[] {
    return this.client.typists(conversation).filter((user) => !this.blocked.has(user));
  }

  /** Resolves with whether the user has agreed. */
  confirm(question: Question): Promise<boolean> {
    return new Promise((resolve) => {
      const answer = (isYes: boolean): void => {
        this.asking = undefined;
        this.onChange();
        resolve(isYes);
      };
      this.asking = { question, answer };
      this.onChange();
    });
  }

  /** Asks before names that nobody has are added to a group, because whoever takes one later can read it. */
  async confirmNames(all: readonly string[]): Promise<boolean> {
    if (!this.has("accounts")) return true;
    const known = new Set((await this.client.profiles(all)).map(({ name }) => name));
    const unknown = all.filter((name) => !known.has(name));
    if (unknown.length === 0) return true;
    const losses = [`Nobody has signed in as ${names(unknown)} yet. Check the spelling, including capital letters.`];
    return this.confirm({ title: `Add ${count(unknown.length, "unknown name")}?`, losses, action: "Add anyway" });
  }

  async setRanking(isWanted: boolean): Promise<void> {
    localStorage.setItem(RANKING_KEY, String(isWanted));
    await this.list.setRanked((this.wantsRanking = isWanted));
  }

  async setBlocked(user: bigint, isBlocked: boolean): Promise<void> {
    await (isBlocked ? this.client.block(user) : this.client.unblock(user));
    await this.#loadBlocked();
  }

  /** Lets an action run, and shows its error if it fails. */
  attempt(action: Promise<unknown>): void {
    action.catch((error: unknown) => this.report(error));
  }

  /** Like `attempt`, for a message or an edit. The log shows what the server refuses. */
  queue(action: Promise<unknown>): void {
    action.catch((error: unknown) => wasNotQueued(error) && this.report(error));
  }

  report(error: unknown): void {
    if ((error as { code?: number }).code === ErrorCode.CLOSED) return;
    console.warn(error);
    this.showAlert(explain(error));
  }

  showAlert(text: string | undefined): void {
    clearTimeout(this.#alertTimer);
    if (text) this.#alertTimer = setTimeout(() => this.showAlert(undefined), ALERT_SHOWN_MS);
    this.alert = text;
    this.onChange();
  }

  #connected(): void {
    this.#checked.clear();
    this.readPermissions();
    // The next connection tries again.
    if (this.has("edits")) this.#loadBlocked().catch(() => undefined);
  }

  async #loadBlocked(): Promise<void> {
    this.blocked = new Map((await this.client.blocked()).map(({ id, name }) => [id, name]));
    this.#savePeople();
    this.onChange();
  }

  #savePeople(): void {
    const people: StoredPeople = {
      blocked: [...this.blocked].map(([id, name]) => [String(id), name]),
      peers: [...this.#peers].flatMap(([group, it]) => (it ? [[String(group), String(it.id), it.name]] : [])),
    };
    if (this.client.status === "online") this.storage.put(PEOPLE_KEY, JSON.stringify(people)).catch(() => undefined);
  }

  async #restorePeople(): Promise<void> {
    const { blocked, peers } = JSON.parse((await this.storage.get?.(PEOPLE_KEY)) ?? "") as StoredPeople;
    if (this.client.status === "online") return;
    this.blocked = new Map(blocked.map(([id, name]) => [BigInt(id), name]));
    for (const [group, id, name] of peers) this.#peers.set(BigInt(group), { id: BigInt(id), name });
    this.onChange();
  }

  #checkPeer(conversation: Conversation): void {
    const set = (peer: User | undefined): void => {
      if (this.#peers.get(conversation.id)?.id === peer?.id) return;
      this.#peers.set(conversation.id, peer);
      this.#savePeople();
      this.#watchPeers();
      this.onChange();
    };
    this.#checked.add(conversation.id);
    // The next connection tries again.
    encryptedPeer(this.client, conversation).then(set, ({ retryable }: ChatError) => retryable || set(undefined));
  }

  #watchPeers(): void {
    const direct = this.list.items.flatMap((it) => this.peerOf(it) ?? []);
    const peers = direct.slice(0, WATCHED_PEERS).map(({ id }) => id);
    if (peers.sort().join() === this.#watched) return;
    this.#watched = peers.join();
    this.client.watchPresence(peers);
  }
}

export const ModelContext = createContext<{ readonly model: Model } | undefined>(undefined);

/** The model. The component renders again whenever it changes. */
export function useModel(): Model {
  const context = useContext(ModelContext);
  if (!context) throw new Error("the component is outside the signed-in page");
  return context.model;
}
