/** The dialog that lists who has reacted to a message. */

import { useEffect, useState, type ReactElement } from "react";
import type { Message, Page, Reactor } from "../../index.js";
import { useModel } from "../model.js";
import { useTexts } from "../texts.js";
import { PersonLine } from "../widgets/name-field.js";
import { Dialog, useWork } from "./dialog.js";

export function Reactors({ message, onClose }: { message: Message; onClose: () => void }): ReactElement {
  const t = useTexts();
  const { client } = useModel();
  const work = useWork();
  const [page, setPage] = useState<Page<Reactor, Uint8Array>>({ items: [], next: undefined });
  const loadMore = async (): Promise<void> => {
    const { items, next } = await client.reactions(message, { cursor: page.next });
    setPage({ items: [...page.items, ...items], next });
  };
  useEffect(() => work.run(loadMore), []);
  return (
    <Dialog title={t("message.reactors")} work={work} onClose={onClose}>
      <ul className="items" tabIndex={0}>
        {page.items.map(({ user, emoji }) => (
          <li key={`${user} ${emoji}`}>
            <span>{emoji}</span>
            <PersonLine id={user} />
          </li>
        ))}
      </ul>
      {page.next && (
        <button className="button quiet" disabled={work.isBusy} onClick={() => work.run(loadMore)}>
          {t("common.showMore")}
        </button>
      )}
    </Dialog>
  );
}
