/** The dialog that finds an emoji by its group or its English name. */

import type { VNode } from "preact";
import { useEffect, useState } from "preact/hooks";
import { Dialog, useWork } from "./dialog.js";

interface Group {
  readonly name: string;
  readonly emojis: readonly { readonly emoji: string; readonly name: string; readonly emoji_version: string }[];
}

/** Many systems cannot draw newer emoji. */
const NEWEST_VERSION = 14;
const MAX_RESULTS = 200;

export function EmojiPicker({ onPick, onClose }: { onPick: (emoji: string) => void; onClose: () => void }): VNode {
  const work = useWork();
  const [groups, setGroups] = useState<readonly Group[]>([]);
  const [open, setOpen] = useState(0);
  const [query, setQuery] = useState("");
  useEffect(() => work.run(async () => setGroups((await import("../emoji.js")).default)), []);

  const words = query.toLowerCase().split(/\s+/).filter(Boolean);
  const found = groups
    .flatMap(({ emojis }) => emojis)
    .filter(({ name }) => words.every((it) => name.toLowerCase().includes(it)));
  const shown = (words.length > 0 ? found.slice(0, MAX_RESULTS) : (groups[open]?.emojis ?? [])).filter(
    (it) => Number(it.emoji_version) <= NEWEST_VERSION,
  );
  const pick = (emoji: string): void => {
    onClose();
    onPick(emoji);
  };
  return (
    <Dialog title="Emoji" work={work} isTransient onClose={onClose}>
      <input
        aria-label="Search emoji"
        placeholder="Search"
        autofocus={!matchMedia("(pointer: coarse)").matches}
        value={query}
        onInput={(event) => setQuery(event.currentTarget.value)}
        onKeyDown={(event) => {
          if (event.key !== "Enter" || !shown[0]) return;
          event.preventDefault();
          pick(shown[0].emoji);
        }}
      />
      <div class="emoji groups" role="group" aria-label="Groups" onKeyDown={moveFocus}>
        {groups.map(({ name, emojis }, at) => (
          <button
            key={name}
            type="button"
            aria-label={name}
            title={name}
            aria-pressed={at === open && !query}
            tabIndex={at === open ? 0 : -1}
            onClick={() => (setOpen(at), setQuery(""))}
          >
            {emojis[0]?.emoji}
          </button>
        ))}
      </div>
      <div class="emoji all" role="group" aria-label="Emoji" onKeyDown={moveFocus}>
        {shown.map(({ emoji, name }, at) => (
          <button
            key={emoji}
            type="button"
            aria-label={name}
            title={name}
            tabIndex={at === 0 ? 0 : -1}
            onClick={() => pick(emoji)}
          >
            {emoji}
          </button>
        ))}
        {shown.length === 0 && <p class="muted">{groups.length > 0 ? "No emoji has this name." : "Loading…"}</p>}
      </div>
    </Dialog>
  );
}

/** The arrow keys move through the grid. */
function moveFocus(event: KeyboardEvent): void {
  const buttons = [...(event.currentTarget as Element).querySelectorAll("button")];
  const columns = buttons.filter(({ offsetTop }) => offsetTop === buttons[0]?.offsetTop).length;
  const step = { ArrowRight: 1, ArrowLeft: -1, ArrowDown: columns, ArrowUp: -columns }[event.key];
  if (!step) return;
  buttons[buttons.indexOf(event.target as HTMLButtonElement) + step]?.focus();
  event.preventDefault();
}
