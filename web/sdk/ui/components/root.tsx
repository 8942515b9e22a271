/** The element around each public component, which gives it styles, texts, a model, and a place for errors. */

import {
  useEffect,
  useLayoutEffect,
  useMemo,
  useReducer,
  useRef,
  useState,
  useSyncExternalStore,
  type Ref,
  type DragEvent,
  type KeyboardEvent,
  type ReactElement,
  type ReactNode,
} from "react";
import type { ChatClient } from "../../index.js";
import { toId } from "../../ids.js";
import { useChat } from "../../react.js";
import { Account } from "../account.js";
import { Confirm } from "../dialogs/confirm.js";
import { createModel, ModelContext, type Model, type Question } from "../model.js";
import type { Appearance, Options, Place } from "../options.js";
import { explain } from "../problems.js";
import { TextsContext, translator, useTexts } from "../texts.js";

const ALERT_SHOWN_MS = 8_000;
const DARK = "(prefers-color-scheme: dark)";

function followScheme(onChange: () => void): () => void {
  const query = matchMedia(DARK);
  query.addEventListener("change", onChange);
  return () => query.removeEventListener("change", onChange);
}

function followLanguage(onChange: () => void): () => void {
  const observer = new MutationObserver(onChange);
  observer.observe(document.documentElement, { attributeFilter: ["lang"] });
  return () => observer.disconnect();
}

/** Keys that an input method has taken reach no handler. Safari marks the Enter that confirms a word only by its code. */
function ignoreInputMethod(event: KeyboardEvent): void {
  if (!event.nativeEvent.isComposing && event.keyCode !== 229) return;
  event.stopPropagation();
  if (event.key === "Enter" || event.key === "Escape") event.preventDefault();
}

/** The browser would leave the page for a file that is dropped beside a conversation. */
function ignoreFiles(event: DragEvent): void {
  if (event.dataTransfer.types.includes("Files")) event.preventDefault();
}

export function Frame(props: Appearance & { root?: Ref<HTMLDivElement>; children: ReactNode }): ReactElement {
  const { theme = "light", texts } = props;
  const prefersDark = useSyncExternalStore(
    followScheme,
    () => matchMedia(DARK).matches,
    () => false,
  );
  const pageLocale = useSyncExternalStore(
    followLanguage,
    () => document.documentElement.lang || navigator.language,
    () => "en",
  );
  const locale = props.locale || pageLocale;
  const t = useMemo(() => translator(locale, texts), [locale, texts]);
  return (
    <div
      ref={props.root}
      className={`chatd ${props.fullPage ? "chatd-page" : ""} ${props.className ?? ""}`}
      style={props.style}
      lang={t.language}
      dir={t.isRightToLeft ? "rtl" : "ltr"}
      data-chatd-theme={theme === "auto" ? (prefersDark ? "dark" : "light") : theme}
      onKeyDownCapture={ignoreInputMethod}
      onDragOver={ignoreFiles}
      onDrop={ignoreFiles}
    >
      <TextsContext.Provider value={t}>{props.children}</TextsContext.Provider>
    </div>
  );
}

interface Props extends Options, Place {
  children: ReactNode;
}

/** It is empty on a server, and until the provider has a client. */
export function Root(props: Props): ReactElement {
  const { client } = useChat();
  const isInBrowser = useSyncExternalStore(
    followLanguage,
    () => true,
    () => false,
  );
  const root = useRef<HTMLDivElement>(null);
  // Nothing that one user's client has shown may stay for the next.
  const key = useMemo(() => Math.random(), [client]);
  return (
    <Frame {...props} root={root}>
      {client && isInBrowser && <Connected key={key} {...props} client={client} root={root} />}
    </Frame>
  );
}

function Connected({
  client,
  root,
  children,
  ...options
}: Props & { client: ChatClient; root: Model["root"] }): ReactElement {
  const t = useTexts();
  const account = Account.of(client);
  const [, render] = useReducer((renders: number) => renders + 1, 0);
  const [alert, setAlert] = useState<{ text: string }>();
  const [asking, setAsking] = useState<{ question: Question; resolve: (isYes: boolean) => void }>();
  const model = createModel({
    ...{ account, t, options, root, ...usePlace(options) },
    confirm: (question) => new Promise((resolve) => setAsking({ question, resolve })),
    showAlert: (text) => setAlert({ text }),
  });
  useLayoutEffect(() => (render(), account.on("change", () => render())), []);
  useLayoutEffect(() => client.on("error", model.report), [t]);
  useEffect(() => {
    const timer = alert && setTimeout(() => setAlert(undefined), ALERT_SHOWN_MS);
    return () => clearTimeout(timer);
  }, [alert]);
  useEffect(() => void (client.status === "closed" && client.error && console.warn(client.error)), [client.status]);
  const problem = client.status === "closed" && client.error ? explain(t, client.error) : alert?.text;
  return (
    <ModelContext.Provider value={model}>
      {problem && (
        <div className="connection">
          <p className="failure" role="alert">
            {problem}
          </p>
        </div>
      )}
      {client.status !== "closed" && children}
      {asking && (
        <Confirm question={asking.question} onAnswer={(isYes) => (setAsking(undefined), asking.resolve(isYes))} />
      )}
    </ModelContext.Provider>
  );
}

/** The place follows both the user and each change of the properties. */
function usePlace({
  conversation,
  thread,
  message,
  invitation,
  onNavigate,
}: Options & Place): Pick<Model, "given" | "place" | "moves" | "go"> {
  const given = useMemo((): Place => {
    const [root, id] = [thread, message].map((it) => (it ? toId(it) : undefined));
    return { conversation: conversation || undefined, thread: root, message: id, invitation };
  }, [conversation, thread, message, invitation]);
  const [chosen, setChosen] = useState({ given, place: given, moves: 0 });
  const go = (place: Place): void => {
    setChosen((old) => ({ ...old, place, moves: old.moves + 1 }));
    onNavigate?.(place);
  };
  // An app may pass back only a part of the place that it was told.
  const isEcho =
    given.conversation !== chosen.given.conversation &&
    given.conversation === chosen.place.conversation &&
    !thread &&
    !message &&
    !invitation;
  const place = chosen.given === given || isEcho ? chosen.place : given;
  if (chosen.given !== given) setChosen({ ...chosen, given, place });
  return { given, place, moves: chosen.moves, go };
}
