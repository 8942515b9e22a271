/**
 * The entry point `chatd-client/directory`: live views that find conversations and members by display name. The server
 * has no index of names, so they read all of them once.
 */

import type { ChatClient } from "./client.js";
import { encryptedPeer } from "./e2ee/api.js";
import type { ChatError } from "./errors.js";
import { toId } from "./ids.js";
import type { Conversation, Id, Member, Person } from "./types.js";
import type { ConversationList } from "./views/conversation-list.js";
import { RefreshedView } from "./views/refreshed-view.js";
import { fold } from "./search/fold.js";

const PROFILES_AT_ONCE = 100;
/** The server lets no more than 16 reads of a session wait (R48). */
const GROUPS_AT_ONCE = 8;

/** Whether a user name is an id of an identity provider, such as a UUID, which means nothing to people. */
export function isOpaque(name: string): boolean {
  return /[\da-f]{8}(-[\da-f]{4}){3}|(?=[a-z]*\d)[a-z\d]{20}/i.test(name);
}

/** The folded names of the objects that have been searched. */
const folded = new WeakMap<object, string>();

/** Those whose names have every word of the query. Whole names come first, and then those with a word that begins so. */
export function findByName<Item>(
  query: string,
  items: readonly Item[],
  namesOf: (item: Item) => { readonly name: string; readonly displayName?: string },
): Item[] {
  const [typed, whole] = [query.trim(), fold(query)];
  const words = typed.split(/\s+/).map(fold);
  const ranks: Item[][] = [[], [], []];
  for (const item of items) {
    const names = namesOf(item);
    const { name, displayName } = names;
    const text =
      folded.get(names) ?? `\n ${fold(displayName ?? "")}\n ${displayName && isOpaque(name) ? "" : fold(name)}\n`;
    folded.set(names, text);
    if (typed === "" || typed === name || typed === displayName || (whole && text.includes(`\n ${whole}\n`)))
      ranks[0]?.push(item);
    else if (whole && words.every((it) => text.includes(it))) ranks[text.includes(` ${whole}`) ? 1 : 2]?.push(item);
  }
  return ranks.flat();
}

/** These users with their display names. */
async function withDisplayNames<User extends Pick<Member, "id" | "name">>(
  client: ChatClient,
  users: readonly User[],
): Promise<(User & Person)[]> {
  const hasProfiles = (await client.ready()).capabilities.includes("accounts");
  const profiles = hasProfiles ? await client.profiles(users.map(({ id }) => id)) : [];
  const names = new Map(profiles.map(({ id, displayName }) => [id, displayName]));
  return users.map((it) => ({ ...it, displayName: names.get(it.id) ?? "" }));
}

abstract class Directory<Item> extends RefreshedView {
  constructor(protected override readonly client: ChatClient) {
    super(client);
    this.follow("status", ({ status }) => status === "online" && this.error && void this.refresh());
    void this.refresh();
  }

  /** The best matches first, among those that have been read. An empty query matches all. */
  abstract matching(query: string): Item[];

  /** Like `matching`, but it waits until all have been read, and rejects if that fails. */
  async find(query: string): Promise<Item[]> {
    await this.refresh();
    if (this.error) throw this.error;
    return this.matching(query);
  }
}

export interface FoundConversation extends Conversation {
  /** The other user of a direct conversation, whether or not it is encrypted. */
  readonly peer: Person | undefined;
}

export class ConversationDirectory extends Directory<FoundConversation> {
  readonly #list: ConversationList;
  readonly #peers = new Map<bigint, Person>();
  readonly #checked = new Set<bigint>();

