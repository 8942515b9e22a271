/** Starts the page, and switches between the sign-in form and the chat. */

import type { ReactNode } from "react";
import { createRoot } from "react-dom/client";
import { SIGN_OUT_TIMEOUT_MS } from "../sdk/engine/sign-out.js";
import { isDeviceRevoked, isRevoked } from "../sdk/errors.js";
import { ChatClient, ErrorCode } from "../sdk/index.js";
import { finishSignOut } from "../sdk/storage/erasure.js";
import { readToken } from "../sdk/token.js";
import { ClientProvider } from "../sdk/ui.js";
import { Frame } from "../sdk/ui/components/root.js";
import { explain } from "../sdk/ui/problems.js";
import { translator } from "../sdk/ui/texts.js";
import {
  currentToken,
  deviceName,
  finishSignOuts,
  forget,
  remember,
  signOutOfTab,
  storageOf,
  takeLink,
} from "./credentials.js";
import { currentSubscription } from "./notifications.js";
import { keepPageForOffline } from "./offline.js";
import { forgetInvitation, keepInvitation } from "./route.js";
import { Banned, Elsewhere, SignIn } from "./sign-in.js";
import { SignedIn } from "./signed-in.js";

const LOOK = { fullPage: true, theme: "auto", locale: navigator.language } as const;
const t = translator(LOOK.locale);
const root = createRoot(document.getElementById("app") as HTMLElement);
const show = (screen: ReactNode): void => root.render(<Frame {...LOOK}>{screen}</Frame>);
let starts = 0;
/** Ends the current client without signing out. */
let leave: (() => Promise<void>) | undefined;

function start(isDev: boolean, problem?: string): void {
  keepInvitation();
  const token = currentToken(isDev);
  if (!token) {
    const signIn = (text: string): void => {
      remember(isDev, text);
      start(isDev);
    };
    document.title = "chatd";
    return show(<SignIn isDev={isDev} problem={problem} onSignIn={signIn} />);
  }
  const { owner } = readToken(token);
  const storage = storageOf(owner);
  const client = new ChatClient({
    ...{ url: new URL(".", location.href).href, token, storage, deviceName: deviceName(), cache: true },
    encryption: async (host) => (await import("./e2ee.js")).encryption(host),
  });
  const stop = client.on("status", ({ status, error }) => {
    if (status === "online") forgetInvitation();
    if (status !== "closed") return;
    leave = undefined;
    // Without Web Locks, which need HTTPS, only one tab at a time can have the device.
    if (error?.code === ErrorCode.REPLACED) return show(<Elsewhere onReturn={() => start(isDev)} />);
    if (error?.code === ErrorCode.BANNED) {
      const restart = (): void => void client.close().finally(() => start(isDev));
      const onSwitch = (): void => (forget(token, { allOfUser: true }), signOutOfTab(), restart());
      return show(<Banned problem={explain(t, error)} onRetry={restart} onSwitch={onSwitch} />);
    }
    forget(token, { allOfUser: false });
    const isSameUser = readToken(currentToken(isDev) ?? "").owner === owner;
    // A revoked device can never connect again, and must keep nothing. After any other refusal the unsent messages stay.
    const isFinal = !error || (isSameUser ? isDeviceRevoked(error) : isRevoked(error));
    if (isFinal) forget(token, { allOfUser: true });
    if (client.me && !isSameUser) signOutOfTab();
    if (isFinal) void currentSubscription().then((subscription) => subscription?.unsubscribe());
    // The form appears only when the storage is erased, whichever tab has signed out.
    void (error && isFinal ? client.signOut({ discard: true }) : client.close())
      .then(() => finishSignOut(storage))
      .finally(() => start(isDev, error && explain(t, error)));
  });
  leave = () => (stop(), client.close());
  const alert = problem && t("page.badLink");
  root.render(
    <ClientProvider key={++starts} client={client}>
      <SignedIn {...LOOK} isDev={isDev} alert={alert} />
    </ClientProvider>,
  );
}

document.documentElement.lang = t.language;
// The client reports a storage that cannot be used. A tab that hangs delays the erasure, but must not block the page.
const erased = Promise.race([
  finishSignOuts().catch(() => undefined),
  new Promise((resolve) => setTimeout(resolve, SIGN_OUT_TIMEOUT_MS * 2)),
]);
const config = fetch("config.json").then((response) => response.json() as Promise<{ dev: boolean }>);
Promise.all([config, erased.then(takeLink)])
  .then(([{ dev }]) => {
    addEventListener("hashchange", () => takeLink() && void Promise.resolve(leave?.()).then(() => start(dev)));
    start(dev);
    keepPageForOffline(t("page.newMessage"));
  })
  .catch(() => show(t("page.cannotStart")));
