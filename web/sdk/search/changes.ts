/** Applies the edits and deletions that arrive during a search to the results that were read before them. */

import type { Connection } from "../connection.js";
import type { Message, Operation } from "../types.js";
import { applyOperation } from "../views/operations.js";
import { isResult, parseQuery } from "./query.js";

export interface Changes {
  /** These results as they are now, without those that no longer match. */
  readonly apply: (results: readonly Message[]) => Message[];
  readonly stop: () => void;
}

export function followChanges(
  client: Connection,
  { query, attachments }: { query: string; attachments?: boolean },
  onChange?: () => void,
): Changes {
  /** The last edit or deletion of each message. */
  const operations = new Map<string, Operation>();
  const deletedGroups = new Set<bigint>();
  const record = (operation: Operation): void => {
    operations.set(`${operation.conversation} ${operation.messageId}`, operation);
    onChange?.();
  };
  const stops = [
    client.on("edit", record),
    client.on("delete", record),
    client.on("group", ({ conversation, deleted }) => {
      if (!deleted) return;
      deletedGroups.add(conversation);
      onChange?.();
    }),
  ];
  const current = (message: Message): Message[] => {
    if (deletedGroups.has(message.conversation)) return [];
    const operation = operations.get(`${message.conversation} ${message.id}`);
    if (!operation) return [message];
    const changed = applyOperation(message, operation);
    return changed && isResult(changed, parseQuery(query), attachments) ? [changed] : [];
  };
  return { apply: (results) => results.flatMap(current), stop: () => stops.forEach((stop) => stop()) };
}
