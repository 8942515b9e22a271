/** The picture of the user or of a group, with the buttons that change it. */

import { useRef, type ReactElement } from "react";
import { isGroup } from "../../index.js";
import { setAvatar } from "../avatars.js";
import { useModel } from "../model.js";
import { useTexts } from "../texts.js";
import { Avatar } from "../widgets/avatar.js";
import { IconButton } from "../widgets/icon.js";
import type { Work } from "./dialog.js";

export function PictureField(props: {
  owner: bigint;
  name: string;
  url?: string;
  mayChange: boolean;
  work: Work;
}): ReactElement {
  const t = useTexts();
  const { owner, name, url, mayChange, work } = props;
  const { account, client, people } = useModel();
  const input = useRef<HTMLInputElement>(null);
  const setPicture = (file: File | undefined): void =>
    work.run(() => setAvatar(client, owner, file).then(() => isGroup(owner) || people.refresh(owner)));
  const chosen = ({ currentTarget }: { currentTarget: HTMLInputElement }): void => {
    if (currentTarget.files?.[0]) setPicture(currentTarget.files[0]);
    currentTarget.value = "";
  };
  return (
    <div className="inline own-picture">
      <Avatar id={owner} name={name} />
      <input ref={input} type="file" accept="image/*" hidden onChange={chosen} />
      {account.mayUpload && mayChange && (
        <button type="button" className="button" onClick={() => input.current?.click()}>
          {t("picture.choose")}
        </button>
      )}
      {url && mayChange && (
        <IconButton icon="trash" label={t("picture.remove")} onClick={() => setPicture(undefined)} />
      )}
    </div>
  );
}
