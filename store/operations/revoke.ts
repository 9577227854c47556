/**
 * `revoke` ends a lease, and deletes its keys: in one revision if they fit into a transaction.
 * Otherwise, the client's node holds the result until the last key is gone
 * (`cluster/group/held_writes.ts`).
 *
 * @module
 */

import type { Revoke } from "../../proto/generated/entry.ts";
import { unknownLease } from "../leases.ts";
import { errorResult } from "../result.ts";
import type { CommandDefinition } from "./definition.ts";
import { checkLease } from "../validate.ts";

export const REVOKE: CommandDefinition<Revoke, "revoked"> = {
  result: "revoked",
  check: ({ lease }) => checkLease(lease),

  footprint: ({ lease }) => ({ type: "revokeLease", lease }),

  *apply({ lease, writable }, { store: { leases, expiry, mvcc, state } }) {
    if (leases.get(lease) === undefined) return unknownLease(lease);
    // Only the group `default` stores users and roles. For other groups, the client's node puts the
    // ranges that the user may write into the request.
    if (writable && !leases.isWithin(lease, writable.ranges)) {
      const text =
        `The user has no permission to write all keys of lease ${lease}`;
      return errorResult("PERMISSION_DENIED", text);
    }
    const deleted = leases.countKeys(lease);
    if (leases.causeOfEnd(lease) === null) {
      const work = yield* expiry.endLease(lease, "revoked");
      state.work += Math.floor(work);
    }
    return { type: "revoked", revision: mvcc.revision, deleted };
  },
};
