/**
 * Executes transactions. Comparisons choose the operations, and all operations are checked before
 * the first one changes anything, so a transaction takes effect completely or not at all.
 *
 * ```text
 *   transaction ──choose──▶ operations of `then` or `else`, also for nested transactions
 *                              └─prepare──▶ operations that cannot fail, or an error
 *                                             └─run──▶ results, in one revision
 * ```
 *
 * @module
 */
import type {
  AtomicOperation,
  Compare,
  DeleteOperation,
  Key,
  KeyRange,
  Operation,
  PutOperation,
  StoredEntry,
  TransactRequest,
} from "../command.ts";
import { DkvError, unreachable } from "../../base/errors.ts";
import { isDeadline } from "../../proto/formats/deadline.ts";
import { applyAtomicOperation } from "./atomic_op.ts";
import type { KeyRecord } from "../index/key_index.ts";
import {
  compareBytes,
  needsAll,
  needsValues,
  rangeOf,
  type RangeOperation,
  type RangeQuery,
  readOf,
} from "../range.ts";
import { allSteps } from "../../base/scheduler.ts";
import { RangeReader } from "../range_read.ts";
import {
  type ErrorResult,
  errorResult,
  type OperationResult,
  type Result,
  sumBytes,
} from "../result.ts";
import { entryAfter, type Mvcc, type WatchEvent } from "../mvcc.ts";

export interface TransactionLimits {
  /** For values that atomic operations compute; the service checks the values that clients send. */
  readonly valueBytesMax: number;
  /** Maximum size of the entries in the result of one command. */
  readonly responseBytesMax: number;
  /** Keys and values in the ranges that one transaction compares. */
  readonly comparedKeysMax: number;
  readonly comparedValuesMax: number;
}

/** The part of the store that transactions use. */
export interface TransactionStore {
  readonly mvcc: Mvcc;
  readonly limits: TransactionLimits;
  /** Returns the error with which a put would fail; null if it would succeed. */
  checkPut(put: PutOperation): ErrorResult | null;
  put(
    put: PutOperation,
    revision: number,
  ): { event: WatchEvent; previous: StoredEntry | null };
  /** Gives a key with a deadline that of the put, without a new version. Returns its entry. */
  renew(put: PutOperation): StoredEntry;
  delete(
    operation: DeleteOperation,
    revision: number,
  ): { deleted: number; previous: StoredEntry[] };
}

/** The operations of a transaction that will run, after its comparisons were evaluated. */
interface Branch {
  readonly type: "branch";
  readonly succeeded: boolean;
  readonly operations:
    readonly (Exclude<Operation, TransactRequest> | Branch)[];
}

/** An atomic operation whose new value has been computed. */
interface PreparedAtomic {
  readonly type: "atomic";
  /** Stores the new value. */
  readonly put: PutOperation;
  /** True if only the deadline of the key changes. */
  readonly isRenewal: boolean;
}

/** An operation that cannot fail. */
type Prepared =
  | Exclude<Operation, AtomicOperation | TransactRequest>
  | PreparedAtomic
  | {
    readonly type: "transact";
    readonly succeeded: boolean;
    readonly operations: readonly Prepared[];
  };

/** Runs a transaction. If it returns an error, nothing was changed. */
export function applyTransaction(
  request: TransactRequest,
  store: TransactionStore,
): Result {
  const duplicate = findDuplicateWrite(request);
  if (duplicate !== null) {
    return errorResult(
      "DUPLICATE_KEY",
      `Transaction writes a key twice: ${JSON.stringify(duplicate)}`,
    );
  }
  const refusal = checkCompared(request, store);
  if (refusal !== null) return refusal;
  const branch = choose(request, store.mvcc);
  const { deferReads = false } = request;
  const operations = new Preparation(store, deferReads).prepare(
    branch.operations,
  );
  if ("type" in operations) return operations;
  const { mvcc } = store;
  const revision = mvcc.revision + 1;
  const results = operations.map((one) =>
    run(one, { store, revision, deferReads })
  );
  return {
    type: "transact",
    revision: mvcc.revision,
    succeeded: branch.succeeded,
    results,
  };
}

