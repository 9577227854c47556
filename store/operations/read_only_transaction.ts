/**
 * Runs a transaction that only reads, in steps and without a log entry. All steps read the same
 * view (`store/reads/view.ts`), so the transaction gets the result that it would get in the log at
 * the view's revision.
 *
 * `query` passes a `ViewQuery` to the transaction's definition (`transact.ts`), which drives it:
 * the definition calls `isTrue` for the comparisons, and then runs the operations of the chosen
 * branch. These read keys with `select`, and indexes with `queryIndex`.
 *
 * `ViewQuery` keeps three counts:
 *
 * - The work of the current step, after which it pauses. `#meter` counts it.
 * - The work of the whole transaction, to which `#meter` and `#countingSteps` add. Above `workMax`,
 *   the transaction fails with REQUEST_TOO_LARGE, unless the view hides expired keys.
 * - The bytes of the results, which `#spendBytes` counts. Above `responseBytesMax`, the transaction
 *   fails, too. Comparisons and deferred ranges add no bytes.
 *
 * @module
 */

import { DkvError } from "../../base/errors.ts";
import type { Steps } from "../../base/resources/scheduler.ts";
import {
  KEYS_PER_STEP,
  type Meter,
  stepsOf,
  workToCount,
} from "../../base/resources/work.ts";
import type {
  Compare,
  Entry,
  QueryRequest,
} from "../../proto/generated/kvstore.ts";
import type { TransactRequest } from "../command.ts";
import {
  comparedRange,
  isTrueFor,
  isTrueOfCount,
} from "../transactions/compare.ts";
import { responseTooLarge, type Selected } from "../transactions/execution.ts";
import { type ReturnedEntries, type Scan, scanOf } from "../users/footprint.ts";
import type { Query } from "./definition.ts";
import { operationOf } from "./table.ts";
import {
  entryWith,
  isOneKey,
  rangeAfter,
  type RangeOperation,
} from "../range.ts";
import { resultBytes, type ResultOf, sumBytes } from "../result.ts";
import { isUnchanged, queryIndex } from "../reads/index_query.ts";
import type { View } from "../reads/view.ts";

const BYTES_PER_STEP = 1024 * 1024;
/** The least that a range counts for: finding even its first key may pass thousands of others. */
const RANGE_WORK = 50;

export interface QueryOptions {
  readonly view: View;
  readonly responseBytesMax: number;
  /** See `LIMITS.readWorkMax`. Default: no limit. */
  readonly workMax?: number;
  /**
   * If true, the result of a `range` operation says where to find its entries, instead of
   * containing them. The node reads them afterwards, so `responseBytesMax` doesn't limit them.
   */
  readonly deferReads?: boolean;
}

/** @throws {DkvError} REQUEST_TOO_LARGE, and the errors of {@linkcode View} */
export function* query(
  request: TransactRequest,
  options: QueryOptions,
): Steps<ResultOf<"transact">> {
  const reads = new ViewQuery(options);
  const result = yield* operationOf(request).query!(request, reads);
  // With `isSnapshot`, the client will make further reads at this revision. It passes
  // `hiddenUntilMs` to these reads, so that they leave out the same expired keys.
  const { hiddenUntilMs } = options.view;
  const isNeeded = request.isSnapshot && hiddenUntilMs !== undefined;
  return (isNeeded ? { ...result, hiddenUntilMs } : result) as ResultOf<
    "transact"
  >;
}

/** Evaluates the comparisons and the reads of one transaction against a view. */
class ViewQuery implements Query {
  readonly revision: number;
  readonly #options: QueryOptions;
  /** How much the response may still grow. */
  #bytesLeft: number;
  readonly #stepMeter: Meter;
  /** The work of all steps so far. */
  #work = 0;

  constructor(options: QueryOptions) {
    this.#options = options;
    this.revision = options.view.revision;
    this.#bytesLeft = options.responseBytesMax;
    this.#stepMeter = stepsOf(KEYS_PER_STEP, options.view.timer);
  }

