/** A live view of the pinned messages of a conversation. */

import { toMessage } from "../convert.js";
import type { ChatError } from "../errors.js";
import type { Message, Pin } from "../types.js";
import { RefreshedView } from "./refreshed-view.js";
import type { ViewSource } from "./view.js";

export class PinList extends RefreshedView {
  /** The pins, the newest message first. A reaction alone does not update their messages. */
  items: readonly Pin[] = [];

  /** @internal */
  constructor(
    client: ViewSource,
    readonly conversation: bigint,
  ) {
    super(client);
    const refresh = (): void => void this.refresh();
    for (const name of ["edit", "delete"] as const) {
      this.follow(name, (it) => {
        if (it.conversation === conversation && (this.isReading || this.has(it.messageId))) refresh();
      });
    }
    this.follow("pin", (it) => it.conversation === conversation && refresh());
    this.follow("group", (notice) => {
      const isAboutMe = notice.deleted || notice.members.some(({ id }) => id === client.me?.id);
      if (notice.conversation === conversation && isAboutMe) refresh();
    });
    for (const name of ["gap", "restored", "blocks"] as const) this.follow(name, refresh);
    this.follow("status", ({ status }) => status === "online" && this.error && refresh());
    refresh();
  }

  has(message: bigint): boolean {
    return this.items.some((pin) => pin.message.id === message);
  }

  protected async read(): Promise<void> {
    const { client, conversation } = this;
    const items: Pin[] = [];
    for (let before = 0n, more = true; more;) {
      const page = await client
        .request({ case: "pins", value: { conversation, before } }, "pinsPage")
        .catch((error: ChatError) => {
          // The user has left the group, or it was deleted.
          if (!error.retryable) this.items = [];
          throw error;
        });
      for (const { msgId, event, pinnedBy, pinnedMs } of page.pins) {
        const message = event ? toMessage(event, client.me?.id ?? 0n) : await this.#fromHistory(msgId);
        if (message) items.push({ message: client.blocks.apply(message), pinnedBy, pinnedAt: Number(pinnedMs) });
      }
      ({ next: before, more } = page);
    }
    this.items = items;
  }

  async #fromHistory(id: bigint): Promise<Message | undefined> {
    const { items } = await this.client.history(this.conversation, { before: id + 1n, limit: 1 });
    return items.find((it): it is Message => it.kind === "message" && it.id === id);
  }
}
