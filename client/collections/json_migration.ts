/**
 * Rewrites all records of a collection while other programs use them (`Collection.migrate`).
 *
 * The migration reads a batch of records in key order, computes their new values, and then writes
 * each record on the condition that the record is unchanged. Each batch reads the current revision,
 * so a compaction can't end a long migration.
 *
 * Without a name, each record has a write of its own, so the records can be in any shards. With a
 * name, a batch is one transaction, which also stores the cursor (`migration_checkpoint.ts`). If
 * that transaction fails because of a record, its halves are tried one after the other.
 *
 * @module
 */

import { inSteps } from "../../base/outcome.ts";
import { hasClass, hasCode } from "../../base/errors.ts";
import {
  CALL_OPTIONS,
  type CallOptions,
  checkArgument,
  checkOptions,
  type OptionKinds,
} from "../arguments.ts";
import {
  describeKey,
  type Key,
  keyAfter,
  nameOf,
  toBase64Url,
} from "../keys.ts";
import { keyOfCursor } from "../list.ts";
import type { Compare, Operation, Transaction } from "../operation.ts";
import type { Prefix } from "../prefix.ts";
import type { Requests } from "../requests.ts";
import type { Entry } from "../result.ts";
import type { Deadline } from "../transport/deadline.ts";
import { compareAndWrite } from "../update.ts";
import { differences } from "./json_difference.ts";
import {
  copyOfValue,
  type OldRecord,
  readOld,
  REWRITE_OPTIONS,
  type RewriteOptions,
  rewritten,
} from "./json_rewrite.ts";
import {
  decode,
  type InvalidValueError,
  type StandardSchema,
} from "./json_schema.ts";
import { Checkpoint, checkpointPath } from "./migration_checkpoint.ts";

/** Return this from the callback of `Collection.migrate` to delete a record. */
export const DELETE_RECORD: unique symbol = Symbol.for("dkv.DELETE_RECORD");

/**
 * Computes the new value of a record. `value` is what a read returns. If a read would throw,
 * `record.error` has the error, and `value` is the stored value, whatever its type; undefined if
 * `record.text` isn't JSON.
 */
export type MigrateFunction<Old, Input> = (
  value: Old,
  record: {
    readonly key: string;
    readonly text: string;
    readonly error: InvalidValueError | null;
  },
) => Input | typeof DELETE_RECORD | Promise<Input | typeof DELETE_RECORD>;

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
  /** Called and awaited after each batch, so that the program can save the cursor. */
  readonly onProgress?: (progress: MigrateResult) => unknown;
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
  /** How many records remain as they were, because their new value was refused. */
  readonly failed: number;
  /** Only with a `name`: like `failed`, for all calls with that name, also calls that crashed. */
  readonly failedInAllCalls?: number;
  /** The first 100 records that failed, each with the reason. */
  readonly failures: readonly {
    readonly key: string;
    readonly error: unknown;
  }[];
  /** Pass it, or else the same `name`, to `migrate` to continue. Null if no records are left. */
  readonly cursor: string | null;
}

const MIGRATE_OPTIONS = {
  ...CALL_OPTIONS,
  ...REWRITE_OPTIONS,
  name: "name",
  cursor: "cursor",
  limit: "count",
  onProgress: "callback",
} as const satisfies OptionKinds<MigrateOptions>;

/** A batch ends at this many keys, or once its values have this many bytes. */
const [BATCH_KEYS_MAX, BATCH_BYTES_MAX] = [100, 1024 * 1024];
const FAILURES_MAX = 100;

/** The planned outcome for a record. `write` succeeds only if the record is still unchanged. */
type Plan =
  | { readonly outcome: "rewritten" | "deleted"; readonly write: Transaction }
  | { readonly outcome: "unchanged" }
  | { readonly outcome: "failed"; readonly error: unknown };

/** The options of a migration, with the schema and the callback for each record. @internal */
export interface Job<Old> extends MigrateOptions {
  readonly schema: StandardSchema | undefined;
  readonly change: MigrateFunction<Old, unknown> | undefined;
}

/** Reads the records from `start` on. The caller consumes at most `limit` records. @internal */
export type RecordReader = (
  scan: CallOptions & { start: Key; limit: number },
) => AsyncIterable<Entry>;

