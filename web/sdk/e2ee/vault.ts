/** The cipher of a device. It knows which groups are encrypted, and routes their events, requests and items. */

import { create } from "@bufbuild/protobuf";
import type { Cipher, CipherCall, CipherHost, Confirmed, Requester } from "../cipher.js";
import type { Answers, Call, EncryptionStatus, ExportedSecret, ExportOptions, SearchFilter } from "../cipher/calls.js";
import { toMember, toMessage } from "../convert.js";
import { ChatError, ErrorCode, refuse, toFailure } from "../errors.js";
import { expect, type Body, type BodyInit } from "../frames.js";
import { ReactionsPageSchema } from "../gen/chat_pb.js";
import type { Conversation, Event, GroupState, Member, Receipt, Thread } from "../gen/chat_pb.js";
import { isGroup, max } from "../ids.js";
import { isResult, parseQuery } from "../search/query.js";
import type { Queued } from "../storage/records.js";
import { changeMembers, createGroup, readDevices, repair, requestKeys, resetGroup } from "./commits.js";
import { deviceOf, groupIdOf, isSameDevice, safetyNumber, serverEpoch } from "./conventions.js";
import { openDirect } from "./direct.js";
import { asDecrypted, EncryptedGroup, groupKey, type Context, type StoredGroup } from "./encrypted-group.js";
import { isUpdateDue } from "./group-record.js";
import { Identity } from "./identity.js";
import { unreadable, type Receiver } from "./receiver.js";
import { Recovery } from "./recovery.js";
import { Revalidation } from "./revalidation.js";
import { sendItem } from "./sender.js";
import { Store } from "./store.js";
import { storedEvents } from "./transcript.js";

/** Members wait up to this long before they commit by themselves, so that usually one of them does it. */
const REPAIR_JITTER_MS = 300;
/** A device asks by itself this often per group and run, so that a lasting fault causes no endless commits. */
const MAX_AUTOMATIC_REQUESTS = 3;
const EXPORT_WAIT_MS = 2_000;
/** A status waits this long for the list of members. Everything else in it is known without the server. */
const MEMBERS_WAIT_MS = 1_000;
/** A device that stays connected checks this often whether its key packages are due for renewal. */
const PACKAGE_CHECK_INTERVAL_MS = 86_400_000;
/** It checks this often whether the comparison of its messages with the history is due, or has failed. */
const REVALIDATION_CHECK_INTERVAL_MS = 3_600_000;
/** A thread with more unread replies than this keeps the count of the server. */
const MAX_RECOUNTED_REPLIES = 100;
/** Errors after which this runtime or storage will never have keys. Plain conversations still work. */
const PERMANENT: number[] = [ErrorCode.UNSUPPORTED, ErrorCode.IDENTITY_CHANGED];

/** The value for the option `encryption` of a client. */
export function encryption(host: CipherHost): Cipher {
  return new Vault(host);
}

class Vault implements Cipher {
  readonly #store: Store;
  readonly #recovery: Recovery;
  readonly #revalidation: Revalidation;
  #context: Promise<Context> | undefined;
  /** The encrypted groups. A group never leaves this map, whatever the server says later. */
  readonly #groups = new Map<bigint, Promise<EncryptedGroup>>();
  /** Whether the storage has a record of a group that is not in `#groups`. */
  readonly #isStored = new Map<bigint, boolean>();
  /** The groups that the server has called plain. */
  readonly #plain = new Set<bigint>();
  readonly #automaticRequests = new Map<bigint, number>();
  readonly #selfJoins = new Map<bigint, bigint>();
  readonly #background = new Set<string>();
  /** The last warning about members without a device in each group, which is not repeated for every message. */
  readonly #warnings = new Map<bigint, string>();
  #packageCheck: ReturnType<typeof setTimeout> | undefined;
  #revalidationCheck: ReturnType<typeof setTimeout> | undefined;
  #isStopped = false;

