/** A field for the names of users, which suggests those that the page knows. */

import type { VNode } from "preact";
import { useRef } from "preact/hooks";
import { splitNames } from "../format.js";
import { useModel } from "../model.js";
import { Avatar } from "./avatar.js";

const MAX_SUGGESTIONS = 4;

interface Props {
  label: string;
  value: string;
  /** Whether the field takes several names, which commas separate. */
  isList?: boolean;
  /** The names that are not suggested. */
  except?: readonly string[];
  onInput: (value: string) => void;
}

export function NameField({ label, value, isList, except = [], onInput }: Props): VNode {
  const model = useModel();
  const field = useRef<HTMLInputElement>(null);
  const done = isList ? value.slice(0, value.lastIndexOf(",") + 1) : "";
  const taken = [...except, ...splitNames(value)];
  const known = model.knownUsers().filter(({ name }) => !taken.includes(name));
  const choose = (name: string): void => {
    onInput(isList ? `${done && `${done} `}${name}, ` : name);
    field.current?.focus();
  };
  return (
    <>
      <label class="field">
        {label}
        <input
          ref={field}
          dir="auto"
          autocapitalize="none"
          spellcheck={false}
          autofocus={!isList}
          required={!isList}
          placeholder={isList ? "Names, separated by commas" : undefined}
          value={value}
          onInput={(event) => onInput(event.currentTarget.value)}
        />
      </label>
      <ul class="suggestions" aria-label="Suggestions">
        {model.matching(known, value.slice(done.length).trim(), MAX_SUGGESTIONS).map(({ id, name }) => (
          <li key={id}>
            <button type="button" onClick={() => choose(name)}>
              <Person id={id} name={name} />
            </button>
          </li>
        ))}
      </ul>
    </>
  );
}

/** A user's picture, display name and name, on one line. */
export function Person({ id, name }: { id: bigint; name: string }): VNode {
  const shown = useModel().nameOf(id, name);
  return (
    <>
      <Avatar id={id} name={shown} />
      <bdi>{shown}</bdi>
      {shown !== name && <bdi class="muted">{name}</bdi>}
    </>
  );
}
