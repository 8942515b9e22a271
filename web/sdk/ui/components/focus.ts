/** Moves the keyboard's focus within one component. */

import type { KeyboardEvent } from "react";
import type { Model } from "../model.js";

type Root = Model["root"];

/** Focuses the field of the open thread or that of the conversation. The default is the pane that has the focus. */
export function focusComposer(
  { current }: Root,
  isThread = Boolean(current?.querySelector(".replies:focus-within")),
): void {
  const fields = [...(current?.querySelectorAll<HTMLElement>("[name=composer]") ?? [])];
  // A field that the other pane covers takes no focus.
  for (const field of isThread ? fields : fields.reverse()) field.focus();
}

export function focusSearch({ current }: Root): void {
  current?.querySelector<HTMLElement>("[name=search]")?.focus();
}

/** For a control that disappears when it is used. On a phone, the keyboard would cover the conversation. */
export function keepFocus(root: Root): void {
  if (!matchMedia("(pointer: coarse)").matches) focusComposer(root);
}

/** A component must not take the focus from the app's page before the user has used it. */
export function mayTakeFocus({ options, moves }: Model): boolean {
  return options.fullPage === true || moves > 0;
}

/** A character that is typed outside a field goes to the composer. The space still presses a button. */
export function typeIntoComposer(
  root: Root,
  { key, ctrlKey, metaKey, altKey, target }: globalThis.KeyboardEvent,
): void {
  const isCharacter = [...key].length === 1 && key !== " " && !ctrlKey && !metaKey && !altKey;
  if (isCharacter && !(target as Element).closest("input, textarea, select, video, audio, .chatd-app"))
    focusComposer(root);
}

/** The arrow keys move between the sidebar's search field and its rows. */
export function moveInSidebar(event: KeyboardEvent): void {
  const step = { ArrowDown: 1, ArrowUp: -1 }[event.key];
  if (!step || event.altKey || event.target instanceof HTMLSelectElement) return;
  const stops = [...event.currentTarget.querySelectorAll<HTMLElement>("[name=search], .row")];
  stops[stops.indexOf(event.target as HTMLElement) + step]?.focus();
  event.preventDefault();
}
