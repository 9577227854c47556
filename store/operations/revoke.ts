/**
 * The command `revoke` ends a lease, and deletes its keys (`../deletes/expiry.ts`).
 *
 * If the keys fit into one transaction, the command deletes them all in one revision. Otherwise:
 *
 * 1. The command deletes at most one batch of the keys, and marks the lease as _ending_, which
 *    `leases.causeOfEnd` then reports. The store deletes the remaining keys in later log entries.
 * 2. The command returns its result nevertheless. `deleted` includes the keys that are still left.
 * 3. The client's node holds that result until the last key is gone, so that a read after the
 *    revoke finds none of the keys (`cluster/group/proposals.ts`).
 *
 * The revoke of a lease that is ending already, after its expiry or an earlier revoke, skips the
 * first of these steps.
 *
 * @module
 */

import type { Steps } from "../../base/resources/scheduler.ts";
import { WORK } from "../../base/resources/work.ts";
import type { Revoke } from "../../proto/generated/entry.ts";
import { unknownLease } from "../deadlines/leases.ts";
import type { StoreParts } from "../parts.ts";
import { errorResult } from "../result.ts";
import type { CommandDefinition } from "./definition.ts";
import { checkLease } from "../validate.ts";

export const REVOKE: CommandDefinition<Revoke, "revoked"> = {
  result: "revoked",
  check: ({ lease }) => checkLease(lease),

  footprint: ({ lease }) => ({ type: "revokeLease", lease }),

  *apply({ lease, writable }, { store }) {
    const { leases, expiry, mvcc, state } = store;
    if (leases.get(lease) === undefined) return unknownLease(lease);
    // Only the group `default` stores users and roles. For other groups, the client's node puts the
    // ranges that the user may write into the request.
    if (writable && !leases.isWithin(lease, writable.ranges)) {
      const text =
        `The user has no permission to write all keys of lease ${lease}`;
      return errorResult("PERMISSION_DENIED", text);
    }
    const deleted = leases.countKeys(lease) -
      (yield* countForeign(lease, store));
    if (leases.causeOfEnd(lease) === null) {
      const work = yield* expiry.endLease(lease, "revoked");
      // The work counts for the limit of the log entry, but can't get the revoke refused.
      state.work += Math.floor(work);
    }
    return { type: "revoked", revision: mvcc.revision, deleted };
  },
};

/**
 * Counts the lease's keys that a split has given to another shard. `deleted` leaves these keys out.
 *
 * A lease is normally bound to one shard key, so that no split separates its keys. Its `position`
 * is a number from the hash of that shard key. Only a lease from the backup of an old release can
 * have keys in several shards, and such a lease has no `position`.
 */
function* countForeign(lease: bigint, store: StoreParts): Steps<number> {
  const { leases, ownership: { currentFilter: isOwned }, keys, limits } = store;
  if (isOwned === null || leases.get(lease)?.position !== undefined) return 0;
  let count = 0;
  for (const key of leases.keys(lease).take(limits.transactionWorkMax)) {
    if (keys.stepBudget.meter(WORK.row)) yield;
    if (!isOwned(key)) count++;
  }
  return count;
}
