/**
 * Compares the decrypted messages with the server's history, daily and after a gap, because retention and erasures cause
 * no event.
 *
 * A message that precedes the history has expired, unless a restore of the server has lost it. The first comparison
 * after a restore therefore deletes only what the server shows as deleted, and notes what is missing. Those messages
 * stay until a newer one has expired.
 */

import type { CipherHost } from "../cipher.js";
import { ErrorCode, refuse, type ChatError } from "../errors.js";
import type { HistoryPage } from "../gen/chat_pb.js";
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
        pass = { beganAt, history, group: 0n, after: 0n, lost: [] };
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
    const known = group.record.compared?.history === pass.history ? group.record.compared.lost : undefined;
    const isLost = (id: bigint): boolean => known?.some(([low, high]) => low <= id && id <= high) ?? true;
    let { after, lost } = pass;
    for (let at = ids.findIndex((id) => id > after); at >= 0 && at < ids.length;) {
      const { events, more, next } = await readPage(group, after);
      if (this.host.history() !== pass.history) return false;
      await group.reveal(events);
      const present = new Set(events.map(({ msgId }) => msgId));
      const missing: bigint[] = [];
      for (let id = ids[at]; id !== undefined && (!more || id <= next); id = ids[++at]) {
        if (present.has(id)) continue;
        missing.push(id);
        const last = lost.at(-1);
        if (!known)
          lost = last && last[1] === ids[at - 1] ? [...lost.slice(0, -1), [last[0], id]] : [...lost, [id, id]];
      }
      // Retention deletes the oldest messages first, so the lost ones below an expired one have expired too.
      const precedes = (id: bigint): boolean => after === 0n && events.every(({ msgId }) => msgId > id);
      const expiredTo = missing.filter((id) => precedes(id) && !isLost(id)).at(-1) ?? 0n;
      await group.forget(missing.filter((id) => id <= expiredTo));
      if (events.length === 0 && expiredTo === ids.at(-1)) await this.#eraseIfDeleted(group, pass.history);
      after = next;
      if (more && at < ids.length) await this.store.put(NAME, { ...pass, after, lost });
    }
    if (!known) await group.update((draft) => (draft.compared = { history: pass.history, lost }));
    return true;
  }

  /** Drops the keys and the notices of a group whose deletion the device has missed. */
  async #eraseIfDeleted(group: EncryptedGroup, history: string): Promise<void> {
    await this.host.request({ case: "groupGet", value: { group: group.id } }).catch(async (error: ChatError) => {
      if (error.retryable) throw error;
      if (error.code === ErrorCode.NOT_FOUND && this.host.history() === history) await group.erase();
    });
  }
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
