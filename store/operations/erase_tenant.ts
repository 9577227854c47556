/**
 * `eraseTenant` deletes a bounded part of everything that a tenant has. The client repeats the
 * command, one batch at a time, while its result has `more`.
 *
 * An erase goes through the kinds of state in three phases: jobs, data and indexes
 * (`store/state_kind.ts`). It has no cursor: each batch begins again with the first kind. So the
 * last batch also deletes any state that clients have added during the erase, such as the settings
 * of a queue. Afterwards, the tenant is empty.
 *
 * The first batch also closes the tenant's name, so that the tenant takes no new keys or jobs
 * (`store/deletes/closed_tenants.ts`). `closeTenant` does only that, and `reopenTenant` opens the
 * name again.
 *
 * A compaction never removes the deletes of the newest revision. So an erase ends with a revision
 * that changes no data, or an idle shard would keep the names of the last deleted keys.
 *
 * @see docs/decisions.md#one-declaration-covers-every-tenant
 * @module
 */

import { DkvError } from "../../base/errors.ts";
import type { Steps } from "../../base/resources/scheduler.ts";
import { isBookkeeping } from "../../proto/formats/bookkeeping.ts";
import { tenantPrefixOf } from "../../proto/formats/tenant.ts";
import type {
  CloseTenantRequest,
  EraseTenantRequest,
  ReopenTenantRequest,
} from "../../proto/generated/kvstore.ts";
import { prefixRange } from "../indexes/layout.ts";
import type { Key } from "../range.ts";
import { ERASE_PHASES, type Erased, type StateKind } from "../state_kind.ts";
import { all } from "../users/footprint.ts";
import { printableKey, refuseWriteId } from "../validate.ts";
import type { CommandDefinition } from "./definition.ts";

export const ERASE_TENANT: CommandDefinition<
  EraseTenantRequest,
  "eraseTenant"
> = {
  result: "eraseTenant",

  check: checkTenant,

  /** Dropping an index needs the permission to read its records, so an erase does, too. */
  footprint({ tenant }) {
    const range = prefixRange(`${tenant}/`);
    return all(
      { type: "read", range },
      { type: "delete", range, inBatches: true },
      { type: "useQueue", queue: range.start, addedBytes: 0 },
    );
  },

  *apply({ tenant }, { store }) {
    const { kinds, compactor, keys, mvcc, closedTenants } = store;
    const prefix = `${tenant}/`;
    const { revision } = mvcc;
    const erased = yield* eraseBatch(prefix, kinds);
    closedTenants.close(prefix, {
      isFinished: !erased.more,
      hasDeleted: mvcc.revision > revision,
    });
    // The store's summary of compacted deletes (`store/versions/removed_deletes.ts`) would
    // otherwise keep the names of some erased keys. This also adds the revision without data, if
    // the newest revision has changed a key of the tenant.
    if (!erased.more) compactor.releaseNames(prefix);
    return { type: "eraseTenant", ...erased, timeMs: keys.wallTimeMs };
  },
};

export const CLOSE_TENANT: CommandDefinition<CloseTenantRequest, "done"> = {
  result: "done",
  check: checkTenant,
  footprint: ERASE_TENANT.footprint,

  apply({ tenant }, { store: { closedTenants, mvcc } }) {
    const prefix = `${tenant}/`;
    const isFinished = mvcc.count(prefixRange(prefix), 0) === 0;
    closedTenants.close(prefix, { isFinished, hasDeleted: false });
    return { type: "done" };
  },
};

export const REOPEN_TENANT: CommandDefinition<ReopenTenantRequest, "done"> = {
  result: "done",
  check: checkTenant,
  // A full disk allows a reopen. Before the log, the node also demands the permission for all keys
  // (`service/grpc/key_value.ts`).
  footprint: ERASE_TENANT.footprint,

  apply({ tenant }, { store: { closedTenants, mvcc } }) {
    closedTenants.reopen(`${tenant}/`, mvcc.revision + 1);
    return { type: "done" };
  },
};

function checkTenant(request: EraseTenantRequest): void {
  // The node has moved the call's write id to the command, so the request must have none left.
  refuseWriteId(request);
  const prefix = `${request.tenant}/`;
  if (tenantPrefixOf(prefix) === prefix && !isBookkeeping(prefix)) return;
  throw new DkvError(
    "MALFORMED",
    `A tenant is text without "/", and not empty, unlike ${
      printableKey(request.tenant)
    }`,
  );
}

function* eraseBatch(prefix: Key, kinds: readonly StateKind[]): Steps<Erased> {
  let deleted = 0;
  for (const phase of ERASE_PHASES) {
    for (const { erase } of kinds) {
      if (erase?.phase !== phase) continue;
      const step = yield* erase.step(prefix);
      deleted += step.deleted;
      if (step.more) return { deleted, more: true };
    }
  }
  return { deleted, more: false };
}
