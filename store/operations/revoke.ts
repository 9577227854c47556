/**
 * `revoke` ends a lease, and deletes its keys in one revision.
 *
 * @module
 */

import type { Revoke } from "../../proto/generated/entry.ts";
import { unknownLease } from "../leases.ts";
import type { CommandDefinition } from "./definition.ts";
import { checkLease } from "./validate.ts";

export const REVOKE: CommandDefinition<Revoke, "revoked"> = {
  result: "revoked",
  check: ({ lease }) => checkLease(lease),

  footprint: ({ lease, writable }) => ({
    type: "revokeLease",
    lease,
    writable: writable?.ranges,
  }),

  *apply({ lease }, { store: { leases, keys, mvcc } }) {
    if (leases.get(lease) === undefined) return unknownLease(lease);
    const deleted = yield* keys.endLease(lease);
    return { type: "revoked", revision: mvcc.revision, deleted };
  },
};