/** See `Collection.migrate`. `requests` has the prefix of the collection. @internal */
export function migrate<Old>(
  requests: Requests,
  job: Job<Old>,
): Promise<MigrateResult> {
  const read: RecordReader = ({ start, ...scan }) =>
    requests.list({ ...scan, range: { start } });
  return withMigration(requests, job, async (migration) => {
    if (job.name === undefined) return await migration.runUnnamed(read);
    if (requests.tenantPrefix !== "") {
      throw new TypeError(
        "A named migration of one tenant would run again for each new tenant. Call kv.tenants.collection(…).migrate instead",
      );
    }
    const { root, prefix, shards } = requests;
    shards.checkShardKeys([prefix.range({ prefix: "" })]);
    const checkpoint = new Checkpoint(
      root,
      checkpointPath(prefix.add(""), job.name),
    );
    const result = () => {
      const { cursor = "" } = checkpoint;
      return migration.resultAt(cursor);
    };
    for await (const _ of migration.runNamed(read, checkpoint)) {
      await job.onProgress?.(result());
    }
    return result();
  });
}

/**
 * Validates a job, and runs it. Errors after the first write never have `noEffect`. @internal
 */
export function withMigration<Old>(
  requests: Requests,
  job: Job<Old>,
  run: (migration: Migration<Old>) => Promise<MigrateResult>,
): Promise<MigrateResult> {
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
  return inSteps((noteChange) => {
    const onWrite = () =>
      noteChange(
        "The migration has stopped, and may have changed some records",
      );
    return run(new Migration(requests, { job, onWrite }));
  });
}

/** A record that the migration has read, and the planned change to that record. */
interface Step {
  readonly entry: Entry;
  plan: Plan;
}

/** Consecutive records that are written together. `isLast` is true if no records follow. */
interface Batch {
  readonly steps: readonly Step[];
  readonly isLast: boolean;
}

/** The outcome of writing a batch. Only `committed` means that the store applied the write. */
type Attempt =
  | { readonly type: "committed" }
  /** Another call with the same name has moved the checkpoint. */
  | { readonly type: "overtaken" }
  /** A record has changed. If the batch has only that record, `entry` is its new state. */
  | { readonly type: "conflict"; readonly entry: Entry | null }
  | { readonly type: "refused"; readonly error: unknown };

/** One call of `migrate`. @internal */
export class Migration<Old> {
  readonly #requests: Requests;
  readonly #job: Job<Old>;
  /** Called for each write that was applied, or may have been. */
  readonly #onWrite: () => void;
  /** The checkpoint that each batch advances; null if the migration has no name. */
  #checkpoint: Checkpoint | null = null;
  /** For each shard, the highest count of failed records that any checkpoint reported. */
  readonly #failedByShard = new Map<string, number>();
  readonly #counts = { rewritten: 0, deleted: 0, unchanged: 0, failed: 0 };
  readonly #failures: { key: string; error: unknown }[] = [];
  /** How many more records the call may finish. */
  #left: number;

  constructor(
    requests: Requests,
    { job, onWrite }: { job: Job<Old>; onWrite: () => void },
  ) {
    this.#requests = requests;
    this.#job = job;
    this.#onWrite = onWrite;
    this.#left = job.limit ?? Infinity;
  }

