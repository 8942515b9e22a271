/** The bans and mutes of a group: the dialog that imposes one, and their list. */

import { useEffect, useState, type ReactElement } from "react";
import { may, type Group, type Member, type Page, type Sanction } from "../../index.js";
import { date, duration } from "../format.js";
import { useModel } from "../model.js";
import { useTexts } from "../texts.js";
import { Dialog, Form, useWork, type Work } from "./dialog.js";
import { ReasonField } from "./report.js";

const DURATIONS_SECONDS = [600, 3_600, 86_400, 604_800];

export function Restrict(props: {
  group: Group;
  member: Member;
  onDone: () => void;
  onClose: () => void;
}): ReactElement {
  const t = useTexts();
  const { group, member, onDone, onClose } = props;
  const { client, nameOf } = useModel();
  const work = useWork();
  const [isBan, setIsBan] = useState(false);
  const name = nameOf(member.id, member.name);
  const impose = async (reason: string, durationSeconds: number): Promise<void> => {
    await client[isBan ? "banMember" : "muteMember"](group.id, member.id, { reason, durationSeconds });
    onDone();
    onClose();
  };
  return (
    <Dialog title={t("sanctions.title", { name })} work={work} onClose={onClose}>
      <Form onSubmit={(field) => work.run(() => impose(field("reason"), Number(field("seconds"))))}>
        {may(group, "remove") && (
          <div className="segments" role="radiogroup" aria-label={t("sanctions.action")}>
            {[false, true].map((it) => (
              <label key={String(it)}>
                <input type="radio" name="kind" checked={it === isBan} onChange={() => setIsBan(it)} />
                {it ? t("sanctions.ban") : t("sanctions.mute")}
              </label>
            ))}
          </div>
        )}
        <p className="muted">{isBan ? t("sanctions.banHint", { name }) : t("sanctions.muteHint", { name })}</p>
        <label className="choice">
          {t("sanctions.duration")}
          <select name="seconds">
            {DURATIONS_SECONDS.map((seconds) => (
              <option key={seconds} value={seconds}>
                {duration(t, seconds)}
              </option>
            ))}
            <option value={0}>{t("sanctions.forever")}</option>
          </select>
        </label>
        <ReasonField />
        <button className="button danger" disabled={work.isBusy}>
          {isBan ? t("sanctions.ban") : t("sanctions.mute")}
        </button>
      </Form>
    </Dialog>
  );
}

/** A mute makes no event, so the list is also read again when `changes` rises. */
export function Sanctions({
  group,
  changes,
  work,
}: {
  group: Group;
  changes: number;
  work: Work;
}): ReactElement | null {
  const t = useTexts();
  const { client, nameOf } = useModel();
  const [page, setPage] = useState<Page<Sanction, Uint8Array>>({ items: [], next: undefined });
  useEffect(() => void client.sanctions(group.id).then(setPage, () => undefined), [group, changes]);
  const loadMore = async (): Promise<void> => {
    const { items, next } = await client.sanctions(group.id, page.next);
    setPage({ items: [...page.items, ...items], next });
  };
  const lift = async ({ kind, user }: Sanction): Promise<void> => {
    await client[kind === "ban" ? "unbanMember" : "unmuteMember"](group.id, user);
    setPage(({ items, next }) => ({ items: items.filter((it) => it.kind !== kind || it.user !== user), next }));
  };
  if (page.items.length === 0 && !page.next) return null;
  return (
    <>
      <h3>{t("sanctions.list")}</h3>
      <ul className="items">
        {page.items.map((it) => {
          const name = nameOf(it.user, it.name);
          return (
            <li key={`${it.kind} ${it.user}`}>
              <span className="lines">
                <strong>
                  <bdi>{name}</bdi>
                </strong>
                <span className="muted wraps">
                  {it.until === undefined
                    ? t(`sanctions.state.${it.kind}`)
                    : t(`sanctions.until.${it.kind}`, { time: date(t, it.until, "moment") })}
                  {it.reason && ": "}
                  <bdi>{it.reason}</bdi>
                </span>
              </span>
              <button
                className="button"
                aria-label={t(`sanctions.lift.${it.kind}`, { name })}
                onClick={() => work.run(() => lift(it))}
              >
                {t("sanctions.liftAction")}
              </button>
            </li>
          );
        })}
      </ul>
      {page.next && (
        <button className="button quiet" disabled={work.isBusy} onClick={() => work.run(loadMore)}>
          {t("sanctions.more")}
        </button>
      )}
    </>
  );
}
