/**
 * Compares the decrypted messages with the server's history, daily and after a gap, because retention and erasures cause
 * no event.
 *
 * A message that precedes the history has expired, unless a restore of the server has lost it. The first comparison
 * after a restore therefore deletes only what the server shows as deleted, and notes what is missing. Those messages
 * stay until a newer one has expired. A restore from a disk's snapshot can cause no gap, so a group that the server does
 * not show to have reached the device's position is treated in the same way.
 */

import type { CipherHost } from "../cipher.js";
import { ErrorCode, refuse, type ChatError } from "../errors.js";
import { expect } from "../frames.js";
import type { Event, HistoryPage } from "../gen/chat_pb.js";
import type { EncryptedGroup } from "./encrypted-group.js";
import type { IdRange } from "./group-record.js";
import { Mutex } from "./mutex.js";
import type { Store } from "./store.js";
import { storedIds } from "./transcript.js";

const NAME = "revalidation";
const INTERVAL_MS = 86_400_000;

/** A pass over all groups. It is stored after each page, because a tab may never stay open for a whole one. */
interface Pass {
  readonly beganAt: number;
  readonly history: string;
  /** Whether a gap has begun it. If the history is the same as before, retention has caused that gap. */
  readonly isAfterGap: boolean;
  /** The group that is being compared. Those with lower ids are done. It is unset at the end. */
  readonly group?: bigint;
  /** The group's messages up to this id are done. */
  readonly after: bigint;
  /** What the group's history has lacked so far, in its first comparison with this history. */
  readonly lost: readonly IdRange[];
}

export class Revalidation {
  readonly #mutex = new Mutex();

  constructor(
    private readonly host: CipherHost,
    private readonly store: Store,
    private readonly group: (id: bigint) => Promise<EncryptedGroup>,
  ) {}

  /** Continues the pass, or begins one if it is due. It stops when the connection leads to another history. */
  run(isAfterGap: boolean): Promise<void> {
    return this.#mutex.run(async () => {
      const [history, beganAt] = [this.host.history(), Date.now()];
      if (!history) return;
      let pass = await this.store.get<Pass>(NAME);
      const isOld = pass?.group === undefined && Math.abs(beganAt - (pass?.beganAt ?? 0)) >= INTERVAL_MS;
      if (pass?.history !== history || isAfterGap || isOld) {
        pass = { beganAt, history, isAfterGap, group: 0n, after: 0n, lost: [] };
        await this.store.put(NAME, pass);
      }
      if (pass.group === undefined) return;
      // The ids are read before the pages, so that no page can precede its message.
      for (const [id, ids] of await storedIds(this.store)) {
        if (id < (pass.group ?? 0n)) continue;
        if (id !== pass.group) pass = { ...pass, group: id, after: 0n, lost: [] };
        if (!(await this.#compare(await this.group(id), ids, pass))) return;
      }
      await this.store.put(NAME, { ...pass, group: undefined, lost: [] });
    });
  }

  /** Resolves with whether it has reached the end. `ids` are the group's stored events, oldest first. */
  async #compare(group: EncryptedGroup, ids: readonly bigint[], pass: Pass): Promise<boolean> {
    let { after, lost } = pass;
    const rest = ids.filter((id) => id > after);
    let previous = ids.findLast((id) => id <= after);
    while (rest.length > 0) {
      const { events, more, next } = await readPage(group, after);
      if (this.host.history() !== pass.history) return false;
      const end = more ? rest.findIndex((id) => id > next) : -1;
      const covered = rest.splice(0, end < 0 ? rest.length : end);
      const preceding = after === 0n ? covered.filter((id) => events.every(({ msgId }) => msgId > id)) : [];
      const expiredTo = await this.#newestExpired(group, preceding, events, pass);
      if (this.host.history() !== pass.history) return false;
      await group.reveal(events);
      // Retention deletes the oldest messages first, so the lost ones below an expired one have expired too.
      await group.forget(preceding.filter((id) => id <= expiredTo));
      if (events.length === 0 && expiredTo === ids.at(-1)) await this.#eraseIfDeleted(group, pass.history);
      const present = new Set(events.map(({ msgId }) => msgId));
      for (const id of covered) {
        if (!present.has(id) && !knownLost(group, pass)) lost = withId(lost, id, previous);
        previous = id;
      }
      after = next;
      if (rest.length > 0) await this.store.put(NAME, { ...pass, after, lost });
    }
    if (!knownLost(group, pass)) await group.update((draft) => (draft.compared = { history: pass.history, lost }));
    return true;
  }

  /**
   * The newest of the ids before the history's first page that is known to have expired, or 0. If a restore may have
   * lost it, the comparison becomes the group's first with this history.
   */
  async #newestExpired(
    group: EncryptedGroup,
    preceding: readonly bigint[],
    firstPage: readonly Event[],
    pass: Pass,
  ): Promise<bigint> {
    const lost = knownLost(group, pass);
    const newest = lost && preceding.findLast((id) => !lost.some(([low, high]) => low <= id && id <= high));
    if (!newest) return 0n;
    if (pass.isAfterGap || (await this.#hasPassed(group, newest, firstPage))) return newest;
    await group.update((draft) => (draft.compared = undefined));
    return 0n;
  }

  /** Whether the server shows that the group's log has included the position of this stored event. */
  async #hasPassed(group: EncryptedGroup, id: bigint, firstPage: readonly Event[]): Promise<boolean> {
    const { groupSeq } = (await group.transcript.get(id)) ?? group.record;
    const oldest = firstPage.find((event) => event.groupSeq > 0n);
    if (oldest) return oldest.groupSeq > groupSeq;
    try {
      const state = await this.host.request({ case: "groupGet", value: { group: group.id } });
      return expect(state, "groupState").groupSeq >= groupSeq;
    } catch (error) {
      if ((error as ChatError).retryable) throw error;
      // A restore can have lost the group, or the user's membership.
      return false;
    }
  }

  /** Drops the keys and the notices of a group whose deletion the device has missed. */
  async #eraseIfDeleted(group: EncryptedGroup, history: string): Promise<void> {
    await this.host.request({ case: "groupGet", value: { group: group.id } }).catch(async (error: ChatError) => {
      if (error.retryable) throw error;
      if (error.code === ErrorCode.NOT_FOUND && this.host.history() === history) await group.erase();
    });
  }
}

/** What a restore may have lost of a group. It is undefined until the group's first comparison with this history ends. */
function knownLost({ record: { compared } }: EncryptedGroup, { history }: Pass): readonly IdRange[] | undefined {
  return compared?.history === history ? compared.lost : undefined;
}

/** Adds an id to the ranges. It extends the last one if that ends with the stored id before it. */
function withId(ranges: readonly IdRange[], id: bigint, previous: bigint | undefined): IdRange[] {
  const last = ranges.at(-1);
  return last && last[1] === previous ? [...ranges.slice(0, -1), [last[0], id]] : [...ranges, [id, id]];
}

/** Only the last page is empty. */
async function readPage(group: EncryptedGroup, after: bigint): Promise<Pick<HistoryPage, "events" | "more" | "next">> {
  const page = await group.page("after", after).catch((error: ChatError) => {
    if (error.code !== ErrorCode.NOT_FOUND) throw error;
    return { events: [], more: false, next: 0n };
  });
  const events = page.events.filter(({ conversation }) => conversation === group.id);
  if (page.more && page.next <= after) refuse(ErrorCode.MALFORMED, "a page of the history does not move on");
  return page.more && events.length === 0 ? readPage(group, page.next) : { ...page, events };
}
