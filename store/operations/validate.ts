/**
 * Checks requests without looking at the state: lengths, counts and numbers. The functions throw a
 * `DkvError`.
 *
 * @module
 */

import type {
  AtomicOperation,
  AtomicWriteRequest,
  Command,
  Key,
  Operation,
  PutOperation,
  RangeOperation,
  Request,
  TransactRequest,
} from "../command.ts";
import { findDuplicateWrite } from "./transaction_apply.ts";
import { SETTINGS } from "../../base/config.ts";
import { LIMITS } from "../../base/limits.ts";
import { DkvError, unreachable } from "../../base/errors.ts";
import { checkOperand } from "./atomic_op.ts";

export function checkKey(key: Key): void {
  if (key.length === 0) throw new DkvError("KEY_EMPTY", "The key is empty");
}

/** The longest key or bound and the largest value of a request, and its totals with nested transactions. */
interface Sizes {
  keyBytes: number;
  valueBytes: number;
  /** Includes comparisons. */
  operations: number;
}

/** Checks the keys and values of a write. As in etcd, each may be as large as a request. */
export function checkSizes(request: Request, bytesMax: number): void {
  const sizes = sizesOf(request);
  if (sizes.keyBytes > bytesMax) {
    const text =
      `The key is too large: ${sizes.keyBytes} bytes, at most ${bytesMax}`;
    throw new DkvError("KEY_TOO_LARGE", text);
  }
  if (sizes.valueBytes > bytesMax) {
    const text =
      `The value is too large: ${sizes.valueBytes} bytes, at most ${bytesMax}`;
    throw new DkvError("VALUE_TOO_LARGE", text);
  }
}

function sizesOf(
  request: Request | Operation,
  sizes: Sizes = { keyBytes: 0, valueBytes: 0, operations: 0 },
): Sizes {
  switch (request.type) {
    case "put":
      return grow(sizes, request.key.length, request.value.length);
    case "atomic":
      return grow(sizes, request.key.length, request.operand.length);
    case "get":
      return grow(sizes, request.key.length);
    case "delete":
    case "list":
    case "range": {
      // The bound after a key is one byte longer.
      const { start, end } = request.range;
      return grow(sizes, Math.max(start.length, end?.length ?? 0) - 1);
    }
    case "transact": {
      const operations = [...request.then, ...request.else];
      sizes.operations += request.compares.length + operations.length;
      for (const { key, end, target } of request.compares) {
        const keyBytes = Math.max(key.length, (end?.length ?? 0) - 1);
        grow(
          sizes,
          keyBytes,
          target.type === "value" ? target.value.length : 0,
        );
      }
      for (const operation of operations) sizesOf(operation, sizes);
    }
  }
  return sizes;
}

function grow(sizes: Sizes, keyBytes: number, valueBytes = 0): Sizes {
  sizes.keyBytes = Math.max(sizes.keyBytes, keyBytes);
  sizes.valueBytes = Math.max(sizes.valueBytes, valueBytes);
  return sizes;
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
      return checkTtl(operation);
    case "atomic": {
      checkKey(operation.key);
      checkTtl(operation);
      const error = checkOperand(operation);
      if (error !== null) throw new DkvError(error.code, error.message);
      return;
    }
    case "delete":
      return;
    case "get":
      return checkKey(operation.key);
    case "list":
      return checkCount("limit", operation.limit);
    case "range":
      return checkRangeOperation(operation);
    default:
      unreachable(operation);
  }
}

/** Checks a write of Deno KV from the client library. Its size is limited only by that of a request. */
export function checkAtomicWrite(request: AtomicWriteRequest): void {
  const { database, checks, mutations } = request;
  const refuse = (text: string) => new DkvError("MALFORMED", text);
  if (!/^[^/]{1,255}$/.test(database)) {
    throw refuse(`No database of Deno KV has the name ${printable(database)}`);
  }
  for (const { key } of [...checks, ...mutations]) checkKey(key);
  for (const { versionstamp: { length } } of checks) {
    if (length === 0 || length === 10) continue;
    throw refuse(`A versionstamp has ${length} bytes, not 10`);
  }
  for (const mutation of mutations) {
    if (!("value" in mutation)) continue;
    const { encoding, data } = mutation.value;
    if (encoding === "u64" && data.length !== 8) {
      throw refuse(`A KvU64 has ${data.length} bytes, not 8`);
    }
    if ("expireAtMs" in mutation) {
      checkCount("expiry time", mutation.expireAtMs);
    }
  }
}

export function checkRangeOperation(operation: RangeOperation): void {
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
  const total = sizesOf(request).operations;
  // Comparisons and both branches of a transaction without nested ones always fit.
  const totalMax = Math.max(LIMITS.nestedOperationsMax, 3 * operationsMax);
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
  for (const { key, target } of compares) {
    checkKey(key);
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

/**
 * Checks a command that another node has forwarded. The store itself checks what depends on its
 * state, and everything about requests that have no case here.
 */
export function checkCommand(
  { writeId, request }: Command,
  bytes: number,
): void {
  const { clientIdBytesMax } = LIMITS;
  const commandBytesMax = request.type === "restore"
    ? LIMITS.restoreBytesMax
    : LIMITS.commandBytesMax;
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
