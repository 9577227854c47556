/**
 * The deadline of a key with a TTL, in the 64 bits that other keys use for the id of their lease.
 *
 * ```text
 *   bits  63 … 45   44   43 … 0
 *         marker    0    Unix time in ms, until the year 2527   a deadline
 *         marker    1    the position of a version              the id of a renewal
 * ```
 *
 * A renewed deadline is stored apart from its key, under the id of a renewal
 * (`store/deadlines/renewals.ts`).
 *
 * With this encoding, rows, snapshots, backups and etcd's API carry deadlines without a field of
 * their own, and a write that keeps the lease of a key also keeps its TTL. No lease can be granted
 * with such an id. These ids are negative, and etcd and dkv choose only positive ids.
 *
 * @see docs/decisions.md#keys-expire-by-the-clocks-of-a-majority
 * @module
 */

import { DkvError } from "../../base/errors.ts";

/**
 * How a key ends: 0n if it doesn't expire, the id of its lease, or a negative number that encodes
 * when its TTL ends. Ask {@linkcode isLease} or {@linkcode isDeadline} before you use it as either.
 */
export type LeaseOrDeadline = bigint;

const NUMBERS = 2 ** 44;
const FIRST_DEADLINE = BigInt.asIntN(64, 0xdead0n << 44n);
const FIRST_RENEWAL = FIRST_DEADLINE + BigInt(NUMBERS);
const END = FIRST_RENEWAL + BigInt(NUMBERS);

/**
 * Encodes a deadline, in Unix milliseconds, as a lease id. A deadline that is too early or too late
 * to encode becomes the first or the last possible moment.
 */
export function leaseOfDeadline(deadlineMs: number): LeaseOrDeadline {
  const wholeMs = Math.max(1, Math.min(Math.ceil(deadlineMs), NUMBERS - 1));
  return FIRST_DEADLINE + BigInt(wholeMs);
}

/**
 * Joins the fields `lease` and `expires_at_ms` of a message into one id. The result is undefined
 * only if both fields are absent.
 *
 * The ids of deadlines are too large for JavaScript's numbers, so some generated clients would
 * throw on them. The messages of dkv's own API therefore have a field `expires_at_ms` next to
 * `lease`, and their codecs convert between the two fields and the one id.
 *
 * @throws {DkvError} LEASE_INVALID if the time is out of range, or comes with a lease
 */
export function joinExpiry<Lease extends bigint | undefined>(
  lease: Lease,
  expiresAtMs: number | undefined,
): Lease | LeaseOrDeadline {
  if (expiresAtMs === undefined) return lease;
  if (expiresAtMs === 0) return lease ?? 0n;
  if (expiresAtMs < 0 || expiresAtMs >= NUMBERS) {
    const text = `expires_at_ms must be 0 to ${
      NUMBERS - 1
    }, not ${expiresAtMs}`;
    throw new DkvError("LEASE_INVALID", text);
  }
  if (lease) {
    const text =
      `A key can't have a TTL and a lease: expires_at_ms ${expiresAtMs} and lease ${lease}`;
    throw new DkvError("LEASE_INVALID", text);
  }
  return leaseOfDeadline(expiresAtMs);
}

export function isDeadline(lease: LeaseOrDeadline): boolean {
  return lease < FIRST_RENEWAL && lease > FIRST_DEADLINE;
}

/** Unix time in milliseconds; Infinity if the id doesn't encode a deadline. */
export function deadlineOf(lease: LeaseOrDeadline): number {
  return isDeadline(lease) ? Number(lease - FIRST_DEADLINE) : Infinity;
}

/** True for the id of a granted lease, to which keys are attached. */
export function isLease(lease: LeaseOrDeadline): boolean {
  return lease !== 0n && (lease >= END || lease < FIRST_DEADLINE);
}

/** The id under which the renewed deadline of the version at a position is stored. */
export function renewalId(position: number): bigint {
  return FIRST_RENEWAL + BigInt(position);
}

/** Reverses {@linkcode renewalId}; null for any other id. */
export function renewedPosition(id: bigint): number | null {
  return id < END && id >= FIRST_RENEWAL ? Number(id - FIRST_RENEWAL) : null;
}
