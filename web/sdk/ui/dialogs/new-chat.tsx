/** The dialog that starts a direct conversation, a group or a channel. */

import { useState, type ReactElement } from "react";
import { createEncryptedGroup, openEncryptedDirect } from "../../e2ee/api.js";
import type { Conversation, Target } from "../../index.js";
import { useModel } from "../model.js";
import { useTexts } from "../texts.js";
import { useNameField } from "../widgets/name-field.js";
import { Dialog, Form, Switch, useWork } from "./dialog.js";

export function NewChat({ onClose }: { onClose: () => void }): ReactElement {
  const t = useTexts();
  const model = useModel();
  const work = useWork();
  const [wanted, setKind] = useState<Conversation["kind"]>("direct");
  const [name, setName] = useState("");
  const [peer, members] = [useNameField(t("new.userName"), false), useNameField(t("members.label"), true)];
  const { startDirect, createGroups, createChannels } = model.account.allowed;
  const offered = { direct: startDirect, group: createGroups, channel: createChannels && model.has("channels") };
  const kinds = (["direct", "group", "channel"] as const).filter((it) => offered[it]);
  const kind = offered[wanted] ? wanted : (kinds[0] ?? wanted);
  const [wantsEncryption, setWantsEncryption] = useState(false);
  const offersEncryption = kind !== "channel" && createGroups && model.has("e2ee");
  const isEncrypted = offersEncryption && wantsEncryption;

  const create = async (name: string, members: string[]): Promise<Target> => {
    const { client } = model;
    if (kind === "direct") return isEncrypted ? (await openEncryptedDirect(client, name)).id : name;
    if (isEncrypted) return (await createEncryptedGroup(client, name, members)).id;
    return (await client.createGroup(name, members, { channel: kind === "channel" })).id;
  };
  const submit = (): void => {
    const chosen = kind === "direct" ? peer.names[0] : name.trim();
    if (!chosen) return;
    work.run(async () => {
      const names = kind === "direct" ? [] : members.names;
      if (!isEncrypted && !(await model.confirmNames(names))) return;
      const target = await create(chosen, names);
      onClose();
      model.go({ conversation: target });
    });
  };

  return (
    <Dialog title={t("new.title")} work={work} onClose={onClose}>
      <Form onSubmit={submit}>
        <div className="segments" role="radiogroup" aria-label={t("new.kind")}>
          {kinds.map((it) => (
            <label key={it}>
              <input type="radio" name="kind" checked={it === kind} onChange={() => setKind(it)} />
              {t(`kind.${it}`)}
            </label>
          ))}
        </div>
        {kind === "direct" ? (
          peer.element
        ) : (
          <>
            <label className="field">
              {t(`new.name.${kind}`)}
              <input dir="auto" required value={name} onChange={(event) => setName(event.currentTarget.value)} />
            </label>
            {members.element}
          </>
        )}
        {offersEncryption && (
          <Switch
            label={t("new.encryption")}
            hint={t("new.encryptionHint")}
            isOn={wantsEncryption}
            onChange={setWantsEncryption}
          />
        )}
        <p className="muted">{t(`new.hint.${isEncrypted ? "encrypted" : kind}`)}</p>
        <button className="button primary" disabled={work.isBusy}>
          {t(`new.submit.${kind}`)}
        </button>
      </Form>
    </Dialog>
  );
}
