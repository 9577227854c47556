/**
 * Rewrites all records of a view while other programs use them (`JsonView.migrate`).
 *
 * The migration reads a batch of records in key order, computes their new values, and then writes
 * each record on the condition that the record is unchanged. Each batch reads the current revision,
 * so a compaction can't end a long migration.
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
import { describeKey, keyAfter, nameOf, toBase64Url } from "../keys.ts";
import { keyOfCursor } from "../list.ts";
import type { Transaction } from "../operation.ts";
import type { Requests } from "../requests.ts";
import type { Entry } from "../result.ts";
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

/** The function of `JsonView.migrate` returns this to delete a record. */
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

/** Options of `JsonView.migrate`. */
export interface MigrateOptions extends RewriteOptions, CallOptions {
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

/** What a call of `JsonView.migrate` has done. */
export interface MigrateResult {
  /** How many records have got a new value. */
  readonly rewritten: number;
  /** How many records the function has deleted. */
  readonly deleted: number;
  /** How many records needed no write, or were deleted meanwhile by another program. */
  readonly unchanged: number;
  /** How many records remain as they were, because their new value was refused. */
  readonly failed: number;
  /** The first 100 records that have failed, each with the reason. */
  readonly failures: readonly {
    readonly key: string;
    readonly error: unknown;
  }[];
  /** Pass it to `migrate` to continue. Null if no records are left. */
  readonly cursor: string | null;
}

const MIGRATE_OPTIONS = {
  ...CALL_OPTIONS,
  ...REWRITE_OPTIONS,
  cursor: "cursor",
  limit: "count",
  onProgress: "callback",
} as const satisfies OptionKinds<MigrateOptions>;

/** A batch ends at this many keys, or once its values have this many bytes. */
const [BATCH_KEYS_MAX, BATCH_BYTES_MAX] = [100, 1024 * 1024];
const FAILURES_MAX = 100;

/** What happens to a record. `write` brings it about, unless the record has changed meanwhile. */
type Plan =
  | { readonly outcome: "rewritten" | "deleted"; readonly write: Transaction }
  | { readonly outcome: "unchanged" }
  | { readonly outcome: "failed"; readonly error: unknown };

/** What a migration applies to each record. */
interface Job<Old> extends MigrateOptions {
  readonly schema: StandardSchema | undefined;
  readonly change: MigrateFunction<Old, unknown> | undefined;
}

/** See `JsonView.migrate`. `requests` has the prefix of the view. @internal */
export function migrate<Old>(
  requests: Requests,
  job: Job<Old>,
): Promise<MigrateResult> {
  return inSteps((noteChange) =>
    migrateBatches(requests, {
      job,
      onWrite: () =>
        noteChange(
          "The migration has stopped, and may have changed some records",
        ),
    })
  );
}

/** A running migration. `onWrite` is called for each write that was applied, or may have been. */
interface Run<Old> {
  readonly job: Job<Old>;
  readonly onWrite: () => void;
}

async function migrateBatches<Old>(
  requests: Requests,
  { job, onWrite }: Run<Old>,
): Promise<MigrateResult> {
  const { schema: _, change, ...options } = job;
  if (change !== undefined) {
    checkArgument("change", { kind: "callback", value: change });
  }
  checkOptions(options, MIGRATE_OPTIONS);
  const counts = { rewritten: 0, deleted: 0, unchanged: 0, failed: 0 };
  const failures: { key: string; error: unknown }[] = [];
  let { cursor = null, limit: left = Infinity } = options;
  do {
    const { entries, isLast } = await readBatch(requests, {
      ...options,
      cursor,
      limit: Math.min(left, BATCH_KEYS_MAX),
    });
    // Plans the whole batch before its first write. If `change` throws, the last cursor therefore
    // still separates the migrated records from the others.
    const plans: Plan[] = [];
    for (const entry of entries) plans.push(await planFor(entry, job));
    const results = await Promise.allSettled(
      plans.map((plan) => carryOut(requests, { plan, job, onWrite })),
    );
    for (const [i, result] of results.entries()) {
      if (result.status === "rejected") throw result.reason;
      const plan = result.value;
      counts[plan.outcome]++;
      if (plan.outcome === "failed" && failures.length < FAILURES_MAX) {
        failures.push({ key: entries[i]!.key, error: plan.error });
      }
    }
    left -= entries.length;
    cursor = isLast ? null : toBase64Url(entries.at(-1)!.keyBytes);
    await options.onProgress?.({ ...counts, failures: [...failures], cursor });
  } while (cursor !== null && left > 0);
  return { ...counts, failures, cursor };
}

/** Reads the keys that follow `cursor`. */
async function readBatch(
  requests: Requests,
  { cursor, limit, timeoutMs, signal }: MigrateOptions & { limit: number },
): Promise<{ entries: Entry[]; isLast: boolean }> {
  signal?.throwIfAborted();
  const range = cursor ? { start: keyAfter(keyOfCursor(cursor)) } : {};
  const scan = { range, limit: limit + 1, timeoutMs, signal };
  const entries: Entry[] = [];
  let bytes = 0;
  for await (const entry of requests.list(scan)) {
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
    // A value that is nested too deeply overflows the stack here, which fails only this record.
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

/**
 * Makes the write of a plan. If another program has changed the record, this plans again with the
 * new value. Returns the plan that has held. The writes ignore the program's signal: a cancelled
 * write has an unknown outcome, so the cursor would no longer be exact.
 */
async function carryOut<Old>(
  requests: Requests,
  { plan, job, onWrite }: Run<Old> & { plan: Plan },
): Promise<Plan> {
  const deadline = requests.deadline({ timeoutMs: job.timeoutMs });
  while ("write" in plan) {
    const startMs = performance.now();
    let entry: Entry | null;
    try {
      const { succeeded, results: [read] } = await requests
        .transact(plan.write, deadline.left());
      if (succeeded) {
        onWrite();
        break;
      }
      entry = read?.type === "get" ? read.entry : null;
    } catch (error) {
      if (hasClass(error, "unknown")) onWrite();
      if (!concernsOneRecord(error)) throw error;
      return { outcome: "failed", error };
    }
    if (entry) {
      deadline.noteConflict(
        startMs,
        describeKey(nameOf(requests.prefix.key(entry.keyBytes))),
      );
    }
    plan = entry ? await planFor(entry, job) : { outcome: "unchanged" };
  }
  return plan;
}

/** True if the store has refused the value of one record, so that the migration can go on. */
function concernsOneRecord(error: unknown): boolean {
  return hasClass(error, "tooLarge") ||
    hasCode(error, "UNIQUE_VIOLATION", "INDEX_VALUE_INVALID");
}
