/** The bar of pinned messages. It shows the newest, and can be unfolded to show all. */

import type { VNode } from "preact";
import { useState } from "preact/hooks";
import type { PinList } from "../../sdk/index.js";
import { count, messageText, plainText } from "../format.js";
import { useModel } from "../model.js";
import { Icon } from "./icon.js";

export function PinBar({ pins }: { pins: PinList }): VNode | null {
  const model = useModel();
  const [isUnfolded, setIsUnfolded] = useState(false);
  const messages = pins.items.flatMap(({ message, pinnedBy }) =>
    model.hides(message) || model.blocked.has(pinnedBy) ? [] : [message],
  );
  if (messages.length === 0) return null;
  return (
    <section class="pins" aria-label="Pinned messages">
      <ul>
        {messages.slice(0, isUnfolded ? undefined : 1).map((message) => (
          <li key={message.id}>
            <button
              class="pin"
              title="Go to this message"
              onClick={() => (setIsUnfolded(false), model.jumpTo(message))}
            >
              <Icon name="pin" />
              <span>
                <strong>
                  <bdi>{model.nameOf(message.sender, message.senderName)}</bdi>
                </strong>{" "}
                <bdi>{plainText(messageText(message))}</bdi>
              </span>
            </button>
          </li>
        ))}
      </ul>
      {messages.length > 1 && (
        <button class="unfold" aria-expanded={isUnfolded} onClick={() => setIsUnfolded(!isUnfolded)}>
          {count(messages.length, "pin")}
        </button>
      )}
    </section>
  );
}
