/** The search of messages, which takes the place of the conversation list so that its results stay in view. */

import { useId, useLayoutEffect, useMemo, useRef, useState, type ReactElement, type ReactNode } from "react";
import { isGroup, type Conversation, type Message, type Person } from "../../index.js";
import { useSearch } from "../../react.js";
import { matchRanges, type SearchOptions } from "../../search.js";
import { recently } from "../format.js";
import { placeOf, useModel } from "../model.js";
import { explain } from "../problems.js";
import { useTexts } from "../texts.js";
import { Landmark, Link, Title } from "../widgets/host.js";
import { Icon, IconButton } from "../widgets/icon.js";
import { useMembers } from "../widgets/mentions.js";
import { knownPeople } from "../widgets/name-field.js";
import { previewText } from "../widgets/rich-text.js";
import { moveInSidebar } from "./focus.js";

/** The filter offers this many conversations until it is used. */
const FIRST_OPTIONS = 100;
/** A result shows this many characters, of which some precede its first match. */
const [EXCERPT_UNITS, LEAD_UNITS] = [160, 30];

export function SearchPane({ initial = "", onClose }: { initial?: string; onClose?: () => void }): ReactElement {
  const t = useTexts();
  const model = useModel();
  const { account, client, list } = model;
  const field = useRef<HTMLInputElement>(null);
  const [query, setQuery] = useState(initial);
  const isEncrypted = (id: unknown): boolean => typeof id === "bigint" && Boolean(account.find(id)?.encrypted);
  // The search starts as the user types, so words that may be meant for an encrypted conversation wait for a choice.
  const [filter, setFilter] = useState<SearchOptions>({ local: isEncrypted(model.place.conversation) });
  const { messages, progress, error, isSearching, hasMore, loadMore, deviceOnly } = useSearch(query, filter);
  const [isChoosing, setIsChoosing] = useState(false);
  const within = BigInt(filter.conversation ?? 0n);
  const members = useMembers(isGroup(within) ? within : undefined, isChoosing);
  const isLocal = Boolean(filter.local) || isEncrypted(within);
  const noteId = useId();
  useLayoutEffect(() => onClose && field.current?.focus(), []);

  const choice = (
    key: "conversation" | "sender",
    label: string,
    any: string,
    options: [bigint, string][],
  ): ReactElement => (
    <select
      aria-label={label}
      onFocus={() => setIsChoosing(true)}
      value={String(filter[key] ?? "")}
      onChange={({ currentTarget }) =>
        setFilter({ ...filter, local: isLocal, [key]: currentTarget.value || undefined })
      }
    >
      <option value="">{any}</option>
      {options.map(([id, name]) => (
        <option key={id} value={String(id)}>
          {name}
        </option>
      ))}
    </select>
  );
  const conversations: readonly (Conversation & { peer?: Person })[] = isChoosing
    ? account.directory().matching("")
    : list.items.slice(0, FIRST_OPTIONS);
  const others = members?.matching("") ?? [];
  const senders = account.distinct([...others, ...(isChoosing ? knownPeople(model) : model.people.known)]);
  // A user can be blocked while the results are shown.
  const shown = messages.filter((it) => !account.hides(it));
  const count = { count: shown.length };
  const total = hasMore ? t("search.firstResults", count) : progress === 1 && t("search.results", count);
  return (
    <Landmark
      className="sidebar"
      role="search"
      aria-label={t("log.label")}
      onKeyDown={moveInSidebar}
      onEscape={onClose}
    >
      <header role="none">
        <Title>{t("search.title")}</Title>
        {onClose && <IconButton icon="close" label={t("search.close")} onClick={onClose} />}
      </header>
      <label className="search">
        <Icon name="search" />
        <input
          name="search"
          ref={field}
          aria-label={t("search.label")}
          aria-describedby={noteId}
          placeholder={t("search.placeholder")}
          autoComplete="off"
          dir="auto"
          value={query}
          onChange={(event) => setQuery(event.currentTarget.value)}
        />
      </label>
      <div className="filters">
        <p id={noteId} className="wide muted">
          {t(isLocal ? "search.keptLocal" : "search.sent")}
        </p>
        {(isLocal || deviceOnly.length > 0 || list.items.some((it) => it.encrypted)) && (
          <label className="wide">
            <input
              type="checkbox"
              checked={isLocal}
              disabled={isEncrypted(within)}
              onChange={({ currentTarget }) => setFilter({ ...filter, local: currentTarget.checked })}
            />
            {t("search.local")}
          </label>
        )}
        {choice(
          "conversation",
          t("conversation.label"),
          t("search.everywhere"),
          conversations.map((it) => [it.id, (it.peer?.displayName || model.titleOf(it)) + (it.encrypted ? " 🔒" : "")]),
        )}
        {choice(
          "sender",
          t("search.sender"),
          t("search.anyone"),
          [...(client.me ? [{ ...client.me, displayName: "" }] : []), ...senders].map((it) => [
            it.id,
            it.displayName || model.nameOf(it.id, it.name),
          ]),
        )}
        <label>
          <input
            type="checkbox"
            onChange={({ currentTarget }) => setFilter({ ...filter, attachments: currentTarget.checked })}
          />
          {t("search.withFile")}
        </label>
        <span className="muted" role="status">
          {isSearching ? t("search.busy") : total}
        </span>
        <progress value={progress} aria-label={t("search.progress")} className={isSearching ? "" : "idle"} />
      </div>
      <div className="rows">
        {error && (
          <p className="problem" role="alert">
            {explain(t, error)}
          </p>
        )}
        <ul>
          {shown.map((it) => (
            <Result key={`${it.conversation} ${it.id}`} message={it} query={query.trim()} />
          ))}
        </ul>
        {hasMore && (
          <button className="button quiet" onClick={loadMore}>
            {t("common.showMore")}
          </button>
        )}
        {deviceOnly.length > 0 && <p className="muted note">{t("search.deviceOnly")}</p>}
      </div>
    </Landmark>
  );
}

