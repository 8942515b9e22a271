/** This device's signature key and its key packages, of which the server holds the public halves. */

import type { CipherHost } from "../engine/cipher.js";
import { ErrorCode, refuse } from "../errors.js";
import { expect } from "../frames.js";
import { hex } from "../ids.js";
import type { UserDevice } from "../types.js";
import { firstMessageIdAt, pack } from "./conventions.js";
import { newPackage, newSigner, type OwnPackage, type Signer } from "./mls/key-package.js";
import { suite } from "./mls/suite.js";
import { Mutex } from "./mutex.js";
import type { Store } from "./store.js";

const KEY = "identity";
/** The server's supply is filled to this size when it has fallen below half. */
const PUBLISHED_PACKAGES = 20;
/** A claimed package may never be used. Beyond this number the oldest private keys are dropped. */
const MAX_KEPT_PACKAGES = 200;
/** Allows for the difference between the clocks of the server's nodes. */
const CLOCK_MARGIN_MS = 60_000;

interface IdentityRecord extends UserDevice {
  readonly signer: Signer;
  /** No message with a lower id can have been encrypted for this device. */
  readonly since: bigint;
  readonly packages: readonly OwnPackage[];
  readonly lastResort: OwnPackage;
}

export class Identity implements UserDevice {
  readonly user: bigint;
  readonly device: bigint;
  readonly signer: Signer;
  readonly since: bigint;
  readonly #mutex = new Mutex();
  readonly #publishing = new Mutex();
  #record: IdentityRecord;

  private constructor(
    record: IdentityRecord,
    private readonly host: CipherHost,
    private readonly store: Store,
  ) {
    ({ user: this.user, device: this.device, signer: this.signer, since: this.since } = this.#record = record);
  }

  /** Reads the stored identity, or creates one. */
  static async open(host: CipherHost, store: Store): Promise<Identity> {
    const { user } = host;
    await suite();
    // The token may fix the device number, so the server is asked for it.
    const { devices } = expect(await host.request({ case: "devices", value: {} }), "devicesPage");
    const { device } =
      devices.find((it) => it.current) ?? refuse(ErrorCode.NOT_FOUND, "the server does not list this device");
    let record = await store.get<IdentityRecord>(KEY);
    if (!record) {
      const signer = await newSigner();
      const since = firstMessageIdAt(host.now() - CLOCK_MARGIN_MS);
      record = { user, device, signer, since, packages: [], lastResort: await newPackage(pack(user, device), signer) };
      await store.put(KEY, record);
    }
    if (record.user !== user || record.device !== device) {
      refuse(
        ErrorCode.IDENTITY_CHANGED,
        "the stored encryption keys belong to another device: give each device a storage",
      );
    }
    return new Identity(record, host, store);
  }

  /** The identity in this device's MLS credential. */
  get credential(): Uint8Array {
    return pack(this.user, this.device);
  }

  /**
   * Fills the server's supply of key packages, after emptying it if `replace` is set. Their private keys are stored
   * before anybody can claim them.
   */
  publish(replace = false): Promise<void> {
    return this.#publishing.run(async () => {
      const { available, hasLastResort } = await this.#put([], undefined, replace);
      if (hasLastResort && available * 2 >= PUBLISHED_PACKAGES) return;
      const length = Math.max(PUBLISHED_PACKAGES - available, 0);
      const fresh = await Promise.all(Array.from({ length }, () => newPackage(this.credential, this.signer)));
      await this.#update((packages) => [...packages, ...fresh].slice(-MAX_KEPT_PACKAGES));
      await this.#put(fresh, this.#record.lastResort);
    });
  }

  /** The package of this device that is among these references. */
  find(references: readonly Uint8Array[]): OwnPackage | undefined {
    const wanted = new Set(references.map(hex));
    return [...this.#record.packages, this.#record.lastResort].find(({ reference }) => wanted.has(hex(reference)));
  }

  /** Deletes the private keys of used packages, for forward secrecy. The last resort stays. */
  forget(used: readonly OwnPackage[]): Promise<void> {
    return this.#update((packages) => packages.filter((it) => !used.includes(it)));
  }

  async #put(
    packages: OwnPackage[],
    lastResort?: OwnPackage,
    replace = false,
  ): Promise<{ available: number; hasLastResort: boolean }> {
    const value = {
      signatureKey: this.signer.publicKey,
      packages: packages.map(({ message }) => message),
      lastResort: lastResort?.message,
      replace,
    };
    return expect(await this.host.request({ case: "keyPackagesPut", value }), "keyPackagesStored");
  }

  #update(change: (packages: readonly OwnPackage[]) => OwnPackage[]): Promise<void> {
    return this.#mutex.run(async () => {
      const record = { ...this.#record, packages: change(this.#record.packages) };
      await this.store.put(KEY, record);
      this.#record = record;
    });
  }
}
