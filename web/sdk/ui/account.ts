/** What all components of one client share beyond its views: presence, blocked users, permissions and chosen files. */

import { Pace } from "../backoff.js";
import { ConversationDirectory } from "../directory.js";
import type { RecoveryStatus } from "../cipher/calls.js";
import { encryptedPeer, recoveryStatus } from "../e2ee/api.js";
import { Emitter } from "../emitter.js";
import { isGroup, type ChatClient, type ChatError, type ConversationList, type People } from "../index.js";
import type { Conversation, Member, Message, Presence, Target } from "../index.js";
import { APP_DEFAULTS } from "../permissions.js";
import { Uploads } from "./uploads.js";

/** Words such as "Today" are brought up to date this often, and when the tab is shown again. */
const CLOCK_MS = 20_000;
/** A phone may have suspended a page that was hidden for this long. */
const SUSPENDED_MS = 10_000;
/** The server announces no change of a display name, so a search reads the names again if they are this old. */
const DIRECTORY_AGE_MS = 600_000;
/** A busy channel is rendered this often, which is faster than anybody reads it. */
const RENDER_INTERVAL_MS = 333;
const STORED_NAMES = 2_000;
/** The page follows the presence of the peers of this many recent conversations. */
const WATCHED_PEERS = 200;
/** Display names, blocked users and the peers of encrypted conversations, for an offline start. Signing out erases the storage. */
const PEOPLE_KEY = "view-page-people";
/** The author of the changes that an app's backend makes. */
export const SERVER = "@server";
const RANKING_KEY = "chatd-ranked";

export type User = Pick<Member, "id" | "name">;

export type Capability =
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
  | "mentions"
  | "lookups"
  | "extras";

interface StoredPeople {
  readonly blocked: [user: string, name: string][];
  readonly peers: [group: string, user: string, name: string][];
  readonly names?: [user: string, displayName: string][];
}

/** A browser that blocks storage, and a sandboxed frame, have none. */
function preferences(): Storage | undefined {
  try {
    return localStorage;
  } catch {
    return undefined;
  }
}

const accounts = new WeakMap<ChatClient, Account>();

export class Account extends Emitter<{ change: undefined; draft: undefined }> {
  readonly list: ConversationList;
  readonly people: People;
  readonly uploads: Uploads;
  readonly presence = new Map<bigint, Presence>();
  /** The names of blocked users. */
  blocked = new Map<bigint, string>();
  /** What the app lets its users do. */
  allowed = APP_DEFAULTS;
  /** It is undefined until a part has asked for it. */
  recovery: RecoveryStatus | undefined;
  /** Whether the user has dismissed the offer of a recovery key, which returns at the next start. */
  hasPostponedRecovery = false;
  wantsRanking = preferences()?.getItem(RANKING_KEY) === "true";
  /** The display names of the last run, which stand in until the profiles have arrived. */
  storedNames = new Map<bigint, string>();
  /** It rises with each change other than one of the list or the queue. */
  revision = 0;
  /** The other user of each encrypted direct conversation. */
  readonly #peers = new Map<bigint, User | undefined>();
  /** The encrypted conversations whose members have been asked for since the last connection or change. */
  readonly #checked = new Set<bigint>();
  /** Peers from whom a message has arrived, which makes their presence visible. */
  readonly #heardFrom = new Set<bigint>();
  #watched = "";
  #recoveryReads = 0;
  readonly #pace = new Pace(RENDER_INTERVAL_MS);
  #isRenderDue = false;
  #hasNewNames = false;
  /** The conversations that a component shows, each with whether it needs the members' receipts. */
  readonly #open = new Set<{ id: bigint; hasReceipts: boolean }>();
  #directory: { view: ConversationDirectory; openedAt: number } | undefined;

  /** The account of a client, which lasts until that is closed. */
  static of(client: ChatClient): Account {
    const account = accounts.get(client) ?? new Account(client);
    accounts.set(client, account);
    return account;
  }

