/** The search of messages, which takes the place of the conversation list so that its results stay in view. */

import type { ComponentChildren, VNode } from "preact";
import { useEffect, useLayoutEffect, useMemo, useRef, useState } from "preact/hooks";
import { isGroup, type Message } from "../../sdk/index.js";
import { matchRanges, search, type SearchOptions, type SearchStep } from "../../sdk/search.js";
import { followChanges } from "../../sdk/search/changes.js";
import { count, messageText, plainText, recently } from "../format.js";
import { useModel } from "../model.js";
import { explain } from "../problems.js";
import { linkTo } from "../route.js";
import { moveInSidebar } from "./focus.js";
import { Icon, IconButton } from "./icon.js";

/** A search begins when the user has not typed for this long. */
const TYPING_PAUSE_MS = 250;
const RESULTS_AT_ONCE = 30;
/** A result shows this many characters, of which some precede its first match. */
const [EXCERPT_UNITS, LEAD_UNITS] = [160, 30];

interface Results extends SearchStep {
  readonly query: string;
  /** How many of the messages are shown. */
  readonly wanted: number;
  readonly problem?: string;
}

export function Search({ initial, onClose }: { initial: string; onClose: () => void }): VNode {
  const model = useModel();
  const { client, list } = model;
  const field = useRef<HTMLInputElement>(null);
  const [query, setQuery] = useState(initial);
  const [filter, setFilter] = useState<SearchOptions>({});
  const [results, showMore] = useResults(query.trim(), filter);
  useLayoutEffect(() => field.current?.focus(), []);

  const choice = (key: "conversation" | "sender", label: string, any: string, options: [bigint, string][]): VNode => (
    <select
      aria-label={label}
      value={String(filter[key] ?? "")}
      onChange={({ currentTarget }) => setFilter({ ...filter, [key]: currentTarget.value || undefined })}
    >
      <option value="">{any}</option>
      {options.map(([id, name]) => (
        <option key={id} value={String(id)}>
          {name}
        </option>
      ))}
    </select>
  );
  const senders = [...(client.me ? [client.me] : []), ...model.knownUsers()];
  const { messages = [], wanted = 0, progress = 0, problem } = results ?? {};
  const hasMore = messages.length > wanted || (messages.length === wanted && progress < 1);
  const isBusy = results && !problem && !hasMore && progress < 1;
  // A user can be blocked while the results are shown.
  const shown = messages.slice(0, wanted).filter((it) => !model.hides(it));
  return (
    <section
      class="sidebar"
      role="search"
      aria-label="Messages"
      onKeyDown={(event) => (event.key === "Escape" ? onClose() : moveInSidebar(event))}
    >
      <header>
        <h1>Search</h1>
        <IconButton icon="close" label="Close search" onClick={onClose} />
      </header>
      <label class="search">
        <Icon name="search" />
        <input
          id="search"
          ref={field}
          aria-label="Search messages"
          placeholder="Words or a “phrase”"
          autocomplete="off"
          dir="auto"
          value={query}
          onInput={(event) => setQuery(event.currentTarget.value)}
        />
      </label>
      <div class="filters">
        {choice(
          "conversation",
          "Conversation",
          "Everywhere",
          list.items.map((it) => [it.id, model.titleOf(it)]),
        )}
        {choice(
          "sender",
          "Sender",
          "From anyone",
          senders.map(({ id, name }) => [id, model.nameOf(id, name)]),
        )}
        <label>
          <input
            type="checkbox"
            onChange={({ currentTarget }) => setFilter({ ...filter, attachments: currentTarget.checked })}
          />
          With a file
        </label>
        <span class="muted" role="status">
          {isBusy ? "Searching…" : results && !problem && `${hasMore ? "First " : ""}${count(shown.length, "result")}`}
        </span>
        <progress value={progress} aria-label="Search progress" class={isBusy ? "" : "idle"} />
      </div>
      <div class="rows">
        {problem && (
          <p class="problem" role="alert">
            {problem}
          </p>
        )}
        <ul>
          {shown.map((it) => (
            <Result key={`${it.conversation} ${it.id}`} message={it} query={results?.query ?? ""} />
          ))}
        </ul>
        {results && hasMore && (
          <button class="button quiet" onClick={showMore}>
            Show more
          </button>
        )}
        {results && results.deviceOnly.length > 0 && (
          <p class="muted note">In encrypted conversations, only the messages on this device are searched.</p>
        )}
      </div>
    </section>
  );
}

