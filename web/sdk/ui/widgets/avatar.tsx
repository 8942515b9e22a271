/** The picture or the initials of a user, group or channel. */

import { useEffect, useState, type ReactElement } from "react";
import { isGroup } from "../../index.js";
import { pictureUrl } from "../../media/picture-url.js";
import { useModel } from "../model.js";
import { Replaceable } from "./host.js";
import { Icon } from "./icon.js";

/** The number of `hue-` classes in the style sheet. */
const HUES = 8n;

export function Avatar({ id = 0n, name, isChannel }: { id?: bigint; name: string; isChannel?: boolean }): ReactElement {
  const model = useModel();
  const [brokenUrl, setBrokenUrl] = useState("");
  useEffect(() => setBrokenUrl(""), [model.client.status]);
  const address = (isGroup(id) ? model.account.find(id) : model.people.profile(id))?.avatarUrl;
  const url = pictureUrl(model.client, address);
  const initials = name.split(/\s+(?:&\s+)?/, 2).map(([first]) => first?.toUpperCase());
  const online = model.account.presence.get(id)?.online ?? false;
  return (
    <span className="portrait" aria-hidden>
      <Replaceable
        render={model.options.renderAvatar}
        value={{ id, name, url, online }}
        subject={`${id} ${name} ${url} ${online}`}
      >
        <span className={`avatar hue-${id % HUES} ${isGroup(id) ? "square" : ""}`}>
          {isChannel ? <Icon name="channel" /> : initials}
          {url && url !== brokenUrl && <img src={url} alt="" loading="lazy" onError={() => setBrokenUrl(url)} />}
          {online && <span className="online" />}
        </span>
      </Replaceable>
    </span>
  );
}
