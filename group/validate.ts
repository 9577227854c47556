/**
 * Checks requests without looking at the state: lengths, counts and numbers. The functions throw a
 * `DkvError`.
 *
 * @module
 */

import type {
  AtomicOperation,
  Command,
  Key,
  KeyRange,
  Operation,
  PutOperation,
  RangeOperation,
  TransactRequest,
} from "../store/command.ts";
import { findDuplicateWrite } from "../store/transaction_apply.ts";
import { SETTINGS } from "../base/config.ts";
import { LIMITS } from "../base/limits.ts";
import { DkvError, unreachable } from "../base/errors.ts";
import { checkOperand } from "../store/atomic_op.ts";

export function checkKey(key: Key): void {
  if (key.length === 0) throw new DkvError("KEY_EMPTY", "The key is empty");
  if (key.length > LIMITS.keyBytesMax) {
    throw new DkvError(
      "KEY_TOO_LARGE",
      `The key is too large: ${key.length} bytes, at most ${LIMITS.keyBytesMax}`,
    );
  }
}

function checkValue(value: Uint8Array): void {
  if (value.length > LIMITS.valueBytesMax) {
    throw new DkvError(
      "VALUE_TOO_LARGE",
      `The value is too large: ${value.length} bytes, at most ${LIMITS.valueBytesMax}`,
    );
  }
}

/** Checks the length of the bounds. An empty range is valid. */
export function checkRange({ start, end }: KeyRange): void {
  for (const bound of [start, end ?? ""]) {
    // A range that contains only the longest possible key has an end that is one byte longer.
    if (bound.length > LIMITS.keyBytesMax + 1) {
      throw new DkvError(
        "KEY_TOO_LARGE",
        `A bound of the range is too large: ${bound.length} bytes, at most ${LIMITS.keyBytesMax}`,
      );
    }
  }
}

export function checkRevision(revision: number): void {
  if (!Number.isSafeInteger(revision) || revision < 0) {
    throw new DkvError(
      "REVISION_INVALID",
      `A revision must be an integer from 0 to 2^53 - 1, not ${revision}`,
    );
  }
}

export function checkCount(name: string, count: number): void {
  if (!Number.isSafeInteger(count) || count < 0) {
    throw new DkvError(
      "MALFORMED",
      `The ${name} must be an integer of 0 or more, not ${count}`,
    );
  }
}

export function checkLease(lease: bigint): void {
  if (lease !== 0n) return;
  throw new DkvError("LEASE_INVALID", "A lease id must not be 0");
}

/** The same limits as for leases, but a key may live shorter than an election takes. */
function checkTtl(operation: PutOperation | AtomicOperation): void {
  const { ttlMs, lease } = operation;
  if (ttlMs === undefined) return;
  if (
    !Number.isSafeInteger(ttlMs) || ttlMs < 1 || ttlMs > LIMITS.leaseTtlMsMax
  ) {
    throw new DkvError(
      "LEASE_INVALID",
      `The TTL of a key must be 1 to ${LIMITS.leaseTtlMsMax} ms, not ${ttlMs}`,
    );
  }
  if (lease) {
    throw new DkvError(
      "LEASE_INVALID",
      `A key can't have a TTL and a lease: ${ttlMs} ms and lease ${lease}`,
    );
  }
}

export function checkOperation(
  operation: Exclude<Operation, TransactRequest>,
): void {
  switch (operation.type) {
    case "put":
      checkKey(operation.key);
      checkTtl(operation);
      return checkValue(operation.value);
    case "atomic": {
      checkKey(operation.key);
      checkTtl(operation);
      checkValue(operation.operand);
      const error = checkOperand(operation);
      if (error !== null) throw new DkvError(error.code, error.message);
      return;
    }
    case "delete":
      checkRange(operation.range);
      return;
    case "get":
      return checkKey(operation.key);
    case "list":
      checkRange(operation.range);
      return checkCount("limit", operation.limit);
    case "range":
      return checkRangeOperation(operation);
    default:
      unreachable(operation);
  }
}

export function checkRangeOperation(operation: RangeOperation): void {
  checkRange(operation.range);
  checkRevision(Math.abs(operation.revision));
  checkCount("limit", operation.limit);
  checkRevision(operation.modRevisionMin);
  checkRevision(operation.modRevisionMax);
  checkRevision(operation.createRevisionMin);
  checkRevision(operation.createRevisionMax);
}

