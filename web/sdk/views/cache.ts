/** Copies of the views in the storage, which they show while the client is offline. */

import { base64Decode, base64Encode } from "@bufbuild/protobuf/wire";
import { Pace, Sleepers } from "../backoff.js";
import { ignoreFinal } from "../engine/files.js";
import { VIEW_PREFIX } from "../storage/records.js";
import { inOrder, type ChatStorage } from "../storage/storage.js";
import type { Conversation, Entry, Operation, Page } from "../types.js";
import { operate } from "./operations.js";
import type { ViewSource } from "./view.js";

const MAX_CONVERSATIONS = 100;
const MAX_ENTRIES = 200;
/** A copy that no view has renewed for this long is removed. */
const MAX_AGE_MS = 30 * 86_400_000;
/** Retention and erasures cause no event, so a copy is compared with the history this often. */
const REVALIDATION_INTERVAL_MS = 86_400_000;
const REVALIDATION_CHECK_INTERVAL_MS = 3_600_000;
/** In a busy conversation, a copy is written this often. */
const WRITE_INTERVAL_MS = 1_000;
const LIST = "list";
const LIST_SAVED_AT = "list-saved-at";
const INDEX = "index";

/** The conversations that have a copy, each with the time when a view last read it from the server, oldest first. */
type Index = [conversation: bigint, savedAt: number, comparedAt?: number][];
type Change = (entries: readonly Entry[]) => readonly Entry[];

export class ViewCache {
  readonly #run = inOrder();
  readonly #pace = new Pace(WRITE_INTERVAL_MS);
  readonly #pauses = new Sleepers();
  /** The changes that wait for a conversation's next write. */
  readonly #changes = new Map<bigint, Change[]>();
  #timer: ReturnType<typeof setTimeout> | undefined;
  #list: readonly Conversation[] | undefined;