// ------------------------------------------------------------------ comparisons

/**
 * Evaluates the comparisons of a transaction and of those nested in it. All of them see the state
 * before the outermost transaction, as in etcd.
 */
function choose(request: TransactRequest, mvcc: Mvcc): Branch {
  const succeeded = request.compares.every((one) => isTrue(one, mvcc));
  const operations = succeeded ? request.then : request.else;
  return {
    type: "branch",
    succeeded,
    operations: operations.map((operation) =>
      operation.type === "transact" ? choose(operation, mvcc) : operation
    ),
  };
}

/** The error if the ranges that a transaction compares are too large, otherwise null. */
function checkCompared(
  request: TransactRequest,
  { mvcc, limits }: TransactionStore,
): ErrorResult | null {
  let keys = 0;
  let values = 0;
  const add = ({ compares, then, else: otherwise }: TransactRequest) => {
    for (const { key: start, end, target } of compares) {
      if (end === undefined) continue;
      const count = mvcc.count({ start, end }, mvcc.revision);
      keys += count;
      if (target.type === "value") values += count;
    }
    for (const one of [...then, ...otherwise]) {
      if (one.type === "transact") add(one);
    }
  };
  add(request);
  const refusal = (count: number, what: string, max: number) =>
    count <= max ? null : errorResult(
      "REQUEST_TOO_LARGE",
      `The transaction compares ${count} ${what}, at most ${max}`,
    );
  return refusal(values, "values", limits.comparedValuesMax) ??
    refusal(keys, "keys", limits.comparedKeysMax);
}

function isTrue(compare: Compare, mvcc: Mvcc): boolean {
  const { key: start, end } = compare;
  const holds = (record?: KeyRecord) =>
    isTrueFor(
      compare,
      record && { record, value: () => mvcc.read(record.position).value },
    );
  if (end === undefined) return holds(mvcc.find(start));
  let result = holds(); // An empty range compares like a missing key.
  mvcc.visit({ start, end }, (record) => result = holds(record));
  return result;
}

/** Compares one key; `found` is undefined if the key does not exist. */
export function isTrueFor(
  { target, relation }: Compare,
  found: {
    record: Pick<
      KeyRecord,
      "version" | "createRevision" | "revision" | "lease"
    >;
    value: () => Uint8Array;
  } | undefined,
): boolean {
  const record = found?.record;
  let order: number;
  switch (target.type) {
    case "version":
      order = (record?.version ?? 0) - target.number;
      break;
    case "createRevision":
      order = (record?.createRevision ?? 0) - target.number;
      break;
    case "modRevision":
      order = (record?.revision ?? 0) - target.number;
      break;
    case "lease": {
      const lease = record?.lease ?? 0n;
      order = lease < target.lease ? -1 : lease > target.lease ? 1 : 0;
      break;
    }
    case "value":
      if (found === undefined) return false;
      order = compareBytes(found.value(), target.value);
      break;
    default:
      return unreachable(target);
  }
  switch (relation) {
    case "equal":
      return order === 0;
    case "notEqual":
      return order !== 0;
    case "less":
      return order < 0;
    case "greater":
      return order > 0;
    default:
      return unreachable(relation);
  }
}

// ------------------------------------------------------------------ preparation

/**
 * Checks all operations and computes the results of atomic ones, on the state before the
 * transaction. That is also the state in which each atomic operation runs, because no other
 * operation may write the same key. New values count toward `responseBytesMax`: they are part of
 * the result, and can be much larger than the command.
 *
 * Writes are checked before reads, as in etcd, so that a transaction with several errors reports
 * the same one.
 */
class Preparation {
  readonly #store: TransactionStore;
  readonly #deferReads: boolean;
  #bytesLeft: number;

  constructor(store: TransactionStore, deferReads: boolean) {
    this.#deferReads = deferReads;
    this.#store = store;
    this.#bytesLeft = store.limits.responseBytesMax;
  }

