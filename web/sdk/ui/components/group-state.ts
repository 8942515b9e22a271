/** The state of the open group, and its members' marks. */

import { useEffect, useState } from "react";
import { ErrorCode, isGroup } from "../../index.js";
import type { ChatError, Conversation, Group, Message, Receipt } from "../../index.js";
import { useModel } from "../model.js";
import type { Delivery } from "./message.js";

/** The state of a group, which is read again after each of its changes and after a reconnect. */
export function useGroup(id: bigint | undefined): Group | "left" | undefined {
  const { client } = useModel();
  const [group, setGroup] = useState<Group | "left">();
  useEffect(() => {
    if (id === undefined || !isGroup(id)) return undefined;
    const read = (): void => {
      client.group(id).then(setGroup, ({ code }: ChatError) => {
        if (code === ErrorCode.NOT_MEMBER || code === ErrorCode.NOT_FOUND) setGroup("left");
      });
    };
    read();
    return client.on("group", ({ conversation }) => conversation === id && read());
  }, [id, client.status === "online"]);
  return group;
}

/** The marks of the other members of a group. */
export function useMarks(group: bigint | undefined, hasReceipts: boolean): readonly Receipt[] {
  const { client, account } = useModel();
  const [marks, setMarks] = useState<readonly Receipt[]>([]);
  useEffect(() => {
    if (group === undefined) return undefined;
    const stop = client.on("receipt", (receipt) => {
      if (receipt.conversation !== group || receipt.user === client.me?.id) return;
      setMarks((before) => [...before.filter(({ user }) => user !== receipt.user), receipt]);
    });
    const unwatch = account.watch(group, hasReceipts);
    return () => {
      stop();
      unwatch();
    };
  }, [group, hasReceipts]);
  return marks;
}

export function deliveryOf(
  { id, thread }: Message,
  conversation: Conversation | undefined,
  marks: readonly Receipt[],
  isDirect: boolean,
): Delivery {
  const readers = marks.filter(({ seenUpTo }) => seenUpTo >= id).length;
  // A conversation's mark passes the replies of a closed thread, so it does not tell who has seen one.
  if (!thread && readers > 0) return { state: "seen", readers: isDirect ? undefined : readers };
  if (!thread && conversation && conversation.peerSeenUpTo >= id) return { state: "seen" };
  const isDelivered = marks.some(({ deliveredUpTo }) => deliveredUpTo >= id);
  return { state: isDelivered || (conversation && conversation.peerDeliveredUpTo >= id) ? "delivered" : "sent" };
}
