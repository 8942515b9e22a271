/** The client's methods for groups, channels and their moderation. */

import { Connection } from "./connection.js";
import { fromTarget, ROLES, toGroup, toMember, toSanction } from "./convert.js";
import { ErrorCode, refuse, unsupported } from "./errors.js";
import type { BodyInit } from "./frames.js";
import { toId } from "./ids.js";
import { fromPermissions, GROUP_DEFAULTS } from "./permissions.js";
import type * as T from "./types.js";

/** A frame with more than 8,192 fields would end the session. */
const MAX_LIST_ITEMS = 8_000;

/** What identifies a message. A `Message` and the result of `send` both do. */
export type MessageRef = Pick<T.Message, "conversation" | "id">;
/** The same with ids that may come from the server API. */
export type AnyMessageRef = Record<keyof MessageRef, T.Id>;

export abstract class GroupMethods extends Connection {
  // Groups and channels

  async createGroup(
    name: string,
    members: readonly string[] = [],
    { channel = false, permissions }: { channel?: boolean; permissions?: Partial<T.GroupPermissions> } = {},
  ): Promise<T.Group> {
    // An older server would ignore these options and create a plain group.
    if (channel) await need(this, "channels");
    const value = {
      name,
      members: list(members),
      channel,
      permissions: permissions && (await this.#permissions(permissions)),
    };
    return this.#group({ case: "groupCreate", value: { opId: await newOpId(this), ...value } });
  }

  /** Changes the given permissions of a group. */
  async setPermissions(group: T.Id, permissions: Partial<T.GroupPermissions>): Promise<T.Group> {
    const value = { group: toId(group), permissions: await this.#permissions(permissions) };
    return this.#group({ case: "groupConfigure", value: { opId: this.newId(), ...value } });
  }

  /** Joins an open group, by its id or by the app's own. It changes nothing for a member. */
  async joinGroup(group: T.Id | { readonly externalId: string }): Promise<T.Group> {
    await need(this, "permissions");
    if (typeof group === "object" && (typeof group?.externalId !== "string" || !group.externalId))
      refuse(ErrorCode.INVALID_ARGUMENT, "pass a group's id, or an externalId that is a string and not empty");
    const named = typeof group === "object" ? { externalId: group.externalId } : { group: toId(group) };
    return this.#group({ case: "groupJoin", value: { opId: this.newId(), ...named } });
  }

  async group(group: T.Id): Promise<T.Group> {
    return this.#group({ case: "groupGet", value: { group: toId(group) } });
  }

  async renameGroup(group: T.Id, name: string): Promise<T.Group> {
    return this.#group({ case: "groupUpdate", value: { opId: await newOpId(this), group: toId(group), name } });
  }

  /** Sets a group's picture, or removes it with "". It needs the permission `rename`, and is never encrypted. */
  async setGroupAvatar(group: T.Id, url: string): Promise<T.Group> {
    return this.#group({
      case: "groupUpdate",
      value: { opId: await newOpId(this), group: toId(group), avatarUrl: url },
    });
  }