function Result({ message, query }: { message: Message; query: string }): ReactElement {
  const t = useTexts();
  const model = useModel();
  const { conversation: id, content, sender, senderName } = message;
  const conversation = model.account.find(id);
  const files =
    content.type === "media" ? [content, ...(content.moreFiles ?? [])].flatMap(({ name }) => name ?? []) : [];
  const text = [...new Set([previewText(model, message, Infinity), ...files])].join(" · ");
  const excerpt = useMemo(() => highlight(query, text), [query, text]);
  return (
    <li>
      <Link className="row" to={placeOf(message)}>
        <span className="lines">
          <span className="line">
            <strong dir="auto">
              {conversation
                ? model.titleOf(conversation)
                : (!isGroup(id) && model.nameOf(id, id === sender ? senderName : "")) || t("conversation.label")}
            </strong>
            {conversation?.encrypted && <Icon name="lock" label={t("list.encrypted")} />}
            {content.type === "media" && <Icon name="attach" label={t("search.withFile")} />}
            <time>{recently(t, message.sentAt)}</time>
          </span>
          <span className="excerpt wraps">
            <bdi>{message.mine ? t("user.you") : model.nameOf(sender, senderName)}</bdi>: <bdi>{excerpt}</bdi>
          </span>
        </span>
      </Link>
    </li>
  );
}

/** The part of a text around its first match, with the matches marked. */
function highlight(query: string, text: string): ReactNode {
  const ranges = matchRanges(query, text);
  // A cut must not split a surrogate pair.
  const whole = (at: number): number => (/[\udc00-\udfff]/.test(text.charAt(at)) ? at - 1 : at);
  let at = whole(Math.max((ranges[0]?.start ?? 0) - LEAD_UNITS, 0));
  const limit = whole(at + EXCERPT_UNITS);
  const parts: ReactNode[] = [at > 0 && "…"];
  for (const { start, end } of ranges.filter((it) => it.start < limit)) {
    parts.push(text.slice(at, start), <mark key={start}>{text.slice(start, end)}</mark>);
    at = end;
  }
  return [...parts, text.slice(at, limit), Math.max(at, limit) < text.length && "…"];
}