  prepare(operations: Branch["operations"]): readonly Prepared[] | ErrorResult {
    const prepared = this.#prepareAll(operations);
    if ("type" in prepared) return prepared;
    return this.#checkResponse(operations) ?? prepared;
  }

  #prepareAll(
    operations: Branch["operations"],
  ): readonly Prepared[] | ErrorResult {
    const all: Prepared[] = [];
    for (const operation of operations) {
      const prepared = this.#prepare(operation);
      if (prepared.type === "error") return prepared;
      all.push(prepared);
    }
    return all;
  }

  #prepare(operation: Branch["operations"][number]): Prepared | ErrorResult {
    switch (operation.type) {
      case "put":
        return this.#store.checkPut(operation) ?? operation;
      case "atomic": {
        const prepared = this.#prepareAtomic(operation);
        if (prepared.type === "error") return prepared;
        this.#bytesLeft -= prepared.put.value.length;
        return this.#bytesLeft < 0
          ? responseTooLarge(this.#store.limits)
          : prepared;
      }
      case "branch": {
        const operations = this.#prepareAll(operation.operations);
        const { succeeded } = operation;
        return "type" in operations
          ? operations
          : { type: "transact", succeeded, operations };
      }
      case "delete":
      case "get":
      case "list":
      case "range":
        return operation;
      default:
        return unreachable(operation);
    }
  }

  #prepareAtomic(operation: AtomicOperation): PreparedAtomic | ErrorResult {
    const { key, returnPrevious } = operation;
    const { mvcc, limits: { valueBytesMax } } = this.#store;
    const record = mvcc.find(key);
    const current = record === undefined
      ? null
      : mvcc.read(record.position).value;
    const value = applyAtomicOperation(operation, { current, valueBytesMax });
    if ("code" in value) return value;
    const lease = operation.lease ?? record?.lease ?? 0n;
    const ttl = operation.ttlMs === undefined || lease !== 0n
      ? {}
      : { ttlMs: operation.ttlMs };
    const put = {
      type: "put",
      key,
      value,
      lease,
      ...ttl,
      returnPrevious,
    } as const;
    const isRenewal = operation.lease !== null && !returnPrevious &&
      (operation.function === "keep" || operation.function === "touch") &&
      isDeadline(record?.lease ?? 0n) && ("ttlMs" in ttl || isDeadline(lease));
    return this.#store.checkPut(put) ?? { type: "atomic", put, isRenewal };
  }

  /** Returns an error if the entries to return exceed `responseBytesMax` or cannot be read. */
  #checkResponse(operations: Branch["operations"]): ErrorResult | null {
    for (const operation of operations) {
      if (operation.type === "branch") {
        const error = this.#checkResponse(operation.operations);
        if (error !== null) return error;
        continue;
      }
      const bytes = responseBytes(operation, {
        mvcc: this.#store.mvcc,
        bytesMax: this.#bytesLeft,
        deferReads: this.#deferReads,
      });
      if (typeof bytes !== "number") return bytes;
      this.#bytesLeft -= bytes;
      if (this.#bytesLeft < 0) return responseTooLarge(this.#store.limits);
    }
    return null;
  }
}

/**
 * The size of the entries that an operation would return if it ran now: Infinity if it exceeds
 * `bytesMax`, or an error if the revision to read is invalid.
 */
export function responseBytes(
  operation: Exclude<Operation, TransactRequest>,
  options: { mvcc: Mvcc; bytesMax: number; deferReads?: boolean },
): number | ErrorResult {
  const { mvcc, bytesMax, deferReads } = options;
  switch (operation.type) {
    case "put":
    case "atomic":
      return operation.returnPrevious && !deferReads
        ? listBytes(rangeOf(operation.key), { mvcc, bytesMax })
        : 0;
    case "delete":
      return operation.returnPrevious && !deferReads
        ? listBytes(operation.range, { mvcc, bytesMax })
        : 0;
    case "get":
      return listBytes(rangeOf(operation.key), { mvcc, bytesMax });
    case "list":
      return listBytes(operation.range, { mvcc, bytesMax, ...operation });
    case "range":
      try {
        mvcc.pointOf(operation.revision);
        return deferReads ? 0 : rangeCost(operation, { mvcc, bytesMax });
      } catch (error) {
        if (!(error instanceof DkvError) || error.code === "DATA_CORRUPT") {
          throw error;
        }
        return errorResult(error.code, error.message);
      }
    default:
      return unreachable(operation);
  }
}

