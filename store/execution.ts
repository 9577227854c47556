/**
 * Runs one operation, or a transaction with all its operations, in one revision. Everything that
 * can fail comes before the first change:
 *
 * ```text
 *   footprint ──▶ `apply` of each operation ──▶ size of the result ──▶ changes and reads, in order
 *   duplicate keys,    comparisons, unknown         invalid revisions
 *   compared ranges    leases, invalid values
 * ```
 *
 * So writes are checked before reads, as in etcd, and a transaction with several errors gets the
 * same error.
 *
 * @module
 */

import { DkvError } from "../base/errors.ts";
import { allSteps, type Steps } from "../base/scheduler.ts";
import {
  accessesOf,
  findDuplicateWrite,
  type Footprint,
  type Scan,
  scanOf,
  type Selection,
} from "./footprint.ts";
import type { Keys, KeyWrite } from "./keys.ts";
import type { Mvcc } from "./mvcc.ts";
import type { StoreLimits } from "./limits.ts";
import type { Queues } from "./queues/queues.ts";
import {
  isOneKey,
  isWithin,
  type Key,
  type KeyRange,
  needsAll,
  needsValues,
  overlap,
  type RangeOperation,
  type RangeQuery,
  readOf,
  type StoredEntry,
} from "./range.ts";
import { RangeReader } from "./reads/range_read.ts";
import {
  ENTRY_OVERHEAD_BYTES,
  type ErrorResult,
  errorResult,
  type OperationResult,
  sumBytes,
} from "./result.ts";

/** The entries of a {@linkcode Selection}. */
export interface Selected {
  readonly entries: readonly StoredEntry[];
  /** The number of keys in the range, before filters and limit. Scans leave it 0. */
  readonly count: number;
  /** True if entries were left out. */
  readonly more: boolean;
  /** The revision of the store at the time of the read. */
  readonly revision: number;
  /** With `deferReads`: the read that replaces `entries`, `count` and `more`. */
  readonly deferred?: RangeQuery | undefined;
}

/** Counting a key of a past revision takes as long as reading an entry of this size. */
const COUNTED_KEY_BYTES = 16;

const NOTHING: Selected = { entries: [], count: 0, more: false, revision: 0 };
const selectNothing = () => NOTHING;

/** What operations need from the store. */
export interface ExecutionNeeds {
  /** Reads keys. */
  readonly mvcc: Mvcc;
  /** Changes keys. */
  readonly keys: Keys;
  readonly queues: Queues;
  readonly limits: StoreLimits;
}

