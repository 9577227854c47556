/**
 * The results of commands and operations. Most of them are the responses of `proto/kvstore.proto`.
 * Client sessions store results, so that a retried write gets the result of the first attempt.
 *
 * @module
 */
import {
  DkvError,
  type ErrorCode,
  type IndexViolation,
} from "../base/errors.ts";
import type * as entry from "../proto/generated/entry.ts";
import type * as api from "../proto/generated/kvstore.ts";
import type { RangeQuery } from "./range.ts";

/** The result of an operation on keys. */
export type OperationResult =
  & (Exclude<api.OperationResult, { type: "transact" }> | TransactResult)
  & {
    /**
     * Set if the command defers its reads. `previous`, or `entries`, `count` and `more`, are then
     * empty, and the client's node gets them by running this query. So only that node reads the
     * entries, instead of every replica, and the entries can have any size.
     */
    readonly deferred?: RangeQuery | undefined;
  };

interface TransactResult extends api.TransactResponse {
  readonly type: "transact";
  readonly results: readonly OperationResult[];
}

/** The result of a command that has failed. Such a command has changed nothing. */
export interface ErrorResult {
  readonly type: "error";
  readonly code: ErrorCode;
  readonly message: string;
  /** Replaces the usual advice for the code. */
  readonly advice?: string | undefined;
  /** Has `otherKey` whether or not the caller may read that key. */
  readonly violation?: IndexViolation | undefined;
  /**
   * True if the write's session keeps this error, so that every attempt of the write gets the same
   * error. The service sets it, and so does the command `refuse` with `isFinal`.
   */
  readonly isStored?: boolean | undefined;
  /** See {@linkcode ForeignKeyError.position}. */
  readonly foreignPosition?: number | undefined;
}

/** The error WRONG_SHARD for a key that belongs to another shard. */
export class ForeignKeyError extends DkvError {
  /** The hash position of the key, from which the service finds the shard that owns the key. */
  readonly position: number;

  constructor(message: string, position: number) {
    super("WRONG_SHARD", message);
    this.position = position;
  }
}

/** Turns the result of a failed command or read into an error to throw. */
export function errorOfResult(result: ErrorResult): DkvError {
  return result.foreignPosition === undefined
    ? DkvError.fromResponse(result)
    : new ForeignKeyError(result.message, result.foreignPosition);
}

/** The result of one command. */
export type Result =
  | Extract<OperationResult, { type: entry.Result["type"] }>
  | Exclude<entry.Result, { type: OperationResult["type"] | "error" }>
  | ErrorResult;

type AnyResult = Result | OperationResult;

export type ResultOf<Type extends AnyResult["type"]> = Extract<
  AnyResult,
  { type: Type }
>;

/**
 * Converts the outcome of a write to the result type that its client expects, or to an error. The
 * type can be wrong if a client reuses a sequence number for another kind of write.
 */
export function expectResult<Type extends AnyResult["type"]>(
  outcome: AnyResult | Error,
  expect: Type,
): ResultOf<Type> | Error {
  if (outcome instanceof Error) return outcome;
  if (outcome.type === expect) return outcome as ResultOf<Type>;
  if (outcome.type === "error") return errorOfResult(outcome);
  return new DkvError(
    "SEQUENCE_STALE",
    `Sequence number was used for a write of type ${outcome.type}, not ${expect}`,
  );
}

/**
 * Attaches a deferred read to a result: the query with which the client's node later fetches the
 * result's entries. Returns the result unchanged if there is no such query.
 */
export function withDeferred(
  result: OperationResult,
  deferred: RangeQuery | undefined,
): OperationResult {
  return deferred === undefined ? result : { ...result, deferred };
}

/** True if a result, or a result nested in it, has a deferred read that is still to be run. */
export function hasDeferred(result: OperationResult): boolean {
  return result.deferred !== undefined ||
    (result.type === "transact" && result.results.some(hasDeferred));
}

export function errorResult(code: ErrorCode, message: string): ErrorResult {
  return { type: "error", code, message };
}

