/** The screen that finds a user, and shows the profile, the sanctions and the devices. */

import { useState, type ReactElement } from "react";
import { Form } from "../sdk/ui/dialogs/dialog.js";
import { hasCode, path, type Api } from "./api.js";
import { Conversations } from "./conversations.js";
import { describeDevice, DeviceRow } from "./delivery.js";
import { moment, Portrait } from "./message.js";
import { SanctionDialog } from "./sanction.js";
import { Loaded, Problem, useLoad, useSession, useWork } from "./session.js";
import type { Device, Page, Sanction, User } from "./types.js";

/** A name can consist of digits too, and wins over an id. */
async function find(api: Api, query: string): Promise<User> {
  for (const route of [path`users/${query}`, ...(/^[1-9]\d{0,19}$/.test(query) ? [`user-ids/${query}`] : [])]) {
    try {
      return await api<User>("GET", route);
    } catch (error) {
      if (!hasCode(error, "NOT_FOUND")) throw error;
    }
  }
  throw new Error("No user of this app has that name or id. The name must match exactly.");
}

function Sanctions({ name }: { name: string }): ReactElement {
  const { api } = useSession();
  const work = useWork();
  const [adding, setAdding] = useState<Sanction["kind"]>();
  const [summary, setSummary] = useState({ text: "" });
  const sanctions = useLoad(() => api<Page<Sanction>>("GET", path`users/${name}/sanctions`), [summary]);
  // A dialog that has failed halfway may have set its sanction, so the list is read again in every case.
  const finish = (text = ""): void => {
    setAdding(undefined);
    setSummary({ text });
  };
  const lift = (kind: string): void =>
    work.run(() => api("DELETE", path`users/${name}/sanctions/${kind}`).then(() => finish(`The ${kind} is lifted.`)));
  return (
    <section className="card">
      <h2>Sanctions</h2>
      <Loaded from={sanctions}>
        {({ items }) =>
          items.length === 0 ? (
            <p className="muted">The user has no ban or mute in the whole app.</p>
          ) : (
            items.map(({ kind, reason, until_ms }) => (
              <div key={kind} className="choice">
                <div>
                  <strong>
                    {kind === "ban" ? "Banned" : "Muted"} until {until_ms ? moment(until_ms) : "it is lifted"}
                  </strong>
                  <p className="words muted" dir="auto">
                    {reason}
                  </p>
                </div>
                <button className="button small" disabled={work.isBusy} onClick={() => lift(kind)}>
                  Lift the {kind}
                </button>
              </div>
            ))
          )
        }
      </Loaded>
      <Problem text={work.problem} />
      <p className="done" role="status">
        {summary.text}
      </p>
      <div className="buttons">
        <button className="button" onClick={() => setAdding("mute")}>
          Mute
        </button>
        <button className="button danger" onClick={() => setAdding("ban")}>
          Ban
        </button>
      </div>
      {adding && <SanctionDialog kind={adding} name={name} onDone={finish} onClose={() => finish()} />}
    </section>
  );
}

function Devices({ name }: { name: string }): ReactElement {
  const { api } = useSession();
  return (
    <section className="card">
      <h2>Devices</h2>
      <Loaded from={useLoad(() => api<Page<Device>>("GET", path`users/${name}/devices`), [])}>
        {({ items }) =>
          items.length === 0 ? (
            <p className="muted">The user has no device.</p>
          ) : (
            <ul className="stack">
              {items.map((it) => (
                <DeviceRow key={it.id} device={it}>
                  {describeDevice(it)}
                </DeviceRow>
              ))}
            </ul>
          )
        }
      </Loaded>
    </section>
  );
}

function Found({ query }: { query: string }): ReactElement {
  const { api } = useSession();
  return (
    <Loaded from={useLoad(() => find(api, query), [])}>
      {(user) => (
        <>
          <section className="card inline">
            <Portrait user={user} />
            <div>
              <h2 dir="auto">{user.display_name || user.name}</h2>
              <p className="muted">
                Name <bdi>{user.name}</bdi>, id {user.id}
              </p>
              {user.custom && (
                <p className="muted">
                  App data: <bdi>{user.custom}</bdi>
                </p>
              )}
            </div>
          </section>
          <div className="columns even">
            <Sanctions name={user.name} />
            <Devices name={user.name} />
          </div>
          <Conversations user={user} />
        </>
      )}
    </Loaded>
  );
}

/** Each search has a new number, so that repeating it reads everything again. */
export function Users({ query, search }: { query: string; search: number }): ReactElement {
  const { showUser } = useSession();
  return (
    <div className="stack">
      <h1>Users</h1>
      <Form className="inline" onSubmit={(field) => showUser(field("user") === query.trim() ? query : field("user"))}>
        <input
          key={search}
          name="user"
          aria-label="Name or id"
          placeholder="Name or id"
          defaultValue={query}
          autoCapitalize="none"
          spellCheck="false"
          required
          ref={focus}
        />
        <button className="button primary">Find</button>
      </Form>
      {query && <Found key={`user ${search}`} query={query} />}
    </div>
  );
}

function focus(field: HTMLInputElement | null): void {
  queueMicrotask(() => field?.focus());
}
