/** Returns the keyboard to the composer. */

export function focusComposer(): void {
  document.getElementById("composer")?.focus();
}

/** For a control that disappears when it is used. On a phone, the keyboard would cover the conversation. */
export function keepFocus(): void {
  if (!matchMedia("(pointer: coarse)").matches) focusComposer();
}

/** A character that is typed outside a field goes to the composer. The space still presses a button. */
export function typeIntoComposer({ key, ctrlKey, metaKey, altKey, target }: KeyboardEvent): void {
  const isCharacter = [...key].length === 1 && key !== " " && !ctrlKey && !metaKey && !altKey;
  if (isCharacter && !(target as Element).closest("input, textarea, select, video, audio")) focusComposer();
}
