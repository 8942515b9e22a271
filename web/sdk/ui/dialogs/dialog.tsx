/** The modal dialog that all others are built on, and their shared controls. */

import { useLayoutEffect, useRef, useState, type ReactElement, type ReactNode } from "react";
import { explain } from "../problems.js";
import { useTexts } from "../texts.js";
import { IconButton } from "../widgets/icon.js";

/** The state of a dialog's requests. The dialog shows the error itself, because it covers the page. */
export interface Work {
  readonly isBusy: boolean;
  readonly problem: string | undefined;
  readonly run: (action: () => Promise<unknown>) => void;
}

export function useWork(): Work {
  const t = useTexts();
  const [running, setRunning] = useState(0);
  const [problem, setProblem] = useState<string>();
  const run = (action: () => Promise<unknown>): void => {
    setProblem(undefined);
    setRunning((count) => count + 1);
    action()
      .catch((error: unknown) => setProblem(explain(t, error)))
      .finally(() => setRunning((count) => count - 1));
  };
  return { isBusy: running > 0, problem, run };
}

interface Props {
  title: string;
  className?: string;
  role?: "alertdialog";
  work?: Work;
  /** Whether a click beside the dialog closes it even after the user has typed in it. */
  isTransient?: boolean;
  onClose: () => void;
  children: ReactNode;
}

export function Dialog(props: Props): ReactElement {
  const t = useTexts();
  const dialog = useRef<HTMLDialogElement>(null);
  const hasInput = useRef(false);
  useLayoutEffect(() => {
    const element = dialog.current;
    const [opener, root] = [
      (element?.getRootNode() as Document | ShadowRoot).activeElement,
      element?.closest(".chatd"),
    ];
    const around = opener?.closest<HTMLElement>("article[tabindex], dialog");
    element?.showModal();
    // React's `autoFocus` runs before the dialog is open.
    element?.querySelector<HTMLElement>("[data-autofocus=true]")?.focus();
    return () => {
      element?.close();
      // The opener may be gone by then, such as a message's toolbar or a removed member's button.
      queueMicrotask(() => {
        const fallbacks = ["[name=composer]", "[name=search]", ".back"].map((it) =>
          root?.querySelector<HTMLElement>(it),
        );
        for (const it of [opener as HTMLElement | null, around, ...fallbacks]) {
          if (document.activeElement === document.body) it?.focus();
        }
      });
    };
  }, []);
  return (
    <dialog
      ref={dialog}
      className={props.className}
      role={props.role}
      aria-label={props.title}
      aria-busy={props.work?.isBusy}
      // The event comes with the next frame, by which time another dialog may have replaced this one.
      onClose={({ target, currentTarget: it }) => target === it && it.isConnected && !it.open && props.onClose()}
      onInput={() => (hasInput.current = !props.isTransient)}
      onMouseDown={(event) => event.target === dialog.current && !hasInput.current && props.onClose()}
    >
      <div className="heading">
        <h2 dir="auto">{props.title}</h2>
        <IconButton icon="close" label={t("common.close")} onClick={props.onClose} />
      </div>
      {props.work?.problem && (
        <p className="problem" role="alert">
          {props.work.problem}
        </p>
      )}
      <div className="content">{props.children}</div>
    </dialog>
  );
}

/** A form whose handler gets a function that reads its fields by name. */
export function Form(props: {
  className?: string;
  onSubmit: (field: (name: string) => string, form: HTMLFormElement) => void;
  children: ReactNode;
}): ReactElement {
  return (
    <form
      className={props.className ?? "stack"}
      autoComplete="off"
      onSubmit={(event) => {
        event.preventDefault();
        const data = new FormData(event.currentTarget);
        props.onSubmit((name) => ((data.get(name) as string | null) ?? "").trim(), event.currentTarget);
      }}
    >
      {props.children}
    </form>
  );
}

export function Switch(props: {
  label: string;
  hint: string;
  isOn: boolean;
  onChange: (isOn: boolean) => void;
}): ReactElement {
  const { label, hint, isOn, onChange } = props;
  return (
    <button
      type="button"
      className="switch"
      role="switch"
      aria-label={label}
      aria-checked={isOn}
      onClick={() => onChange(!isOn)}
    >
      <span className="lines">
        <strong>{label}</strong>
        <span className="muted">{hint}</span>
      </span>
      <span className="track" />
    </button>
  );
}
