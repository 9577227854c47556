/**
 * The results of commands (`proto/entry.proto`, message Result). Client
 * sessions store encoded results, so that a retried write gets the result of the first attempt.
 *
 * @module
 */
import { DkvError, type ErrorCode, unreachable } from "../base/errors.ts";
import type { RangeQuery, RangeResult, StoredEntry } from "./range.ts";

interface Deferred {
  /** With `deferReads`: the read that replaces `previous`, or `entries`, `count` and `more`. */
  readonly deferred?: RangeQuery;
}

/** The result of one operation inside a transaction. */
export type OperationResult = Deferred & ImmediateResult;

type ImmediateResult =
  | {
    readonly type: "put";
    readonly version: number;
    /** The entry that was replaced. Null if there was none or `returnPrevious` was not set. */
    readonly previous: StoredEntry | null;
  }
  | {
    readonly type: "delete";
    readonly deleted: number;
    /** The deleted entries in key order. Empty if `returnPrevious` was not set. */
    readonly previous: readonly StoredEntry[];
  }
  | { readonly type: "get"; readonly entry: StoredEntry | null }
  | {
    readonly type: "list";
    readonly entries: readonly StoredEntry[];
    /** True if keys were left out because of `limit` or the maximum size of a result. */
    readonly more: boolean;
  }
  | {
    readonly type: "atomic";
    /** The new entry. */
    readonly entry: StoredEntry;
    /** The entry that was replaced. Null if there was none or `returnPrevious` was not set. */
    readonly previous: StoredEntry | null;
  }
  | RangeResult & { readonly type: "range" }
  | {
    /** The result of a nested transaction. */
    readonly type: "transact";
    readonly succeeded: boolean;
    readonly results: readonly OperationResult[];
  };

/**
 * The result of one command. `revision` is the revision of its changes, or the store's current one
 * if it changed nothing.
 */
export type Result =
  | {
    readonly type: "put";
    readonly revision: number;
    readonly version: number;
    readonly previous: StoredEntry | null;
  }
  | Deferred & {
    readonly type: "delete";
    readonly revision: number;
    readonly deleted: number;
    readonly previous: readonly StoredEntry[];
  }
  | {
    readonly type: "transact";
    readonly revision: number;
    readonly succeeded: boolean;
    readonly results: readonly OperationResult[];
  }
  | { readonly type: "lease"; readonly lease: bigint; readonly ttlMs: number }
  | {
    readonly type: "revoked";
    readonly revision: number;
    readonly deleted: number;
  }
  | { readonly type: "done" }
  | {
    readonly type: "atomicWrite";
    readonly revision: number;
    /** The indexes of the checks that failed. If there are any, nothing was changed. */
    readonly failedChecks: readonly number[];
  }
  | {
    /** Nothing was changed. */
    readonly type: "error";
    readonly code: ErrorCode;
    readonly message: string;
  };

export type ResultOf<Type extends Result["type"]> = Extract<
  Result,
  { type: Type }
>;

/**
 * Converts the outcome of a write to the result type that its client expects, or to an error. The
 * type can be wrong if a client reuses a sequence number for another kind of write.
 */
export function expectResult<Type extends Result["type"]>(
  outcome: Result | Error,
  expect: Type,
): ResultOf<Type> | Error {
  if (outcome instanceof Error) return outcome;
  if (outcome.type === expect) return outcome as ResultOf<Type>;
  if (outcome.type === "error") {
    return new DkvError(outcome.code, outcome.message);
  }
  return new DkvError(
    "SEQUENCE_STALE",
    `Sequence number was used for a write of type ${outcome.type}, not ${expect}`,
  );
}

/** True if a part of the result has still to be read. */
export function hasDeferred(result: OperationResult): boolean {
  return result.deferred !== undefined ||
    result.type === "transact" && result.results.some(hasDeferred);
}

export type ErrorResult = Extract<Result, { type: "error" }>;

export function errorResult(code: ErrorCode, message: string): ErrorResult {
  return { type: "error", code, message };
}

/** The size of a result for size limits, in bytes. Only entries count. */
export function resultBytes(result: Result): number {
  switch (result.type) {
    case "put":
      return result.previous === null ? 0 : entryBytes(result.previous);
    case "delete":
      return sumBytes(result.previous);
    case "transact":
      return sumResults(result.results);
    case "lease":
    case "revoked":
    case "done":
    case "atomicWrite":
    case "error":
      return 0;
    default:
      return unreachable(result);
  }
}

function sumResults(results: readonly OperationResult[]): number {
  return results.reduce((sum, one) => sum + operationResultBytes(one), 0);
}

function operationResultBytes(result: OperationResult): number {
  const overhead = 16;
  switch (result.type) {
    case "put":
      return overhead +
        (result.previous === null ? 0 : entryBytes(result.previous));
    case "delete":
      return overhead + sumBytes(result.previous);
    case "get":
      return overhead + (result.entry === null ? 0 : entryBytes(result.entry));
    case "list":
    case "range":
      return overhead + sumBytes(result.entries);
    case "transact":
      return overhead + sumResults(result.results);
    case "atomic":
      return overhead + entryBytes(result.entry) +
        (result.previous === null ? 0 : entryBytes(result.previous));
    default:
      return unreachable(result);
  }
}

/** The size of entries for size limits, in bytes. */
export function sumBytes(entries: readonly StoredEntry[]): number {
  return entries.reduce((sum, entry) => sum + entryBytes(entry), 0);
}

/** The size of an entry for size limits, in bytes. */
export function entryBytes(entry: StoredEntry): number {
  return entry.key.length + entry.value.length + ENTRY_OVERHEAD_BYTES;
}

/** For the numbers in an entry. */
export const ENTRY_OVERHEAD_BYTES = 64;

/** Removes the entries from a result: sessions store large results without them. */
export function stripResult(result: Result): Result {
  switch (result.type) {
    case "put":
      return { ...result, previous: null };
    case "delete":
      return { ...result, previous: [] };
    case "transact":
      return { ...result, results: [] };
    case "lease":
    case "revoked":
    case "done":
    case "atomicWrite":
    case "error":
      return result;
    default:
      return unreachable(result);
  }
}

/** A result whose values are not views of a log entry, which they would keep in memory. */
export function copyResult<Some extends Result | OperationResult>(
  result: Some,
): Some;
export function copyResult(
  result: Result | OperationResult,
): Result | OperationResult {
  switch (result.type) {
    case "put":
      return {
        ...result,
        previous: result.previous && copyEntry(result.previous),
      };
    case "delete":
      return { ...result, previous: result.previous.map(copyEntry) };
    case "get":
      return { ...result, entry: result.entry && copyEntry(result.entry) };
    case "list":
    case "range":
      return { ...result, entries: result.entries.map(copyEntry) };
    case "atomic": {
      const previous = result.previous && copyEntry(result.previous);
      return { ...result, entry: copyEntry(result.entry), previous };
    }
    case "transact":
      return { ...result, results: result.results.map(copyResult) };
    default:
      return result;
  }
}

function copyEntry(entry: StoredEntry): StoredEntry {
  return { ...entry, value: new Uint8Array(entry.value) };
}
