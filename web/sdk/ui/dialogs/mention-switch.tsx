/** The switch that lets mentions through the mute of one group, or with conversation 0 of all groups. */

import type { ReactElement } from "react";
import { useModel } from "../model.js";
import { useTexts } from "../texts.js";
import { Switch, type Work } from "./dialog.js";

export function MentionSwitch(props: { conversation: bigint; hint: string; work: Work }): ReactElement | null {
  const t = useTexts();
  const { conversation, hint, work } = props;
  const model = useModel();
  if (!model.has("mentions")) return null;
  return (
    <Switch
      label={t("mentions.label")}
      hint={hint}
      isOn={!model.client.mutesMentions(conversation)}
      onChange={(isOn) => work.run(() => model.client.setMuteMentions(conversation, !isOn))}
    />
  );
}
