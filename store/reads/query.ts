/**
 * Runs a transaction that only reads, in steps and without a log entry. All steps read the same
 * revision, so the transaction gets the result that it would get in the log at that revision.
 *
 * @module
 */

import { DkvError, hasCode } from "../../base/errors.ts";
import type { Steps } from "../../base/scheduler.ts";
import type { Compare } from "../../proto/generated/kvstore.ts";
import type { Store } from "../../store.ts";
import type { TransactRequest } from "../command.ts";
import { comparedRange, isTrueFor, isTrueOfCount } from "../compare.ts";
import { responseTooLarge, type Selected } from "../execution.ts";
import { type Scan, scanOf, type Selection } from "../footprint.ts";
import type { Query } from "../operations/definition.ts";
import { operationOf } from "../operations/table.ts";
import {
  type Key,
  rangeAfter,
  type RangeOperation,
  type StoredEntry,
} from "../range.ts";
import { KEYS_PER_STEP, RangeReader } from "./range_read.ts";
import { type ResultOf, sumBytes } from "../result.ts";

const BYTES_PER_STEP = 1024 * 1024;

export interface QueryOptions {
  /** Returns the current store: a snapshot may replace it between two steps. */
  readonly store: () => Store;
  readonly responseBytesMax: number;
  /** See `defer_reads` in `proto/entry.proto`. It applies only to range operations here. */
  readonly deferReads?: boolean;
  /** Comparisons take these keys for deleted. */
  readonly expired?: ReadonlySet<Key> | undefined;
}

/** @throws {DkvError} REQUEST_TOO_LARGE, and the errors of `Store.get` */
export function* query(
  request: TransactRequest,
  options: QueryOptions,
): Steps<ResultOf<"transact">> {
  while (true) {
    const attempt = new Attempt(options);
    try {
      const result = yield* operationOf(request).query!(request, attempt);
      return result as ResultOf<"transact">;
    } catch (error) {
      // The client has asked for no particular revision, so a later one will do.
      const isOvertaken = attempt.revision < options.store().compactRevision;
      if (!isOvertaken || !hasCode(error, "REVISION_COMPACTED")) throw error;
    }
  }
}

class Attempt implements Query {
  readonly revision: number;
  readonly #options: QueryOptions;
  #bytesLeft: number;
  /** The part of the current step that has been used; 1 is all of it. */
  #used = 0;

  constructor(options: QueryOptions) {
    this.#options = options;
    this.revision = options.store().revision;
    this.#bytesLeft = options.responseBytesMax;
  }

  *isTrue(compare: Compare): Steps<boolean> {
    let isTrue = isTrueFor(compare);
    const holds = (entry: StoredEntry) =>
      isTrue = isTrueFor(compare, entry, () => entry.value);
    const keysOnly = compare.value === undefined;
    const scan = { ...scanOf(comparedRange(compare)), keysOnly };
    const isExpired = ({ key }: StoredEntry) => this.#options.expired?.has(key);
    if (compare.count !== undefined) {
      let count = 0;
      yield* this.#scan(scan, (page) => {
        count += page.filter((one) => !isExpired(one)).length;
        return true;
      });
      return isTrueOfCount(compare, count);
    }
    yield* this.#scan(
      scan,
      (page) => page.every((one) => isExpired(one) || holds(one)),
    );
    return isTrue;
  }

  *select(selection: Selection): Steps<Selected> {
    if ("countOnly" in selection) return yield* this.#range(selection);
    const entries: StoredEntry[] = [];
    const more = yield* this.#scan(selection, (page) => {
      this.#spend(sumBytes(page));
      entries.push(...page);
      return true;
    });
    return { entries, count: 0, more, revision: this.revision };
  }

  /** Visits pages until `visit` returns false. Returns true if entries are left. */
  *#scan(
    { range, limit, keysOnly, reverse }: Scan,
    visit: (page: readonly StoredEntry[]) => boolean,
  ): Steps<boolean> {
    let left = limit || Infinity;
    while (true) {
      yield* this.#pace();
      const { entries, more } = this.#options.store().ranges.list(range, {
        revision: this.revision,
        limit: Math.min(left, KEYS_PER_STEP),
        bytesMax: BYTES_PER_STEP,
        keysOnly,
        reverse,
      });
      this.#count(entries.length, sumBytes(entries));
      left -= entries.length;
      if (!visit(entries) || !more || left === 0) return more;
      range = rangeAfter(range, { entries, reverse });
    }
  }

  *#range(operation: RangeOperation): Steps<Selected> {
    const { revision } = this;
    if (operation.revision > revision) {
      const text =
        `Cannot read at revision ${operation.revision}: the store is at revision ${revision}`;
      throw new DkvError("REVISION_FUTURE", text);
    }
    const source = () => this.#options.store().ranges;
    const at = source().pointOf(operation.revision || revision);
    if (this.#options.deferReads) {
      const deferred = { operation, at };
      return { entries: [], count: 0, more: false, revision, deferred };
    }
    const { count, more, bytes, pages } = yield* new RangeReader(source)
      .select({ operation, at });
    this.#spend(bytes);
    const entries: StoredEntry[] = [];
    for (const page of pages()) {
      entries.push(...page);
      this.#count(page.length, sumBytes(page));
      yield* this.#pace();
    }
    return { entries, count, more, revision };
  }

  #spend(bytes: number): void {
    this.#bytesLeft -= bytes;
    if (this.#bytesLeft >= 0) return;
    const { code, message } = responseTooLarge(this.#options);
    throw new DkvError(code, message);
  }

  #count(keys: number, bytes: number): void {
    this.#used += Math.max(keys / KEYS_PER_STEP, bytes / BYTES_PER_STEP);
  }

  *#pace(): Steps<void> {
    if (this.#used < 1) return;
    this.#used = 0;
    yield;
  }
}