  constructor(
    private readonly client: ViewSource,
    private readonly storage: ChatStorage,
  ) {
    for (const name of ["message", "group"] as const) client.on(name, (entry) => this.#add(entry));
    for (const name of ["edit", "delete", "reaction"] as const) client.on(name, (it) => this.#operate(it));
    client.on("gap", () => this.#write(() => this.#prune(() => [])));
    client.on("status", () => (this.#pauses.wake(), this.#write(() => this.#prune((index) => index))));
    client.on("status", () => void this.#revalidate().catch(() => undefined));
  }

  timeline(conversation: bigint): Promise<readonly Entry[] | undefined> {
    return this.#run(() => this.#get<Entry[]>(conversation)).catch(() => undefined);
  }

  list(): Promise<readonly Conversation[] | undefined> {
    return this.#run(() => this.#get<Conversation[]>(LIST)).catch(() => undefined);
  }

  /** The entries must end with the conversation's newest, so that the following events continue them. */
  saveTimeline(conversation: bigint, entries: readonly Entry[]): void {
    // The entries include the changes that are waiting, but later ones must be written after them.
    this.#changes.delete(conversation);
    this.#write(async () => {
      await this.#prune((index) => [...index.filter(([id]) => id !== conversation), [conversation, Date.now()]]);
      await this.#put(conversation, entries.slice(-MAX_ENTRIES));
    });
  }

  saveList(items: readonly Conversation[]): void {
    this.#list = items;
    this.#write(async () => {
      if (this.#list !== items) return;
      await this.#put(LIST, items.slice(0, MAX_CONVERSATIONS));
      await this.#put(LIST_SAVED_AT, Date.now());
    });
  }

  /** Resolves when no write is under way. */
  idle(): Promise<void> {
    return this.#run(() => Promise.resolve());
  }

  /** Removes from the copies what has expired or was erased, and the copies that the user can no longer read. */
  async #revalidate(): Promise<void> {
    clearTimeout(this.#timer);
    if (this.client.status !== "online") return;
    this.#timer = setTimeout(() => void this.#revalidate().catch(() => undefined), REVALIDATION_CHECK_INTERVAL_MS);
    this.#write(() => this.#dropOldLastMessages());
    const index = (await this.#run(() => this.#get<Index>(INDEX))) ?? [];
    for (const [conversation, savedAt, comparedAt = savedAt] of index) {
      if (!isDue(comparedAt)) continue;
      const stored = (await this.timeline(conversation)) ?? [];
      const [first, last] = [stored[0]?.id ?? 0n, stored.at(-1)?.id ?? 0n];
      const current = new Map<bigint, Entry>();
      for (let before: bigint | undefined = last + 1n; last && before !== undefined && before > first;) {
        const page: Page<Entry, bigint> | undefined = await this.client
          .history(conversation, { before, limit: MAX_ENTRIES })
          .catch(ignoreFinal);
        for (const entry of page?.items ?? []) current.set(entry.id, entry);
        before = page?.next;
      }
      this.#change(conversation, (entries) =>
        entries.flatMap((entry) => {
          const now = entry.id > last ? entry : (current.get(entry.id) ?? []);
          // An edit or a deletion can overtake the page.
          return "version" in now && "version" in entry && now.version < entry.version && !now.deleted ? entry : now;
        }),
      );
      this.#write(async () => {
        const index = (await this.#get<Index>(INDEX)) ?? [];
        await this.#put(
          INDEX,
          index.map((it) => (it[0] === conversation ? [it[0], it[1], Date.now()] : it)),
        );
      });
    }
  }

  /** An old copy of the list loses its last messages, because comparing them would take a request for each. */
  async #dropOldLastMessages(): Promise<void> {
    const items = isDue((await this.#get<number>(LIST_SAVED_AT)) ?? 0) && (await this.#get<Conversation[]>(LIST));
    if (items)
      await this.#put(
        LIST,
        items.map((it) => ({ ...it, last: undefined })),
      );
  }

  #add(entry: Entry): void {
    if (entry.kind === "notice" && entry.deleted) return this.#drop(entry.conversation);
    this.#change(entry.conversation, (entries) =>
      // A confirmed message has no position before its event, whose content the app's hook may have replaced.
      entries.some((it) => it.id === entry.id && (it.inboxSeq || it.groupSeq))
        ? entries
        : [...entries.filter(({ id }) => id !== entry.id), entry].sort((a, b) => Number(a.id - b.id)),
    );
  }

  #drop(conversation: bigint): void {
    this.#write(async () => {
      await this.#prune((index) => index.filter(([id]) => id !== conversation));
      const others = (await this.#get<Conversation[]>(LIST))?.filter(({ id }) => id !== conversation);
      if (others) await this.#put(LIST, others);
    });
  }

  #operate(operation: Operation): void {
    this.#change(operation.conversation, (entries) => entries.flatMap((entry) => operate(entry, operation) ?? []));
    if (operation.kind === "reaction") return;
    this.#write(async () => {
      const isLast = ({ id, last }: Conversation): boolean =>
        id === operation.conversation && last?.id === operation.messageId;
      const items = (await this.#get<Conversation[]>(LIST)) ?? [];
      const changed = items.map((it) => (isLast(it) ? { ...it, last: operate(it.last, operation) } : it));
      if (items.some(isLast)) await this.#put(LIST, changed);
    });
  }

  #change(conversation: bigint, change: Change): void {
    if (this.#changes.get(conversation)?.push(change)) return;
    const changes = [change];
    this.#changes.set(conversation, changes);
    this.#write(async () => {
      // The changes that arrive meanwhile join this write. It does not hold up those of other conversations for long.
      const delayMs = this.client.status === "online" && this.#changes.size === 1 && this.#pace.delayMs();
      if (delayMs) await this.#pauses.sleep(delayMs);
      if (this.#changes.get(conversation) === changes) this.#changes.delete(conversation);
      const entries = await this.#get<readonly Entry[]>(conversation);
      if (entries) await this.#put(conversation, changes.reduce((all, it) => it(all), entries).slice(-MAX_ENTRIES));
    });
  }

  /** Changes the index, and removes the copies that it then lacks, or that exceed the limits. */
  async #prune(change: (index: Index) => Index): Promise<void> {
    const before = (await this.#get<Index>(INDEX)) ?? [];
    const index = change(before)
      .filter(([, savedAt]) => Date.now() - savedAt < MAX_AGE_MS)
      .slice(-MAX_CONVERSATIONS);
    const dropped = before.filter(([id]) => !index.some(([kept]) => kept === id));
    for (const [id] of dropped) await this.storage.delete(VIEW_PREFIX + id);
    if (dropped.length > 0 || index.at(-1) !== before.at(-1)) await this.#put(INDEX, index);
  }

  /** A copy is only a convenience, so a full disk must not disturb the client. */
  #write(work: () => Promise<void>): void {
    if (this.client.status !== "closed") this.#run(work).catch(() => undefined);
  }

  async #get<Value>(name: string | bigint): Promise<Value | undefined> {
    const key = VIEW_PREFIX + name;
    const text = this.storage.get ? await this.storage.get(key) : (await this.storage.load()).get(key);
    return text === undefined ? undefined : (JSON.parse(text, revive) as Value);
  }

  #put(name: string | bigint, value: unknown): Promise<void> {
    return this.storage.put(VIEW_PREFIX + name, JSON.stringify(value, replace));
  }
}

function isDue(comparedAt: number): boolean {
  return Math.abs(Date.now() - comparedAt) >= REVALIDATION_INTERVAL_MS;
}

/** Numbers and bytes become objects, because any string could be a user's text. */
function replace(this: Record<string, unknown>, key: string, converted: unknown): unknown {
  const value = this[key];
  if (typeof value === "bigint") return { $id: String(value) };
  return value instanceof Uint8Array ? { $bytes: base64Encode(value) } : converted;
}

function revive(_: string, value: { $id?: string; $bytes?: string } | null): unknown {
  if (value?.$id !== undefined) return BigInt(value.$id);
  return value?.$bytes === undefined ? value : base64Decode(value.$bytes);
}
