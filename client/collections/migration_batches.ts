/**
 * Migrates the records of one shard, in key order.
 *
 * It reads a batch, plans its records up to the first record that fails, and commits the plans in
 * one transaction, on the condition that the records are unchanged. If the store refuses that
 * transaction, the batch shrinks until it fits, or until one record is left to blame. So the cursor
 * always separates the migrated records from the others. Each batch reads the current revision, so
 * a compaction can't end a long migration.
 *
 * @module
 */

import { hasClass, hasCode } from "../../base/errors.ts";
import { performance } from "../../base/timer.ts";
import type { CallOptions } from "../arguments.ts";
import {
  describeKey,
  type Key,
  keyAfter,
  nameOf,
  toBase64Url,
} from "../keys.ts";
import { keyOfCursor } from "../list.ts";
import type { Transaction, TransactResult } from "../operation.ts";
import type { Requests } from "../requests.ts";
import type { Entry } from "../result.ts";
import type { ShardVisit } from "../shard_walk.ts";
import type { Shard } from "../shards.ts";
import type { Deadline } from "../transport/deadline.ts";
import {
  Checkpoint,
  type NameCheck,
  transactIn,
} from "./migration_checkpoint.ts";
import type { ShardProgress } from "./migration_cursor.ts";
import type { Plan } from "./migration_plan.ts";

/** A batch ends at this many keys, or once its values have this many bytes. */
const [BATCH_KEYS_MAX, BATCH_BYTES_MAX] = [100, 1024 * 1024];

/** The records of a collection, or of that collection in all tenants. @internal */
export interface Records {
  /** Their prefix, followed by the key of an entry from `read`, is a whole key. */
  readonly requests: Requests;
  /** The whole prefix of the records, or its declaration for all tenants. */
  readonly path: Key;
  /** Reads the records of a shard from `start` on. The caller consumes at most `limit` records. */
  read(
    shard: Shard,
    scan: CallOptions & { start: Key; limit: number },
  ): AsyncIterable<Entry>;
  /** Throws MALFORMED if another migration of some of these records has the name, in any shard. */
  checkName(check: NameCheck): Promise<void>;
}

/** What the shards need from their call of `migrate`. @internal */
export interface MigrationCall {
  readonly records: Records;
  /** Null if the migration has no name. */
  readonly checkpointKey: Key | null;
  readonly limits: CallOptions;
  /** How many more records the call may finish. */
  readonly left: number;
  /** True once the cursor has moved in any shard. No other migration can then get the name. */
  ownsName: boolean;
  /** True once this call has looked for another migration with the name. */
  hasCheckedName: boolean;
  plan(entry: Entry): Promise<Plan>;
  /** Resolves if the program skips a record that has failed, and otherwise throws a `Failure`. */
  skip(entry: Entry, cause: unknown): Promise<Plan>;
  /** Called for each write that was applied, or may have been. */
  noteWrite(): void;
}

/** A record at which the migration must stop. @internal */
export class Failure extends Error {
  readonly key: string;

  constructor(key: string, cause: unknown) {
    super(key, { cause });
    this.key = key;
  }
}

/** A record as the migration has read it, and the plan for that state of the record. */
interface Step extends Plan {
  readonly entry: Entry;
  /** 0 if another program has deleted the record since. */
  readonly modRevision: number;
}

/** Consecutive records. `isLast` is true if no records follow. */
interface Batch {
  readonly steps: Step[];
  readonly isLast: boolean;
}

/** The outcome of a commit. Only `committed` means that the store has applied the commit. */
type Attempt =
  | { readonly type: "committed" }
  /** Somebody else has written the checkpoint, so the batch must be read again. */
  | { readonly type: "overtaken" }
  /** A record has changed. If the batch has only that record, `entry` is its new state. */
  | { readonly type: "conflict"; readonly entry: Entry | null }
  | { readonly type: "refused"; readonly error: unknown };

/** @internal */
export class ShardMigration {
  readonly #call: MigrationCall;
  readonly #shard: Shard;
  readonly #progress: ShardProgress;
  readonly #checkpoint: Checkpoint | null;

  constructor(
    call: MigrationCall,
    { shard, progress }: ShardVisit<ShardProgress>,
  ) {
    const { checkpointKey } = call;
    this.#call = call;
    this.#shard = shard;
    this.#progress = progress;
    this.#checkpoint = checkpointKey === null
      ? null
      : new Checkpoint(shard, checkpointKey);
  }

