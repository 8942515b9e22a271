/** Completes the `@name` before the composer's caret. */

import type { VNode } from "preact";
import { useEffect, useState } from "preact/hooks";
import type { Group, Member } from "../../sdk/index.js";
import { useModel, type User } from "../model.js";
import { Person } from "./name-field.js";

const MAX_OPTIONS = 5;
/** In a larger channel, the others can be mentioned once one of their messages is shown. */
const MAX_MEMBERS = 1_000;

/** The members of a group, which are read when the text first has an `@`. */
export function useMembers(group: Group | undefined, isNeeded: boolean): readonly Member[] {
  const { client } = useModel();
  const [members, setMembers] = useState<readonly Member[]>([]);
  useEffect(() => {
    const read = async (id: bigint): Promise<void> => {
      const all: Member[] = [];
      let cursor: Uint8Array | undefined;
      do {
        const page = await client.members(id, cursor);
        all.push(...page.items);
        cursor = page.next;
      } while (cursor && all.length < MAX_MEMBERS);
      setMembers(all);
    };
    if (group && isNeeded) read(group.id).catch(() => undefined);
  }, [group, isNeeded]);
  return members;
}

export interface Completion {
  readonly list: VNode | undefined;
  /** The element of the selected option. */
  readonly activeId: string | undefined;
  /** Returns whether the key was for the list. */
  readonly takes: (event: KeyboardEvent) => boolean;
}

/** `replace` gets the length of what was typed before the caret, and the text that takes its place. */
export function useCompletion(
  beforeCaret: string,
  users: readonly User[],
  replace: (length: number, text: string) => void,
): Completion {
  const model = useModel();
  const [selected, setSelected] = useState({ beforeCaret, at: 0, isClosed: false });
  const { at, isClosed } = selected.beforeCaret === beforeCaret ? selected : { at: 0, isClosed: false };
  const typed = /(?<![\w@])@([^\s@]{0,64})$/.exec(beforeCaret.slice(-70))?.[1];
  const options = typed === undefined || isClosed ? [] : model.matching(users, typed, MAX_OPTIONS);
  const choose = ({ name }: User): void => replace(typed?.length ?? 0, `${name} `);

  const takes = ({ key, shiftKey, altKey }: KeyboardEvent): boolean => {
    const [option, step] = [options[at], { ArrowDown: 1, ArrowUp: options.length - 1 }[key]];
    if (!option || shiftKey || altKey) return false;
    if (key === "Enter" || key === "Tab") choose(option);
    else if (key === "Escape") setSelected({ beforeCaret, at, isClosed: true });
    else if (step !== undefined) setSelected({ beforeCaret, at: (at + step) % options.length, isClosed });
    else return false;
    return true;
  };
  if (options.length === 0) return { list: undefined, activeId: undefined, takes };
  const list = (
    <ul id="mentions" class="suggestions" role="listbox" aria-label="Members">
      {options.map((user, index) => (
        <li
          key={user.id}
          id={`mention-${index}`}
          role="option"
          aria-selected={index === at}
          onMouseDown={(event) => (event.preventDefault(), choose(user))}
        >
          <Person id={user.id} name={user.name} />
        </li>
      ))}
    </ul>
  );
  return { list, activeId: `mention-${at}`, takes };
}
