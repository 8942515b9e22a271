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
import { guardHost } from "../widgets/guest.js";
import { Boundary } from "../widgets/host.js";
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
  if (event.key === "Enter") event.preventDefault();
}

/** The app's shortcuts must not see what is typed. Outside a shadow tree they could not tell that it is. */
function keepTyping(event: KeyboardEvent): void {
  const isInField = (event.target as Element).matches("input, textarea, select");
  const isShortcut = event.key === "Tab" || event.key === "Escape" || event.ctrlKey || event.metaKey || event.altKey;
  if (event.defaultPrevented || (isInField && !isShortcut)) event.stopPropagation();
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
  const onKey = props.fullPage ? undefined : keepTyping;
  return (
    <div
      ref={props.root}
      // A browser's translation replaces text nodes, on which React then fails. Only the texts of messages allow for that.
      translate="no"
      className={`chatd ${props.fullPage ? "chatd-page" : ""} ${props.compact ? "chatd-compact" : ""} ${props.className ?? ""}`}
      style={props.style}
      lang={t.language}
      dir={t.isRightToLeft ? "rtl" : "ltr"}
      data-chatd-theme={theme === "auto" ? (prefersDark ? "dark" : "light") : theme}
      onKeyDownCapture={ignoreInputMethod}
      {...{ onKeyDown: onKey, onKeyPress: onKey, onKeyUp: onKey }}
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
  const { client, error } = useChat();
  const isInBrowser = useSyncExternalStore(
    followLanguage,
    () => true,
    () => false,
  );
  const root = useRef<HTMLDivElement>(null);
  useEffect(() => (root.current ? guardHost(root.current) : undefined), []);
  // Nothing that one user's client has shown may stay for the next.
  const key = useMemo(() => Math.random(), [client?.owner ?? client]);
  const [attempts, retry] = useReducer((count: number) => count + 1, 0);
  return (
    <Frame {...props} root={root}>
      {!client && error && <Failure error={error} />}
      <Boundary
        inputs={[attempts, client, props.conversation, props.thread, props.message]}
        fallback={<Failure onRetry={retry} />}
      >
        {client && isInBrowser && <Placed key={key} {...props} client={client} root={root} />}
      </Boundary>
    </Frame>
  );
}

function Failure({ error, text, onRetry }: { error?: unknown; text?: string; onRetry?: () => void }): ReactElement {
  const t = useTexts();
  return (
    <div className="connection">
      <p className="failure" role="alert">
        {text ?? explain(t, error)} {onRetry && <button onClick={onRetry}>{t("common.tryAgain")}</button>}
      </p>
    </div>
  );
}

type Connection = Props & { client: ChatClient; root: Model["root"] };

/** The place outlasts a client whose token has expired. */
function Placed(props: Connection): ReactElement {
  const key = useMemo(() => Math.random(), [props.client]);
  return <Connected key={key} {...props} navigation={usePlace(props)} />;
}

function Connected({
  client,
  root,
  children,
  navigation,
  ...options
}: Connection & { navigation: Navigation }): ReactElement {
  const t = useTexts();
  const account = Account.of(client);
  const { retry } = useChat();
  const [, render] = useReducer((renders: number) => renders + 1, 0);
  const [alert, setAlert] = useState<{ text: string }>();
  const [asking, setAsking] = useState<{ question: Question; resolve: (isYes: boolean) => void }>();
  const model = createModel({
    ...{ account, t, options, root, ...navigation },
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
      {problem && <Failure text={problem} onRetry={retry} />}
      {client.status !== "closed" && children}
      {asking && (
        <Confirm question={asking.question} onAnswer={(isYes) => (setAsking(undefined), asking.resolve(isYes))} />
      )}
    </ModelContext.Provider>
  );
}

type Navigation = Pick<Model, "given" | "place" | "moves" | "go">;

/** The place follows both the user and each change of the properties. */
function usePlace({ conversation, thread, message, invitation, onNavigate }: Options & Place): Navigation {
  const given = useMemo((): Place => {
    const [root, id] = [thread, message].map((it) => (it ? toId(it) : undefined));
    return { conversation: conversation || undefined, thread: root, message: id, invitation };
  }, [conversation, thread, message, invitation]);
  const [chosen, setChosen] = useState({ given, place: given, moves: 0 });
  // The rows of a log keep an earlier model.
  const latest = useRef(onNavigate);
  useLayoutEffect(() => void (latest.current = onNavigate));
  const go = (place: Place): void => {
    setChosen((old) => ({ ...old, place, moves: old.moves + 1 }));
    latest.current?.(place);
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
