/** Sends one queued item to an encrypted group exactly once, and encrypts it again whenever its epoch has ended. */

import { create } from "@bufbuild/protobuf";
import type { Confirmed } from "../cipher.js";
import { ChatError, ErrorCode, refuse } from "../errors.js";
import { expect } from "../frames.js";
import { SentSchema } from "../gen/chat_pb.js";
import { uuidV7 } from "../ids.js";
import type { Queued } from "../storage/records.js";
import { repair } from "./commits.js";
import { SCHEME, serverEpoch } from "./conventions.js";
import type { EncryptedGroup } from "./encrypted-group.js";
import { isUpdateDue, type Outgoing } from "./group-record.js";
import { toPlaintext } from "./plaintext.js";

/** After this many refusals, the send queue tries again with its backoff. */
const MAX_ATTEMPTS = 5;
/** With this many messages whose events have not arrived, the sender reads the history before it continues. */
const MAX_OUTGOING = 16;
/** The server has not stored the ciphertext, and never will. */
const ENCRYPT_AGAIN: number[] = [ErrorCode.STALE_EPOCH, ErrorCode.COMMIT_NEEDED, ErrorCode.EXPIRED_ID];
/** The item stays in the queue after these errors. */
const TEMPORARY: number[] = [...ENCRYPT_AGAIN, ErrorCode.NO_KEYS, ErrorCode.STORAGE];

export function sendItem(group: EncryptedGroup, item: Queued): Promise<Confirmed> {
  // A new session repeats the call while the earlier one may still run.
  return group.sending.run(async () => {
    try {
      return await send(group, item);
    } catch (error) {
      if (!(error instanceof ChatError && TEMPORARY.includes(error.code))) throw error;
      // EXPIRED_ID would make the queue change the item's id.
      const code = error.code === ErrorCode.EXPIRED_ID ? ErrorCode.UNAVAILABLE : error.code;
      throw new ChatError({ code, message: error.message, retryable: true });
    }
  });
}

async function send(group: EncryptedGroup, { id, body }: Queued): Promise<Confirmed> {
  const { host, identity } = group.context;
  if (body.case === "delete") return expect(await host.request(body), "sent");
  const plaintext = toPlaintext(body);
  if (body.case === "edit" && !group.record.delivered.some(({ item }) => item === id)) {
    if (group.record.cursor < body.value.msgId) await group.catchUp();
    const target = await group.transcript.get(body.value.msgId);
    if (target && target.sender !== identity.user) refuse(ErrorCode.NOT_ALLOWED, "only its author can edit a message");
  }
  if (group.record.outgoing.length >= MAX_OUTGOING) await group.catchUp();
  const unreadable = async (): Promise<Confirmed["unreadableBy"]> =>
    body.case === "send" ? group.membersWithoutDevice() : undefined;
  for (let attempt = 1; ; attempt++) {
    const delivered = group.record.delivered.find(({ item }) => item === id);
    if (delivered) {
      const sent = create(SentSchema, { msgId: delivered.msgId, tsMs: delivered.tsMs, conversation: group.id });
      return { ...sent, unreadableBy: await unreadable() };
    }
    let outgoing = group.record.outgoing.find(({ item }) => item === id);
    try {
      if (!outgoing && (!group.record.mls || isUpdateDue(group.record))) await repair(group, { mustSend: true });
      outgoing ??= await encrypt(group, id, plaintext);
      const unreadableBy = await unreadable();
      const { clientMsgId, ciphertext: data, epoch } = outgoing;
      const value = {
        clientMsgId,
        to: { to: { case: "group", value: group.id } },
        content: { kind: { case: "encrypted", value: { scheme: SCHEME, data, epoch } } },
        silent: body.case !== "send" || body.value.silent,
        thread: body.case === "send" ? body.value.thread : 0n,
        declaration: declare(plaintext, body.case === "edit" ? body.value.msgId : 0n),
      } as const;
      return { ...expect(await host.request({ case: "send", value }), "sent"), unreadableBy };
    } catch (error) {
      if (!outgoing || !(error instanceof ChatError) || error.retryable) throw error;
      // The server forgets ids after a while, so an earlier attempt may have been accepted.
      if (error.code === ErrorCode.EXPIRED_ID) await group.catchUp();
      await group.update((record) => (record.outgoing = record.outgoing.filter(({ item }) => item !== id)));
      if (!ENCRYPT_AGAIN.includes(error.code) || attempt === MAX_ATTEMPTS) throw error;
      await repair(group, { mustSend: true });
    }
  }
}

/** What the server needs to keep the files of a message for as long as the message. The keys are not part of it. */
function declare(plaintext: Uint8Array, replaces: bigint): { files: string[]; replaces: bigint } | undefined {
  const named = new TextDecoder().decode(plaintext).matchAll(/media(?:\\?\/|%2[Ff])([0-9a-f]{64})/g);
  const files = [...new Set([...named].map(([, address]) => `/v1/media/${address ?? ""}`))];
  return files.length > 0 || replaces ? { files, replaces } : undefined;
}

/** Stores the ciphertext and the ratchet's next state in one write, so that no key is ever used twice. */
function encrypt(group: EncryptedGroup, item: string, plaintext: Uint8Array): Promise<Outgoing> {
  return group.update(async (record) => {
    const { mls } = record;
    if (!mls) refuse(ErrorCode.NO_KEYS, "this device has no keys for the group");
    const { next, ciphertext } = await mls.encrypt(plaintext);
    const outgoing = {
      item,
      clientMsgId: uuidV7(group.context.host.now()),
      epoch: serverEpoch(mls),
      ciphertext,
      plaintext,
    };
    record.mls = next;
    record.outgoing = [...record.outgoing, outgoing];
    return outgoing;
  });
}
