/**
 * `grant` creates a lease.
 *
 * @module
 */

import { DkvError } from "../../base/errors.ts";
import { LIMITS } from "../../base/limits.ts";
import { isLease } from "../../proto/formats/deadline.ts";
import type { GrantRequest } from "../../proto/generated/kvstore.ts";
import type { CommandDefinition } from "./definition.ts";

export const GRANT: CommandDefinition<GrantRequest, "lease"> = {
  result: "lease",

  check({ lease, ttlMs }) {
    const [min, max] = [LIMITS.leaseTtlMsMin, LIMITS.leaseTtlMsMax];
    if (ttlMs < min || ttlMs > max) {
      const text =
        `The TTL of a lease must be ${min} to ${max} ms, not ${ttlMs} (leaseTtlMsMin, leaseTtlMsMax)`;
      throw new DkvError("LEASE_INVALID", text);
    }
    // With 0, the store chooses the id. A key with a TTL has its deadline in the place of a lease's
    // id, so no lease may get an id that would be read as a deadline.
    if (lease !== 0n && !isLease(lease)) {
      const text =
        `The lease id ${lease} is reserved for the deadlines of keys`;
      throw new DkvError("LEASE_INVALID", text);
    }
  },

  footprint: ({ key }) => ({ type: "grantLease", key }),

  apply(request, { store: { leases, restore }, at }) {
    // A new lease's id is computed from the log index. A restored group starts a new log, so the
    // revision of the restore is added. Otherwise a new lease could get the id of a lease that
    // clients of the old cluster still hold.
    const index = at.index + (restore.state?.revision ?? 0);
    return leases.grant(request, { ...at, index });
  },
};
