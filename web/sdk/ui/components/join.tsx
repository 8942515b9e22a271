/** What a join link shows to a user who is not a member. Only members can read a group's name. */

import type { ReactElement } from "react";
import { ErrorCode, type ChatError } from "../../index.js";
import { useWork } from "../dialogs/dialog.js";
import { useModel } from "../model.js";
import { Problem } from "../problems.js";
import { useTexts } from "../texts.js";
import { Landmark, Title } from "../widgets/host.js";

const REFUSALS: number[] = [
  ErrorCode.NOT_ALLOWED,
  ErrorCode.NOT_FOUND,
  ErrorCode.NOT_MEMBER,
  ErrorCode.INVALID_ARGUMENT,
];

export function Join({ group }: { group: bigint }): ReactElement {
  const t = useTexts();
  const { client, go } = useModel();
  const work = useWork();
  const join = async (): Promise<void> => {
    await client.joinGroup(group).catch((error: ChatError) => {
      throw REFUSALS.includes(error.code) ? new Problem("join.refused") : error;
    });
    go({ conversation: group });
  };
  return (
    <Landmark as="main" className="thread join">
      <Title>{t("join.title")}</Title>
      <p className="muted">{t("join.hint")}</p>
      {work.problem && (
        <p className="problem" role="alert">
          {work.problem}
        </p>
      )}
      <div className="inline">
        <button className="button" onClick={() => go({})}>
          {t("join.decline")}
        </button>
        <button className="button primary" disabled={work.isBusy} onClick={() => work.run(join)}>
          {t("join.action")}
        </button>
      </div>
    </Landmark>
  );
}
