/**
 * Rewrites all records of a collection while other programs use them (`Collection.migrate`).
 *
 * A migration works in one shard after the other (`migration_batches.ts`), and stops at the first
 * record that fails. The store knows nothing of it: the program keeps the cursor
 * (`migration_cursor.ts`), and each record tells its own version (`upgrades.ts`).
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
} from "../calls/arguments.ts";
import { list } from "../keys/list.ts";
import type { Requests } from "../keys/requests.ts";
import type { Entry } from "../calls/result.ts";
import { checkOutsideFunctions } from "../transactions/running_functions.ts";
import { ShardWalk } from "../databases/shard_walk.ts";
import {
  Failure,
  type MigrationCall,
  type Records,
  ShardMigration,
} from "./migration_batches.ts";
import {
  formatCursor,
  parseCursor,
  type ShardProgress,
} from "./migration_cursor.ts";
import { type Conversion, type Plan, planFor } from "./migration_plan.ts";

/** Options of `Collection.migrate`. */
export interface MigrateOptions extends CallOptions {
  /** Continue after the records that an earlier call has finished. Default: from the start. */
  readonly cursor?: string | null;
  /** Return after this many records, including records that `onError` skips. Default: no limit. */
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

/**
 * The result of one call of `Collection.migrate`. No count has the records that `onError` skips.
 */
export interface MigrateResult {
  /** How many records got a new value. */
  readonly rewritten: number;
  /** How many records the callback deleted. */
  readonly deleted: number;
  /** How many records needed no write, or were deleted meanwhile by another program. */
  readonly unchanged: number;
  /** Pass it to `migrate` to continue. Null if no records are left. */
  readonly cursor: string | null;
}

/**
 * The MIGRATION_STOPPED of `Collection.migrate`. Its `cause` is the error of the function, the
 * schema or an index. The failed record is unchanged, and is the first record of the next call.
 *
 * ```ts
 * import { connect, MigrationError } from "@dkv/client";
 *
 * const kv = await connect("127.0.0.1:50051");
 * await kv.put("score/ann", "not JSON");
 * try {
 *   await kv.collection("score/").migrate();
 * } catch (error) {
 *   if (!(error instanceof MigrationError)) throw error;
 *   console.log(error.key); // ann
 * }
 * await kv.close();
 * ```
 */
export class MigrationError extends DkvError {
  /** @internal */
  static override readonly dkvClass: string = "MigrationError";
  /** The name of the class. */
  override name = "MigrationError";
  /** The key of the record that has failed, as the function gets it. */
  override readonly key: string;
  /** Pass it to `migrate` to continue at that record. */
  readonly cursor: string;

  /** @internal */
  constructor({ key, cause }: Failure, cursor: string) {
    const place = `The migration has stopped at ${JSON.stringify(key)}`;
    super("MIGRATION_STOPPED", `${place}: ${attemptText(cause)}`, {
      cause,
      advice: adviceOnIndex(cause),
    });
    this.key = key;
    this.cursor = cursor;
  }

  /** False, because the records before the failed record are migrated. */
  override get noEffect(): boolean {
    return false;
  }
}

/**
 * An index outlives the release that has declared it, and may refuse the new form of every record.
 * Nothing is wrong with those records. Undefined if no index has caused the error.
 */
function adviceOnIndex(cause: unknown): string | undefined {
  if (!(cause instanceof DkvError) || cause.index === undefined) return;
  const name = JSON.stringify(cause.index);
  return `if the index ${name} belongs to an older release, stop that release, and drop the index with dkv index drop; otherwise, repair the record or the function; then continue with the cursor`;
}

const MIGRATE_OPTIONS = {
  ...CALL_OPTIONS,
  cursor: "cursor",
  limit: "count",
  onProgress: "callback",
  onError: "callback",
} as const satisfies OptionKinds<MigrateOptions>;

/** The options of a migration, with the format and the callback for each record. @internal */
export interface Job<Old> extends MigrateOptions, Conversion<Old> {}

/** @throws {TypeError} @internal */
export function checkMigration(change: unknown, options: MigrateOptions): void {
  if (change !== undefined) {
    checkArgument("change", { kind: "callback", value: change });
  }
  checkOptions(options, MIGRATE_OPTIONS);
}

/** See `Collection.migrate`. `requests` has the prefix of the collection. @internal */
export function migrate<Old>(
  requests: Requests,
  job: Job<Old>,
): Promise<MigrateResult> {
  const { prefix } = requests;
  return migrateRecords({
    requests,
    path: prefix.add(""),
    read: ({ endpoints }, { start, ...scan }) =>
      list(endpoints, {
        ...scan,
        prefix,
        range: prefix.range({ range: { start } }),
      }),
  }, job);
}

/**
 * Runs a job that `checkMigration` accepts. Errors after a write never have `noEffect`.
 *
 * @internal
 */
export function migrateRecords<Old>(
  records: Records,
  job: Job<Old>,
): Promise<MigrateResult> {
  checkOutsideFunctions(records.requests.shards, "migrate");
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
  readonly limits: CallOptions;
  readonly noteWrite: () => void;
  left: number;
  readonly #job: Job<Old>;

  constructor(
    records: Records,
    { job, noteWrite }: { job: Job<Old>; noteWrite: () => void },
  ) {
    this.records = records;
    this.limits = { timeoutMs: job.timeoutMs, signal: job.signal };
    this.noteWrite = noteWrite;
    this.left = job.limit ?? Infinity;
    this.#job = job;
  }

  async run(): Promise<MigrateResult> {
    const walk = await this.#walk();
    const counts = { rewritten: 0, deleted: 0, unchanged: 0 };
    const result = () => ({
      ...counts,
      cursor: formatCursor(walk.visits, this.records.path),
    });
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
