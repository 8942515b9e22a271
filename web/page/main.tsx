/** Starts the page, and switches between the sign-in form and the chat. */

import { render } from "preact";
import { browserStorage, ChatClient, ErrorCode } from "../sdk/index.js";
import { readToken } from "../sdk/token.js";
import { Shell } from "./components/shell.js";
import { SignIn } from "./components/sign-in.js";
import { currentToken, deviceName, forget, remember } from "./credentials.js";
import { sentence } from "./format.js";
import { Model } from "./model.js";
import { currentSubscription } from "./notifications.js";

const root = document.getElementById("app") as HTMLElement;

function start(isDev: boolean, problem?: string): void {
  const token = currentToken(isDev);
  if (!token || problem) {
    const signIn = (text: string): void => {
      remember(isDev, text);
      start(isDev);
    };
    document.title = "chatd";
    return render(<SignIn isDev={isDev} problem={problem} onSignIn={signIn} />, root);
  }
  const storage = browserStorage(`${location.pathname} ${readToken(token).owner}`);
  const client = new ChatClient({
    ...{ url: new URL(".", location.href).href, token, storage, deviceName: deviceName() },
    encryption: async (host) => (await import("./e2ee.js")).encryption(host),
  });
  client.on("status", ({ status, error }) => {
    if (status !== "closed") return;
    forget(token);
    // A revoked device can never connect again, and must keep nothing. After any other refusal the unsent messages stay.
    const isRevoked = error?.code === ErrorCode.BAD_TOKEN && error.message.includes("revoked");
    if (isRevoked || !error) void currentSubscription().then((subscription) => subscription?.unsubscribe());
    const erased = isRevoked ? client.signOut() : Promise.resolve();
    void erased.finally(() => start(isDev, error && `You are signed out. ${sentence(error)}`));
  });
  render(<Shell key={client} model={new Model(client)} isDev={isDev} />, root);
}

fetch("config.json")
  .then((response) => response.json() as Promise<{ dev: boolean }>)
  .then(({ dev }) => start(dev))
  .catch((error: unknown) => (root.textContent = `The web chat cannot start. ${sentence(error)} Reload the page.`));
