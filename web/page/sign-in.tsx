/** The screens before the chat: the sign-in form, and those of a banned user and of a tab that has given way to another. */

import { useState, type ReactElement, type SyntheticEvent } from "react";
import { useTexts } from "../sdk/ui/texts.js";

export function SignIn(props: { isDev: boolean; problem?: string; onSignIn: (text: string) => void }): ReactElement {
  const t = useTexts();
  const { isDev, problem, onSignIn } = props;
  const [text, setText] = useState("");
  const submit = (event: SyntheticEvent): void => {
    event.preventDefault();
    if (text.trim()) onSignIn(text.trim());
  };
  return (
    <main className="sign-in">
      <form onSubmit={submit}>
        <img src="icon.svg" alt="" width="56" height="56" />
        <h1>{t("page.welcome")}</h1>
        <p className="muted">{isDev ? t("page.devHint") : t("page.tokenHint")}</p>
        {problem && (
          <p className="problem" role="alert">
            {problem}
          </p>
        )}
        <label className="field">
          {isDev ? t("page.name") : t("page.token")}
          <input
            value={text}
            onChange={(event) => setText(event.currentTarget.value)}
            placeholder={isDev ? "alice" : "eyJ…"}
            autoComplete="off"
            autoCapitalize="none"
            spellCheck="false"
            autoFocus
            required
          />
        </label>
        <button className="button primary">{t("page.signIn")}</button>
      </form>
    </main>
  );
}

export function Banned(props: { problem: string; onRetry: () => void; onSwitch: () => void }): ReactElement {
  const t = useTexts();
  return (
    <main className="sign-in">
      <form onSubmit={(event) => (event.preventDefault(), props.onRetry())}>
        <h1>{t("page.banned")}</h1>
        <p className="problem wraps" role="alert">
          {props.problem}
        </p>
        <p className="muted">{t("page.bannedHint")}</p>
        <button className="button primary">{t("common.tryAgain")}</button>
        <button type="button" className="button" onClick={props.onSwitch}>
          {t("page.switchUser")}
        </button>
      </form>
    </main>
  );
}

export function Elsewhere({ onReturn }: { onReturn: () => void }): ReactElement {
  const t = useTexts();
  return (
    <main className="sign-in">
      <form onSubmit={(event) => (event.preventDefault(), onReturn())}>
        <h1>{t("page.elsewhere")}</h1>
        <p className="muted">{t("page.elsewhereHint")}</p>
        <button className="button primary">{t("page.useTab")}</button>
      </form>
    </main>
  );
}
