/** The signed-in page, which connects the `Chat` component to the URL and the title. */

import { useEffect, type ReactElement } from "react";
import { Chat, type Options } from "../sdk/ui.js";
import { useModel } from "../sdk/ui/model.js";
import { useView } from "../sdk/use-view.js";
import { useTexts } from "../sdk/ui/texts.js";
import { linkTo, useRoute } from "./route.js";
import { PageSettings } from "./settings.js";

export function SignedIn({ isDev, alert, ...options }: Options & { isDev: boolean; alert?: string }): ReactElement {
  const [place, go] = useRoute();
  return (
    <Chat
      {...options}
      {...place}
      onNavigate={go}
      linkTo={linkTo}
      banner={<Status alert={alert} />}
      welcome={isDev && <SecondTab />}
      settings={<PageSettings isDev={isDev} />}
    />
  );
}

/** Keeps the unread count in the title. */
function Status({ alert }: { alert?: string }): null {
  const { client, list, has, nameOf, showAlert } = useModel();
  const asksServer = list.hasMore && has("lookups");
  const total = useView(() => (asksServer ? client.unread() : undefined), [asksServer]);
  const unread = total?.loaded
    ? total.messages
    : list.items.reduce((sum, it) => sum + (it.muted || it.archived ? 0 : it.unread), 0);
  const title = `${unread > 0 ? `(${unread}) ` : ""}${client.me ? `${nameOf(client.me.id, client.me.name)} · ` : ""}chatd`;
  useEffect(() => void (document.title = title), [title]);
  useEffect(() => void (alert && showAlert(alert)), []);
  return null;
}

function SecondTab(): ReactElement | undefined {
  const t = useTexts();
  const { me } = useModel().client;
  const name = me?.name === "bob" ? "alice" : "bob";
  return (
    me && (
      <a href={`?as=${name}${linkTo({ conversation: me.name })}`} target="_blank">
        {t("page.secondTab", { name })}
      </a>
    )
  );
}
