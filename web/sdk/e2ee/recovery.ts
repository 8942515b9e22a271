/**
 * Keeps this device's part of the archive of encrypted history, and restores from all parts.
 *
 * A file's id is stored before its upload begins and until the file is deleted, so a crash leaves no file behind.
 */

import type { CipherHost } from "../cipher.js";
import type { Answers, RecoveryJob, RecoveryStatus } from "../cipher/calls.js";
import { fileId } from "../engine/files.js";
import { ChatError, ErrorCode, refuse, toFailure, type Failure } from "../errors.js";
import { expect } from "../frames.js";
import { hex, randomId } from "../ids.js";
import type { Transport } from "../media/address.js";
import { downloadFromAnyServer, uploadWithRetries } from "../media/transfer.js";
import { fromUtf8, toUtf8 } from "../utf8.js";
import { keyId, openChunk, sealChunk, toChunks } from "./archive.js";
import type { EncryptedGroup } from "./encrypted-group.js";
import { Mutex } from "./mutex.js";
import { closed, type Store } from "./store.js";
import { mergeCopies, storedCopies, type Copy } from "./transcript.js";
import { digest } from "./webcrypto.js";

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
      else if (!(await this.#backUp({ verifyFiles: true })))
        refuse(ErrorCode.NO_KEYS, "this device has no recovery key: create one, or restore the history with it");
      return {};
    } catch (error) {
      // The tab that takes over repeats the job.
      if (this.#isStopped) throw closed();
      return { failure: toFailure(error, ErrorCode.UNSUPPORTED, "the archive cannot be used") };
    }
  }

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
    const revived = index.entries.filter(({ name }) => record.retired?.includes(name));
    await this.#dropUnlisted(record, index);
    const { version } = this.store;
    if (version !== this.#archivedVersion) await this.#uploadChanges(record, index, me.device);
    this.#archivedVersion = version;
    const outdated = [...abandoned, ...revived.filter(({ name }) => record.files.every((it) => it.name !== name))];
    if ((verifyFiles || outdated.length > 0) && !(await this.#verifyFiles(record))) {
      await this.#uploadChanges(record, index, me.device);
      if (!(await this.#verifyFiles(record)))
        refuse(ErrorCode.STORAGE_UNAVAILABLE, "the server does not return the files of the archive");
    }
    for (const entry of outdated) await this.#remove(entry);
    return true;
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
   * Marks the files that are missing or damaged, and resolves with whether there are none. A restored cluster may list a
   * file whose bytes it has lost, so each is downloaded.
   */
  async #verifyFiles(record: RecoveryRecord): Promise<boolean> {
    for (const { url } of (await this.#readIndex()).entries) {
      const file = record.files.find(({ id }) => id === fileId(url));
      if (!file) continue;
      try {
        await this.#download(record.key, url);
      } catch (error) {
        if (this.#isStopped || (error instanceof ChatError && error.retryable)) throw error;
        file.hash = "";
        await this.store.put(NAME, record);
      }
    }
    return record.files.every(({ hash }) => hash);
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
    const unused = new Map(record.files.map((file) => [file.from, file]));
    for (const { from, plaintext } of toChunks(await storedCopies(this.store), [...unused.keys()])) {
      const [old, hash] = [unused.get(from), hex(await digest("SHA-256", plaintext))];
      unused.delete(from);
      if (old?.hash === hash) continue;
      // An earlier installation may have had the same device number.
      const name = old?.name ?? `${NAME}.${device}.${randomId()}`;
      const url = await this.#upload(record, { id: randomId(), name, from, hash }, plaintext);
      await this.#set(name, `${index.keyId} ${url}`);
      if (old) await this.#deleteUpload(record, old.id);
    }
    for (const { id, name } of unused.values()) {
      record.retired = [...new Set(record.retired).add(name)];
      await this.store.put(NAME, record);
      await this.#set(name, "");
      await this.#deleteUpload(record, id);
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
