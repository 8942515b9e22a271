/** What the page knows beyond the SDK's views: profiles, presence, typing, blocked users, drafts and the last error. */

import { createContext } from "preact";
import { useContext } from "preact/hooks";
import { ErrorCode, type ChatClient, type ConversationList } from "../sdk/index.js";
import type { Conversation, Presence, Profile, Target } from "../sdk/index.js";
import { sentence } from "./format.js";
import { Uploads } from "./uploads.js";

/** A typing indicator ends by itself, because the signal that it has stopped may be lost. */
const TYPING_SHOWN_MS = 6_000;
const ALERT_SHOWN_MS = 8_000;
/** The page follows the presence of the peers of this many recent conversations. */
const WATCHED_PEERS = 200;
const RANKING_KEY = "chatd-ranked";

export class Model {
  readonly list: ConversationList;
  readonly uploads: Uploads;
  readonly presence = new Map<bigint, Presence>();
  readonly drafts = new Map<Target, string>();
  /** The names of blocked users. */
  blocked = new Map<bigint, string>();
  alert: string | undefined;
  wantsRanking = localStorage.getItem(RANKING_KEY) === "true";
  onChange = (): void => undefined;
  /** A profile is undefined while it is being fetched, or if the user has none. */
  readonly #profiles = new Map<bigint, Profile | undefined>();
  readonly #wantedProfiles = new Set<bigint>();
  readonly #typing = new Map<bigint, Map<bigint, ReturnType<typeof setTimeout>>>();
  /** Peers from whom a message has arrived, which makes their presence visible. */
  readonly #heardFrom = new Set<bigint>();
  #watched = "";
  #alertTimer: ReturnType<typeof setTimeout> | undefined;

  constructor(readonly client: ChatClient) {
    this.list = client.conversations({ ranked: this.wantsRanking });
    this.uploads = new Uploads(client, () => this.onChange());
    this.list.on("change", () => {
      this.#watchPeers();
      this.onChange();
    });
    client.on("status", ({ status }) => {
      if (status === "online") this.#connected();
      else this.presence.clear();
      this.onChange();
    });
    client.on("presence", (presence) => {
      this.presence.set(presence.user, presence);
      this.onChange();
    });
    client.on("typing", ({ conversation, user, on }) => this.#setTyping(conversation, user, on));
    client.on("message", ({ conversation, sender }) => {
      this.#setTyping(conversation, sender, false);
      if (conversation !== sender || this.#heardFrom.has(sender)) return;
      this.#heardFrom.add(sender);
      client.watchPresence([]);
      this.#watched = "";
      this.#watchPeers();
    });
    for (const name of ["queued", "sent", "failed"] as const) client.on(name, () => this.onChange());
    client.on("error", (error) => this.report(error));
  }

  has(capability: "edits" | "accounts" | "channels" | "media" | "e2ee" | "ranking"): boolean {
    return this.client.me?.capabilities.includes(capability) ?? false;
  }

  find(target: Target | undefined): Conversation | undefined {
    return this.list.items.find((it) => it.id === target || (it.kind === "direct" && it.name === target));
  }

  /** The cached profile. A missing one is fetched, together with all others that this rendering asks for. */
  profile(id: bigint): Profile | undefined {
    if (!this.#profiles.has(id)) this.refreshProfile(id);
    return this.#profiles.get(id);
  }

  /** The server does not announce changes of profiles, so the page asks again when a conversation is opened. */
  refreshProfile(id: bigint): void {
    if (!this.has("accounts") || id === 0n) return;
    this.#profiles.set(id, this.#profiles.get(id));
    if (this.#wantedProfiles.size === 0) queueMicrotask(() => void this.#fetchProfiles());
    this.#wantedProfiles.add(id);
  }

  readonly nameOf = (id: bigint, name: string): string => {
    const profile = this.profile(id);
    return profile?.displayName || name || (profile?.name ?? "");
  };

  typists(conversation: bigint): bigint[] {
    return [...(this.#typing.get(conversation)?.keys() ?? [])].filter((user) => !this.blocked.has(user));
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

  report(error: unknown): void {
    if ((error as { code?: number }).code === ErrorCode.CLOSED) return;
    this.#showAlert(sentence(error));
    this.#alertTimer = setTimeout(() => this.#showAlert(undefined), ALERT_SHOWN_MS);
  }

  #showAlert(text: string | undefined): void {
    clearTimeout(this.#alertTimer);
    this.alert = text;
    this.onChange();
  }

  #connected(): void {
    for (const id of this.#profiles.keys()) this.refreshProfile(id);
    // The next connection tries again.
    if (this.has("edits")) this.#loadBlocked().catch(() => undefined);
  }

  async #loadBlocked(): Promise<void> {
    this.blocked = new Map((await this.client.blocked()).map(({ id, name }) => [id, name]));
    this.onChange();
  }

  async #fetchProfiles(): Promise<void> {
    const ids = [...this.#wantedProfiles];
    this.#wantedProfiles.clear();
    // Login names stand in until the next connection tries again.
    for (const profile of await this.client.profiles(ids).catch(() => [])) this.#profiles.set(profile.id, profile);
    this.onChange();
  }

  #watchPeers(): void {
    const direct = this.list.items.filter(({ kind }) => kind === "direct");
    const peers = direct.slice(0, WATCHED_PEERS).map(({ id }) => id);
    if (peers.sort().join() === this.#watched) return;
    this.#watched = peers.join();
    this.client.watchPresence(peers);
  }

  #setTyping(conversation: bigint, user: bigint, on: boolean): void {
    const users = this.#typing.get(conversation) ?? new Map<bigint, ReturnType<typeof setTimeout>>();
    clearTimeout(users.get(user));
    if (on)
      users.set(
        user,
        setTimeout(() => this.#setTyping(conversation, user, false), TYPING_SHOWN_MS),
      );
    else if (!users.delete(user)) return;
    this.#typing.set(conversation, users);
    this.onChange();
  }
}

export const ModelContext = createContext<{ readonly model: Model } | undefined>(undefined);

/** The model. The component renders again whenever it changes. */
export function useModel(): Model {
  const context = useContext(ModelContext);
  if (!context) throw new Error("the component is outside the signed-in page");
  return context.model;
}