  async runUnnamed(read: RecordReader): Promise<MigrateResult> {
    let { cursor = null } = this.#job;
    do {
      const { entries, isLast } = await this.#read(read, cursor);
      const steps = await this.#plan(entries);
      const writes = steps.map((step) =>
        this.#carryOut({ steps: [step], isLast: false })
      );
      // If a write fails, waits for the others, so that none is in flight after the error.
      await Promise.allSettled(writes);
      this.#count((await Promise.all(writes)).flat());
      cursor = cursorAfter({ steps, isLast });
      await this.#job.onProgress?.(this.resultAt(cursor));
    } while (cursor !== null && this.#left > 0);
    return this.resultAt(cursor);
  }

  /** Migrates from a checkpoint to the last record or the call's limit. Yields after each batch. */
  async *runNamed(
    read: RecordReader,
    checkpoint: Checkpoint,
  ): AsyncGenerator<void> {
    this.#checkpoint = checkpoint;
    await checkpoint.refresh(this.#job);
    while (checkpoint.cursor !== null && this.#left > 0) {
      const { entries, isLast } = await this.#read(
        read,
        checkpoint.cursor ?? null,
      );
      // The function must not see records that another call has just migrated: it may throw.
      if (await checkpoint.refresh(this.#job)) continue;
      await this.#carryOut({ steps: await this.#plan(entries), isLast });
      this.#noteFailures(checkpoint);
      yield;
    }
    this.#noteFailures(checkpoint);
  }

  /** Returns the result of this call so far. */
  resultAt(cursor: string | null): MigrateResult {
    const result = { ...this.#counts, failures: [...this.#failures], cursor };
    if (this.#checkpoint === null) return result;
    const failedInAllCalls = [...this.#failedByShard.values()].reduce(
      (a, b) => a + b,
      0,
    );
    return { ...result, failedInAllCalls };
  }

  #noteFailures({ failedByShard }: Checkpoint): void {
    for (const [shard, failed] of Object.entries(failedByShard)) {
      this.#failedByShard.set(
        shard,
        Math.max(failed, this.#failedByShard.get(shard) ?? 0),
      );
    }
  }

  #read(read: RecordReader, cursor: string | null) {
    const limit = Math.min(this.#left, BATCH_KEYS_MAX);
    return readBatch(read, { ...this.#job, cursor, limit });
  }

  /**
   * Plans a whole batch before its first write. If `change` throws, the last cursor therefore still
   * separates the migrated records from the others.
   */
  async #plan(entries: readonly Entry[]): Promise<Step[]> {
    const steps: Step[] = [];
    for (const entry of entries) {
      steps.push({ entry, plan: await planFor(entry, this.#job) });
    }
    return steps;
  }

  /**
   * Writes a batch, and returns the finished steps: all of them, unless another call overtakes this
   * call. If another program has changed a record, the record gets a new plan. The writes ignore
   * the program's signal: a cancelled write has an unknown outcome, so the cursor wouldn't be
   * exact.
   */
  async #carryOut(batch: Batch): Promise<readonly Step[]> {
    const deadline = this.#requests.deadline({
      timeoutMs: this.#job.timeoutMs,
    });
    while (true) {
      const startMs = performance.now();
      const attempt = await this.#write(batch, deadline);
      if (attempt.type === "committed") {
        // Count each commit at once: a shard may split after only half of a batch is committed.
        if (this.#checkpoint !== null) this.#count(batch.steps);
        return batch.steps;
      }
      if (attempt.type === "overtaken") return [];
      if (batch.steps.length > 1) return await this.#carryOutHalves(batch);
      const step = batch.steps[0]!;
      if (attempt.type === "refused") {
        step.plan = { outcome: "failed", error: attempt.error };
      } else if (attempt.entry === null) {
        step.plan = { outcome: "unchanged" };
      } else {
        const key = attempt.entry.keyBytes;
        deadline.noteConflict(startMs, describeKey(nameOf(key)));
        const entry = this.#requests.prefix.entry({ ...attempt.entry, key });
        step.plan = await planFor(entry, this.#job);
      }
    }
  }

  async #carryOutHalves({ steps, isLast }: Batch): Promise<readonly Step[]> {
    const middle = steps.length >> 1;
    const first = await this.#carryOut({
      steps: steps.slice(0, middle),
      isLast: false,
    });
    if (first.length < middle) return first;
    return first.concat(
      await this.#carryOut({ steps: steps.slice(middle), isLast }),
    );
  }

  async #write(batch: Batch, deadline: Deadline): Promise<Attempt> {
    const checkpoint = this.#checkpoint;
    const write = transactionOf(batch, this.#requests.prefix);
    const changesRecords = write.then.length > 0;
    if (!changesRecords && checkpoint === null) return { type: "committed" };
    try {
      const result = checkpoint === null
        ? await this.#requests.root.transact(write, deadline.left())
        : await checkpoint.commit(write, {
          cursor: cursorAfter(batch),
          failed: batch.steps.filter(({ plan }) =>
            plan.outcome === "failed"
          ).length,
          deadline,
        });
      if (result === null) return { type: "overtaken" };
      if (!result.succeeded) {
        const [read] = result.results;
        return {
          type: "conflict",
          entry: read?.type === "get" ? read.entry : null,
        };
      }
      this.#onWrite();
      return { type: "committed" };
    } catch (error) {
      if (hasClass(error, "unknown")) this.#onWrite();
      if (!changesRecords || !concernsOneRecord(error)) throw error;
      return { type: "refused", error };
    }
  }

  #count(steps: readonly Step[]): void {
    this.#left -= steps.length;
    for (const { entry, plan } of steps) {
      this.#counts[plan.outcome]++;
      if (plan.outcome === "failed" && this.#failures.length < FAILURES_MAX) {
        this.#failures.push({ key: entry.key, error: plan.error });
      }
    }
  }
}

function cursorAfter({ steps, isLast }: Batch): string | null {
  return isLast ? null : toBase64Url(steps.at(-1)!.entry.keyBytes);
}

/**
 * Combines the writes of a batch into one transaction. Adds the collection's prefix to their keys
 * here, because the checkpoint's key joins the same transaction and must not get that prefix.
 */
function transactionOf(
  { steps }: Batch,
  prefix: Prefix,
): Required<Transaction> {
  const writes = steps.flatMap(({ plan }) =>
    "write" in plan ? [plan.write] : []
  );
  const withPrefix = <Part extends Compare | Operation>(
    parts: readonly Part[] = [],
  ) =>
    parts.map((part) =>
      "key" in part ? { ...part, key: prefix.add(part.key) } : part
    );
  return {
    compares: writes.flatMap((write) => withPrefix(write.compares)),
    then: writes.flatMap((write) => withPrefix(write.then)),
    else: steps.length === 1 ? withPrefix(writes[0]?.else) : [],
  };
}

/** Reads the keys that follow `cursor`. */
async function readBatch(
  read: RecordReader,
  { cursor, limit, timeoutMs, signal }: MigrateOptions & { limit: number },
): Promise<{ entries: Entry[]; isLast: boolean }> {
  signal?.throwIfAborted();
  const start = typeof cursor === "string" ? keyAfter(keyOfCursor(cursor)) : "";
  const scan = { start, limit: limit + 1, timeoutMs, signal };
  const entries: Entry[] = [];
  let bytes = 0;
  for await (const entry of read(scan)) {
    if (entries.length === limit || bytes >= BATCH_BYTES_MAX) {
      return { entries, isLast: false };
    }
    entries.push(entry);
    bytes += entry.value.length;
  }
  return { entries, isLast: true };
}

/** @throws what `change` throws for a valid record, which is a fault of the program. */
async function planFor<Old>(entry: Entry, job: Job<Old>): Promise<Plan> {
  const { key, keyBytes, modRevision } = entry, text = entry.text();
  let old: OldRecord;
  let value: unknown;
  try {
    old = await readOld(entry, job.schema);
    value = copyOfValue(old);
  } catch (error) {
    return { outcome: "failed", error };
  }
  try {
    if (job.change !== undefined) {
      value = await job.change(value as Old, { key, text, error: old.error });
    }
  } catch (error) {
    if (old.error === null) throw error;
    return { outcome: "failed", error };
  }
  if (value === DELETE_RECORD) {
    const write: Transaction = {
      compares: [{ key: keyBytes, modRevision }],
      then: [{ type: "delete", key: keyBytes }],
      else: [{ type: "get", key: keyBytes }],
    };
    return { outcome: "deleted", write };
  }
  if (value === undefined && old.error !== null) {
    return { outcome: "failed", error: old.error };
  }
  try {
    const next = await rewritten(old, { ...job, value });
    if (differences(old.stored, decode(key, next.text)).length === 0) {
      return { outcome: "unchanged" };
    }
    const write = compareAndWrite(keyBytes, { old: entry, value: next.text });
    return { outcome: "rewritten", write };
  } catch (error) {
    return { outcome: "failed", error };
  }
}

/** True if the store has refused the value of one record, so that the migration can go on. */
function concernsOneRecord(error: unknown): boolean {
  return hasClass(error, "tooLarge") ||
    hasCode(error, "UNIQUE_VIOLATION", "INDEX_VALUE_INVALID");
}