/** Tells an error from the value that a function returns when it succeeds. */
export function isErrorResult(value: object): value is ErrorResult {
  return (value as Partial<ErrorResult>).type === "error";
}

/**
 * The bytes that size limits count for each operation's result in a transaction, besides its
 * entries.
 */
const OPERATION_OVERHEAD_BYTES = 16;

/**
 * The size of a result in bytes, as size limits count it: its entries and values, and a fixed
 * amount for each nested result. It walks all properties instead of naming them, so that it also
 * covers the results of operations that are added later.
 */
export function resultBytes(result: Result | OperationResult): number {
  // A shortcut for the most common result, a put without a previous entry.
  if (result.type === "put" && result.previous === null) return 0;
  // Shortcuts for the results that every job of a queue has.
  if (result.type === "enqueue" || result.type === "finish") return 0;
  if (result.type === "transact") {
    let bytes = OPERATION_OVERHEAD_BYTES * result.results.length;
    for (const inner of result.results) bytes += resultBytes(inner);
    return bytes;
  }
  if (result.type === "query") {
    const { entries, positions } = result;
    return positions.reduce(
      (sum, { length }) => sum + length,
      sumBytes(entries),
    );
  }
  if (result.type === "delete" && result.batch) return result.batch.next.length;
  if (result.type === "error") return violationBytes(result);
  if (result.type === "createIndexes") {
    return result.indexes.reduce((sum, info) => sum + infoBytes(info), 0);
  }
  return Object.values(result).reduce<number>(
    (sum, field) => sum + fieldBytes(field),
    0,
  );
}

/** The keys that an error names can be as large as a request. */
function violationBytes({ violation }: api.Error): number {
  return (violation?.key.length ?? 0) + (violation?.otherKey?.length ?? 0);
}

function infoBytes({ index, error }: api.IndexInfo): number {
  const { prefix, name, fields } = index;
  const errorBytes = error ? error.message.length + violationBytes(error) : 0;
  return OPERATION_OVERHEAD_BYTES + prefix.length + name.length +
    fields.join().length + errorBytes;
}

function fieldBytes(part: unknown): number {
  if (typeof part !== "object" || part === null) return 0;
  if (part instanceof Uint8Array) return part.length;
  if (Array.isArray(part)) {
    return part.reduce((sum, item) => sum + fieldBytes(item), 0);
  }
  if (isEntry(part)) return entryBytes(part);
  return "type" in part
    ? OPERATION_OVERHEAD_BYTES + resultBytes(part as OperationResult)
    : 0;
}

function isEntry(part: object): part is api.Entry {
  return "modRevision" in part;
}

/** The size of entries for size limits, in bytes. */
export function sumBytes(entries: readonly api.Entry[]): number {
  return entries.reduce((sum, entry) => sum + entryBytes(entry), 0);
}

/** The size of an entry for size limits, in bytes. */
export function entryBytes(entry: api.Entry): number {
  return entry.key.length + entry.value.length + ENTRY_OVERHEAD_BYTES;
}

/**
 * The bytes that size limits count for an entry's revisions, version and lease, besides its key and
 * value.
 */
export const ENTRY_OVERHEAD_BYTES = 64;

/**
 * Copies a result deeply. The values of the original are views of a whole log entry or block of
 * rows, which they would keep in memory. The copy lacks the undefined properties that decoding
 * adds, such as `header`. Each entry is passed through `convert` before it is copied.
 */
export function copyResult<Part>(
  part: Part,
  convert: (entry: api.Entry) => api.Entry = (entry) => entry,
): Part {
  if (typeof part !== "object" || part === null) return part;
  if (part instanceof Uint8Array) return new Uint8Array(part) as Part;
  if (Array.isArray(part)) {
    return part.map((item) => copyResult(item, convert)) as Part;
  }
  const fields = isEntry(part) ? convert(part) as Part : part;
  const copy: Partial<Part> = {};
  for (const name in fields) {
    const field = fields[name];
    if (field !== undefined) copy[name] = copyResult(field, convert);
  }
  return copy as Part;
}
