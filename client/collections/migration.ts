/**
 * Rewrites all records of a collection while other programs use them (`Collection.migrate`).
 *
 * A migration works in one shard after the other (`migration_batches.ts`), and stops at the first
 * record that fails. A name only changes who keeps the cursor: the store
 * (`migration_checkpoint.ts`) instead of the program (`migration_cursor.ts`).
 *
 * @module
 */

import { attemptText, DkvError } from "../../base/errors.ts";
import { inSteps } from "../../base/outcome.ts";
import {
  CALL_OPTIONS,
  type CallOptions,
  checkArgument,
  checkOptions,
  type OptionKinds,
} from "../arguments.ts";
import type { Key } from "../keys.ts";
import { list } from "../list.ts";
import type { Requests } from "../requests.ts";
import type { Entry } from "../result.ts";
import { ShardWalk } from "../shard_walk.ts";
import { REWRITE_OPTIONS, type RewriteOptions } from "./rewrite.ts";
import {
  Failure,
  type MigrationCall,
  type Records,
  ShardMigration,
} from "./migration_batches.ts";
import {
  checkpointKey,
  refuseNameOfAllTenants,
} from "./migration_checkpoint.ts";
import {
  formatCursor,
  parseCursor,
  type ShardProgress,
} from "./migration_cursor.ts";
import { type Conversion, type Plan, planFor } from "./migration_plan.ts";

/** Options of `Collection.migrate`. */
export interface MigrateOptions extends RewriteOptions, CallOptions {
  /**
   * Makes the migration run once: the store keeps its cursor under this name and the collection's
   * prefix, and every call continues there. Can't be combined with `cursor`.
   */
  readonly name?: string;
  /** Continue after the records that an earlier call has finished. Default: from the start. */
  readonly cursor?: string | null;
  /** Return after this many records. Default: no limit. */
  readonly limit?: number;
  /** Called and awaited after each commit, so that the program can save the cursor. */
  readonly onProgress?: (progress: MigrateResult) => unknown;
  /**
   * Called and awaited for a record that fails, with the error of the function, the schema or an
   * index. If it returns, the record stays as it is, and the migration goes on. If it throws, the
   * migration stops. Like the function, it may run several times for a record. Default: stop.
   */
  readonly onError?: (
    error: unknown,
    record: { readonly key: string; readonly text: string },
  ) => unknown;
  /** Timeout in milliseconds for each read of a batch and each write, not for the whole call. */
  readonly timeoutMs?: number | undefined;
  /** Stops the migration before the next batch: `migrate` throws the signal's reason. */
  readonly signal?: AbortSignal | undefined;
}

/** The result of one call of `Collection.migrate`. */
export interface MigrateResult {
  /** How many records got a new value. */
  readonly rewritten: number;
  /** How many records the callback deleted. */
  readonly deleted: number;
  /** How many records needed no write, or were deleted meanwhile by another program. */
  readonly unchanged: number;
  /** Pass it, or else the same `name`, to `migrate` to continue. Null if no records are left. */
  readonly cursor: string | null;
}

/**
 * The MIGRATION_STOPPED of `Collection.migrate`. Its `cause` is the error of the function, the
 * schema or an index. The failed record is unchanged, and is the first record of the next call.
 *
 * ```ts
 * import { connect, MigrationError } from "@dkv/client";
 *
 * await using kv = await connect("127.0.0.1:50051");
 * await kv.put("score/ann", "not JSON");
 * try {
 *   await kv.collection("score/").migrate();
 * } catch (error) {
 *   if (!(error instanceof MigrationError)) throw error;
 *   console.log(error.key); // ann
 * }
 * ```
 */
export class MigrationError extends DkvError {
  /** The name of the class. */
  override name = "MigrationError";
  /** The key of the record that has failed, as the function gets it. */
  override readonly key: string;
  /** Pass it, or else the same `name`, to `migrate` to continue at that record. */
  readonly cursor: string;

  /** @internal */
  constructor({ key, cause }: Failure, cursor: string) {
    const place = `The migration has stopped at ${JSON.stringify(key)}`;
    super("MIGRATION_STOPPED", `${place}: ${attemptText(cause)}`, { cause });
    this.key = key;
    this.cursor = cursor;
  }

  /** False, because the records before the failed record are migrated. */
  override get noEffect(): boolean {
    return false;
  }
}

const MIGRATE_OPTIONS = {
  ...CALL_OPTIONS,
  ...REWRITE_OPTIONS,
  name: "name",
  cursor: "cursor",
  limit: "count",
  onProgress: "callback",
  onError: "callback",
} as const satisfies OptionKinds<MigrateOptions>;

/** The `cursor` of a named migration before its end. `migrate` refuses it as an option. */
const UNFINISHED = "(unfinished)";

