/**
 * Migrates the records with one prefix in all tenants, for `TenantCollections.migrate`.
 *
 * With a name, each shard has a checkpoint, whose path is a declaration
 * (`proto/formats/tenant.ts`). So both halves of a split keep the checkpoint, and no erase of a
 * tenant removes it.
 *
 * @see docs/decisions.md#a-named-migration-commits-its-cursor-with-each-batch
 * @module
 */

import { DkvError } from "../../base/errors.ts";
import { textOfKey } from "../../base/latin1.ts";
import { MIGRATIONS, pathOf } from "../../proto/formats/bookkeeping.ts";
import { cursorOf } from "../../proto/formats/migration_checkpoint.ts";
import {
  declarationOf,
  EVERY_TENANT,
  tenantPrefixOf,
} from "../../proto/formats/tenant.ts";
import {
  checkJob,
  type Job,
  migrateRecords,
  type MigrateResult,
} from "../collections/migration.ts";
import type { NameCheck } from "../collections/migration_checkpoint.ts";
import { keyOf, nameOf } from "../keys.ts";
import type { Requests } from "../requests.ts";
import { scanTenants } from "./tenant_scan.ts";

/** `prefix` follows the tenant in the keys of the records. @internal */
export function migrateTenants<Old>(
  root: Requests,
  prefix: string,
  job: Job<Old>,
): Promise<MigrateResult> {
  checkJob(job);
  const declaration = keyOf(EVERY_TENANT + nameOf(prefix));
  return migrateRecords({
    requests: root,
    path: declaration,
    read: (shard, { limit, ...scan }) =>
      scanTenants(root, { ...scan, prefix, shard, expected: limit }),
    checkName: (options) => refuseOwnCheckpoints(root, options),
  }, job);
}

/**
 * Refuses a name under which a tenant was migrated by itself, because that tenant's records would
 * change a second time. Nothing tells which of the other tenants have the new form already.
 */
async function refuseOwnCheckpoints(
  root: Requests,
  { key, onlyMoved, ...limits }: NameCheck,
): Promise<void> {
  const path = pathOf(nameOf(key));
  const scan = { ...limits, prefix: keyOf(MIGRATIONS) };
  for await (const { keyBytes, value } of root.list(scan)) {
    const own = pathOf(nameOf(keyBytes));
    if (declarationOf(own) !== path) continue;
    if (onlyMoved && cursorOf(value) === undefined) continue;
    const tenant = JSON.stringify(textOfKey(tenantPrefixOf(own).slice(0, -1)));
    throw new DkvError(
      "MALFORMED",
      `The tenant ${tenant} has its own cursor for a migration with this name`,
      {
        advice:
          "remove the call if all tenants are migrated; otherwise, use a new name, and a function that recognizes migrated records",
      },
    );
  }
}
