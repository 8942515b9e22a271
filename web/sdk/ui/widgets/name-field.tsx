/** A field for users, who are typed by their user names, or chosen by their display names from those the user knows. */

import { useRef, useState, type ReactElement } from "react";
import { findByName, isOpaque } from "../../directory.js";
import type { Person } from "../../index.js";
import { splitNames } from "../format.js";
import { useModel, type Model } from "../model.js";
import { useTexts } from "../texts.js";
import { Avatar } from "./avatar.js";
import { IconButton } from "./icon.js";

const MAX_SUGGESTIONS = 4;

/** The peers of all conversations, and then everyone who has been shown. */
export function knownPeople({ account, people }: Model): Person[] {
  return account.distinct([
    ...account
      .directory()
      .matching("")
      .flatMap(({ peer }) => peer ?? []),
    ...people.known,
  ]);
}

interface NameField {
  readonly element: ReactElement;
  /** The user names of those who are chosen or typed. */
  readonly names: string[];
  readonly clear: () => void;
}

/** With `isList`, the field takes several users. The names in `except` are not suggested. */
export function useNameField(label: string, isList: boolean, except: readonly string[] = []): NameField {
  const model = useModel();
  const t = useTexts();
  const field = useRef<HTMLInputElement>(null);
  const [text, setText] = useState("");
  const [chosen, setChosen] = useState<readonly Person[]>([]);
  const done = isList ? text.slice(0, text.lastIndexOf(",") + 1) : "";
  const known = text ? knownPeople(model) : model.account.distinct(model.people.known);
  const names = [
    ...new Set([...chosen.map(({ name }) => name), ...(isList ? splitNames(text) : [text.trim()])]),
  ].filter(Boolean);
  const offered = known.filter(({ name }) => !except.includes(name) && !names.includes(name));
  const choose = (person: Person): void => {
    setChosen(isList ? [...chosen, person] : [person]);
    setText(done);
    field.current?.focus();
  };
  const element = (
    <>
      <label className="field">
        {label}
        <input
          ref={field}
          dir="auto"
          autoCapitalize="none"
          spellCheck="false"
          data-autofocus={!isList}
          required={!isList && chosen.length === 0}
          placeholder={isList ? t("members.placeholder") : undefined}
          value={text}
          onChange={(event) => (setText(event.currentTarget.value), isList || setChosen([]))}
        />
      </label>
      <ul className="chosen">
        {chosen.map(({ id, name }) => (
          <li key={id}>
            <PersonLine id={id} name={name} />
            <IconButton
              icon="close"
              label={t("common.removeNamed", { name: model.nameOf(id, name) })}
              onClick={() => setChosen(chosen.filter((it) => it.id !== id))}
            />
          </li>
        ))}
      </ul>
      <ul className="suggestions" aria-label={t("members.suggestions")}>
        {findByName(text.slice(done.length), offered, (it) => it)
          .slice(0, MAX_SUGGESTIONS)
          .map((it) => (
            <li key={it.id}>
              <button type="button" onClick={() => choose(it)}>
                <PersonLine {...it} />
              </button>
            </li>
          ))}
      </ul>
    </>
  );
  return { element, names, clear: () => (setText(""), setChosen([])) };
}

/** A user's picture and display name, and the user name if people can read it. */
export function PersonLine({ id, name = "", displayName }: Pick<Person, "id"> & Partial<Person>): ReactElement {
  const { nameOf } = useModel();
  const shown = displayName || nameOf(id, name);
  return (
    <>
      <Avatar id={id} name={shown} />
      <bdi>{shown}</bdi>
      {shown !== name && !isOpaque(name) && <bdi className="muted">{name}</bdi>}
    </>
  );
}
