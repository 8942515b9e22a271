/** The settings that only the web chat has: notifications, and signing out. */

import { useEffect, useState, type ReactElement } from "react";
import { ErrorCode, type ChatError } from "../sdk/index.js";
import { Switch, useWork, type Work } from "../sdk/ui/dialogs/dialog.js";
import { useRecoveryState } from "../sdk/ui/dialogs/recovery.js";
import { useModel } from "../sdk/ui/model.js";
import { useTexts } from "../sdk/ui/texts.js";
import { currentSubscription, disablePush, enablePush, pushObstacle } from "./notifications.js";

export function PageSettings({ isDev }: { isDev: boolean }): ReactElement {
  const t = useTexts();
  const model = useModel();
  const { client } = model;
  const work = useWork();
  const hasSavedKey = useRecoveryState() === "saved";
  const signOut = async (): Promise<void> => {
    const unsent = client.pending.length + client.pendingOperations.length + client.refused.length + model.uploads.size;
    const losses = [
      unsent > 0 && t("page.loseUnsent", { count: unsent }),
      client.hasDrafts && t("page.loseDrafts"),
      (model.list.hasMore || model.list.items.some((it) => it.encrypted)) &&
        t(hasSavedKey ? "page.needRecoveryKey" : "page.loseEncrypted"),
      !isDev && t("page.needToken"),
    ].filter((it) => it !== false);
    const confirm = (losses: string[]): Promise<boolean> =>
      model.confirm({ title: t("page.signOutQuestion"), losses, action: t("page.signOut") });
    if (losses.length > 0 && !(await confirm(losses))) return;
    await client.signOut().catch(async (error: ChatError) => {
      if (error.code !== ErrorCode.UNARCHIVED) throw error;
      if (await confirm([t("page.loseUnarchived")])) await client.signOut({ discard: true });
    });
  };
  return (
    <>
      <Notifications work={work} />
      {work.problem && (
        <p className="problem" role="alert">
          {work.problem}
        </p>
      )}
      <button className="button danger" onClick={() => work.run(signOut)}>
        {t("page.signOut")}
      </button>
    </>
  );
}

function Notifications({ work }: { work: Work }): ReactElement {
  const t = useTexts();
  const { client } = useModel();
  const [isOn, setIsOn] = useState(false);
  useEffect(() => void currentSubscription().then((subscription) => setIsOn(subscription !== undefined)), []);
  const obstacle = pushObstacle(client);
  const change = async (wanted: boolean): Promise<void> => {
    await (wanted ? enablePush(client) : disablePush(client));
    setIsOn(wanted);
  };
  return (
    <>
      <h3>{t("page.notifications")}</h3>
      {obstacle ? (
        <p className="muted">{t(obstacle)}</p>
      ) : (
        <Switch
          label={t("page.notify")}
          hint={t("page.notifyHint")}
          isOn={isOn}
          onChange={(wanted) => work.run(() => change(wanted))}
        />
      )}
    </>
  );
}
