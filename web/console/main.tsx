/** Starts the console, signs its user in, and switches between the two screens. */

import { useState, type ReactElement, type ReactNode } from "react";
import { createRoot } from "react-dom/client";
import { Frame } from "../sdk/ui/components/root.js";
import { Form } from "../sdk/ui/dialogs/dialog.js";
import { guardHost } from "../sdk/ui/widgets/guest.js";
import { Icon } from "../sdk/ui/widgets/icon.js";
import { createApi, hasCode, type Api } from "./api.js";
import type { FileHosts } from "./files.js";
import { Queue } from "./queue.js";
import { Problem, SessionContext, useWork } from "./session.js";
import { Users } from "./user.js";

function SignIn({ isDev, onSignIn }: { isDev: boolean; onSignIn: (app: string, api: Api) => void }): ReactElement {
  const work = useWork();
  const signIn = async (app: string, key: string): Promise<void> => {
    if (!/^[!-~]+$/.test(key)) throw new Error("An API key has only ASCII characters, and no spaces.");
    const api = createApi(app, key);
    // A valid key that cannot read reports may still open the user screen.
    await api("GET", "reports?limit=1").catch((error: unknown) => {
      if (!hasCode(error, "MISSING_SCOPE")) throw error;
    });
    onSignIn(app, api);
  };
  return (
    <main className="sign-in">
      <Form onSubmit={(field) => work.run(() => signIn(field("app"), field("key")))}>
        <img src="icon.svg" alt="" width="56" height="56" />
        <h1>chatd console</h1>
        <p className="muted">
          Enter an API key with the scope moderation. The page forgets it when you leave or reload.
        </p>
        <Problem text={work.problem} />
        <label className="field">
          App
          <input name="app" defaultValue={isDev ? "default" : ""} autoCapitalize="none" required />
        </label>
        <label className="field">
          API key
          <input name="key" type="password" defaultValue={isDev ? "chatd_dev" : ""} required />
        </label>
        <button className="button primary" disabled={work.isBusy}>
          Sign in
        </button>
      </Form>
    </main>
  );
}

function Console({ app, api, hosts }: { app: string; api: Api; hosts: FileHosts }): ReactElement {
  const [screen, setScreen] = useState("Reports");
  const [wanted, setWanted] = useState({ query: "", search: 0 });
  const showUser = (query: string): void => {
    setWanted({ query, search: wanted.search + 1 });
    setScreen("Users");
  };
  return (
    <SessionContext.Provider value={{ api, hosts, showUser }}>
      <header className="bar">
        <img src="icon.svg" alt="" width="28" height="28" />
        <nav className="inline">
          {["Reports", "Users"].map((it) => (
            <button key={it} className="entry inline" aria-current={it === screen} onClick={() => setScreen(it)}>
              <Icon name={it === "Users" ? "people" : "flag"} />
              {it}
            </button>
          ))}
        </nav>
        <span className="muted">App: {app}</span>
        <button className="link" onClick={() => location.reload()}>
          Sign out
        </button>
      </header>
      {/* Both screens stay mounted, so that a look at a user keeps the place in the queue. */}
      <main className="screen" hidden={screen !== "Reports"}>
        <Queue />
      </main>
      <main className="screen" hidden={screen !== "Users"}>
        <Users {...wanted} />
      </main>
    </SessionContext.Provider>
  );
}

const container = document.getElementById("app") as HTMLElement;
const root = createRoot(container);
const show = (screen: ReactNode): void =>
  root.render(
    <Frame fullPage theme="auto" locale="en">
      {screen}
    </Frame>,
  );

async function start(): Promise<void> {
  const response = await fetch("config.json");
  const config = (await response.json()) as { dev: boolean; files_url: string };
  const hosts = {
    filesUrl: config.files_url,
    sources: response.headers.get("content-security-policy")?.split(/[\s;]+/) ?? [],
  };
  show(<SignIn isDev={config.dev} onSignIn={(app, api) => show(<Console app={app} api={api} hosts={hosts} />)} />);
}

guardHost(container);
start().catch(() => show(<Problem text="The console cannot read its settings. Reload the page." />));
