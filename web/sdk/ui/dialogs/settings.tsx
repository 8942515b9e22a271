/** The dialog for the account: profile, mentions, recovery key, devices and blocked users. */

import { useEffect, useState, type ReactElement, type ReactNode } from "react";
import type { Device, Me } from "../../index.js";
import { recently } from "../format.js";
import { useModel } from "../model.js";
import { useTexts } from "../texts.js";
import { Dialog, Form, Switch, useWork, type Work } from "./dialog.js";
import { MentionSwitch } from "./mention-switch.js";
import { PictureField } from "./picture-field.js";
import { Recovery, RecoverySetting } from "./recovery.js";

export function Settings({ children, onClose }: { children: ReactNode; onClose: () => void }): ReactElement {
  const t = useTexts();
  const model = useModel();
  const { client } = model;
  const work = useWork();
  const [showsRecovery, setShowsRecovery] = useState(false);
  if (showsRecovery) return <Recovery onClose={() => setShowsRecovery(false)} />;
  return (
    <Dialog title={t("settings.title")} work={work} onClose={onClose}>
      {client.me && model.has("accounts") && <ProfileForm me={client.me} work={work} />}
      <MentionSwitch conversation={0n} hint={t("mentions.accountHint")} work={work} />
      {model.has("ranking") && <Ranking work={work} />}
      <RecoverySetting onOpen={() => setShowsRecovery(true)} />
      {model.has("accounts") && <Devices work={work} />}
      {model.account.blocked.size > 0 && <h3>{t("block.list")}</h3>}
      <ul className="items">
        {[...model.account.blocked].map(([id, name]) => (
          <li key={id}>
            <strong className="lines">{model.nameOf(id, name)}</strong>
            <button className="button" onClick={() => work.run(() => model.account.setBlocked(id, false))}>
              {t("block.undo")}
            </button>
          </li>
        ))}
      </ul>
      <p className="muted">{t("settings.keys")}</p>
      {children}
    </Dialog>
  );
}

function ProfileForm({ me, work }: { me: Me; work: Work }): ReactElement {
  const t = useTexts();
  const model = useModel();
  const profile = model.people.profile(me.id);
  const { setDisplayName, setAvatarUrl } = model.account.allowed;
  const [isSaved, setIsSaved] = useState(false);
  const save = async (field: (name: string) => string): Promise<void> => {
    setIsSaved(false);
    await model.client.setProfile({ displayName: field("displayName") });
    model.people.refresh(me.id);
    setIsSaved(true);
  };
  return (
    <Form onSubmit={(field) => setDisplayName && work.run(() => save(field))}>
      <PictureField
        owner={me.id}
        name={model.nameOf(me.id, me.name)}
        url={profile?.avatarUrl}
        mayChange={setAvatarUrl}
        work={work}
      />
      <label className="field">
        {t("settings.displayName")}
        <input
          name="displayName"
          readOnly={!setDisplayName}
          dir="auto"
          defaultValue={profile?.displayName}
          placeholder={model.nameOf(me.id, me.name)}
        />
      </label>
      {setDisplayName ? (
        <div className="inline">
          <button className="button">{t("settings.save")}</button>
          <span className="muted" role="status">
            {isSaved && t("settings.saved")}
          </span>
        </div>
      ) : (
        <p className="muted">{t("settings.fixedName")}</p>
      )}
    </Form>
  );
}

function Ranking({ work }: { work: Work }): ReactElement {
  const t = useTexts();
  const model = useModel();
  const isRefused = model.account.wantsRanking && !model.list.isRanked;
  return (
    <>
      <h3>{t("list.label")}</h3>
      <Switch
        label={t("settings.ranking")}
        hint={isRefused ? t("settings.noRanking") : t("settings.rankingHint")}
        isOn={model.account.wantsRanking}
        onChange={(wanted) => work.run(() => model.account.setRanking(wanted))}
      />
    </>
  );
}

function Devices({ work }: { work: Work }): ReactElement {
  const t = useTexts();
  const model = useModel();
  const { client } = model;
  const [devices, setDevices] = useState<Device[]>([]);
  const load = async (): Promise<void> => {
    const all = await client.devices();
    setDevices(
      all.sort((one, other) => Number(other.current) - Number(one.current) || other.lastSeenAt - one.lastSeenAt),
    );
  };
  const revoke = async (id: bigint, name: string): Promise<void> => {
    const losses = [t("devices.revokeLoss", { name: name || t("devices.unnamed") })];
    if (await model.confirm({ title: t("devices.revokeQuestion"), losses, action: t("devices.revoke") }))
      await client.revokeDevice(id).then(load);
  };
  useEffect(() => work.run(load), []);
  return (
    <>
      <h3>{t("devices.title")}</h3>
      <ul className="items" aria-label={t("devices.title")}>
        {devices.map(({ id, name, current, lastSeenAt }) => (
          <li key={id}>
            <span className="lines">
              <strong>{name || t("devices.unnamed")}</strong>
              <span className="muted">
                {current ? t("devices.current") : t("user.lastSeen", { time: recently(t, lastSeenAt) })}
              </span>
            </span>
            {!current && (
              <button className="button" onClick={() => work.run(() => revoke(id, name))}>
                {t("devices.revoke")}
              </button>
            )}
          </li>
        ))}
      </ul>
    </>
  );
}
