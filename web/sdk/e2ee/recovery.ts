/**
 * Keeps this device's part of the archive of encrypted history, and restores from all parts.
 *
 * A file's id is stored before its upload begins and until the file is deleted, so a crash leaves no file behind.
 */

import type { CipherHost } from "../cipher.js";
import type { Answers, RecoveryJob, RecoveryStatus } from "../cipher/calls.js";
import { fileId, ignoreFinal } from "../engine/files.js";
import { ChatError, ErrorCode, refuse, toFailure, type Failure } from "../errors.js";
import { expect } from "../frames.js";
import { hex, max, randomId } from "../ids.js";
import type { Transport } from "../files/address.js";
import { downloadFromAnyServer, uploadWithRetries } from "../files/transfer.js";
import { fromUtf8, toUtf8 } from "../utf8.js";
import { keyId, openChunk, sealChunk, toChunks } from "./archive.js";
import type { EncryptedGroup, StoredGroup } from "./encrypted-group.js";
import { Mutex } from "./mutex.js";
import { closed, type Store } from "./store.js";
import { mergeCopies, storedCopies, type Copy } from "./transcript.js";
import { digest } from "../files/webcrypto.js";

/** The name of the device's record, and of the account's value with the key id. */
const NAME = "recovery";
const BACKUP_INTERVAL_MS = 300_000;
/** The first backup is early, because a page may never stay open for a whole interval. */
const FIRST_BACKUP_MS = 30_000;
const TRANSFER_TIMEOUT_MS = 300_000;
const KEY_BYTES = 32;
const KEPT_JOBS = 32;
/** A restore reads the index at most this often, because other devices replace their chunks meanwhile. */
const MAX_INDEX_READS = 3;
/** A file is replaced when this many downloads in a row have failed with a retryable error. */
const MAX_FAILED_DOWNLOADS = 3;
/** The backup before a sign-out is repeated for the messages that arrive meanwhile. A busy group must not prevent a sign-out. */
const MAX_SIGN_OUT_BACKUPS = 3;
/** Expiry causes no event, so a regular backup asks this often which messages have expired. */
const EXPIRY_CHECK_INTERVAL_MS = 86_400_000;

interface RecoveryRecord {
  readonly key: Uint8Array;
  files: Upload[];
  /** The URLs of the chunks that the last restore has applied. */
  restored: string[];
  /** The names of emptied chunks, which a restore of the cluster can bring back. */
  retired?: string[];
}

/** A file of this device. */
interface Upload {
  readonly id: bigint;
  /** Its name in the index. */
  readonly name: string;
  /** The start of its chunk. */
  readonly from: bigint;
  /** The hash of its plaintext. It is empty if the file must be replaced. */
  hash: string;
  /** The size of its plaintext. */
  readonly bytes?: number;
  /** How many downloads in a row have failed with a retryable error. */
  failures?: number;
}

interface Index {
  /** The id of the account's key. It is empty while recovery is off. */
  readonly keyId: string;
  readonly entries: readonly IndexEntry[];
}

interface IndexEntry {
  readonly name: string;
  readonly keyId: string;
  readonly url: string;
}

export class Recovery {
  readonly #mutex = new Mutex();
  readonly #jobs = new Map<bigint, Promise<Answers["recovery"]>>();
  readonly #server: Transport;
  #timer: ReturnType<typeof setTimeout>;
  #transferring: AbortController | undefined;
  /** The version of the store that the last complete backup has read. */
  #archivedVersion: number | undefined;
  /** For each group, the id below which its messages had expired at the last check. */
  readonly #floors = new Map<bigint, bigint>();
  #floorsCheckedAt = -Infinity;
  #isStopped = false;

  constructor(
    private readonly host: CipherHost,
    private readonly store: Store,
    private readonly group: (id: bigint) => Promise<EncryptedGroup>,
  ) {
    this.#server = { urls: host.urls, request: async (body, kind) => expect(await host.request(body), kind) };
    this.#timer = setTimeout(() => void this.#backUpRegularly(), FIRST_BACKUP_MS);
  }

