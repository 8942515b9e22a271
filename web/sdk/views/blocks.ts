/** Withholds from the views what blocked users write in plain groups. The server drops their other messages (R77). */

import { DELETED } from "../convert.js";
import { isGroup } from "../ids.js";
import type { Entry } from "../types.js";

export class Blocks {
  readonly #users: ReadonlySet<string>;

  /** `ids` are separated by commas. */
  constructor(readonly ids = "") {
    this.#users = new Set(ids.split(","));
  }

  hides({ conversation, sender }: Pick<Entry, "conversation" | "sender">): boolean {
    return isGroup(conversation) && this.#users.has(String(sender));
  }

  /** The entry as a view shows it. */
  apply<Shown extends Entry | null | undefined>(entry: Shown): Shown {
    const isWithheld = entry?.kind === "message" && !entry.deleted && !entry.isDecrypted && this.hides(entry);
    return isWithheld ? { ...entry, ...DELETED, deleted: false, blocked: true } : entry;
  }
}