export class Execution {
  readonly mvcc: Mvcc;
  readonly keys: Keys;
  readonly queues: Queues;
  readonly limits: StoreLimits;
  /** The revision of the changes. */
  readonly revision: number;
  readonly #deferReads: boolean;
  readonly #selections: Selection[] = [];
  /** The changes that a transaction has announced so far. Null if no read can follow them. */
  #announced: {
    readonly writes: KeyWrite[];
    readonly deletes: { range: KeyRange; count: number }[];
  } | null = null;
  #bytesLeft: number;
  #queueChanges: (() => void)[] | undefined;

  constructor(store: ExecutionNeeds, deferReads: boolean) {
    this.mvcc = store.mvcc;
    this.keys = store.keys;
    this.queues = store.queues;
    this.limits = store.limits;
    this.revision = store.mvcc.revision + 1;
    this.#deferReads = deferReads;
    this.#bytesLeft = store.limits.responseBytesMax;
  }

  /** The error if a transaction with this footprint must not begin, otherwise null. */
  *checkTransaction(footprint: Footprint): Steps<ErrorResult | null> {
    if (!this.#deferReads) this.#announced = { writes: [], deletes: [] };
    const duplicate = findDuplicateWrite(footprint);
    if (duplicate !== null) {
      const text = `Transaction writes a key twice: ${
        JSON.stringify(duplicate)
      }`;
      return errorResult("DUPLICATE_KEY", text);
    }
    let keys = 0;
    let values = 0;
    for (const access of accessesOf(footprint)) {
      if (access.type !== "compare" || isOneKey(access.range)) continue;
      const count = this.mvcc.count(access.range, 0);
      keys += count;
      if (access.value !== undefined) values += count;
    }
    const refusal = (count: number, what: string, max: number) =>
      count <= max ? null : errorResult(
        "REQUEST_TOO_LARGE",
        `The transaction compares ${count} ${what}, at most ${max}`,
      );
    return refusal(values, "values", this.limits.comparedValuesMax) ??
      refusal(keys, "keys", this.limits.comparedKeysMax) ??
      refusal(
        yield* this.#comparedBytes(footprint),
        "bytes",
        this.limits.comparedValueBytesMax,
      );
  }

  *#comparedBytes(footprint: Footprint): Steps<number> {
    let bytes = 0;
    const add = (
      { key }: { key: Key },
    ) => (bytes += this.mvcc.valueBytesOf(key), true);
    for (const access of accessesOf(footprint)) {
      if (access.type !== "compare" || access.value === undefined) continue;
      if (isOneKey(access.range)) add({ key: access.range.start });
      else yield* this.mvcc.visitInSteps(access.range, this.keys.pace, add);
    }
    return bytes;
  }

  /**
   * Announces a write. Returns the error if {@linkcode Keys.put} must not be called with it,
   * otherwise null.
   */
  announcePut(write: KeyWrite): ErrorResult | null {
    this.#announced?.writes.push(write);
    return this.keys.checkPut(write);
  }

  announceDelete(range: KeyRange): void {
    this.#announced?.deletes.push({
      range,
      count: isOneKey(range) ? 1 : this.mvcc.count(range, 0),
    });
  }

  /**
   * Announces entries that an operation returns. Call the result to read them while the changes are
   * made: it sees the changes of earlier operations.
   */
  select(selection: Selection): () => Selected {
    this.#selections.push(this.#afterChanges(selection));
    return () => this.#read(selection);
  }

  /**
   * Sizes are measured before the first change, but thousands of reads can each return a large
   * value that the transaction has just written. So this counts the announced writes that a read
   * sees, and returns the selection to measure: each deleted key lets a read with a limit reach one
   * more entry.
   */
  #afterChanges(selection: Selection): Selection {
    const isRange = "countOnly" in selection;
    const isUnaffected = isRange &&
      (selection.countOnly || selection.revision !== 0);
    if (this.#announced === null || isUnaffected) return selection;
    const { range } = selection;
    const readsValues = !selection.keysOnly ||
      isRange && needsValues(selection);
    for (const { key, value } of this.#announced.writes) {
      if (!isWithin(range, key)) continue;
      this.#bytesLeft -= ENTRY_OVERHEAD_BYTES + key.length +
        (readsValues ? value.length : 0);
    }
    let { limit } = selection;
    if (limit === 0) return selection;
    for (const deleted of this.#announced.deletes) {
      if (overlap(deleted.range, range)) limit += deleted.count;
    }
    return { ...selection, limit };
  }

  /**
   * Like {@linkcode Execution.select}, for the entries that a write replaces, if the request asks
   * for them.
   */
  selectPrevious(range: KeyRange | false): () => Selected {
    if (!range) return selectNothing;
    const selection = scanOf(range);
    this.#selections.push(selection);
    return () => this.#read(selection);
  }

  /**
   * Announces a change of queues. It can change a key that the transaction has changed before,
   * which takes a further revision. So it waits for {@linkcode Execution.finishQueues}, and only
   * then fills in `result`.
   */
  changeQueues<Result extends OperationResult>(
    result: Result,
    change: (queues: Queues) => object,
  ): () => Result {
    (this.#queueChanges ??= []).push(() =>
      Object.assign(result, change(this.queues))
    );
    return () => result;
  }

  /** Call after all other changes. False if the transaction has no operations of queues. */
  finishQueues(): boolean {
    if (this.#queueChanges === undefined) return false;
    this.queues.writer.begin(this.revision);
    for (const change of this.#queueChanges) change();
    return true;
  }

  /**
   * Counts bytes of the result that an operation has computed. They can be many more than the
   * command has.
   */
  spend(bytes: number): ErrorResult | null {
    this.#bytesLeft -= bytes;
    return this.#bytesLeft < 0 ? responseTooLarge(this.limits) : null;
  }

  /** The error if the announced entries are too large or cannot be read, otherwise null. */
  checkSelections(): ErrorResult | null {
    for (const selection of this.#selections) {
      const isRange = "countOnly" in selection;
      const error = isRange ? this.#checkRevision(selection.revision) : null;
      if (error !== null) return error;
      if (this.#deferReads) continue;
      const tooLarge = this.spend(
        isRange ? this.#rangeCost(selection) : this.#scanBytes(selection, 0),
      );
      if (tooLarge !== null) return tooLarge;
    }
    return null;
  }

  #checkRevision(revision: number): ErrorResult | null {
    try {
      this.mvcc.pointOf(revision);
      return null;
    } catch (error) {
      if (!(error instanceof DkvError) || error.code === "DATA_CORRUPT") {
        throw error;
      }
      return errorResult(error.code, error.message);
    }
  }

  /**
   * A range can read much more than it returns: to sort, filter or count past entries. All replicas
   * and releases must agree on this number.
   */
  #rangeCost(operation: RangeOperation): number {
    const { range, revision, limit, keysOnly, countOnly } = operation;
    const isPast = revision !== 0 && revision !== this.mvcc.revision;
    const counted = isPast ? this.mvcc.count(range, revision) : 0;
    const bytes = countOnly ? 0 : this.#scanBytes({
      range,
      limit: limit === 0 || needsAll(operation) ? 0 : limit + 1,
      keysOnly: keysOnly && !needsValues(operation),
      reverse: false,
    }, revision);
    return Math.max(bytes, counted * COUNTED_KEY_BYTES);
  }

  /** The size of the entries at a revision; Infinity if they don't fit into the result. */
  #scanBytes(scan: Scan, revision: number): number {
    const { range, limit, keysOnly, reverse } = scan;
    const bytesMax = this.#bytesLeft;
    const options = { revision, limit, keysOnly, reverse, bytesMax };
    const { entries, more } = this.mvcc.list(range, options);
    const isAll = !more || limit > 0 && entries.length === limit;
    return isAll ? sumBytes(entries) : Infinity;
  }

  #read(selection: Selection): Selected {
    const { mvcc, mvcc: { revision } } = this;
    if (this.#deferReads) {
      return { ...NOTHING, revision, deferred: this.#queryOf(selection) };
    }
    if ("countOnly" in selection) {
      // No limit is needed: `checkSelections` has counted all entries.
      const steps = new RangeReader(() => mvcc).select(
        this.#queryOf(selection),
      );
      const { count, more, pages } = allSteps(steps);
      return { entries: [...pages()].flat(), count, more, revision };
    }
    const { range, limit, keysOnly, reverse } = selection;
    const bytesMax = this.limits.responseBytesMax;
    const options = { revision: 0, limit, keysOnly, reverse, bytesMax };
    const { entries, more } = mvcc.list(range, options);
    return { entries, count: 0, more, revision };
  }

  /** Fixes the state that a read sees, which includes the earlier changes of its transaction. */
  #queryOf(selection: Selection): RangeQuery {
    const operation = "countOnly" in selection
      ? selection
      : readOf(selection.range, {
        limit: selection.limit,
        keysOnly: selection.keysOnly,
        sortOrder: selection.reverse ? "descend" : "none",
      });
    const at = operation.revision === 0
      ? { revision: this.revision - 1, position: this.mvcc.nextPosition - 1 }
      : { revision: operation.revision };
    return { operation, at };
  }
}

export function responseTooLarge(
  { responseBytesMax }: Pick<StoreLimits, "responseBytesMax">,
): ErrorResult {
  return errorResult(
    "REQUEST_TOO_LARGE",
    `Response would be too large, or would require to read too much: more than ${responseBytesMax} ` +
      "bytes of entries; request fewer at a time",
  );
}
