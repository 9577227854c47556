/**
 * Migrates the records with one prefix in all tenants, for `TenantCollections.migrate`.
 *
 * @module
 */

import { EVERY_TENANT } from "../../proto/formats/tenant.ts";
import {
  checkJob,
  type Job,
  migrateRecords,
  type MigrateResult,
} from "../collections/migration.ts";
import { keyOf, nameOf } from "../calls/keys.ts";
import type { Requests } from "../keys/requests.ts";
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
  }, job);
}
