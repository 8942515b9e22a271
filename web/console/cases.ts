/** Groups the pages of reports by message, and acts on such a group. */

import { hasCode, path, withCursor, type Api } from "./api.js";
import type { Page, Report } from "./types.js";

/** The messages that the queue shows at once. */
export const SHOWN_CASES = 10;
const KEPT_REPORTS = 50;
const PAGE_REPORTS = 200;

/** The reports of one message. It counts all, and keeps the first `KEPT_REPORTS`. */
export interface Case {
  readonly key: string;
  readonly reports: readonly [Report, ...Report[]];
  readonly total: number;
}

/** The cases that have been read and are still open. The cursor is null at the end of the list. */
export interface Cases {
  readonly open: readonly Case[];
  readonly cursor?: string | null;
}

/** Imported messages of different conversations can have one id, and a direct conversation is a pair of users. */
function keyOf(report: Report): string {
  return [report.message, report.conversation, report.in_group ? "" : report.reporter.id].join();
}

/** Reads until the first `SHOWN_CASES` are complete. A message's reports can span pages, and end where a later message's begin. */
export async function fill(api: Api, from: Cases): Promise<Cases> {
  const cases = new Map(from.open.map((it) => [it.key, it]));
  let { cursor } = from;
  const messages = (): number => new Set([...cases.values()].map((it) => it.reports[0].message)).size;
  while (cursor !== null && messages() <= SHOWN_CASES) {
    const page: Page<Report> = await api("GET", withCursor("reports", PAGE_REPORTS, cursor));
    for (const report of page.items) {
      const key = keyOf(report);
      const known = cases.get(key);
      const reports: Case["reports"] = !known
        ? [report]
        : known.total < KEPT_REPORTS
          ? [...known.reports, report]
          : known.reports;
      cases.set(key, { key, reports, total: (known?.total ?? 0) + 1 });
    }
    cursor = page.next_cursor;
  }
  return { open: [...cases.values()], cursor };
}

/** Fails if another moderator has resolved the reports, or if the author has edited the message since it was read. */
export async function checkUnchanged(api: Api, { reports: [first] }: Case): Promise<void> {
  const { edited_ms = 0 } = await api<Report>("GET", path`reports/${first.id}`);
  if (edited_ms > (first.edited_ms ?? 0)) throw new Error("The message was edited meanwhile. Refresh the reports.");
}

export function resolve(api: Api, { reports: [first] }: Case): Promise<void> {
  return api("DELETE", path`reports/${first.id}/all`);
}

export async function deleteMessage(api: Api, { reports }: Case): Promise<void> {
  const [{ author, reporter, conversation, in_group, message }] = reports;
  // The others see who has deleted the message. A reporter acts only if the author is erased, when nobody sees it.
  // Each user of a direct conversation knows it by the other's id.
  const side = in_group
    ? { name: "@server", conversation }
    : author.name
      ? { name: author.name, conversation: reporter.id }
      : { name: reporter.name, conversation };
  if (!side.name) throw new Error("The message cannot be deleted, because its author and its reporter are erased.");
  await api("DELETE", path`users/${side.name}/conversations/${side.conversation}/messages/${message}`).catch(
    (error: unknown) => {
      // A report outlives its message and its group.
      if (!hasCode(error, "MESSAGE_DELETED") && !(in_group && hasCode(error, "NOT_FOUND"))) throw error;
    },
  );
}
