/** The dialog of an encrypted conversation: its safety number, its devices, and the reset. */

import { useEffect, useState, type ReactElement } from "react";
import type { EncryptionStatus } from "../../cipher/calls.js";
import { encryptionStatus, resetEncryption } from "../../e2ee/api.js";
import type { Group } from "../../index.js";
import { useModel } from "../model.js";
import { useTexts } from "../texts.js";
import { Avatar } from "../widgets/avatar.js";
import { Dialog, useWork } from "./dialog.js";

/** The status of an encrypted group. The thread reads the group again after each of its notices, and so does this. */
export function useEncryptionStatus(group: Group | undefined): EncryptionStatus | undefined {
  const model = useModel();
  const [status, setStatus] = useState<EncryptionStatus>();
  useEffect(() => {
    if (group?.encrypted && model.has("e2ee")) model.attempt(encryptionStatus(model.client, group.id).then(setStatus));
  }, [group]);
  return group?.encrypted ? status : undefined;
}

export function Encryption(props: {
  group: Group;
  status: EncryptionStatus | undefined;
  onClose: () => void;
}): ReactElement {
  const t = useTexts();
  const { group, status, onClose } = props;
  const model = useModel();
  const work = useWork();
  const devices = status?.devices ?? [];
  const users = [...new Set(devices.map(({ user }) => user))];
  const reset = async (): Promise<void> => {
    const losses = [t("encryption.resetKeys"), t("encryption.resetLoss")];
    if (await model.confirm({ title: t("encryption.resetQuestion"), losses, action: t("encryption.resetAction") }))
      await resetEncryption(model.client, group.id);
  };
  return (
    <Dialog title={t("encryption.title")} work={work} onClose={onClose}>
      {status?.safetyNumber ? (
        <>
          <h3>{t("encryption.safetyNumber")}</h3>
          <p className="safety-number" dir="ltr">
            {status.safetyNumber}
          </p>
          <p className="muted">{t("encryption.safetyHint")}</p>
          <h3>{t("devices.count", { count: devices.length })}</h3>
          <ul className="items">
            {users.map((user) => {
              const name = model.nameOf(user);
              const own = devices.filter((it) => it.user === user);
              return (
                <li key={user}>
                  <Avatar id={user} name={name} />
                  <span className="lines">
                    <strong>{name}</strong>
                  </span>
                  <span className="muted">{t("devices.count", { count: own.length })}</span>
                </li>
              );
            })}
          </ul>
        </>
      ) : (
        <p className="muted">{status ? t("error.noKeys") : t("common.loading")}</p>
      )}
      {group.myRole !== "member" && (
        <>
          <p className="muted">{t("encryption.resetHint")}</p>
          <button className="button danger" disabled={work.isBusy} onClick={() => work.run(reset)}>
            {t("encryption.reset")}
          </button>
        </>
      )}
    </Dialog>
  );
}