  /**
   * Migrates up to the last record or the call's limit. Yields the plans of each commit.
   *
   * @throws {Failure}
   */
  async *run(): AsyncGenerator<readonly Plan[]> {
    const call = this.#call, progress = this.#progress;
    await this.#refresh();
    let keysMax = BATCH_KEYS_MAX;
    while (progress.cursor !== null && call.left > 0) {
      call.limits.signal?.throwIfAborted();
      if (this.#checkpoint !== null) {
        call.ownsName ||= progress.cursor !== undefined;
        await (call.ownsName ? this.#confirmName() : this.#claimName());
        call.hasCheckedName = true;
        // Another call may have finished the shard meanwhile.
        if (progress.cursor === null) break;
      }
      const { cursor } = progress;
      yield* this.#migrateBatch(Math.min(keysMax, call.left));
      // Undos may rewrite the checkpoint more often than the program can plan a whole batch.
      keysMax = progress.cursor === cursor
        ? Math.ceil(keysMax / 2)
        : Math.min(2 * keysMax, BATCH_KEYS_MAX);
    }
    call.ownsName ||= progress.cursor !== undefined;
  }

  /**
   * Creates the first checkpoint, unless another migration has the name. Without the second check,
   * two migrations that begin at once would both run. Without the first check, a call that is too
   * late could make the other migration fail.
   */
  async #claimName(): Promise<void> {
    const { records, limits, checkpointKey } = this.#call;
    const options = { ...limits, key: checkpointKey!, onlyMoved: false };
    try {
      await records.checkName(options);
      await this.#createCheckpoint();
      await records.checkName(options);
    } catch (error) {
      if (hasCode(error, "MALFORMED")) {
        await this.#checkpoint!.withdraw(this.#deadline().left());
      }
      throw error;
    }
  }