/** The options of a migration, with the schema and the callback for each record. @internal */
export interface Job<Old> extends MigrateOptions, Conversion<Old> {}

/** @throws {TypeError} @internal */
export function checkJob<Old>(job: Job<Old>): void {
  const { schema: _, change, ...options } = job;
  if (change !== undefined) {
    checkArgument("change", { kind: "callback", value: change });
  }
  checkOptions(options, MIGRATE_OPTIONS);
  if (job.name !== undefined && typeof job.cursor === "string") {
    throw new TypeError(
      "A migration with a name keeps its own cursor, so pass none",
    );
  }
}

/** See `Collection.migrate`. `requests` has the prefix of the collection. @internal */
export function migrate<Old>(
  requests: Requests,
  job: Job<Old>,
): Promise<MigrateResult> {
  checkJob(job);
  const { prefix, shards } = requests, { name } = job;
  if (name !== undefined) {
    if (requests.tenantPrefix !== "") {
      throw new TypeError(
        "A named migration of one tenant would run again for each new tenant. Call kv.tenants.collection(…).migrate instead",
      );
    }
    shards.checkShardKeys([prefix.range({ prefix: "" })]);
  }
  return migrateRecords({
    requests,
    path: prefix.add(""),
    read: ({ endpoints }, { start, ...scan }) =>
      list(endpoints, {
        ...scan,
        prefix,
        range: prefix.range({ range: { start } }),
      }),
    checkName: (options) => refuseNameOfAllTenants(requests.root, options),
  }, job);
}

/** Runs a job that `checkJob` accepts. Errors after a write never have `noEffect`. @internal */
export function migrateRecords<Old>(
  records: Records,
  job: Job<Old>,
): Promise<MigrateResult> {
  return inSteps((noteChange) => {
    const noteWrite = () =>
      noteChange(
        "The migration has stopped, and may have changed some records",
      );
    return new Migration(records, { job, noteWrite }).run();
  });
}

/** One call of `migrate`. */
class Migration<Old> implements MigrationCall {
  readonly records: Records;
  readonly checkpointKey: Key | null;
  readonly limits: CallOptions;
  readonly noteWrite: () => void;
  left: number;
  ownsName = false;
  hasCheckedName = false;
  readonly #job: Job<Old>;

  constructor(
    records: Records,
    { job, noteWrite }: { job: Job<Old>; noteWrite: () => void },
  ) {
    this.records = records;
    this.checkpointKey = job.name === undefined
      ? null
      : checkpointKey(records.path, job.name);
    this.limits = { timeoutMs: job.timeoutMs, signal: job.signal };
    this.noteWrite = noteWrite;
    this.left = job.limit ?? Infinity;
    this.#job = job;
  }

  async run(): Promise<MigrateResult> {
    const walk = await this.#walk();
    const counts = { rewritten: 0, deleted: 0, unchanged: 0 };
    const result = () => {
      const cursor = formatCursor(walk.visits, this.records.path);
      const isNamed = this.#job.name !== undefined;
      return { ...counts, cursor: isNamed ? cursor && UNFINISHED : cursor };
    };
    const commits = walk.inTurn(
      this.limits,
      (visit) => new ShardMigration(this, visit).run(),
    );
    try {
      for await (const plans of commits) {
        this.left -= plans.length;
        for (const { outcome } of plans) {
          if (outcome !== "skipped") counts[outcome]++;
        }
        await this.#job.onProgress?.(result());
      }
    } catch (error) {
      if (!(error instanceof Failure)) throw error;
      throw new MigrationError(error, result().cursor!);
    }
    return result();
  }

  plan(entry: Entry): Promise<Plan> {
    const wholeKey = this.records.requests.prefix.add(entry.keyBytes);
    return planFor(entry, { ...this.#job, wholeKey });
  }

  async skip(entry: Entry, cause: unknown): Promise<Plan> {
    const { onError, signal } = this.#job, { key } = entry;
    // A function that shares the signal fails for every record now, and none of them is broken.
    signal?.throwIfAborted();
    if (onError === undefined) throw new Failure(key, cause);
    try {
      await onError(cause, { key, text: entry.text() });
    } catch (error) {
      throw new Failure(key, error);
    }
    return { outcome: "skipped", writes: [] };
  }

  async #walk(): Promise<ShardWalk<ShardProgress>> {
    const { requests, path } = this.records, { cursor } = this.#job;
    const { shards, prefix } = requests;
    const range = prefix.range({ prefix: "" });
    if (typeof cursor !== "string") {
      const progress = { cursor: undefined };
      return ShardWalk.over<ShardProgress>(requests, { range, progress });
    }
    const visits = await parseCursor(cursor, { ...this.limits, shards, path });
    return new ShardWalk(shards, { range, visits });
  }
}
