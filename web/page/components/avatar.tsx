/** The picture or the initials of a user, group or channel. */

import type { VNode } from "preact";
import { useState } from "preact/hooks";
import { isGroup } from "../../sdk/index.js";
import { mediaUrl } from "../../sdk/media/address.js";
import { useModel } from "../model.js";
import { Icon } from "./icon.js";

/** The number of `hue-` classes in the style sheet. */
const HUES = 8n;

export function Avatar({ id = 0n, name, isChannel }: { id?: bigint; name: string; isChannel?: boolean }): VNode {
  const model = useModel();
  const [brokenUrl, setBrokenUrl] = useState("");
  const address = isGroup(id) ? "" : (model.people.profile(id)?.avatarUrl ?? "");
  const url = mediaUrl(model.client, address) ?? (address.startsWith("https://") ? address : "");
  const initials = name.split(/\s+(?:&\s+)?/, 2).map(([first]) => first?.toUpperCase());
  return (
    <span class={`avatar hue-${id % HUES} ${isGroup(id) ? "square" : ""}`} aria-hidden>
      {isChannel ? <Icon name="channel" /> : initials}
      {url && url !== brokenUrl && <img src={url} alt="" loading="lazy" onError={() => setBrokenUrl(url)} />}
      {model.presence.get(id)?.online && <span class="online" />}
    </span>
  );
}