  /**
   * Continues under an owned name. Each call checks the name once, because a revert may have
   * brought back a deleted checkpoint after another migration had taken its name.
   */
  async #confirmName(): Promise<void> {
    const { records, limits, checkpointKey, hasCheckedName } = this.#call;
    const options = { ...limits, key: checkpointKey!, onlyMoved: true };
    if (!hasCheckedName) await records.checkName(options);
    await this.#createCheckpoint();
  }

  /** Returns true if somebody else has written the checkpoint. */
  async #refresh(): Promise<boolean> {
    if (this.#checkpoint === null) return false;
    const hasChanged = await this.#checkpoint.refresh(this.#call.limits);
    this.#progress.cursor = this.#checkpoint.cursor;
    return hasChanged;
  }

  /** The checkpoint exists before the first batch is read, so that an undo finds the migration. */
  async #createCheckpoint(): Promise<void> {
    if (this.#checkpoint!.exists) return;
    await this.#commit({}, { cursor: undefined, deadline: this.#deadline() });
  }

  async *#migrateBatch(limit: number): AsyncGenerator<readonly Plan[]> {
    const { entries, isLast } = await this.#read(limit);
    // The function must not see records that another call has just migrated: it may throw.
    if (await this.#refresh()) return;
    const steps: Step[] = [];
    try {
      for (const entry of entries) steps.push(await this.#stepFor(entry));
    } catch (error) {
      if (!(error instanceof Failure)) throw error;
      // If another call has overtaken this call, that call may have passed the record.
      if (steps.length > 0 && !(yield* this.#write({ steps, isLast: false }))) {
        return;
      }
      throw error;
    }
    yield* this.#write({ steps, isLast });
  }

  async #read(limit: number): Promise<{ entries: Entry[]; isLast: boolean }> {
    const { records, limits } = this.#call, { cursor } = this.#progress;
    const start = typeof cursor === "string"
      ? keyAfter(keyOfCursor(cursor))
      : "";
    const scan = { ...limits, start, limit: limit + 1 };
    const entries: Entry[] = [];
    let bytes = 0;
    for await (const entry of records.read(this.#shard, scan)) {
      if (entries.length === limit || bytes >= BATCH_BYTES_MAX) {
        return { entries, isLast: false };
      }
      entries.push(entry);
      bytes += entry.value.length;
    }
    return { entries, isLast: true };
  }

  async #stepFor(entry: Entry): Promise<Step> {
    const plan = await this.#call.plan(entry)
      .catch((error) => this.#call.skip(entry, error));
    return { ...plan, entry, modRevision: entry.modRevision };
  }

  /** Commits a batch, or else its halves in turn. Returns false if the batch was overtaken. */
  async *#write(batch: Batch): AsyncGenerator<readonly Plan[], boolean> {
    const { steps, isLast } = batch;
    let deadline = this.#deadline();
    while (true) {
      const startMs = performance.now();
      const attempt = await this.#attempt(batch, deadline);
      if (attempt.type === "overtaken") return false;
      if (attempt.type === "committed") {
        yield steps;
        return true;
      }
      if (steps.length > 1) break;
      const step = steps[0]!;
      if (attempt.type === "refused") {
        const plan = await this.#call.skip(step.entry, attempt.error);
        steps[0] = { ...step, ...plan };
        deadline = this.#deadline();
        continue;
      }
      deadline.noteConflict(startMs, describeKey(nameOf(this.#keyOf(step))));
      steps[0] = attempt.entry === null
        ? { ...step, outcome: "unchanged", writes: [], modRevision: 0 }
        : await this.#stepFor(attempt.entry);
    }
    const middle = steps.length >> 1;
    const first = { steps: steps.slice(0, middle), isLast: false };
    return (yield* this.#write(first)) &&
      (yield* this.#write({ steps: steps.slice(middle), isLast }));
  }

  async #attempt(
    { steps, isLast }: Batch,
    deadline: Deadline,
  ): Promise<Attempt> {
    const cursor = isLast ? null : toBase64Url(steps.at(-1)!.entry.keyBytes);
    const write = this.#transactionOf(steps);
    const changesRecords = write.then.length > 0;
    if (!changesRecords && this.#checkpoint === null) {
      this.#progress.cursor = cursor;
      return { type: "committed" };
    }
    try {
      const result = await this.#commit(write, { cursor, deadline });
      if (result === null) return { type: "overtaken" };
      if (result.succeeded) return { type: "committed" };
      const [read] = result.results;
      const found = steps.length === 1 && read?.type === "get" && read.entry;
      const { prefix } = this.#call.records.requests;
      const entry = found
        ? prefix.entry({ ...found, key: found.keyBytes })
        : null;
      return { type: "conflict", entry };
    } catch (error) {
      const canShrink = changesRecords || steps.length > 1;
      if (!canShrink || !concernsRecords(error)) throw error;
      return { type: "refused", error };
    }
  }

  /**
   * A checkpoint tells an undo that the function has seen the records before the cursor. So with a
   * checkpoint, the transaction also compares the records that it doesn't write.
   */
  #transactionOf(steps: readonly Step[]): Required<Transaction> {
    const compared = this.#checkpoint === null
      ? steps.filter(({ writes }) => writes.length > 0)
      : steps;
    return {
      compares: compared.map((step) => ({
        key: this.#keyOf(step),
        modRevision: step.modRevision,
      })),
      then: steps.flatMap(({ writes }) => writes),
      else: steps.length === 1
        ? [{ type: "get", key: this.#keyOf(steps[0]!) }]
        : [],
    };
  }

  /** Runs a transaction, and moves the cursor if it succeeds. Null if it was overtaken. */
  async #commit(
    write: Transaction,
    { cursor, deadline }: ShardProgress & { deadline: Deadline },
  ): Promise<TransactResult | null> {
    const checkpoint = this.#checkpoint;
    try {
      const result = checkpoint === null
        ? await transactIn(this.#shard, write, deadline.left())
        : await checkpoint.commit(write, { ...deadline.left(), cursor });
      if (checkpoint !== null) this.#progress.cursor = checkpoint.cursor;
      else if (result?.succeeded) this.#progress.cursor = cursor;
      if (result?.succeeded) this.#call.noteWrite();
      return result;
    } catch (error) {
      if (hasClass(error, "unknown")) this.#call.noteWrite();
      throw error;
    }
  }

  /** Writes ignore the program's signal: after an aborted write, the cursor wouldn't be exact. */
  #deadline(): Deadline {
    const { records, limits: { timeoutMs } } = this.#call;
    return records.requests.deadline({ timeoutMs });
  }

  #keyOf({ entry }: Step): Key {
    return this.#call.records.requests.prefix.add(entry.keyBytes);
  }
}

/** True if the store has refused the size of a batch, or the new value of one of its records. */
function concernsRecords(error: unknown): boolean {
  return hasClass(error, "tooLarge") ||
    hasCode(error, "UNIQUE_VIOLATION", "INDEX_VALUE_INVALID");
}
