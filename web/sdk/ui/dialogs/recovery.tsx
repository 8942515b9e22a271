/** The recovery key: its offer in an encrypted conversation, and the dialog that creates it or restores with it. */

import { useEffect, useState, type ReactElement } from "react";
import { backUpHistory, createRecoveryKey, deleteRecovery, restoreHistory } from "../../e2ee/api.js";
import { ErrorCode, type ChatError } from "../../index.js";
import { useModel } from "../model.js";
import { Problem } from "../problems.js";
import { useTexts } from "../texts.js";
import { IconButton } from "../widgets/icon.js";
import { Dialog, Form, useWork } from "./dialog.js";

/** The account's value with the id of the recovery key, and the one with the id of the key that the user has saved. */
const [KEY_ID, SAVED_KEY_ID] = ["recovery", "recovery_saved"];

export type RecoveryState = "off" | "needsKey" | "unsaved" | "saved";

/** It is undefined while that is unknown, and if the user has no key and may not upload an archive. */
export function useRecoveryState(): RecoveryState | undefined {
  const { account, client } = useModel();
  useEffect(() => {
    account.readRecovery();
    return client.on("accountData", ({ key }) => void ([KEY_ID, SAVED_KEY_ID].includes(key) && account.readRecovery()));
  }, [client.status === "online"]);
  if (account.recovery === "off") return account.mayUpload ? "off" : undefined;
  if (account.recovery !== "on") return account.recovery;
  const id = client.accountData(0n, KEY_ID);
  if (id === undefined) return undefined;
  return client.accountData(0n, SAVED_KEY_ID) === id ? "saved" : "unsaved";
}

/** Says what the state means, beside the button that opens the dialog. */
function Summary({ state, onOpen }: { state: RecoveryState; onOpen: () => void }): ReactElement {
  const t = useTexts();
  return (
    <>
      <span>{t(`recovery.state.${state}`)}</span>
      <button className="button" onClick={onOpen}>
        {t(`recovery.open.${state}`)}
      </button>
    </>
  );
}

export function RecoveryOffer({ onOpen }: { onOpen: () => void }): ReactElement | null {
  const t = useTexts();
  const { account, client } = useModel();
  const state = useRecoveryState();
  if (!state || state === "saved" || account.hasPostponedRecovery || client.status !== "online") return null;
  const postpone = (): void => {
    account.hasPostponedRecovery = true;
    account.onChange();
  };
  return (
    <p className="instead offer">
      <Summary state={state} onOpen={onOpen} />
      <IconButton icon="close" label={t("recovery.later")} onClick={postpone} />
    </p>
  );
}

export function RecoverySetting({ onOpen }: { onOpen: () => void }): ReactElement | null {
  const t = useTexts();
  const state = useRecoveryState();
  if (!state) return null;
  return (
    <>
      <h3>{t("recovery.title")}</h3>
      <Summary state={state} onOpen={onOpen} />
    </>
  );
}

function digitsOf(key: string): string {
  return key.replace(/[\s-]/g, "").toUpperCase();
}

export function Recovery({ onClose }: { onClose: () => void }): ReactElement {
  const t = useTexts();
  const { account, client, confirm } = useModel();
  const work = useWork();
  const [step, setStep] = useState<"begin" | "show" | "confirm" | "restore">(
    account.recovery === "needsKey" ? "restore" : "begin",
  );
  const [key, setKey] = useState("");
  const [result, setResult] = useState<string>();
  const isOffline = client.status !== "online";
  const run = (action: () => Promise<void>): void => work.run(() => action().finally(() => account.readRecovery()));
  const markSaved = (): Promise<void> => client.setAccountData(0n, SAVED_KEY_ID, client.accountData(0n, KEY_ID) ?? "");
  const show = async (): Promise<void> => {
    setKey(await createRecoveryKey(client));
    setStep("show");
  };
  const compare = async (typed: string): Promise<void> => {
    // Another device may have replaced the key since it was shown.
    if (digitsOf(typed) !== digitsOf(await createRecoveryKey(client))) throw new Problem("recovery.wrongKey");
    await backUpHistory(client);
    await markSaved();
    setResult(t("recovery.state.saved"));
  };
  const restore = async (typed: string): Promise<void> => {
    const count = await restoreHistory(client, typed).catch((error: ChatError) => {
      throw error.code === ErrorCode.INVALID_ARGUMENT ? new Problem("recovery.wrongKey") : error;
    });
    await markSaved();
    setResult(t("recovery.restored", { count }));
  };
  const startOver = async (): Promise<void> => {
    const losses = [t("recovery.lostLoss")];
    if (!(await confirm({ title: t("recovery.lostQuestion"), losses, action: t("recovery.lostAction") }))) return;
    await deleteRecovery(client);
    setStep("begin");
  };
  const button = (label: string, className: string, onClick?: () => void): ReactElement => (
    <button
      type={onClick ? "button" : "submit"}
      className={`button ${className}`}
      disabled={isOffline || work.isBusy}
      onClick={onClick}
    >
      {label}
    </button>
  );
  const isRestoring = step === "restore";
  return (
    <Dialog title={t("recovery.title")} work={work} onClose={onClose}>
      {isOffline && <p className="muted">{t("connection.offline")}</p>}
      <p role="status">{result ?? t(`recovery.hint.${step}`)}</p>
      {result ? (
        <button className="button primary" onClick={onClose}>
          {t("recovery.done")}
        </button>
      ) : step === "begin" ? (
        <>
          {button(t("recovery.show"), "primary", () => run(show))}
          {account.recovery === "on" && button(t("recovery.restore"), "quiet", () => setStep("restore"))}
        </>
      ) : step === "show" ? (
        <>
          <p className="safety-number recovery-key" dir="ltr">
            {key}
          </p>
          {button(t("recovery.saved"), "primary", () => setStep("confirm"))}
        </>
      ) : (
        <Form onSubmit={(field) => run(() => (isRestoring ? restore : compare)(field("key")))}>
          <label className="field">
            {t("recovery.field")}
            <input name="key" dir="ltr" autoCapitalize="none" spellCheck="false" autoFocus required />
          </label>
          {button(t(isRestoring ? "recovery.restore" : "recovery.confirm"), "primary")}
          {account.recovery === "needsKey"
            ? button(t("recovery.lost"), "quiet", () => run(startOver))
            : button(t("recovery.show"), "quiet", () => run(show))}
        </Form>
      )}
    </Dialog>
  );
}