  private constructor(readonly client: ChatClient) {
    super();
    this.list = client.conversations({ ranked: this.wantsRanking });
    this.people = client.people();
    this.people.on("change", () => {
      this.#hasNewNames = true;
      this.revision++;
      this.renderSoon();
    });
    this.uploads = new Uploads(client, () => this.onChange());
    this.list.on("change", () => {
      this.#watchPeers();
      this.renderSoon();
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
    if (client.settings.cache) this.#restorePeople().catch(() => undefined);
    if (client.status === "online") this.#connected();
    client.on("change", () => this.emit(client.isChangingDraft ? "draft" : "change", undefined));
    this.#followTime();
  }

  has(capability: Capability): boolean {
    if (capability === "e2ee" && !this.client.settings.encryption) return false;
    return this.client.me?.capabilities.includes(capability) ?? false;
  }

  get mayUpload(): boolean {
    return this.has("media") && this.allowed.upload;
  }

  /** The server announces no change of the app's permissions, so they are read again where they matter. */
  readPermissions(): void {
    const set = (allowed: Account["allowed"]): void => {
      this.allowed = allowed;
      this.onChange();
    };
    // The next connection tries again.
    if (this.client.status === "online") this.client.permissions().then(set, () => undefined);
  }

  readRecovery(): void {
    const read = ++this.#recoveryReads;
    const set = (status: RecoveryStatus): void => {
      if (read !== this.#recoveryReads) return;
      this.recovery = status;
      this.onChange();
    };
    // The next connection tries again.
    if (this.client.status === "online" && this.has("e2ee")) recoveryStatus(this.client).then(set, () => undefined);
  }

  /** Renders all components again. */
  onChange(): void {
    this.revision++;
    this.emit("change", undefined);
  }

  /** Like `onChange`, for a view that a busy channel changes many times a second. */
  renderSoon(): void {
    if (this.#isRenderDue) return;
    this.#isRenderDue = true;
    const render = (): void => {
      if (this.#hasNewNames) this.#savePeople();
      this.#isRenderDue = this.#hasNewNames = false;
      this.emit("change", undefined);
    };
    const delayMs = this.#pace.delayMs();
    if (delayMs > 0) setTimeout(render, delayMs);
    else queueMicrotask(render);
  }

  /** Any conversation of the user. One that the list lacks is fetched. */
  find(target: Target | undefined): Conversation | undefined {
    const id = target === undefined ? undefined : this.client.idOf(target);
    return (id !== undefined && this.list.get(id)) || undefined;
  }

  /** All conversations by their names. The first call begins to read them. */
  directory(): ConversationDirectory {
    const { view: old, openedAt = 0 } = this.#directory ?? {};
    if (old && (Date.now() - openedAt < DIRECTORY_AGE_MS || !old.loaded || this.client.status !== "online")) return old;
    old?.close();
    const view = new ConversationDirectory(this.client, this.list);
    view.on("change", () => this.onChange());
    this.#directory = { view, openedAt: Date.now() };
    return view;
  }

  /** Follows the presence and the receipts of a conversation, until the returned function is called. */
  watch(id: bigint, hasReceipts: boolean): () => void {
    const entry = { id, hasReceipts };
    const update = (except?: bigint): void => {
      this.client.watchReceipts([...this.#open].flatMap((it) => (it.hasReceipts && it.id !== except ? it.id : [])));
      this.#watchPeers();
    };
    // The current marks come only when a group is newly followed.
    if (hasReceipts) update(id);
    this.#open.add(entry);
    update();
    return () => (this.#open.delete(entry), update());
  }

  /** The other user of a direct conversation, whether or not it is encrypted. */
  peerOf(conversation: Conversation): User | undefined {
    if (conversation.kind === "direct") return conversation;
    if (conversation.encrypted && !this.#checked.has(conversation.id)) this.#checkPeer(conversation);
    return this.#peers.get(conversation.id);
  }

  /** Whether `peerOf` has its answer for an encrypted conversation. */
  knowsPeer({ id }: Conversation): boolean {
    return this.#peers.has(id);
  }

  /** Each of these users once, except this user and the blocked and erased ones. */
  distinct<Item extends User>(users: readonly Item[]): Item[] {
    const others = users.filter(
      ({ id, name }) => name && name !== SERVER && id !== this.client.me?.id && !this.blocked.has(id),
    );
    return [...new Map(others.map((it) => [it.id, it])).values()];
  }

  /** Whether a message is hidden, because a blocked user has written it outside a conversation of two. */
  hides({ conversation: id, sender, blocked }: Message): boolean {
    if (blocked) return true;
    if (!this.blocked.has(sender) || !isGroup(id)) return false;
    const conversation = this.find(id);
    return !conversation || !this.peerOf(conversation);
  }

  typists(conversation: bigint): bigint[] {
    return this.client.typists(conversation).filter((user) => !this.blocked.has(user));
  }

  async setRanking(isWanted: boolean): Promise<void> {
    preferences()?.setItem(RANKING_KEY, String(isWanted));
    await this.list.setRanked((this.wantsRanking = isWanted));
  }

  async setBlocked(user: bigint, isBlocked: boolean): Promise<void> {
    await (isBlocked ? this.client.block(user) : this.client.unblock(user));
    await this.#loadBlocked();
  }

  #followTime(): void {
    if (this.client.status === "closed") return;
    const timer = setInterval(() => this.onChange(), CLOCK_MS);
    let hiddenAt = Date.now();
    const onVisibility = (): void => {
      if (document.hidden) hiddenAt = Date.now();
      else if (Date.now() - hiddenAt > SUSPENDED_MS) this.client.reconnect();
      this.onChange();
    };
    document.addEventListener("visibilitychange", onVisibility);
    this.client.on("status", ({ status }) => {
      if (status !== "closed") return;
      clearInterval(timer);
      document.removeEventListener("visibilitychange", onVisibility);
    });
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
    for (const { id, displayName } of this.people.known) {
      this.storedNames.delete(id);
      if (displayName) this.storedNames.set(id, displayName);
    }
    const people: StoredPeople = {
      names: [...this.storedNames].slice(-STORED_NAMES).map(([id, name]) => [String(id), name]),
      blocked: [...this.blocked].map(([id, name]) => [String(id), name]),
      peers: [...this.#peers].flatMap(([group, it]) => (it ? [[String(group), String(it.id), it.name]] : [])),
    };
    if (this.client.status === "online" && this.client.settings.cache)
      this.client.settings.storage.put(PEOPLE_KEY, JSON.stringify(people)).catch(() => undefined);
  }

  async #restorePeople(): Promise<void> {
    const {
      blocked,
      peers,
      names = [],
    } = JSON.parse((await this.client.settings.storage.get?.(PEOPLE_KEY)) ?? "") as StoredPeople;
    if (this.client.status === "online") return;
    this.storedNames = new Map(names.map(([id, name]) => [BigInt(id), name]));
    this.blocked = new Map(blocked.map(([id, name]) => [BigInt(id), name]));
    for (const [group, id, name] of peers) this.#peers.set(BigInt(group), { id: BigInt(id), name });
    this.onChange();
  }

  #checkPeer(conversation: Conversation): void {
    const set = (peer: User | undefined): void => {
      if (this.#peers.has(conversation.id) && this.#peers.get(conversation.id)?.id === peer?.id) return;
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
    const open = [...this.#open].map(({ id }) => id);
    const shown = this.list.items.filter(({ id }, at) => at < WATCHED_PEERS || open.includes(id));
    const peers = shown.flatMap((it) => this.peerOf(it)?.id ?? []);
    if (peers.sort().join() === this.#watched) return;
    this.#watched = peers.join();
    this.client.watchPresence(peers);
  }
}