export function checkTransaction(
  request: TransactRequest,
  { operationsMax }: { operationsMax: number },
): void {
  checkBranches(request, operationsMax);
  const ranges = countRangeCompares(request);
  const rangesMax = LIMITS.rangeComparesMax;
  if (ranges > rangesMax) {
    throw new DkvError(
      "TOO_MANY_OPERATIONS",
      `Too many comparisons of ranges in one transaction: ${ranges}, at most ${rangesMax}`,
    );
  }
  const total = countOperations(request);
  const totalMax = LIMITS.nestedOperationsMax;
  if (total > totalMax) {
    throw new DkvError(
      "TOO_MANY_OPERATIONS",
      `Too many operations in nested transactions: ${total}, at most ${totalMax}`,
    );
  }
  const twice = findDuplicateWrite(request);
  if (twice === null) return;
  throw new DkvError(
    "DUPLICATE_KEY",
    `The key ${printable(twice)} is changed twice in one transaction`,
  );
}

/**
 * As in etcd, a nested transaction can use the part of `operationsMax` that the outer one doesn't.
 */
function checkBranches(request: TransactRequest, operationsMax: number): void {
  const { compares, then, else: otherwise } = request;
  const lists = { compares, then, else: otherwise };
  for (const [name, list] of Object.entries(lists)) {
    if (list.length > operationsMax) {
      throw new DkvError(
        "TOO_MANY_OPERATIONS",
        `Too many operations in \`${name}\`: ${list.length}, at most ${operationsMax}`,
      );
    }
  }
  for (const { key, end, target } of compares) {
    checkKey(key);
    if (end !== undefined) checkRange({ start: key, end });
    if (target.type === "value") checkValue(target.value);
    if ("number" in target && !Number.isSafeInteger(target.number)) {
      const text = `A compared number must be below 2^53: ${target.number}`;
      throw new DkvError("MALFORMED", text);
    }
  }
  const left = operationsMax -
    Math.max(compares.length, then.length, otherwise.length);
  for (const operation of [...then, ...otherwise]) {
    if (operation.type === "transact") checkBranches(operation, left);
    else checkOperation(operation);
  }
}

/** The number of comparisons that apply to all keys of a range, each of which every node must visit. */
function countRangeCompares(request: TransactRequest): number {
  const { compares, then, else: otherwise } = request;
  return [...then, ...otherwise].reduce(
    (sum, one) => sum + (one.type === "transact" ? countRangeCompares(one) : 0),
    compares.filter(({ end }) => end !== undefined).length,
  );
}

/** The number of operations and comparisons, including nested transactions and theirs. */
function countOperations(request: TransactRequest): number {
  const { compares, then, else: otherwise } = request;
  return [...then, ...otherwise].reduce(
    (sum, one) =>
      sum + 1 + (one.type === "transact" ? countOperations(one) : 0),
    compares.length,
  );
}

/**
 * Checks a command that another node has forwarded. The store itself checks what depends on its
 * state, and everything about requests that have no case here.
 */
export function checkCommand(
  { writeId, request }: Command,
  bytes: number,
): void {
  const { clientIdBytesMax, commandBytesMax } = LIMITS;
  if (bytes > commandBytesMax) {
    throw new DkvError(
      "REQUEST_TOO_LARGE",
      `The command has ${bytes} bytes, at most ${commandBytesMax}`,
    );
  }
  if (writeId !== null && writeId.client.length > clientIdBytesMax) {
    throw new DkvError(
      "MALFORMED",
      `The client id has ${writeId.client.length} bytes, at most ${clientIdBytesMax}`,
    );
  }
  switch (request.type) {
    case "put":
    case "delete":
      return checkOperation(request);
    case "transact":
      return checkTransaction(request, {
        operationsMax: SETTINGS.transactionOperationsMax.max,
      });
  }
}

/** Quotes a key for a message: escapes all but printable ASCII, and cuts long keys. */
export function printable(key: Key): string {
  const shown = key.slice(0, 40).replace(
    /[^\x20-\x7e]/g,
    (unit) => `\\x${unit.charCodeAt(0).toString(16).padStart(2, "0")}`,
  );
  return `"${shown}"${key.length > 40 ? "…" : ""}`;
}