  /** It loads all pages of `list`, or else of a list of its own. */
  constructor(client: ChatClient, list?: ConversationList) {
    super(client);
    this.#list = list ?? client.conversations();
    if (!list) this.onClose(() => this.#list.close());
    this.follow("group", ({ conversation }) => this.#checked.delete(conversation));
    const follow = (): void => {
      if (!this.isReading && !this.error && this.#unnamed().length > 0) void this.refresh();
      this.changed();
    };
    this.onClose(this.#list.on("change", follow));
  }

  /** The encrypted conversation with a user precedes the plain one. */
  matching(query: string): FoundConversation[] {
    const byPeer = new Map<bigint, FoundConversation[]>();
    for (const it of findByName(query, this.#list.items, (it) => this.#peers.get(it.id) ?? it)) {
      const found = { ...it, peer: this.#peers.get(it.id) };
      const key = found.peer?.id ?? it.id;
      byPeer.set(
        key,
        [...(byPeer.get(key) ?? []), found].sort((a, b) => Number(b.encrypted) - Number(a.encrypted)),
      );
    }
    return [...byPeer.values()].flat();
  }

  protected async read(): Promise<void> {
    const list = this.#list;
    while (!this.isClosed) {
      const some = this.#unnamed().slice(0, PROFILES_AT_ONCE);
      if (some.length > 0) await this.#name(some);
      else if (list.loaded && !list.isCached && !list.hasMore && !list.error) return;
      else await list.loadMore().then(() => list.error && Promise.reject(list.error));
    }
  }

  #unnamed(): Conversation[] {
    return this.#list.items.filter((it) => (it.kind === "direct" || it.encrypted) && !this.#checked.has(it.id));
  }

  async #name(conversations: readonly Conversation[]): Promise<void> {
    const peers = conversations.filter((it) => !it.encrypted).map(({ id, name }) => ({ id, name, conversation: id }));
    const check = async (it: Conversation): Promise<void> => {
      const peer = await encryptedPeer(this.client, it).catch((error: ChatError) => {
        if (error.retryable) throw error;
      });
      if (peer) peers.push({ id: peer.id, name: peer.name, conversation: it.id });
    };
    for (const groups = conversations.filter((it) => it.encrypted); groups.length > 0;)
      await Promise.all(groups.splice(0, GROUPS_AT_ONCE).map(check));
    const named = await withDisplayNames(this.client, peers);
    for (const { id } of conversations) {
      this.#checked.add(id);
      this.#peers.delete(id);
    }
    for (const { conversation, ...peer } of named) this.#peers.set(conversation, peer);
    this.changed();
  }
}

export class MemberDirectory extends Directory<Member & Person> {
  readonly #group: bigint;
  readonly #members = new Map<bigint, Member & Person>();
  /** The changes that wait for the last page, because an earlier page may lack them. */
  readonly #changes: { members: readonly Member[]; areGone: boolean }[] = [];
  /** It is unset after the last page. */
  #cursor: Uint8Array | undefined = new Uint8Array();
  #hasGap = false;

  constructor(client: ChatClient, group: Id) {
    const id = toId(group);
    super(client);
    this.#group = id;
    this.follow("gap", () => {
      this.#hasGap = true;
      void this.refresh();
    });
    this.follow("group", ({ conversation, change, members }) => {
      if (conversation !== id || members.length === 0) return;
      this.#changes.push({ members, areGone: change === "left" || change === "removed" });
      void this.refresh();
    });
  }

  matching(query: string): (Member & Person)[] {
    return findByName(query, [...this.#members.values()], (it) => it);
  }

  protected async read(): Promise<void> {
    if (this.#hasGap) {
      [this.#hasGap, this.#cursor, this.loaded] = [false, new Uint8Array(), false];
      this.#members.clear();
    }
    while (this.#cursor && !this.isClosed) {
      const { items, next } = await this.client.members(this.#group, this.#cursor);
      await this.#add(items);
      this.#cursor = next;
    }
    for (let change; (change = this.#changes[0]); this.#changes.shift()) {
      if (change.areGone) for (const { id } of change.members) this.#members.delete(id);
      else await this.#add(change.members);
    }
  }

  async #add(members: readonly Member[]): Promise<void> {
    for (const member of await withDisplayNames(this.client, members)) this.#members.set(member.id, member);
    this.changed();
  }
}
