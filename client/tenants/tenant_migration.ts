/**
 * Migrates the records with one prefix in all tenants, for `TenantCollections.migrate`.
 * `collections/migration.ts` rewrites the records, and this module only tells it how to find them
 * in a shard. Keys below a reserved prefix belong to no tenant (`tenant_names.ts`), and are left
 * out.
 *
 * @module
 */

import { EVERY_TENANT } from "../../proto/formats/tenant.ts";
import {
  type Job,
  migrateRecords,
  type MigrateResult,
} from "../collections/migration.ts";
import { keyOf, nameOf } from "../calls/keys.ts";
import type { TenantNames } from "./tenant_names.ts";
import { scanTenants } from "./tenant_scan.ts";

/**
 * `prefix` follows the tenant in the keys of the records. `job` has the options of the migration.
 * @internal
 */
export function migrateTenants<Old>(
  names: TenantNames,
  prefix: string,
  job: Job<Old>,
): Promise<MigrateResult> {
  const { root } = names;
  // The prefix, with the placeholder for the tenant. The migration's cursors begin with it, so that
  // a cursor from a migration of other records is refused (`collections/migration_cursor.ts`).
  const declaration = keyOf(EVERY_TENANT + nameOf(prefix));
  return migrateRecords({
    requests: root,
    path: declaration,
    async *read(shard, { limit, ...limits }) {
      const scan = { ...limits, prefix, shard, expected: limit };
      for await (const entry of scanTenants(root, scan)) {
        if (names.isOfTenant(entry.keyBytes)) yield entry;
      }
    },
  }, job);
}
