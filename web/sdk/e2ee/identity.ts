/** This device's signature key and its key packages, of which the server holds the public halves. */

import type { CipherHost } from "../cipher.js";
import { ErrorCode, refuse } from "../errors.js";
import { expect } from "../frames.js";
import { firstMessageIdAt, hex } from "../ids.js";
import type { UserDevice } from "../types.js";
import { pack } from "./conventions.js";
import { newPackage, newSigner, type OwnPackage, type Signer } from "./mls/key-package.js";
import { suite } from "./mls/suite.js";
import { Mutex } from "./mutex.js";
import type { Store } from "./store.js";

const KEY = "identity";
/** The server's supply is filled to this size when it has fallen below half. */
const PUBLISHED_PACKAGES = 20;
/** A claimed package may never be used. Beyond this number the oldest private keys are dropped. */
const MAX_KEPT_PACKAGES = 200;
/** The age at which all packages are replaced, long before they expire. */
const RENEW_AFTER_MS = 30 * 86_400_000;
/** Allows for the difference between the clocks of the server's nodes. */
const CLOCK_MARGIN_MS = 60_000;

interface IdentityRecord extends UserDevice {
  readonly signer: Signer;
  /** No message with a lower id can have been encrypted for this device. */
  readonly since: bigint;
  readonly packages: readonly OwnPackage[];
  readonly lastResort: OwnPackage;
  /** When the last resort was made. It is unset for packages without a limited lifetime. */
  readonly renewedAt?: number;
  /** The packages before the last renewal, ending with their last resort. A Welcome for one may still be unread. */
  readonly retired?: readonly OwnPackage[];
  /** Whether the server's packages must be replaced. */
  readonly isStale?: boolean;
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
      const renewedAt = host.now();
      const since = firstMessageIdAt(renewedAt - CLOCK_MARGIN_MS);
      const lastResort = await newPackage(pack(user, device), signer, renewedAt);
      record = { user, device, signer, since, packages: [], lastResort, renewedAt };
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
   * Fills the server's supply of key packages, and replaces it if it is old or `replace` is set. Their private keys
   * are stored before anybody can claim them.
   */
  publish(replace = false): Promise<void> {
    return this.#publishing.run(async () => {
      const now = this.host.now();
      const make = (): Promise<OwnPackage> => newPackage(this.credential, this.signer, now);
      if (Math.abs(now - (this.#record.renewedAt ?? 0)) >= RENEW_AFTER_MS) {
        const renewed = { lastResort: await make(), packages: [], renewedAt: now, isStale: true };
        await this.#update(({ packages, lastResort }) => ({ ...renewed, retired: [...packages, lastResort] }));
      }
      const isStale = replace || this.#record.isStale;
      const { available, hasLastResort } = isStale ? { available: 0, hasLastResort: false } : await this.#put([]);
      if (hasLastResort && available * 2 >= PUBLISHED_PACKAGES) return;
      const length = Math.max(PUBLISHED_PACKAGES - available, 0);
      const fresh = await Promise.all(Array.from({ length }, make));
      await this.#update(({ packages }) => ({ packages: [...packages, ...fresh].slice(-MAX_KEPT_PACKAGES) }));
      await this.#put(fresh, this.#record.lastResort, isStale);
      if (isStale) await this.#update(() => ({ isStale: false }));
    });
  }

  /** The package of this device that is among these references. */
  find(references: readonly Uint8Array[]): OwnPackage | undefined {
    const wanted = new Set(references.map(hex));
    const { packages, lastResort, retired = [] } = this.#record;
    return [...packages, lastResort, ...retired].find(({ reference }) => wanted.has(hex(reference)));
  }

  /** Deletes the private keys of used packages, for forward secrecy. A last resort stays. */
  forget(used: readonly OwnPackage[]): Promise<void> {
    return this.#update(({ packages, retired }) => ({
      packages: packages.filter((it) => !used.includes(it)),
      retired: retired?.filter((it) => !used.includes(it) || it === retired.at(-1)),
    }));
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

  #update(change: (record: IdentityRecord) => Partial<IdentityRecord>): Promise<void> {
    return this.#mutex.run(async () => {
      const record = { ...this.#record, ...change(this.#record) };
      await this.store.put(KEY, record);
      this.#record = record;
    });
  }
}
