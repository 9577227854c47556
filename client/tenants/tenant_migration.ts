/**
 * Migrates the records with one prefix in all tenants, for `TenantCollections.migrate`.
 *
 * With a name, it works in one shard after the other. Each shard has a checkpoint, whose path is a
 * declaration (`proto/formats/tenant.ts`). So both halves of a split keep the checkpoint, and no
 * erase of a tenant removes it.
 *
 * @see docs/decisions.md#a-named-migration-commits-its-cursor-with-each-batch
 * @module
 */

import { DkvError } from "../../base/errors.ts";
import { textOfKey } from "../../base/latin1.ts";
import { MIGRATIONS, pathOf } from "../../proto/formats/bookkeeping.ts";
import {
  declarationOf,
  EVERY_TENANT,
  tenantPrefixOf,
} from "../../proto/formats/tenant.ts";
import { KEY_VALUE_TRANSACT } from "../../proto/generated/kvstore_client.ts";
import type { CallOptions } from "../arguments.ts";
import {
  type Job,
  type MigrateResult,
  type RecordReader,
  withMigration,
} from "../collections/json_migration.ts";
import {
  Checkpoint,
  checkpointPath,
  type CheckpointPlace,
} from "../collections/migration_checkpoint.ts";
import { ALL_KEYS } from "../every_shard.ts";
import { keyOf, nameOf } from "../keys.ts";
import { transactRequest, transactResult } from "../operation.ts";
import type { Requests } from "../requests.ts";
import { ShardWalk } from "../shard_walk.ts";
import type { Shard } from "../shards.ts";
import { scanTenants } from "./tenant_scan.ts";

/** The `cursor` of a result while any shard is unfinished. `migrate` refuses it as an option. */
const UNFINISHED = "(unfinished)";

/** `prefix` follows the tenant in the keys of the records. @internal */
export function migrateTenants<Old>(
  root: Requests,
  prefix: string,
  job: Job<Old>,
): Promise<MigrateResult> {
  const readerFor = (shard?: Shard): RecordReader => ({ limit, ...scan }) =>
    scanTenants(root, { ...scan, prefix, shard, expected: limit });
  return withMigration(root, job, async (migration) => {
    const { name, timeoutMs, signal } = job;
    if (name === undefined) return await migration.runUnnamed(readerFor());
    const limits = { timeoutMs, signal };
    const path = EVERY_TENANT + checkpointPath(prefix, name);
    const walk = ShardWalk.over(root, {
      range: ALL_KEYS,
      progress: { isDone: false },
    });
    let isChecked = false;
    const batches = walk.inTurn(limits, async function* ({ shard, progress }) {
      const read: RecordReader = async function* (scan) {
        // Only a call with work left checks, or one tenant could fail every later start.
        if (!isChecked) await refuseOwnCheckpoints(root, { path, ...limits });
        isChecked = true;
        yield* readerFor(shard)(scan);
      };
      const checkpoint = new Checkpoint(placeIn(root, shard), path);
      for await (const _ of migration.runNamed(read, checkpoint)) {
        progress.isDone = checkpoint.cursor === null;
        yield;
      }
      // Another call may have finished the shard.
      progress.isDone = checkpoint.cursor === null;
    });
    const result = () =>
      migration.resultAt(
        walk.progress.every(({ isDone }) => isDone) ? null : UNFINISHED,
      );
    for await (const _ of batches) await job.onProgress?.(result());
    return result();
  });
}

/** Sends transactions past the pipeline, which would refuse the keys of several tenants. */
function placeIn(
  { prefix }: Requests,
  { name, endpoints }: Shard,
): CheckpointPlace {
  return {
    shard: name.number,
    async transact(transaction, limits) {
      const request = transactRequest(transaction, prefix);
      const write = request.then.some(({ type }) => type !== "get");
      return transactResult(
        await endpoints.call(KEY_VALUE_TRANSACT, request, { ...limits, write }),
        prefix,
      );
    },
  };
}

/**
 * Refuses a name under which a tenant was migrated by itself, because that tenant's records would
 * change a second time. Nothing tells which of the other tenants have the new form already.
 */
async function refuseOwnCheckpoints(
  root: Requests,
  { path, ...limits }: CallOptions & { path: string },
): Promise<void> {
  const scan = { ...limits, prefix: keyOf(MIGRATIONS), keysOnly: true };
  for await (const { keyBytes } of root.list(scan)) {
    const own = pathOf(nameOf(keyBytes));
    if (declarationOf(own) !== path) continue;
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
