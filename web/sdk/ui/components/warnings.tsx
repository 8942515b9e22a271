/** The warnings above the composer, which say who could read a message, and who could not. */

import { useEffect, type ReactElement } from "react";
import { directNames } from "../../e2ee/api.js";
import type { EncryptionStatus } from "../../e2ee/calls.js";
import type { Conversation } from "../../index.js";
import { names } from "../format.js";
import { useModel } from "../model.js";
import { useTexts } from "../texts.js";
import { Link } from "./host.js";

type Twin = Conversation | "searching" | undefined;

/** The encrypted conversation with the peer of a plain one. Before the first plain message, the whole list is read. */
export function useEncryptedTwin(peer: bigint | undefined, isNew: boolean): Twin {
  const { account, client, list, people } = useModel();
  const name = peer !== undefined && peer !== client.me?.id && account.has("e2ee") && people.profile(peer)?.name;
  useEffect(() => void (name && isNew && list.loadAll()), [name, isNew]);
  if (!name) return undefined;
  const spellings = directNames(client.me?.name ?? "", name);
  const twin = list.items.find((it) => it.encrypted && spellings.includes(it.name) && account.peerOf(it)?.id === peer);
  return twin ?? (isNew && list.hasMore && !list.error && client.status === "online" ? "searching" : undefined);
}

export function Warnings(props: {
  unknown: string | undefined;
  encryption: EncryptionStatus | undefined;
  twin: Twin;
}): ReactElement {
  const t = useTexts();
  const { unknown, encryption, twin } = props;
  const { nameOf } = useModel();
  const unreadable = encryption?.unreadableBy.map((it) => nameOf(it.id, it.name)) ?? [];
  return (
    <>
      {unknown && (
        <p className="instead warning" role="status">
          {t("conversation.unknownName", { name: unknown })}
        </p>
      )}
      {typeof twin === "object" && (
        <p className="instead warning" role="status">
          {t("encryption.plainWarning")}
          <Link to={{ conversation: twin.id }}>{t("encryption.open")}</Link>
        </p>
      )}
      {encryption?.hasKeys === false && (
        <p className="instead" role="status">
          {t("encryption.waitingForKeys")}
        </p>
      )}
      {unreadable.length > 0 && (
        <p className="instead" role="status">
          {t("encryption.unreadable", { names: names(t, unreadable) })}
        </p>
      )}
    </>
  );
}