  async status(): Promise<RecoveryStatus> {
    const [index, record] = [await this.#readIndex(), await this.store.get<RecoveryRecord>(NAME)];
    if (!index.keyId) return "off";
    return record && (await keyId(record.key)) === index.keyId ? "on" : "needsKey";
  }

  /** Runs a job once, however often its caller asks for the result. */
  run(id: bigint, job: RecoveryJob): Promise<Answers["recovery"]> {
    const answer = this.#jobs.get(id) ?? this.#mutex.run(() => this.#answer(job));
    this.#jobs.set(id, answer);
    for (const old of [...this.#jobs.keys()].slice(0, -KEPT_JOBS)) this.#jobs.delete(old);
    return answer;
  }

  stop(): void {
    this.#isStopped = true;
    clearTimeout(this.#timer);
    this.#transferring?.abort();
  }

  async #answer(job: RecoveryJob): Promise<Answers["recovery"]> {
    try {
      if (job.step === "restore") return { count: await this.#restore(job.key) };
      if (job.step === "create") return { key: await this.#create() };
      if (job.step === "delete") await this.#delete();
      else if (job.step === "backUpBeforeSignOut") await this.#backUpBeforeSignOut();
      else if (!(await this.#backUp({ verifyFiles: true })))
        refuse(ErrorCode.NO_KEYS, "this device has no recovery key: create one, or restore the history with it");
      return {};
    } catch (error) {
      // The tab that takes over repeats the job.
      if (this.#isStopped) throw closed();
      return { failure: toFailure(error, ErrorCode.UNSUPPORTED, "the archive cannot be used") };
    }
  }

  /** Backs up now if the device has the key, and schedules the next backup. */
  async #backUpRegularly(): Promise<void> {
    try {
      await this.#mutex.run(() => this.#backUp({ verifyFiles: false }));
    } catch (error) {
      const failure = toFailure(error, ErrorCode.UNSUPPORTED, "encryption has failed");
      const message = `the history cannot be backed up: ${failure.message}`;
      if (!failure.retryable && !this.#isStopped) this.host.report({ ...failure, message });
    }
    clearTimeout(this.#timer);
    if (!this.#isStopped) this.#timer = setTimeout(() => void this.#backUpRegularly(), BACKUP_INTERVAL_MS);
  }

  /** Updates the archive before a sign-out erases the messages. */
  async #backUpBeforeSignOut(): Promise<void> {
    // A sent message can be archived only once its event is processed.
    for (const id of await this.store.list("group-")) {
      const group = await this.group(BigInt(id));
      if (group.record.outgoing.length > 0) await group.catchUp().catch(ignoreFinal);
    }
    for (let count = 0; count < MAX_SIGN_OUT_BACKUPS; count++) {
      if (!(await this.#backUp({ verifyFiles: false })) || this.#archivedVersion === this.store.version) return;
    }
  }

  async #create(): Promise<Uint8Array> {
    const index = await this.#readIndex();
    const known = await this.#currentRecord(index);
    // The user may not have seen the result of the first call.
    if (known) return known.key;
    if (index.keyId)
      refuse(
        ErrorCode.CONFLICT,
        "this account already has a recovery key: restore with it, or delete its archive first, which loses the encrypted messages that no device has",
      );
    const key = crypto.getRandomValues(new Uint8Array(KEY_BYTES));
    const record: RecoveryRecord = { key, files: [], restored: [] };
    // A key would be useless without media storage, quota or the permission to upload.
    const probe = { id: randomId(), name: NAME, from: 0n, hash: "" };
    await this.#upload(record, probe, new Uint8Array());
    await this.#deleteUpload(record, probe.id);
    await this.#set(NAME, await keyId(key));
    void this.#backUpRegularly();
    return key;
  }

  async #delete(): Promise<void> {
    await this.#set(NAME, "");
    const index = await this.#readIndex();
    for (const entry of index.entries) await this.#remove(entry);
    await this.#currentRecord({ ...index, entries: [] });
  }

  /** Resolves with whether this device has the account's key. */
  async #backUp({ verifyFiles }: { verifyFiles: boolean }): Promise<boolean> {
    if (!(await this.store.get(NAME))) return false;
    const index = await this.#readIndex();
    const record = await this.#currentRecord(index);
    if (!record) return false;
    const { devices } = await this.#server.request({ case: "devices", value: {} }, "devicesPage");
    const me = devices.find((it) => it.current) ?? refuse(ErrorCode.NOT_FOUND, "the server does not list this device");
    // A token can fix the device number, so an entry with this device's number can be from before a sign-out.
    const abandoned = index.entries.filter(
      (entry) =>
        record.restored.includes(entry.url) &&
        !isOwn(record, entry) &&
        !devices.some((it) => it !== me && entry.name.startsWith(`${NAME}.${it.device}.`)),
    );
    await this.#dropUnlisted(record, index);
    // Files are deleted before any upload where that loses nothing, because the account may be at its quota.
    const revived = index.entries.filter((entry) => record.retired?.includes(entry.name) && !isOwn(record, entry));
    for (const entry of revived) await this.#remove(entry);
    if (verifyFiles || Date.now() - this.#floorsCheckedAt >= EXPIRY_CHECK_INTERVAL_MS) await this.#readFloors();
    const { version, messagesVersion } = this.store;
    if (version !== this.#archivedVersion) await this.#uploadChanges(record, index, me.device);
    this.#archivedVersion = version;
    if (verifyFiles || abandoned.length > 0 || record.files.some((it) => it.failures)) {
      await this.#verifyFiles(record);
      if (record.files.some(({ hash }) => !hash)) {
        await this.#uploadChanges(record, index, me.device);
        await this.#verifyFiles(record);
      }
      if (record.files.some(({ hash, failures }) => !hash || failures)) {
        const message = "the server does not return the files of the archive";
        const retryable = record.files.every(({ hash }) => hash);
        throw new ChatError({ code: ErrorCode.STORAGE_UNAVAILABLE, message, retryable });
      }
    }
    const groups = await this.store.values<StoredGroup>("group-");
    if (groups.every(({ outgoing }) => outgoing.length === 0)) await this.store.markArchived(messagesVersion);
    for (const entry of abandoned) await this.#remove(entry);
    return true;
  }

  /** A restore skips the messages that precede the server's history, so the archive need not keep them. */
  async #readFloors(): Promise<void> {
    const ends = new Map<bigint, bigint>();
    for (const { event } of await storedCopies(this.store))
      ends.set(event.conversation, max(ends.get(event.conversation) ?? 0n, event.msgId + 1n));
    for (const [id, end] of ends) {
      const oldest = await (await this.group(id)).oldestEvent().catch((error: ChatError) => {
        if (error.retryable) throw error;
        return 0n;
      });
      this.#floors.set(id, oldest ?? end);
    }
    this.#floorsCheckedAt = Date.now();
    this.#archivedVersion = undefined;
  }

  /** Deletes the uploads that the index lacks. After a restore of the cluster, it can name an earlier file instead. */
  async #dropUnlisted(record: RecoveryRecord, index: Index): Promise<void> {
    const listed = new Map(index.entries.map(({ name, url }) => [name, fileId(url)]));
    for (const file of record.files.filter(({ id, name }) => listed.get(name) !== id)) {
      const id = listed.get(file.name);
      if (id && !record.files.some((it) => it.id === id)) record.files.push({ ...file, id, hash: "" });
      await this.#deleteUpload(record, file.id);
    }
  }

  /**
   * Marks the files that are missing, damaged or unreachable. A restored cluster may list a file whose bytes it has lost,
   * so each is downloaded.
   */
  async #verifyFiles(record: RecoveryRecord): Promise<void> {
    for (const { url } of (await this.#readIndex()).entries) {
      const file = record.files.find(({ id }) => id === fileId(url));
      if (!file) continue;
      try {
        await this.#download(record.key, url);
        if (!file.failures) continue;
        file.failures = 0;
      } catch (error) {
        if (this.#isStopped) throw error;
        file.failures = (file.failures ?? 0) + 1;
        if (!(error instanceof ChatError && error.retryable) || file.failures >= MAX_FAILED_DOWNLOADS) file.hash = "";
      }
      await this.store.put(NAME, record);
    }
  }

  async #download(key: Uint8Array, url: string): Promise<Copy[]> {
    const file = this.#transfer((signal) => downloadFromAnyServer(this.#server, { url }, signal, { cache: "reload" }));
    return openChunk(key, await file);
  }

  /** Resolves with the file's URL. */
  async #upload(record: RecoveryRecord, file: Upload, plaintext: Uint8Array): Promise<string> {
    record.files.push(file);
    await this.store.put(NAME, record);
    const [{ id, name }, blob] = [file, await sealChunk(record.key, plaintext)];
    return (await this.#transfer((signal) => uploadWithRetries(this.#server, blob, { id, name, signal }, signal))).url;
  }

  /** The new parts of a split chunk are listed before it is replaced, so the archive never lacks their messages. */
  async #uploadChanges(record: RecoveryRecord, index: Index, device: bigint): Promise<void> {
    const copies = (await storedCopies(this.store)).filter(
      ({ event }) => event.msgId >= (this.#floors.get(event.conversation) ?? 0n),
    );
    const files = new Map(record.files.map((file) => [file.from, file]));
    const chunks = [...toChunks(copies, [...files.keys()])];
    for (const { id, name, from } of files.values()) {
      if (chunks.some((it) => it.from === from)) continue;
      record.retired = [...new Set(record.retired).add(name)];
      await this.store.put(NAME, record);
      await this.#set(name, "");
      await this.#deleteUpload(record, id);
    }
    for (const { from, plaintext } of chunks) {
      const old = files.get(from);
      const hash = hex(await digest("SHA-256", plaintext));
      if (old?.hash === hash) continue;
      await this.store.unmarkArchived();
      // An earlier installation may have had the same device number.
      const name = old?.name ?? `${NAME}.${device}.${randomId()}`;
      const upload = (): Promise<string> =>
        this.#upload(record, { id: randomId(), name, from, hash, bytes: plaintext.length }, plaintext);
      const url = await upload().catch(async (error: ChatError) => {
        // The old file makes room only for one that is certain to fit.
        if (error.code !== ErrorCode.QUOTA_EXCEEDED || !old?.bytes || old.bytes < plaintext.length) throw error;
        old.hash = "";
        await this.#deleteUpload(record, (record.files.at(-1) as Upload).id);
        await this.#deleteFile(old.id);
        return upload();
      });
      await this.#set(name, `${index.keyId} ${url}`);
      if (old) await this.#deleteUpload(record, old.id);
    }
  }

  async #restore(key: Uint8Array): Promise<number> {
    const index = await this.#readIndex();
    if (!index.keyId) refuse(ErrorCode.NOT_FOUND, "this account has no archive, because it has no recovery key");
    if (index.keyId !== (await keyId(key))) refuse(ErrorCode.INVALID_ARGUMENT, "the recovery key is wrong");
    const known = await this.#currentRecord(index);
    const groups = new Map<bigint, Map<bigint, Copy>>();
    const { restored, failure } = await this.#readChunks(key, index, (copy) => {
      const { conversation, msgId } = copy.event;
      const copies = groups.get(conversation) ?? new Map<bigint, Copy>();
      groups.set(conversation, copies.set(msgId, mergeCopies(copies.get(msgId) ?? copy, copy)));
    });
    let count = 0;
    try {
      for (const [id, copies] of groups) count += await (await this.group(id)).restore(copies);
    } finally {
      this.host.restored();
    }
    await this.store.put(NAME, { files: [], ...known, key, restored });
    if (!failure) return count;
    const message = `${count} messages were restored, but a part of the archive cannot be read: ${failure.message}`;
    throw new ChatError({ ...failure, message });
  }

  /** Passes on every archived message, and resolves with the URLs that it has read and the last failure. */
  async #readChunks(
    key: Uint8Array,
    index: Index,
    add: (copy: Copy) => void,
  ): Promise<{ restored: string[]; failure?: Failure }> {
    const restored: string[] = [];
    for (let reads = 1, { entries } = index; ; reads++) {
      let failure: Failure | undefined;
      for (const { url } of entries.filter((it) => it.keyId === index.keyId && !restored.includes(it.url))) {
        try {
          (await this.#download(key, url)).forEach(add);
          restored.push(url);
        } catch (error) {
          failure = toFailure(error, ErrorCode.UNDECRYPTABLE, "it is damaged");
          if (!failure.retryable) failure = { ...failure, code: ErrorCode.UNDECRYPTABLE };
        }
      }
      if (!failure || reads === MAX_INDEX_READS) return { restored, failure };
      ({ entries } = await this.#readIndex());
    }
  }

  /** The device's record. If its key is not the account's, the device deletes its files and forgets the key. */
  async #currentRecord(index: Index): Promise<RecoveryRecord | undefined> {
    const record = await this.store.get<RecoveryRecord>(NAME);
    if (!record || (await keyId(record.key)) === index.keyId) return record;
    await this.store.unmarkArchived();
    for (const entry of index.entries) if (isOwn(record, entry)) await this.#set(entry.name, "");
    for (const { id } of record.files) await this.#deleteFile(id);
    await this.store.delete(NAME);
    return undefined;
  }

  async #readIndex(): Promise<Index> {
    const values = new Map<string, string>();
    for (let sinceVersion = 0n, more = true; more;) {
      const page = await this.#server.request(
        { case: "accountData", value: { sinceVersion, limit: 200 } },
        "accountDataPage",
      );
      for (const { conversation, key, value } of page.entries) if (!conversation) values.set(key, fromUtf8(value));
      ({ version: sinceVersion, more } = page);
    }
    const entries = [...values].flatMap(([name, value]) => {
      const [keyId = "", url = ""] = value.split(" ");
      return value && /^recovery\.\d+\.\d+$/.test(name) ? [{ name, keyId, url }] : [];
    });
    return { keyId: values.get(NAME) ?? "", entries };
  }

  async #set(key: string, text: string): Promise<void> {
    await this.#server.request({ case: "accountDataSet", value: { key, value: toUtf8(text) } }, "done");
  }

  /** The entry goes last, so that a repetition still finds the file. */
  async #remove({ name, url }: IndexEntry): Promise<void> {
    const id = fileId(url);
    if (id !== undefined) await this.#deleteFile(id);
    await this.#set(name, "");
  }

  async #deleteUpload(record: RecoveryRecord, id: bigint): Promise<void> {
    await this.#deleteFile(id);
    record.files = record.files.filter((file) => file.id !== id);
    await this.store.put(NAME, record);
  }

  async #deleteFile(id: bigint): Promise<void> {
    await this.#server.request({ case: "mediaDelete", value: { id } }, "done").catch((error: ChatError) => {
      // A server without media storage has refused the upload too.
      if (error.code !== ErrorCode.NOT_FOUND && error.code !== ErrorCode.UNSUPPORTED) throw error;
    });
  }

  async #transfer<Result>(work: (signal: AbortSignal) => Promise<Result>): Promise<Result> {
    if (this.#isStopped) throw closed();
    const controller = (this.#transferring = new AbortController());
    const timer = setTimeout(() => controller.abort(), TRANSFER_TIMEOUT_MS);
    try {
      return await work(controller.signal);
    } catch (error) {
      if (!controller.signal.aborted) throw error;
      throw new ChatError({ code: ErrorCode.TIMEOUT, message: "the transfer of a chunk has stalled", retryable: true });
    } finally {
      clearTimeout(timer);
    }
  }
}

function isOwn({ files }: RecoveryRecord, entry: IndexEntry): boolean {
  return files.some(({ name }) => name === entry.name);
}
