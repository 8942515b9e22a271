/** What all screens share after the sign-in, and the state of their requests. */

import { createContext, useContext, useEffect, useState, type ReactElement, type ReactNode } from "react";
import type { Work } from "../sdk/ui/dialogs/dialog.js";
import type { Api } from "./api.js";
import type { FileHosts } from "./files.js";

export interface Session {
  readonly api: Api;
  readonly hosts: FileHosts;
  readonly showUser: (name: string) => void;
}

export const SessionContext = createContext<Session | undefined>(undefined);

export function useSession(): Session {
  return useContext(SessionContext) as Session;
}

/** Unlike the chat's own hook, this shows the server's text, which is written for the console's readers. */
export function useWork(): Work {
  const [state, setState] = useState<{ isBusy: boolean; problem?: string }>({ isBusy: false });
  const run = (action: () => Promise<unknown>): void => {
    setState({ isBusy: true });
    action().then(
      () => setState({ isBusy: false }),
      (error: Error) => setState({ isBusy: false, problem: error.message }),
    );
  };
  return { isBusy: state.isBusy, problem: state.problem, run };
}

export interface Loading<Value> {
  value?: Value;
  error?: Error;
}

/** Loads again when an input changes. It keeps the earlier value until then, and ignores an overtaken answer. */
export function useLoad<Value>(load: () => Promise<Value>, inputs: unknown[]): Loading<Value> {
  const [state, setState] = useState<Loading<Value>>({});
  useEffect(() => {
    let isCurrent = true;
    Promise.resolve()
      .then(load)
      .then(
        (value) => isCurrent && setState({ value }),
        (error: Error) => isCurrent && setState({ error }),
      );
    return () => void (isCurrent = false);
  }, inputs);
  return state;
}

export function Problem({ text }: { text: string | undefined }): ReactNode {
  return (
    text && (
      <p className="problem" role="alert">
        {text}
      </p>
    )
  );
}

export function Loaded<Value>({
  from,
  children,
}: {
  from: Loading<Value>;
  children: (value: Value) => ReactNode;
}): ReactElement {
  if (from.error) return <Problem text={from.error.message} />;
  return from.value === undefined ? <p className="muted">Loading…</p> : <>{children(from.value)}</>;
}