  *isTrue(compare: Compare): Steps<boolean> {
    // Such a comparison holds if a query of an index would still return the same records.
    if (compare.queried !== undefined) {
      const { view } = this.#options;
      return yield* isUnchanged(compare.queried, view, this.#meter);
    }
    let isTrue = isTrueFor(compare);
    const holds = (entry: Entry) =>
      isTrue = isTrueFor(compare, entry, () => entry.value);
    const keysOnly = compare.value === undefined;
    const scan = { ...scanOf(comparedRange(compare)), keysOnly };
    if (compare.count !== undefined) {
      const count = yield* this.#countingSteps(
        this.#options.view.count(scan.range),
      );
      if (this.#meter(RANGE_WORK + workToCount(count))) yield;
      return isTrueOfCount(compare, count);
    }
    yield* this.#scan(scan, (page) => page.every(holds));
    return isTrue;
  }

  *select(selection: ReturnedEntries): Steps<Selected> {
    if (selection.type === "range") return yield* this.#range(selection);
    const entries: Entry[] = [];
    const more = yield* this.#scan(selection, (page) => {
      this.#spendBytes(sumBytes(page));
      entries.push(...page);
      return true;
    });
    return { entries, count: 0, more, revision: this.revision };
  }

  *queryIndex(request: QueryRequest): Steps<ResultOf<"query">> {
    const { view } = this.#options;
    const result = yield* queryIndex(request, view, this.#meter);
    const bytes = resultBytes(result);
    this.#spendBytes(bytes);
    if (this.#meter(workOf(0, bytes))) yield;
    return result;
  }

  /** Visits pages until `visit` returns false. Returns true if entries are left. */
  *#scan(
    { range, limit, keysOnly, reverse }: Scan,
    visit: (page: readonly Entry[]) => boolean,
  ): Steps<boolean> {
    if (isOneKey(range)) {
      const entries = this.#lookUp(range.start, { keysOnly });
      // The search for a missing key takes time, too.
      if (this.#meter(workOf(1, sumBytes(entries)))) yield;
      visit(entries);
      return false;
    }
    let left = limit || Infinity;
    let workMin = RANGE_WORK;
    while (true) {
      const { entries, more } = yield* this.#countingSteps(
        this.#options.view.page(range, {
          limit: Math.min(left, KEYS_PER_STEP),
          bytesMax: BYTES_PER_STEP,
          keysOnly,
          reverse,
        }),
      );
      const keys = Math.max(workMin, entries.length);
      if (this.#meter(workOf(keys, sumBytes(entries)))) yield;
      workMin = 0;
      left -= entries.length;
      if (!visit(entries) || !more || left === 0) return more;
      range = rangeAfter(range, { entries, reverse });
    }
  }

  /** The entry of a key, if it has one. This takes a fraction of the time of a page. */
  #lookUp(key: string, { keysOnly }: Pick<Scan, "keysOnly">): Entry[] {
    const { view } = this.#options;
    const meta = view.find(key);
    if (meta === null) return [];
    const [value] = keysOnly ? [] : view.values([meta], view.point);
    return [entryWith(meta, value)];
  }

  *#range(operation: RangeOperation): Steps<Selected> {
    const { revision } = this;
    const { view, deferReads } = this.#options;
    const at = view.pointOf(operation.revision);
    if (deferReads) {
      const deferred = { operation, at };
      return { entries: [], count: 0, more: false, revision, deferred };
    }
    const { count, more, bytes, pages } = yield* this.#countingSteps(
      view.newReader().select({ operation, at }),
    );
    if (this.#meter(RANGE_WORK + Math.min(count, KEYS_PER_STEP))) yield;
    this.#spendBytes(bytes);
    const entries: Entry[] = [];
    for (const page of pages()) {
      entries.push(...page);
      if (this.#meter(workOf(page.length, sumBytes(page)))) yield;
    }
    return { entries, count, more, revision };
  }

  #spendBytes(bytes: number): void {
    this.#bytesLeft -= bytes;
    if (this.#bytesLeft >= 0) return;
    const { code, message } = responseTooLarge(this.#options);
    throw new DkvError(code, message);
  }

  /**
   * Runs a read of the view, which pauses by itself and doesn't use `#meter`. Each pause counts as
   * the work of a full step, unless the step's time was up: otherwise, a slow disk would get the
   * transaction refused.
   */
  *#countingSteps<T>(steps: Steps<T>): Steps<T> {
    while (true) {
      const step = steps.next();
      if (step.done) return step.value;
      if (!this.#options.view.timer.isUp) this.#addWork(KEYS_PER_STEP);
      yield;
    }
  }

  #addWork(work: number): void {
    this.#work += work;
    const { workMax = Infinity, view } = this.#options;
    // Expired keys add work that the client can't avoid.
    if (this.#work <= workMax || view.hiddenUntilMs !== undefined) return;
    throw new DkvError(
      "REQUEST_TOO_LARGE",
      `The transaction reads too much: ${
        Math.ceil(this.#work)
      } keys and KiB or more, at most ${workMax} (readWorkMax)`,
    );
  }

  readonly #meter: Meter = (work) => {
    this.#addWork(work);
    return this.#stepMeter(work);
  };
}

/** The work of reading entries: their number, or about their KiB if that is more. */
function workOf(keys: number, bytes: number): number {
  return Math.max(keys, bytes / BYTES_PER_STEP * KEYS_PER_STEP);
}