/** Counting a key of a past revision takes as long as reading an entry of this size. */
const COUNTED_KEY_BYTES = 16;

/**
 * Ranges can read much more than they return: to sort, filter or count past entries. All replicas and
 * releases must agree on this number.
 */
function rangeCost(
  operation: RangeOperation,
  { mvcc, bytesMax }: { mvcc: Mvcc; bytesMax: number },
): number {
  const { range, revision, limit, keysOnly, countOnly } = operation;
  const isPast = revision !== 0 && revision !== mvcc.revision;
  const counted = isPast ? mvcc.count(range, revision) : 0;
  const bytes = countOnly ? 0 : listBytes(range, {
    mvcc,
    bytesMax,
    revision,
    limit: limit === 0 || needsAll(operation) ? 0 : limit + 1,
    keysOnly: keysOnly && !needsValues(operation),
  });
  return Math.max(bytes, counted * COUNTED_KEY_BYTES);
}

function listBytes(range: KeyRange, options: {
  mvcc: Mvcc;
  bytesMax: number;
  revision?: number;
  limit?: number;
  keysOnly?: boolean;
  reverse?: boolean;
}): number {
  const { mvcc, bytesMax, revision = 0 } = options;
  const { limit = 0, keysOnly = false, reverse = false } = options;
  const page = { revision, limit, keysOnly, reverse, bytesMax };
  const { entries, more } = mvcc.list(range, page);
  const all = !more || limit > 0 && entries.length === limit;
  return all ? sumBytes(entries) : Infinity;
}

export function responseTooLarge(
  { responseBytesMax }: Pick<TransactionLimits, "responseBytesMax">,
): ErrorResult {
  return errorResult(
    "REQUEST_TOO_LARGE",
    `Response would be too large, or would require to read too much: more than ${responseBytesMax} ` +
      "bytes of entries; request fewer at a time",
  );
}

// ------------------------------------------------------------------ execution

interface Execution {
  readonly store: TransactionStore;
  /** The revision of the transaction's changes. */
  readonly revision: number;
  readonly deferReads: boolean;
}

function run(operation: Prepared, at: Execution): OperationResult {
  if (!at.deferReads) return runNow(operation, at);
  if (operation.type === "range") {
    return deferredRange(queryOf(operation, at), at.store.mvcc.revision);
  }
  const write = operation.type === "atomic" ? operation.put : operation;
  if (!("returnPrevious" in write && write.returnPrevious)) {
    return runNow(operation, at);
  }
  const range = write.type === "put" ? rangeOf(write.key) : write.range;
  const deferred = queryOf(readOf(range), at);
  const plain: Prepared = operation.type === "atomic"
    ? { ...operation, put: { ...operation.put, returnPrevious: false } }
    : { ...write, returnPrevious: false };
  return { ...runNow(plain, at), deferred };
}

/** The result of a range that is read later. */
export function deferredRange(
  deferred: RangeQuery,
  revision: number,
): OperationResult {
  return {
    type: "range",
    entries: [],
    count: 0,
    more: false,
    revision,
    deferred,
  };
}

/** Fixes the state that an operation sees, which includes the earlier changes of its transaction. */
function queryOf(
  operation: RangeOperation,
  { store, revision }: Execution,
): RangeQuery {
  const at = operation.revision === 0
    ? { revision: revision - 1, position: store.mvcc.nextPosition - 1 }
    : { revision: operation.revision };
  return { operation, at };
}

