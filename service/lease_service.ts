/**
 * Answers questions of clients about leases.
 *
 * @module
 */

import { DkvError } from "../base/errors.ts";
import type { Key } from "../store/command.ts";
import type { LeaseInfo } from "../store.ts";
import type { Admission } from "./admission.ts";
import type { Group } from "../group/group.ts";
import type { CallOptions } from "./service_types.ts";
import { checkKey, checkLease, printable } from "../group/validate.ts";

export class LeaseService {
  readonly #group: Group;
  readonly #admission: Admission;

  constructor(group: Group, admission: Admission) {
    this.#group = group;
    this.#admission = admission;
  }

  async timeToLive(
    lease: bigint,
    options: CallOptions,
  ): Promise<LeaseInfo & { keys: () => readonly Key[] }> {
    checkLease(lease);
    await this.#admission.checkNow({ type: "look" }, options);
    const { store, logTimeMs } = this.#group;
    const info = store.leaseInfo(lease, logTimeMs);
    if (info === null) {
      throw new DkvError("LEASE_NOT_FOUND", `Lease ${lease} does not exist`);
    }
    const keys = () => {
      this.#admission.check({ type: "readLease", lease }, options.caller);
      return store.leaseKeys(lease);
    };
    return { ...info, keys };
  }

  /** The state of the lease that a key is attached to; lease 0n if the key doesn't expire. */
  async keyTimeToLive(key: Key, options: CallOptions): Promise<LeaseInfo> {
    checkKey(key);
    const range = { start: key, end: `${key}\0` };
    await this.#admission.checkNow({ type: "read", range }, options);
    const { store, logTimeMs } = this.#group;
    const info = store.keyLeaseInfo(key, logTimeMs);
    if (info !== null) return info;
    throw new DkvError("KEY_NOT_FOUND", `Key not found: ${printable(key)}`);
  }

  /** All leases, the next one to expire first. */
  async list(options: CallOptions): Promise<readonly bigint[]> {
    await this.#admission.checkNow({ type: "look" }, options);
    return this.#group.store.leaseIds();
  }
}
