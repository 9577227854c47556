/**
 * The calls that create, renew and end a lease. `Lease` makes them by itself, and `LowLevel` offers
 * and documents them.
 *
 * @module
 */

import { DkvError, hasCode, lastFailureOf } from "../../base/errors.ts";
import { performance } from "../../base/time/timer.ts";
import {
  KEY_VALUE_GRANT,
  KEY_VALUE_KEEP_ALIVE,
  KEY_VALUE_REVOKE,
} from "../../proto/generated/kvstore_client.ts";
import type { Owner } from "../databases/shard_owner.ts";
import type { RetryOptions } from "../transport/endpoints.ts";
import { callOf } from "../transport/endpoint.ts";
import { toBytes } from "../calls/keys.ts";
import { errorOf, toInteger } from "../transport/messages.ts";
import { Lease } from "./lease.ts";
import type { Requests } from "./requests.ts";
import { sendSpare, type Spare } from "./spare_renewals.ts";

/** @internal */
export class LeaseCalls {
  readonly #requests: Requests;

  constructor(requests: Requests) {
    this.#requests = requests;
  }

  async grant(
    options: RetryOptions & { ttlMs: number; lease?: bigint },
  ): Promise<{ lease: bigint; ttlMs: number }> {
    // The client chooses a random id. The store's own ids would start over if the database were
    // created again, and an old holder could then renew or revoke another program's lease.
    const { ttlMs, lease = randomLeaseId(), ...call } = options;
    // `home` is a key with the shard key that all keys of this client share, if there is one. That
    // key binds the lease to its shard key, so that a split keeps the lease with its keys.
    const { shards, home } = this.#requests;
    const key = shards.isSharded && home !== null ? toBytes(home) : undefined;
    const request = { lease, ttlMs: toInteger(ttlMs), key };
    // A running `Admin.clear` must not revoke this lease.
    for (const leases of shards.laterLeases) leases.add(lease);
    await this.owner.write(KEY_VALUE_GRANT, request, call);
    return { lease, ttlMs };
  }

  /** Grants a lease, which then renews itself. */
  async open(
    options: RetryOptions & { ttlMs: number; lease?: bigint },
  ): Promise<Lease> {
    // The client counts the TTL from the sending of the grant. The response may take any time.
    let sentMs = 0;
    const onStart = () => sentMs = performance.now();
    const { lease: id, ttlMs } = await this.grant({ ...options, onStart });
    return new Lease(this, { id, ttlMs, sentMs }, this.#requests.connections);
  }

  async revoke(lease: bigint, options: RetryOptions = {}): Promise<void> {
    await this.owner.write(KEY_VALUE_REVOKE, { lease }, options);
  }

  async keepAlive(
    lease: bigint,
    options: RetryOptions = {},
  ): Promise<{ ttlMs: number }> {
    const call = callOf(KEY_VALUE_KEEP_ALIVE, { lease });
    return await this.owner.retry(async (endpoint, attempt) => {
      const { ttlMs, error } = await endpoint.call(call, attempt);
      if (error !== null) throw errorOf(error);
      return { ttlMs };
    }, { ...options, write: true }).catch((error) => {
      // The store keeps no result of a renewal, so after a lost attempt, the outcome is unknown.
      // But once the lease is gone, it doesn't matter whether that attempt has renewed it.
      const last = lastFailureOf(error);
      throw hasCode(last, "LEASE_NOT_FOUND", "DATABASE_REPLACED")
        ? last
        : error;
    });
  }

  sendSpare(spare: Spare): Promise<boolean> {
    return sendSpare(this.owner, spare);
  }

  /**
   * The way to the shard that keeps this client's leases.
   *
   * @throws {DkvError} CROSS_SHARD unless all keys of this client are in one shard.
   */
  get owner(): Owner {
    const { home } = this.#requests;
    if (home !== null) return this.#requests.ownerOf(home);
    const text =
      'A lease belongs to one shard. Create and use it with a client for a prefix, such as kv.prefix("ann/")';
    throw new DkvError("CROSS_SHARD", text, {
      advice: "use the client of a prefix or a tenant",
    });
  }
}

/**
 * A random positive id below 2^53. Other programs see the id in entries, and some generated clients
 * throw on a number that JavaScript can't hold exactly.
 *
 * @internal
 */
export function randomLeaseId(): bigint {
  const [bits = 0n] = crypto.getRandomValues(new BigUint64Array(1));
  return (bits >> 11n) | 1n;
}
