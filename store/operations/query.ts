/**
 * Runs a transaction that only reads, in steps and without a log entry. All steps read the same revision,
 * so the result is that of `applyTransaction` at that revision.
 *
 * @module
 */

import { AssertionError, DkvError, hasCode } from "../../base/errors.ts";
import type { Steps } from "../../base/scheduler.ts";
import type { Store } from "../../store.ts";
import type {
  Compare,
  KeyRange,
  Operation,
  RangeOperation,
  StoredEntry,
  TransactRequest,
} from "../command.ts";
import { KEYS_PER_STEP, RangeReader } from "../range_read.ts";
import {
  type ErrorResult,
  type OperationResult,
  type ResultOf,
  sumBytes,
} from "../result.ts";
import {
  deferredRange,
  isTrueFor,
  responseTooLarge,
} from "./transaction_apply.ts";
import { rangeAfter, rangeOf } from "../range.ts";

const BYTES_PER_STEP = 1024 * 1024;

export interface QueryOptions {
  /** Returns the current store: a snapshot may replace it between two steps. */
  readonly store: () => Store;
  readonly responseBytesMax: number;
}

/** @throws {DkvError} REQUEST_TOO_LARGE, and the errors of `Store.get` */
export function* query(
  request: TransactRequest,
  options: QueryOptions,
): Steps<ResultOf<"transact">> {
  while (true) {
    const { revision } = options.store();
    try {
      return {
        ...yield* new Query(options, request).transact(request),
        revision,
      };
    } catch (error) {
      // The client has asked for no particular revision, so a later one will do.
      const isOvertaken = revision < options.store().compactRevision;
      if (!isOvertaken || !hasCode(error, "REVISION_COMPACTED")) throw error;
    }
  }
}

class Query {
  readonly #options: QueryOptions;
  readonly #revision: number;
  readonly #deferReads: boolean;
  #bytesLeft: number;
  /** The part of the current step that has been used; 1 is all of it. */
  #used = 0;

  constructor(options: QueryOptions, { deferReads }: TransactRequest) {
    this.#options = options;
    this.#revision = options.store().revision;
    this.#deferReads = deferReads ?? false;
    this.#bytesLeft = options.responseBytesMax;
  }

  *transact(
    request: TransactRequest,
  ): Steps<OperationResult & { type: "transact" }> {
    let succeeded = true;
    for (const one of request.compares) succeeded &&= yield* this.#isTrue(one);
    const results: OperationResult[] = [];
    for (const operation of succeeded ? request.then : request.else) {
      results.push(yield* this.#run(operation));
    }
    return { type: "transact", succeeded, results };
  }

  *#isTrue(compare: Compare): Steps<boolean> {
    const { key: start, end, target } = compare;
    const range = end === undefined ? rangeOf(start) : { start, end };
    let isTrue = isTrueFor(compare, undefined);
    const holds = (entry: StoredEntry) =>
      isTrue = isTrueFor(compare, {
        record: { ...entry, revision: entry.modRevision },
        value: () => entry.value,
      });
    const keysOnly = target.type !== "value";
    yield* this.#scan({ range, keysOnly }, (page) => page.every(holds));
    return isTrue;
  }

  *#run(operation: Operation): Steps<OperationResult> {
    const entries: StoredEntry[] = [];
    const collect = (page: readonly StoredEntry[]) => {
      this.#spend(sumBytes(page));
      entries.push(...page);
      return true;
    };
    switch (operation.type) {
      case "get":
        yield* this.#scan({ range: rangeOf(operation.key) }, collect);
        return { type: "get", entry: entries[0] ?? null };
      case "list":
        return {
          type: "list",
          entries,
          more: yield* this.#scan(operation, collect),
        };
      case "range":
        return yield* this.#range(operation);
      case "transact":
        return yield* this.transact(operation);
      default:
        throw new AssertionError(`A query must not ${operation.type}`);
    }
  }

  /** Visits pages until `visit` returns false. Returns true if entries are left. */
  *#scan(
    options: {
      range: KeyRange;
      limit?: number;
      keysOnly?: boolean;
      reverse?: boolean;
    },
    visit: (page: readonly StoredEntry[]) => boolean,
  ): Steps<boolean> {
    const { keysOnly = false, reverse = false } = options;
    let { range } = options;
    let left = options.limit || Infinity;
    while (true) {
      yield* this.#pace();
      const { entries, more } = this.#options.store().list(range, {
        revision: this.#revision,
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

  *#range(operation: RangeOperation): Steps<OperationResult> {
    const revision = this.#revision;
    if (operation.revision > revision) {
      const text =
        `Cannot read at revision ${operation.revision}: the store is at revision ${revision}`;
      throw new DkvError("REVISION_FUTURE", text);
    }
    const source = () => this.#options.store().ranges;
    const at = source().pointOf(operation.revision || revision);
    if (this.#deferReads) return deferredRange({ operation, at }, revision);
    const { count, more, bytes, pages } = yield* new RangeReader(source)
      .select({ operation, at });
    this.#spend(bytes);
    const entries: StoredEntry[] = [];
    for (const page of pages()) {
      entries.push(...page);
      this.#count(page.length, sumBytes(page));
      yield* this.#pace();
    }
    return { type: "range", entries, count, more, revision };
  }

  #spend(bytes: number): void {
    this.#bytesLeft -= bytes;
    if (this.#bytesLeft < 0) fail(responseTooLarge(this.#options));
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

function fail({ code, message }: ErrorResult): never {
  throw new DkvError(code, message);
}