  async addMembers(group: T.Id, names: readonly string[]): Promise<T.Group> {
    return this.#group({
      case: "groupAdd",
      value: { opId: await newOpId(this), group: toId(group), members: list(names) },
    });
  }

  async removeMembers(group: T.Id, users: readonly T.Id[]): Promise<T.Group> {
    return this.#group({
      case: "groupRemove",
      value: { opId: await newOpId(this), group: toId(group), members: list(users).map(toId) },
    });
  }

  async setRole(group: T.Id, member: T.Id, role: T.Role): Promise<T.Group> {
    const value = {
      opId: await newOpId(this),
      group: toId(group),
      member: toId(member),
      role: Math.max(ROLES.lastIndexOf(role), 0),
    };
    return this.#group({ case: "groupRole", value });
  }

  async leaveGroup(group: T.Id): Promise<void> {
    await this.#group({ case: "groupLeave", value: { opId: await newOpId(this), group: toId(group) } });
  }

  async members(group: T.Id, cursor?: Uint8Array): Promise<T.Page<T.Member, Uint8Array>> {
    const page = await this.request(
      { case: "members", value: { group: toId(group), cursor, limit: 200 } },
      "membersPage",
    );
    return { items: page.members.map(toMember), next: page.more ? page.next : undefined };
  }

  // Moderation

  /** Reports another user's message to the app's backend. That of an encrypted group is disclosed in plaintext. */
  async report(message: AnyMessageRef, reason = ""): Promise<void> {
    await need(this, "moderation");
    const value = { conversation: toId(message.conversation), msgId: toId(message.id), reason };
    await this.request({ case: "report", value }, "done");
  }

  /** Removes a user from a group, and refuses a return. */
  banMember(group: T.Id, user: T.Target, options: T.SanctionOptions = {}): Promise<T.Group> {
    return this.#sanction(group, user, true, options);
  }

  /** Refuses a user's messages, edits, reactions and speech in a group. */
  muteMember(group: T.Id, user: T.Target, options: T.SanctionOptions = {}): Promise<T.Group> {
    return this.#sanction(group, user, false, options);
  }

  /** Lifts a ban. It does not add the user again. */
  unbanMember(group: T.Id, user: T.Target): Promise<T.Group> {
    return this.#sanction(group, user, true);
  }

  unmuteMember(group: T.Id, user: T.Target): Promise<T.Group> {
    return this.#sanction(group, user, false);
  }

  /** One page of a group's bans and mutes. It can be short or empty, so read until it has no `next`. */
  async sanctions(group: T.Id, cursor?: Uint8Array): Promise<T.Page<T.Sanction, Uint8Array>> {
    await need(this, "moderation");
    const value = { group: toId(group), cursor, limit: 200 };
    const page = await this.request({ case: "sanctions", value }, "sanctionsPage");
    return { items: page.sanctions.map(toSanction), next: page.more ? page.next : undefined };
  }

  /** A server without pins still takes a group's whole `permissions`, which include the default of `pin`. */
  async #permissions({ pin, ...others }: Partial<T.GroupPermissions>): Promise<object> {
    await need(this, "permissions");
    if (this.me?.capabilities.includes("pins")) return fromPermissions({ pin, ...others });
    return pin === undefined || pin === GROUP_DEFAULTS.pin ? fromPermissions(others) : unsupported("pins");
  }

  /** Without terms, it lifts the ban or the mute. */
  async #sanction(group: T.Id, user: T.Target, ban: boolean, terms?: T.SanctionOptions): Promise<T.Group> {
    await need(this, "moderation");
    const { reason, durationSeconds } = terms ?? {};
    const value = { group: toId(group), user: fromTarget(user), ban, lift: !terms, reason, durationSeconds };
    return this.#group({ case: "groupSanction", value: { opId: this.newId(), ...value } });
  }

  async #group(body: BodyInit): Promise<T.Group> {
    return toGroup(await this.request(body, "groupState"));
  }
}

/** An id for a request that is not queued, so it can wait until the server's clock is known. */
async function newOpId(client: Connection): Promise<Uint8Array> {
  if (!client.me) await client.ready();
  return client.newId();
}

export async function need(client: Connection, capability: string): Promise<void> {
  if (!(await client.ready()).capabilities.includes(capability)) unsupported(capability);
}

function list<Item>(items: readonly Item[]): Item[] {
  if (typeof items === "string") refuse(ErrorCode.INVALID_ARGUMENT, "members are a list: put the name in brackets");
  if (items.length > MAX_LIST_ITEMS) {
    refuse(ErrorCode.LIMIT_EXCEEDED, `a request names at most ${MAX_LIST_ITEMS} members: add them in several calls`);
  }
  return [...items];
}
