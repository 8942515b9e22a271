/** Keeps the order of a direct conversation whose items name its user in two ways, by name and by id. */

import { isGroup } from "../ids.js";
import { targetOf, type Queued } from "../storage/records.js";

/** The lowest order of an unsent item for each user. The key `undefined` stands for a user who is not known. */
type Orders = Map<bigint | undefined, number>;

export class Addresses {
  /** The unsent items of each name, and of each user's id. */
  readonly #byName = new Map<string, readonly Queued[]>();
  readonly #byId = new Map<bigint, readonly Queued[]>();
  readonly #ids = new Map<string, bigint>();

  /** Takes the list of unsent items to which an item was added, or from which it was removed. */
  update(item: Queued, items: readonly Queued[]): void {
    const to = targetOf(item);
    if (to === undefined || (typeof to === "bigint" && isGroup(to))) return;
    const lists: Map<string | bigint, readonly Queued[]> = typeof to === "string" ? this.#byName : this.#byId;
    if (items.length > 0) lists.set(to, items);
    else lists.delete(to);
  }

  /** Takes the id of a name from the confirmation of a message. */
  learn(item: Queued, conversation: bigint): void {
    const to = targetOf(item);
    if (typeof to === "string") this.#ids.set(to, conversation);
  }

  /**
   * Returns whether an item has to wait for an earlier one of another address. Until the first message to a name is
   * confirmed, that name can be any user's.
   */
  waiting(): (item: Queued) => boolean {
    if (this.#byName.size === 0 || this.#byId.size === 0) return () => false;
    const byName: Orders = new Map();
    const byId: Orders = new Map();
    const earliest = (orders: Orders, user?: bigint): number => orders.get(user) ?? Infinity;
    const add = (orders: Orders, user: bigint | undefined, [first]: readonly Queued[]): void =>
      void orders.set(user, Math.min(earliest(orders, user), first?.order ?? Infinity));
    for (const [name, items] of this.#byName) add(byName, this.#ids.get(name), items);
    for (const [id, items] of this.#byId) for (const user of [id, undefined]) add(byId, user, items);
    return (item) => {
      const to = targetOf(item) ?? "";
      if (typeof to === "string") return earliest(byId, this.#ids.get(to)) < item.order;
      return !isGroup(to) && Math.min(earliest(byName, to), earliest(byName)) < item.order;
    };
  }
}