/** Runs a search until it has the wanted number of results. The function that it returns raises that number. */
function useResults(query: string, filter: SearchOptions): [Results | undefined, () => void] {
  const model = useModel();
  const [results, setResults] = useState<Results>();
  const showMore = useRef((): void => undefined);
  useEffect(() => {
    if (query === "" && !filter.sender && !filter.attachments) return setResults(undefined);
    const abort = new AbortController();
    const steps = search(model.client, query, { ...filter, signal: abort.signal });
    let state: Results = { query, wanted: 0, messages: [], progress: 0, deviceOnly: [] };
    const update = (change: Partial<Results>): void => {
      if (!abort.signal.aborted) setResults((state = { ...state, ...change }));
    };
    const read = async (): Promise<void> => {
      update({ wanted: state.wanted + RESULTS_AT_ONCE });
      while (state.messages.length < state.wanted && !abort.signal.aborted) {
        const { done, value } = await steps.next();
        if (done) return;
        update({ ...value, messages: [...state.messages, ...value.messages.filter((it) => !model.hides(it))] });
      }
    };
    showMore.current = () => void read().catch((error: unknown) => update({ problem: explain(error) }));
    const timer = setTimeout(showMore.current, TYPING_PAUSE_MS);
    const { apply, stop } = followChanges(model.client, { ...filter, query }, () => {
      const messages = apply(state.messages);
      // A removed result must not look like one that is still being searched for.
      const wanted = state.wanted - (state.messages.length - messages.length);
      if (state.messages.length > 0) update({ messages, wanted });
    });
    return () => {
      clearTimeout(timer);
      abort.abort();
      stop();
    };
  }, [query, filter]);
  return [results, () => showMore.current()];
}

function Result({ message, query }: { message: Message; query: string }): VNode {
  const model = useModel();
  const { conversation: id, content, sender, senderName } = message;
  const conversation = model.find(id);
  const text =
    content.type === "media" && content.name && message.text
      ? `${message.text} · ${content.name}`
      : messageText(message);
  const excerpt = useMemo(() => highlight(query, text), [query, text]);
  return (
    <li>
      <a class="row" href={linkTo(id)} onClick={() => model.jumpTo(message)}>
        <span class="lines">
          <span class="line">
            <strong dir="auto">
              {conversation
                ? model.titleOf(conversation)
                : (!isGroup(id) && model.nameOf(id, id === sender ? senderName : "")) || "Conversation"}
            </strong>
            {conversation?.encrypted && <Icon name="lock" label="Encrypted" />}
            {content.type === "media" && <Icon name="attach" label="With a file" />}
            <time>{recently(message.sentAt)}</time>
          </span>
          <span class="excerpt wraps">
            <bdi>{message.mine ? "You" : model.nameOf(sender, senderName)}</bdi>: <bdi>{excerpt}</bdi>
          </span>
        </span>
      </a>
    </li>
  );
}

/** The part of a text around its first match, without the marks of its formatting, and with the matches marked. */
function highlight(query: string, formatted: string): ComponentChildren {
  const text = plainText(formatted, Infinity);
  const ranges = matchRanges(query, text);
  // A cut must not split a surrogate pair.
  const whole = (at: number): number => (/[\udc00-\udfff]/.test(text.charAt(at)) ? at - 1 : at);
  let at = whole(Math.max((ranges[0]?.start ?? 0) - LEAD_UNITS, 0));
  const limit = whole(at + EXCERPT_UNITS);
  const parts: ComponentChildren[] = [at > 0 && "…"];
  for (const { start, end } of ranges.filter((it) => it.start < limit)) {
    parts.push(text.slice(at, start), <mark>{text.slice(start, end)}</mark>);
    at = end;
  }
  return [...parts, text.slice(at, limit), Math.max(at, limit) < text.length && "…"];
}
