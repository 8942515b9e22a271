/** A live view of the profiles that an application shows. */

import { toId } from "../ids.js";
import type { Id, Profile } from "../types.js";
import { View, type ViewSource } from "./view.js";

export class People extends View {
  /** A profile is undefined while it is being fetched, or if the user has none. */
  readonly #profiles = new Map<bigint, Profile | undefined>();
  /** The users whose profiles this connection has been asked for. */
  readonly #asked = new Set<bigint>();
  readonly #wanted = new Set<bigint>();

  /** @internal */
  constructor(client: ViewSource) {
    super(client);
    this.loaded = true;
    this.follow("status", ({ status }) => {
      if (status !== "online") return;
      // A large account has thousands of profiles, so a known one is fetched again only when it is next used.
      this.#asked.clear();
      for (const [id, profile] of this.#profiles) if (!profile) this.refresh(id);
      this.changed();
    });
  }

  /** The profiles that have been fetched. */
  get known(): Profile[] {
    return [...this.#profiles.values()].flatMap((it) => it ?? []);
  }

  /** A missing profile is fetched, together with all others that are asked for before the next microtask. */
  profile(user: Id): Profile | undefined {
    if (!this.#asked.has(toId(user))) this.refresh(user);
    return this.#profiles.get(toId(user));
  }

  /** The display name, or else the user's name. */
  readonly nameOf = (user: Id, name = ""): string => {
    const profile = this.profile(user);
    return profile?.displayName || name || (profile?.name ?? "");
  };

  /** Fetches a profile again, because the server does not announce changes. */
  refresh(user: Id): void {
    const id = toId(user);
    if (id === 0n) return;
    this.#profiles.set(id, this.#profiles.get(id));
    this.#asked.add(id);
    if (this.client.status !== "online" || !this.client.me?.capabilities.includes("accounts")) return;
    if (this.#wanted.size === 0) queueMicrotask(() => void this.#fetch());
    this.#wanted.add(id);
  }

  async #fetch(): Promise<void> {
    const ids = [...this.#wanted];
    this.#wanted.clear();
    // The next connection tries again.
    for (const profile of await this.client.profiles(ids).catch(() => [])) this.#profiles.set(profile.id, profile);
    this.changed();
  }
}
