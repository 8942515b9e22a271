/** The bar of pinned messages. It shows the newest, and can be unfolded to show all. */

import { useState, type ReactElement } from "react";
import type { PinList } from "../../index.js";
import { useModel } from "../model.js";
import { useTexts } from "../texts.js";
import { Landmark } from "../widgets/host.js";
import { Icon } from "../widgets/icon.js";
import { previewText } from "../widgets/rich-text.js";

export function PinBar({ pins }: { pins: PinList }): ReactElement | null {
  const t = useTexts();
  const model = useModel();
  const [isUnfolded, setIsUnfolded] = useState(false);
  const messages = pins.items.flatMap(({ message, pinnedBy }) =>
    model.account.hides(message) || model.account.blocked.has(pinnedBy) ? [] : [message],
  );
  if (messages.length === 0) return null;
  return (
    <Landmark className="pins" aria-label={t("pins.label")}>
      <ul>
        {messages.slice(0, isUnfolded ? undefined : 1).map((message) => (
          <li key={message.id}>
            <button
              className="pin"
              title={t("message.goTo")}
              onClick={() => (setIsUnfolded(false), model.jumpTo(message))}
            >
              <Icon name="pin" />
              <span>
                <strong>
                  <bdi>{model.nameOf(message.sender, message.senderName)}</bdi>
                </strong>{" "}
                <bdi>{previewText(model, message)}</bdi>
              </span>
            </button>
          </li>
        ))}
      </ul>
      {messages.length > 1 && (
        <button className="unfold" aria-expanded={isUnfolded} onClick={() => setIsUnfolded(!isUnfolded)}>
          {t("pins.count", { count: messages.length })}
        </button>
      )}
    </Landmark>
  );
}