function runNow(operation: Prepared, at: Execution): OperationResult {
  const { store, revision } = at;
  const { mvcc } = store;
  switch (operation.type) {
    case "put": {
      const { event, previous } = store.put(operation, revision);
      return { type: "put", version: event.version, previous };
    }
    case "atomic": {
      if (operation.isRenewal) {
        const entry = store.renew(operation.put);
        return { type: "atomic", entry, previous: null };
      }
      const { event, previous } = store.put(operation.put, revision);
      return { type: "atomic", entry: entryAfter(event), previous };
    }
    case "delete": {
      const { deleted, previous } = store.delete(operation, revision);
      return { type: "delete", deleted, previous };
    }
    case "get":
      return { type: "get", entry: mvcc.get(operation.key, 0) };
    case "list": {
      const { limit, keysOnly, reverse } = operation;
      const { entries, more } = mvcc.list(operation.range, {
        revision: 0,
        limit,
        keysOnly,
        reverse,
        bytesMax: store.limits.responseBytesMax,
      });
      return { type: "list", entries, more };
    }
    case "range": {
      // No limit is needed: preparation has counted all entries except those that the transaction
      // itself writes, and these are limited by the size of a command.
      const reader = new RangeReader(() => mvcc);
      const { count, more, pages } = allSteps(
        reader.select(queryOf(operation, at)),
      );
      const entries = [...pages()].flat();
      return { type: "range", entries, count, more, revision: mvcc.revision };
    }
    case "transact": {
      const { succeeded, operations } = operation;
      const results = operations.map((one) => run(one, at));
      return { type: "transact", succeeded, results };
    }
    default:
      return unreachable(operation);
  }
}

// ------------------------------------------------------------------ checks without the store

/** The keys that some operations write. */
interface Writes {
  /** Keys of puts and atomic operations. */
  readonly keys: Set<Key>;
  readonly deletes: KeyRange[];
}

/**
 * Returns a key that the transaction could write twice, or null. A key changes at most once per
 * revision. Deletes may overlap, because the second one finds nothing left to delete, and `then`
 * and `else` may write the same keys, because only one of them runs.
 */
export function findDuplicateWrite(request: TransactRequest): Key | null {
  return collectWrites(request.then, { keys: new Set(), deletes: [] }) ??
    collectWrites(request.else, { keys: new Set(), deletes: [] });
}

/** Adds the writes of some operations to `before`, or returns the first key that is in both. */
function collectWrites(
  operations: readonly Operation[],
  before: Writes,
): Key | null {
  for (const operation of operations) {
    const duplicate = collectWrite(operation, before);
    if (duplicate !== null) return duplicate;
  }
  return null;
}

function collectWrite(operation: Operation, before: Writes): Key | null {
  const { keys, deletes } = before;
  switch (operation.type) {
    case "put":
    case "atomic": {
      const { key } = operation;
      if (keys.has(key) || deletes.some((range) => isIn(range, key))) {
        return key;
      }
      keys.add(key);
      return null;
    }
    case "delete": {
      for (const key of keys) if (isIn(operation.range, key)) return key;
      deletes.push(operation.range);
      return null;
    }
    case "get":
    case "list":
    case "range":
      return null;
    case "transact":
      return collectBranches(operation, before);
    default:
      return unreachable(operation);
  }
}

/** Collects the writes of both branches separately, so that they don't conflict with each other. */
function collectBranches(
  { then, else: otherwise }: TransactRequest,
  before: Writes,
): Key | null {
  const { keys, deletes } = before;
  const other = { keys: new Set(keys), deletes: [...deletes] };
  const deletesBefore = deletes.length;
  const duplicate = collectWrites(then, before) ??
    collectWrites(otherwise, other);
  for (const key of other.keys) keys.add(key);
  deletes.push(...other.deletes.slice(deletesBefore));
  return duplicate;
}

function isIn({ start, end }: KeyRange, key: Key): boolean {
  return key >= start && (end === null || key < end);
}

/** True if no operation of the transaction can change anything. */
export function onlyReads(request: TransactRequest): boolean {
  return [request.then, request.else].every((operations) =>
    operations.every((operation) =>
      operation.type === "get" || operation.type === "list" ||
      operation.type === "range" ||
      operation.type === "transact" && onlyReads(operation)
    )
  );
}
