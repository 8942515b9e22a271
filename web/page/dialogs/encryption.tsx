/** The dialog of an encrypted conversation: its safety number, its devices, and the reset. */

import type { VNode } from "preact";
import { useEffect, useState } from "preact/hooks";
import { encryptionStatus, resetEncryption } from "../../sdk/e2ee/api.js";
import type { EncryptionStatus } from "../../sdk/e2ee/calls.js";
import type { Group } from "../../sdk/index.js";
import { Avatar } from "../components/avatar.js";
import { count } from "../format.js";
import { useModel } from "../model.js";
import { Dialog, useWork } from "./dialog.js";

/** The status of an encrypted group. The thread reads the group again after each of its notices, and so does this. */
export function useEncryptionStatus(group: Group | undefined): EncryptionStatus | undefined {
  const model = useModel();
  const [status, setStatus] = useState<EncryptionStatus>();
  useEffect(() => {
    if (group?.encrypted) model.attempt(encryptionStatus(model.client, group.id).then(setStatus));
  }, [group]);
  return group?.encrypted ? status : undefined;
}

export function Encryption(props: { group: Group; status: EncryptionStatus | undefined; onClose: () => void }): VNode {
  const { group, status, onClose } = props;
  const model = useModel();
  const work = useWork();
  const devices = status?.devices ?? [];
  const users = [...new Set(devices.map(({ user }) => user))];
  const reset = async (): Promise<void> => {
    const losses = [
      "Every device gets new keys, and the safety number changes.",
      "A device that has not yet received the latest messages may never be able to read them.",
    ];
    if (await model.confirm({ title: "Reset the encryption?", losses, action: "Reset" }))
      await resetEncryption(model.client, group.id);
  };
  return (
    <Dialog title="Encryption" work={work} onClose={onClose}>
      {status?.safetyNumber ? (
        <>
          <h3>Safety number</h3>
          <p class="safety-number">{status.safetyNumber}</p>
          <p class="muted">
            Compare it with the other members in person or on a call. If it is the same, only the devices below can read
            new messages. It changes whenever they do.
          </p>
          <h3>{count(devices.length, "device")}</h3>
          <ul class="items">
            {users.map((user) => {
              const name = model.nameOf(user, "") || `User ${user}`;
              const own = devices.filter((it) => it.user === user);
              return (
                <li key={user}>
                  <Avatar id={user} name={name} />
                  <span class="lines">
                    <strong>{name}</strong>
                  </span>
                  <span class="muted">{count(own.length, "device")}</span>
                </li>
              );
            })}
          </ul>
        </>
      ) : (
        <p class="muted">{status ? "This device has no keys for the conversation yet." : "Loading…"}</p>
      )}
      {group.myRole !== "member" && (
        <>
          <p class="muted">If the conversation is stuck, a reset gives every device new keys. Messages stay.</p>
          <button class="button danger" disabled={work.isBusy} onClick={() => work.run(reset)}>
            Reset encryption
          </button>
        </>
      )}
    </Dialog>
  );
}
