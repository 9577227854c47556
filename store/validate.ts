/**
 * Checks of keys, numbers and options that several operations share. They throw a `DkvError`.
 *
 * @module
 */

import { DkvError } from "../base/errors.ts";
import { LIMITS } from "../base/limits.ts";
import {
  deadlineOf,
  isDeadline,
  type LeaseOrDeadline,
} from "../proto/formats/deadline.ts";
import {
  BOOKKEEPING,
  isBookkeeping,
  pathOf,
} from "../proto/formats/bookkeeping.ts";
import { isLockKey } from "../proto/formats/lock_key.ts";
import { isDeclaration } from "../proto/formats/tenant.ts";
import type { WriteId } from "../proto/generated/kvstore.ts";
import { findIn, type Footprint, rangeOfAccess } from "./users/footprint.ts";
import type { Key, Target } from "./range.ts";

export function checkKey(key: Key): void {
  if (key.length === 0) throw new DkvError("KEY_EMPTY", "The key is empty");
}

export function checkTarget({ key, range }: Target): void {
  if (key !== undefined) return checkKey(key);
  if (range !== undefined) return;
  throw new DkvError("MALFORMED", "The request has neither a key nor a range");
}

/**
 * Checks the sizes of a write's keys and values. Here, each may be as large as a whole request;
 * `key_limit.ts` has the lower limit for the keys that a write stores. Also refuses writes to the
 * reserved keys of queues, which only the operations of queues may change.
 */
export function checkWrite(footprint: Footprint, bytesMax: number): void {
  const check = (what: "key" | "value", bytes: number) => {
    if (bytes <= bytesMax) return;
    throw new DkvError(
      what === "key" ? "KEY_TOO_LARGE" : "VALUE_TOO_LARGE",
      `The ${what} is too large: ${bytes} bytes, at most ${bytesMax} (setting requestBytesMax)`,
    );
  };
  findIn(footprint, (access) => {
    const range = rangeOfAccess(access);
    // Subtracts 1 because the range of a single key ends at that key plus a zero byte. The longest
    // valid key would otherwise be refused.
    if (range) {
      check("key", Math.max(range.start.length, range.end?.length ?? 0) - 1);
    }
    if (access.type === "compare") check("value", access.value?.length ?? 0);
    if (access.type === "delete") checkWritable(access.range.start);
    if (access.type === "store") {
      checkWritable(access.key);
      refusePlaceholder(access.key);
      if (access.from !== undefined) checkWritable(access.from);
      check("key", Math.max(access.key.length, access.from?.length ?? 0));
      check("value", access.valueBytes);
    }
    return null;
  });
}

/**
 * Refuses a write to the reserved part of the key space, where it could corrupt a queue. The keys
 * of locks are allowed: they are ordinary keys to the store, and nothing else depends on them.
 */
function checkWritable(key: Key): void {
  if (!isBookkeeping(key) || isLockKey(key)) return;
  throw new DkvError(
    "MALFORMED",
    `Keys that begin with ${BOOKKEEPING.length} bytes 0xff are reserved for queues and locks: ${
      printableKey(key)
    }`,
  );
}

/** Refuses a key that begins with the placeholder for tenants: every shard would own that key. */
function refusePlaceholder(key: Key): void {
  if (!isDeclaration(pathOf(key))) return;
  throw new DkvError(
    "MALFORMED",
    `The key ${printableKey(key)} begins with the placeholder for all tenants`,
  );
}

export function checkRevision(
  revision: number | bigint,
): asserts revision is number {
  if (!Number.isSafeInteger(revision) || revision < 0) {
    throw new DkvError(
      "REVISION_INVALID",
      `A revision must be an integer from 0 to 2^53 - 1, not ${revision}`,
    );
  }
}

export function checkCount(name: string, count: number): void {
  if (!Number.isSafeInteger(count) || count < 0) {
    throw new DkvError(
      "MALFORMED",
      `The ${name} must be an integer of 0 or more, not ${count}`,
    );
  }
}

export function checkLease(lease: bigint): void {
  if (lease !== 0n) return;
  throw new DkvError("LEASE_INVALID", "A lease id must not be 0");
}

/**
 * Checks the TTL of a key, and that the key doesn't get a lease as well. The maximum is the same as
 * for leases. The minimum is 1 ms, whereas a lease must outlast an election.
 */
export function checkTtl(
  { ttlMs, lease }: {
    ttlMs?: number | undefined;
    lease?: LeaseOrDeadline | undefined;
  },
): void {
  if (ttlMs === undefined) return;
  if (
    !Number.isSafeInteger(ttlMs) || ttlMs < 1 || ttlMs > LIMITS.leaseTtlMsMax
  ) {
    throw new DkvError(
      "LEASE_INVALID",
      `The TTL of a key must be 1 to ${LIMITS.leaseTtlMsMax} ms, not ${ttlMs}`,
    );
  }
  if (lease) {
    throw new DkvError(
      "LEASE_INVALID",
      isDeadline(lease)
        ? `A key can't have two TTLs: ${ttlMs} ms and expires_at_ms ${
          deadlineOf(lease)
        }`
        : `A key can't have a TTL and a lease: ${ttlMs} ms and lease ${lease}`,
    );
  }
}

/**
 * Refuses a write id inside a request. A node moves the write id of a call to its command before
 * this check, so a write id that is still here belongs to a nested operation. The store would
 * ignore it, and the client would wrongly believe that its retries are safe.
 */
export function refuseWriteId(
  { writeId }: { writeId?: WriteId | undefined },
): void {
  if (writeId === undefined) return;
  throw new DkvError(
    "MALFORMED",
    "A write inside a transaction or a pipeline must not have a write_id: these have their own",
  );
}

/**
 * Refuses `revision` and `allowStale` on a read inside a transaction. Such a read always sees the
 * state of its transaction, so the options would be silently ignored.
 */
export function refuseReadOptions(
  { revision, allowStale }: { revision: number; allowStale: boolean },
): void {
  if (revision === 0 && !allowStale) return;
  throw new DkvError(
    "MALFORMED",
    "A read inside a transaction must not set revision or allowStale",
  );
}

/** Quotes a key for a message: escapes all but printable ASCII, and cuts long keys. */
export function printableKey(key: Key): string {
  const shown = key.slice(0, 40).replace(
    /[^\x20-\x7e]/g,
    (unit) => `\\x${unit.charCodeAt(0).toString(16).padStart(2, "0")}`,
  );
  return `"${shown}"${key.length > 40 ? "…" : ""}`;
}
