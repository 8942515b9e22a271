/** The parts of a group's details that show its join link and change its permissions. */

import { useRef, useState, type ReactElement } from "react";
import type { Group, GroupPermissions } from "../../index.js";
import { GROUP_DEFAULTS } from "../../permissions.js";
import { ACTIONS, duration } from "../format.js";
import { useModel } from "../model.js";
import { useTexts } from "../texts.js";
import { Switch, type Work } from "./dialog.js";

const SLOW_MODE_SECONDS = [0, 5, 10, 30, 60, 300, 900, 3600];

export function JoinLink({ link }: { link: string }): ReactElement {
  const t = useTexts();
  const field = useRef<HTMLInputElement>(null);
  const [status, setStatus] = useState("");
  const copy = async (): Promise<void> => {
    field.current?.select();
    try {
      await navigator.clipboard.writeText(link);
      setStatus(t("join.copied"));
    } catch {
      // A page on plain HTTP has no clipboard.
      setStatus(t("join.copyYourself"));
    }
  };
  return (
    <>
      <div className="inline">
        <input ref={field} readOnly aria-label={t("join.link")} value={link} />
        <button className="button" onClick={() => void copy()}>
          {t("join.copy")}
        </button>
      </div>
      <p className="muted" role="status">
        {status || t("join.linkHint")}
      </p>
    </>
  );
}

export function Permissions({ group, work }: { group: Group; work: Work }): ReactElement {
  const t = useTexts();
  const model = useModel();
  const { client } = model;
  // A choice is shown until the conversation pane has read the group again, or the server has refused it.
  const [chosen, setChosen] = useState<{ of: Group; fields: Partial<GroupPermissions> }>();
  const permissions = { ...GROUP_DEFAULTS, ...group.permissions, ...(chosen?.of === group && chosen.fields) };
  const set = (fields: Partial<GroupPermissions>): void => {
    setChosen({ of: group, fields: { ...permissions, ...fields } });
    work.run(() =>
      client.setPermissions(group.id, fields).catch((error: unknown) => {
        setChosen(undefined);
        throw error;
      }),
    );
  };
  const pauses = [...new Set([...SLOW_MODE_SECONDS, permissions.slowModeSeconds])].sort((a, b) => a - b);
  return (
    <>
      <h3>{t("permissions.title")}</h3>
      {ACTIONS.filter((key) => key !== "manage" && key !== "moderate" && (key !== "pin" || model.has("pins"))).map(
        (key) => (
          <label key={key} className="choice">
            {t("permissions.who", { action: t(`action.${key}`) })}
            <select value={permissions[key]} onChange={({ currentTarget }) => set({ [key]: currentTarget.value })}>
              {(["members", "admins", "owners", "backend"] as const).map((value) => (
                <option key={value} value={value}>
                  {t(`who.${value}`)}
                </option>
              ))}
            </select>
          </label>
        ),
      )}
      <label className="choice">
        {t("permissions.slowMode")}
        <select
          value={permissions.slowModeSeconds}
          onChange={({ currentTarget }) => set({ slowModeSeconds: Number(currentTarget.value) })}
        >
          {pauses.map((seconds) => (
            <option key={seconds} value={seconds}>
              {seconds > 0 ? duration(t, seconds) : t("permissions.off")}
            </option>
          ))}
        </select>
      </label>
      {!group.encrypted && (
        <>
          <Switch
            label={t("permissions.history")}
            hint={t("permissions.historyHint")}
            isOn={permissions.earlierHistory}
            onChange={(earlierHistory) => set({ earlierHistory })}
          />
          <Switch
            label={t("permissions.open")}
            hint={t("permissions.openHint")}
            isOn={permissions.open}
            onChange={(open) => set({ open })}
          />
        </>
      )}
    </>
  );
}