  constructor(private readonly host: CipherHost) {
    this.#store = new Store(host.storage);
    this.#recovery = new Recovery(host, this.#store, (id) => this.#group(id));
    this.#revalidation = new Revalidation(host, this.#store, (id) => this.#group(id));
  }

  async connected(): Promise<void> {
    this.#selfJoins.clear();
    clearTimeout(this.#packageCheck);
    if (!this.#isStopped) this.#packageCheck = setTimeout(() => void this.connected(), PACKAGE_CHECK_INTERVAL_MS);
    try {
      await (await this.#open()).identity.publish();
    } catch (error) {
      // A runtime without the cipher suite gets its error when it first needs encryption.
      if ((error as ChatError).code !== ErrorCode.UNSUPPORTED) this.#report(error);
    }
  }

  async events(events: readonly Event[]): Promise<Event[]> {
    const shown = new Map<Event, Event>();
    for (const id of new Set(events.map(({ conversation }) => conversation))) {
      const some = events.filter(({ conversation }) => conversation === id);
      const group = await this.#readable(id, some.some(isEncrypted));
      const isDeleted = some.some(({ what }) => what.case === "groupChange" && what.value.deleted);
      if (isDeleted) await group?.erase();
      const opened =
        group && !isDeleted ? await group.reveal(some) : (await this.knows(id)) ? some.map(unreadable) : [];
      for (const [at, event] of opened.entries()) shown.set(some[at] as Event, event);
    }
    return events.map((event) => shown.get(event) ?? event);
  }

  async request(body: BodyInit | CipherCall, send: Requester): Promise<Body | CipherCall> {
    if (body.case === "cipher") return { case: "cipher", value: await this.#call(body.value as Call) };
    if ((body.case === "groupAdd" || body.case === "groupRemove") && (await this.covers(body.value.group ?? 0n))) {
      const group = await this.#group(body.value.group ?? 0n);
      const change =
        body.case === "groupAdd" ? { addMembers: body.value.members } : { removeMembers: body.value.members };
      // Without keys, the server takes the change and refuses messages until another device has committed it.
      const isLeaving = change.removeMembers?.includes(this.host.user);
      if (group.record.mls && !isLeaving) return { case: "groupState", value: await changeMembers(group, change) };
    }
    if (body.case === "report") {
      const { conversation = 0n, msgId = 0n, reason } = body.value;
      const what = (await (await this.#readable(conversation, false))?.transcript.get(msgId))?.what;
      const content = what?.case === "message" ? what.value.content : undefined;
      // The server has only the ciphertext (R125).
      if (content && content.kind.case !== "encrypted")
        return send({ case: "report", value: { conversation, msgId, reason, content } });
    }
    if (body.case === "reactions") {
      const { conversation = 0n, msgId = 0n, emoji } = body.value;
      const all = await (await this.#readable(conversation, false))?.transcript.reactors(msgId);
      const reactors = all?.filter((it) => !emoji || it.emoji === emoji);
      if (reactors) return { case: "reactionsPage", value: create(ReactionsPageSchema, { reactors }) };
    }
    const answer = await send(body);
    if (answer.case === "historyPage" && body.case === "history") {
      const { conversation = 0n, from } = body.value;
      const events = answer.value.events.filter((it) => it.conversation === conversation);
      answer.value.events = (await this.events(events)).filter(({ what }) => what.case !== "operation");
      const group = await this.#readable(conversation, false);
      if (from?.case === "before" || from?.case === "after")
        await group?.completePage(answer.value, from.case, from.value);
    } else if (answer.case === "threadPage" && body.case === "thread") {
      await this.#lookUp(body.value.conversation, [answer.value.root, ...answer.value.events]);
    } else if (answer.case === "threadsPage" && body.case === "threads") {
      const { conversation = 0n } = body.value;
      const lastReplies = answer.value.threads.map((it) => it.lastReply);
      await this.#lookUp(conversation, lastReplies);
      if (await this.knows(conversation))
        await Promise.all(answer.value.threads.map((it) => this.#recount(conversation, it, send)));
    } else if (answer.case === "unreadThreadsPage") {
      for (const { conversation, thread } of answer.value.threads) {
        await this.#lookUp(conversation, [thread?.lastReply]);
        if (thread && (await this.knows(conversation))) await this.#recount(conversation, thread, send);
      }
    } else if (answer.case === "pinsPage" && body.case === "pins") {
      const pinned = answer.value.pins.map((it) => it.event);
      await this.#lookUp(body.value.conversation, pinned);
    } else if (answer.case === "searchPage") {
      // The server has no plaintext of an encrypted group, so it must not be able to pass any off as such.
      const isKnown = await Promise.all(answer.value.events.map((it) => this.knows(it.conversation)));
      answer.value.events = answer.value.events.filter((_, at) => !isKnown[at]);
    } else if (answer.case === "conversationsPage") {
      await Promise.all(answer.value.conversations.map((row) => this.#conversation(row)));
    } else if (answer.case === "groupState") {
      await this.#learn(answer.value);
    }
    return answer;
  }

  async covers(group: bigint): Promise<boolean> {
    try {
      if (await this.knows(group)) return true;
    } catch (error) {
      throw new ChatError({ ...toFailure(error, 0, ""), retryable: true });
    }
    if (this.#plain.has(group)) return false;
    const answer = await this.host.request({ case: "groupGet", value: { group } }).catch((error: ChatError) => {
      // A former member may still delete a message, or learn that one was accepted.
      if (error.code !== ErrorCode.NOT_MEMBER) throw error;
    });
    return answer ? this.#learn(expect(answer, "groupState")) : false;
  }

  async send(group: bigint, item: Queued): Promise<Confirmed> {
    const sent = await sendItem(await this.#group(group), item);
    if (!sent.unreadableBy) return sent;
    const names = sent.unreadableBy.map(({ user, name }) => name || `user ${user}`).join(", ");
    if (names && names !== this.#warnings.get(group)) {
      const message = `no device of ${names} can read this message: send it again when they have signed in`;
      this.host.report({ code: ErrorCode.NO_KEY_PACKAGE, message });
    }
    this.#warnings.set(group, names);
    return sent;
  }

  async marked({ conversation, seenUpTo }: Receipt): Promise<void> {
    const group = await this.#readable(conversation, false).catch((error: unknown) => this.#report(error));
    if (group) this.#markOperations(group, seenUpTo);
  }

  revalidate(isAfterGap: boolean): void {
    clearTimeout(this.#revalidationCheck);
    if (this.#isStopped) return;
    this.#revalidationCheck = setTimeout(() => this.revalidate(false), REVALIDATION_CHECK_INTERVAL_MS);
    // `connected` has reported the errors that last.
    this.#revalidation
      .run(isAfterGap)
      .catch((error: ChatError) => PERMANENT.includes(error.code) || this.#report(error));
  }

  async stop(): Promise<void> {
    this.#isStopped = true;
    this.#recovery.stop();
    clearTimeout(this.#revalidationCheck);
    clearTimeout(this.#packageCheck);
    for (const group of this.#groups.values())
      group.then(
        (it) => it.stop(),
        () => undefined,
      );
    await this.#store.stop();
  }

  #open(): Promise<Context> {
    const { host } = this;
    return (this.#context ??= Identity.open(host, this.#store).then(
      (identity) => ({
        host,
        identity,
        store: this.#store,
        selfJoins: this.#selfJoins,
        processed: (group, receiver) => this.#processed(group, receiver),
      }),
      (error: ChatError) => {
        if (!PERMANENT.includes(error.code)) this.#context = undefined;
        throw error;
      },
    ));
  }

  async knows(id: bigint): Promise<boolean> {
    if (!isGroup(id)) return false;
    if (!this.#groups.has(id) && !this.#isStored.has(id)) {
      this.#isStored.set(id, (await this.#store.get(groupKey(id))) !== undefined);
    }
    return this.#groups.has(id) || this.#isStored.get(id) === true;
  }

  /** The group, which is remembered as encrypted from now on. */
  #group(id: bigint): Promise<EncryptedGroup> {
    let group = this.#groups.get(id);
    if (group) return group;
    group = (async () => {
      const stored = await this.#store.get<StoredGroup>(groupKey(id));
      const opened = new EncryptedGroup(id, await this.#open(), stored);
      if (!stored) await opened.update(() => undefined);
      if (this.#isStopped) opened.stop();
      return opened;
    })();
    this.#groups.set(id, group);
    group.catch(() => {
      this.#isStored.set(id, true);
      this.#groups.delete(id);
    });
    return group;
  }

  /** The group, if it is encrypted and this device can ever have keys. */
  async #readable(id: bigint, isEncrypted: boolean): Promise<EncryptedGroup | undefined> {
    if (!(isEncrypted && isGroup(id)) && !(await this.knows(id))) return undefined;
    return this.#group(id).catch((error: ChatError) => {
      if (!PERMANENT.includes(error.code)) throw error;
      return undefined;
    });
  }

  /** Remembers the kind of a group, and resolves with whether it is encrypted. */
  async #learn(state: GroupState): Promise<boolean> {
    const group = await this.#readable(state.group, state.epoch > 0n);
    if (group) state.epoch ||= group.epoch || 1n;
    if (state.epoch === 0n) this.#plain.add(state.group);
    return state.epoch > 0n;
  }

  /** Replaces the messages of a page with this device's copies. Those of another conversation show nothing. */
  async #lookUp(conversation = 0n, page: readonly (Event | undefined)[]): Promise<void> {
    const all = page.filter((it) => it !== undefined);
    for (const event of all) if (event.conversation !== conversation) event.what = { case: undefined };
    const events = all.filter(({ what }) => what.case === "message");
    const group = await this.#readable(conversation, events.some(isEncrypted));
    const shown = group ? await group.lookUp(events) : (await this.knows(conversation)) ? events.map(unreadable) : [];
    for (const [at, event] of shown.entries()) Object.assign(events[at] as Event, event);
  }

  /** The server also counts the replies that a block has dropped, which the user could never mark as read. */
  async #recount(conversation: bigint, thread: Thread, send: Requester): Promise<void> {
    if (thread.unread === 0n || thread.unread > MAX_RECOUNTED_REPLIES) return;
    const from = { case: "after", value: thread.seenUpTo } as const;
    const value = { conversation, root: thread.root, from, limit: MAX_RECOUNTED_REPLIES };
    const { events, more } = expect((await this.request({ case: "thread", value }, send)) as Body, "threadPage");
    if (!more) thread.unread = BigInt(events.filter((it) => it.what.case === "message" && !it.deleted).length);
  }

  /** No request may depend on the results. The server can know the query, and would learn where its words occur. */
  async #search({ query, conversation, sender, attachments }: SearchFilter): Promise<Answers["search"]> {
    const terms = parseQuery(query);
    const unknownGroup = (error: ChatError): boolean => {
      if (error.code !== ErrorCode.NOT_FOUND) throw error;
      return false;
    };
    if (conversation && !(isGroup(conversation) && (await this.covers(conversation).catch(unknownGroup))))
      return { groups: [], events: [] };
    const stored = await storedEvents(this.#store, conversation);
    const events = stored.filter((event) => {
      const message = !sender || event.sender === sender ? toMessage(event, 0n) : undefined;
      return message && isResult(message, terms, attachments);
    });
    return { groups: conversation ? [conversation] : [...new Set(stored.map((it) => it.conversation))], events };
  }

  /** Reads a group's row if an operation lies above this mark, so that `#conversation` can mark it. */
  #markOperations({ id, record }: EncryptedGroup, seenUpTo: bigint): void {
    const newest = record.operations.at(-1) ?? 0n;
    if (newest <= seenUpTo) return;
    this.#inBackground(`mark ${id} ${newest} ${seenUpTo}`, async () => {
      await this.request({ case: "conversations", value: { only: [id], limit: 1 } }, this.host.request).catch(
        (error: ChatError) => {
          // With an older server, the next read of the list marks it.
          if (error.code !== ErrorCode.UNSUPPORTED) throw error;
        },
      );
    });
  }

  async #conversation(row: Conversation): Promise<void> {
    const group = await this.#readable(row.conversation, row.encrypted);
    if (!(await this.knows(row.conversation))) return;
    Object.assign(row, { encrypted: true, channel: false });
    if (!group || row.lastEvent?.conversation !== group.id) return void (row.lastEvent = undefined);
    const [shown] = await group.reveal([row.lastEvent]);
    const isEntry = shown?.what.case === "message" || shown?.what.case === "groupChange";
    const { lastShown, operations } = group.record;
    const hidden = operations.filter((id) => id > row.seenUpTo && id <= (row.lastEvent?.msgId ?? 0n));
    // The server counts edits and reactions as messages, and no view could ever mark them as read.
    const isRead =
      hidden.length > 0 && (row.unread === BigInt(hidden.length) || (lastShown > 0n && lastShown <= row.seenUpTo));
    if (isRead) this.host.markSeen(group.id, hidden.reduce(max));
    row.unread = isRead ? 0n : max(row.unread - BigInt(hidden.length), 0n);
    const last = isEntry ? shown : await group.transcript.get(lastShown);
    row.lastEvent = last && asDecrypted(last);
  }

  async #call(call: Call): Promise<Answers[Call["type"]]> {
    if (call.type === "create") return this.#create(call);
    if (call.type === "search") return this.#search(call.filter);
    if (call.type === "recoveryStatus") return this.#recovery.status();
    if (call.type === "recovery") return this.#recovery.run(call.id, call.job);
    if (!isGroup(call.group) || !(await this.covers(call.group))) {
      refuse(ErrorCode.INVALID_ARGUMENT, `the conversation ${call.group} is not encrypted`);
    }
    const group = await this.#group(call.group);
    if (call.type === "reset") return resetGroup(group);
    return call.type === "status" ? this.#status(group) : exportSecret(group, call.options);
  }

  async #create({ opId, name, members, peer }: Extract<Call, { type: "create" }>): Promise<GroupState> {
    await this.#open();
    if (peer !== undefined) return openDirect(this.host, (id) => this.#group(id), { peer, name, members });
    const group = await this.#group(groupIdOf(this.host.user, opId));
    // Another tab has begun this call before it closed.
    if (group.record.commits.length > 0 || group.record.mls) {
      const answer = await this.host.request({ case: "groupGet", value: { group: group.id } }).catch(() => undefined);
      if (answer) return expect(answer, "groupState");
    }
    return createGroup(group, members, { opId, name });
  }

  async #status(group: EncryptedGroup): Promise<EncryptionStatus> {
    if (!group.record.mls) await group.catchUp();
    const leaves = group.record.mls?.members;
    if (!leaves) this.#inBackground(`join ${group.id}`, () => requestKeys(group));
    const devices = (leaves ?? [])
      .map(deviceOf)
      .map((it) => ({ ...it, current: isSameDevice(it, group.context.identity) }));
    const unreadableBy = leaves ? (await membersWithoutDevice(group)).map(toMember) : [];
    const number = leaves && (await safetyNumber(leaves));
    return { hasKeys: leaves !== undefined, safetyNumber: number, devices, unreadableBy };
  }

  #processed(group: EncryptedGroup, receiver: Receiver): void {
    const { usedPackages, hasStalePackages, problems, isJoinRequested } = receiver;
    const { identity } = group.context;
    if (receiver.hasMessage) this.#markOperations(group, group.record.lastShown);
    for (const notice of receiver.notices) this.host.announce(notice);
    if (receiver.hasReplaced) this.host.restored();
    for (const problem of problems) this.host.report(problem);
    if (hasStalePackages) identity.publish(true).catch((error: unknown) => this.#report(error));
    if (usedPackages.length > 0) {
      identity
        .forget(usedPackages)
        .then(() => identity.publish())
        .catch((error: unknown) => this.#report(error));
    }
    const { mls, lacks, askedFor } = group.record;
    const requests = this.#automaticRequests.get(group.id) ?? 0;
    if (mls && isJoinRequested) {
      this.#inBackground(`repair ${group.id} ${group.record.cursor}`, async () => {
        const { epoch } = group;
        await group.until(() => group.epoch !== epoch, Math.random() * REPAIR_JITTER_MS);
        if (group.record.mls && (await readDevices(group)).commitNeeded) await repair(group);
      });
    } else if (receiver.hasMessage && isUpdateDue(group.record)) {
      // A commit triggers no update, so that the devices of a large group do not all race after each one.
      const { epoch } = group;
      this.#inBackground(`update ${group.id} ${epoch}`, async () => {
        if (!(await group.until(() => group.epoch !== epoch, Math.random() * REPAIR_JITTER_MS)))
          await repair(group, { updateIn: epoch });
      });
    } else if (!mls && lacks > 0n && askedFor === 0n && requests < MAX_AUTOMATIC_REQUESTS) {
      this.#inBackground(`join ${group.id}`, () => {
        this.#automaticRequests.set(group.id, requests + 1);
        return requestKeys(group);
      });
    }
  }

  /** Runs a job unless one of this name is running. If it fails, the next message to the group repeats the work. */
  #inBackground(name: string, job: () => Promise<void>): void {
    if (this.#background.has(name)) return;
    this.#background.add(name);
    job()
      .catch((error: ChatError) => error.code !== ErrorCode.NOT_MEMBER && this.#report(error))
      .finally(() => this.#background.delete(name));
  }

  #report(error: unknown): void {
    const failure = toFailure(error, ErrorCode.UNDECRYPTABLE, "encryption has failed");
    if (!failure.retryable && !this.#isStopped) this.host.report(failure);
  }
}

function isEncrypted({ what }: Event): boolean {
  if (what.case === "groupChange") return what.value.mls !== undefined;
  return what.case === "message" && what.value.content?.kind.case === "encrypted";
}

/** The members who cannot read, or none if the server does not list the members in time. */
function membersWithoutDevice(group: EncryptedGroup): Promise<Member[]> {
  return new Promise((resolve, reject) => {
    const timer = setTimeout(resolve, MEMBERS_WAIT_MS, []);
    group
      .membersWithoutDevice()
      .then(resolve, reject)
      .finally(() => clearTimeout(timer));
  });
}

async function exportSecret(group: EncryptedGroup, options: ExportOptions): Promise<ExportedSecret> {
  const { label, context, length, epoch } = options;
  // A secret for new data must not reach a device whose removal is pending.
  if (epoch === undefined) await repair(group);
  else await group.until(() => group.epoch >= epoch, EXPORT_WAIT_MS);
  const { mls } = group.record;
  if (!mls) refuse(ErrorCode.NO_KEYS, "this device has no keys for the group");
  if (epoch !== undefined && epoch !== serverEpoch(mls)) {
    refuse(ErrorCode.STALE_EPOCH, `this device has the keys of epoch ${serverEpoch(mls)}, not of ${epoch}`);
  }
  return { epoch: serverEpoch(mls), secret: await mls.export(label, context, length) };
}
