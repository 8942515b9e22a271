/** The modal dialog that all others are built on, and their shared controls. */

import type { ComponentChildren, VNode } from "preact";
import { useLayoutEffect, useRef, useState } from "preact/hooks";
import { IconButton } from "../components/icon.js";
import { explain } from "../problems.js";

/** The state of a dialog's requests. The dialog shows the error itself, because it covers the page. */
export interface Work {
  readonly isBusy: boolean;
  readonly problem: string | undefined;
  readonly run: (action: () => Promise<unknown>) => void;
}

export function useWork(): Work {
  const [running, setRunning] = useState(0);
  const [problem, setProblem] = useState<string>();
  const run = (action: () => Promise<unknown>): void => {
    setProblem(undefined);
    setRunning((count) => count + 1);
    action()
      .catch((error: unknown) => setProblem(explain(error)))
      .finally(() => setRunning((count) => count - 1));
  };
  return { isBusy: running > 0, problem, run };
}

interface Props {
  title: string;
  class?: string;
  role?: "alertdialog";
  work?: Work;
  /** Whether a click beside the dialog closes it even after the user has typed in it. */
  isTransient?: boolean;
  onClose: () => void;
  children: ComponentChildren;
}

export function Dialog(props: Props): VNode {
  const dialog = useRef<HTMLDialogElement>(null);
  const hasInput = useRef(false);
  useLayoutEffect(() => {
    const [element, opener] = [dialog.current, document.activeElement];
    const around = opener?.closest<HTMLElement>("article[tabindex], dialog");
    element?.showModal();
    return () => {
      element?.close();
      // The opener may be gone by then, such as a message's toolbar or a removed member's button.
      queueMicrotask(() => {
        const fallbacks = ["#composer", "#search", ".back"].map((it) => document.querySelector<HTMLElement>(it));
        for (const it of [opener as HTMLElement | null, around, ...fallbacks]) {
          if (document.activeElement === document.body) it?.focus();
        }
      });
    };
  }, []);
  return (
    <dialog
      ref={dialog}
      class={props.class}
      role={props.role}
      aria-label={props.title}
      aria-busy={props.work?.isBusy}
      // The event comes with the next frame, by which time another dialog may have replaced this one.
      onClose={(event) => event.currentTarget.isConnected && props.onClose()}
      onInput={() => (hasInput.current = !props.isTransient)}
      onMouseDown={(event) => event.target === dialog.current && !hasInput.current && props.onClose()}
    >
      <div class="heading">
        <h2 dir="auto">{props.title}</h2>
        <IconButton icon="close" label="Close" onClick={props.onClose} />
      </div>
      {props.work?.problem && (
        <p class="problem" role="alert">
          {props.work.problem}
        </p>
      )}
      <div class="content">{props.children}</div>
    </dialog>
  );
}

/** A form whose handler gets a function that reads its fields by name. */
export function Form(props: {
  class?: string;
  onSubmit: (field: (name: string) => string, form: HTMLFormElement) => void;
  children: ComponentChildren;
}): VNode {
  return (
    <form
      class={props.class ?? "stack"}
      autocomplete="off"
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
}): VNode {
  const { label, hint, isOn, onChange } = props;
  return (
    <button
      type="button"
      class="switch"
      role="switch"
      aria-label={label}
      aria-checked={isOn}
      onClick={() => onChange(!isOn)}
    >
      <span class="lines">
        <strong>{label}</strong>
        <span class="muted">{hint}</span>
      </span>
      <span class="track" />
    </button>
  );
}
