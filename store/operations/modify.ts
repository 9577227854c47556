/**
 * `modify` computes the new value of a key from its current value while the log entry is applied,
 * so that clients don't have to read and compare first.
 *
 * ```text
 *   current      function  encoding  operand    new
 *   absent       add       decimal   1          1
 *   41           add       decimal   1          42
 *   41           add       decimal   -100       -59
 *   41           max       decimal   7          41
 *   "41 seats"   add       decimal   1          error
 *   2^63 - 1     add       decimal   1          error
 *   2^53 - 1     add       decimal   1          error, with `needsSafeInteger`
 *   2^64 - 1     add       uint64le  2          1
 *   ab           append    -         cd         abcd
 *   ab           keep      -         -          ab
 *   ab           set       -         cd         cd
 *   absent       keep, set                      error
 * ```
 *
 * `keep` lets a request change just the TTL or the lease. `touch` is like `keep`, but its result
 * has no value, so it needs no permission to read the key.
 *
 * @module
 */
import { DkvError } from "../../base/errors.ts";
import { fromLatin1 } from "../../base/encoding/latin1.ts";
import { NO_BYTES } from "../../base/encoding/protobuf.ts";
import {
  deadlineOf,
  isDeadline,
  type LeaseOrDeadline,
} from "../../proto/formats/deadline.ts";
import { decodeDecimal, isInt64 } from "../../proto/formats/decimal.ts";
import type {
  ModifyRequest,
  ModifyRequestEncoding,
} from "../../proto/generated/kvstore.ts";
import { all, withPrevious } from "../users/footprint.ts";
import type { KeyWrite } from "../keys.ts";
import { rangeOf } from "../range.ts";
import {
  type ErrorResult,
  errorResult,
  isErrorResult,
  withDeferred,
} from "../result.ts";
import { checkRequiredIndexes } from "./change_indexes.ts";
import type { OperationDefinition } from "./definition.ts";
import { checkKey, checkTtl } from "../validate.ts";

const UINT64_BYTES = 8;
/** How much of a key is quoted in an error message. */
const SHOWN_BYTES = 40;

export const MODIFY: OperationDefinition<ModifyRequest> = {
  check(request) {
    checkKey(request.key);
    checkTtl(request);
    checkRequiredIndexes(request);
    if (keepsValue(request) && request.operand.length > 0) {
      const text =
        "A modify operation that keeps the value must not have an operand";
      throw new DkvError("MALFORMED", text);
    }
    const isDecimal = isArithmetic(request) && request.encoding === "decimal";
    if (request.needsSafeInteger && !isDecimal) {
      const text = "needs_safe_integer is only for decimal numbers";
      throw new DkvError("MALFORMED", text);
    }
    const error = checkOperand(request);
    if (error !== null) throw new DkvError(error.code, error.message);
  },

  footprint({ key, function: name, operand, lease = 0n, returnPrevious }) {
    const range = rangeOf(key);
    const store = {
      type: "store",
      key,
      valueBytes: operand.length,
      value: name === "set" || name === "append" ? operand : undefined,
      lease,
      rewritesValue: name !== "set",
    } as const;
    // `set` and `touch` reveal nothing of the current value. The results of the other functions do,
    // so these need the permission to read the key, which `from` also demands.
    const write = name === "set" || name === "touch"
      ? store
      : name === "append"
      ? { ...store, from: key }
      : all(store, { type: "read", range });
    return withPrevious(write, returnPrevious && range);
  },

  apply(request, execution) {
    // This first phase only checks. The function that it returns makes the change, and is called
    // once all operations of the transaction have passed their checks.
    const { key, returnPrevious } = request;
    const { mvcc, keys, limits: { valueBytesMax } } = execution;
    // No other operation of the transaction may write the key, so its value can't change meanwhile.
    const record = mvcc.find(key);
    // `set` needs to know only that the key exists.
    const isRead = record && request.function !== "set";
    const current = isRead
      ? execution.readValue(record)
      : record
      ? NO_BYTES
      : null;
    if (current !== null && isErrorResult(current)) return current;
    const value = modifiedValue(request, { current, valueBytesMax });
    if (isErrorResult(value)) return value;
    if (request.needsSafeInteger && !isSafeInteger(value)) {
      return unsafeError(key);
    }
    const lease = request.lease ?? record?.lease ?? 0n;
    const write = {
      key,
      value,
      lease,
      // A key that keeps its lease or TTL ignores `ttlMs`. So a counter expires that long after its
      // first addition, and not after its last.
      ttlMs: lease ? undefined : request.ttlMs,
    };
    const { requiredIndexes } = request;
    const from = keepsValue(request) ? key : undefined;
    const error = execution.announcePut(write, { requiredIndexes, from }) ??
      execution.chargeBytes(value.length);
    if (error !== null) return error;
    const isRenewal = onlySetsExpiry(request) &&
      postpones(write, { lease: record!.lease, nowMs: keys.wallTimeMs });
    const readPrevious = execution.selectReplaced(returnPrevious && key);
    return () => {
      const { entries, deferred } = readPrevious();
      const version = isRenewal ? keys.renew(write) : execution.put(write);
      return withDeferred({
        type: "modify",
        revision: mvcc.revision,
        version,
        value: request.function === "touch" ? NO_BYTES : value,
        previous: entries[0] ?? null,
        ...isRenewal && { isRenewal },
      }, deferred);
    };
  },
};

function keepsValue({ function: name }: ModifyRequest): boolean {
  return name === "keep" || name === "touch";
}

function isArithmetic({ function: name }: ModifyRequest): boolean {
  return name === "add" || name === "min" || name === "max";
}

/** True if a request changes nothing but the TTL or the lease of a key that exists. */
function onlySetsExpiry(request: ModifyRequest): boolean {
  return keepsValue(request) && request.lease !== undefined &&
    !request.returnPrevious;
}

/**
 * True if a key, whose newest version has `lease`, has a TTL, and a write gives the key the same or
 * a later deadline. Such a renewal needs no new version (`store/deadlines/renewals.ts`). An earlier
 * deadline does: it deletes data sooner, so watches must report it, and a revert must be able to
 * undo it.
 */
function postpones(
  write: KeyWrite,
  { lease, nowMs }: { lease: LeaseOrDeadline; nowMs: number },
): boolean {
  if (!isDeadline(lease)) return false;
  if (write.ttlMs !== undefined) {
    return nowMs + write.ttlMs >= deadlineOf(lease);
  }
  return isDeadline(write.lease) && write.lease >= lease;
}

/** Returns an error if the operand is invalid regardless of the current value. */
export function checkOperand(operation: ModifyRequest): ErrorResult | null {
  const { encoding, operand } = operation;
  if (!isArithmetic(operation)) return null;
  if (decode(operand, encoding) !== null) return null;
  return errorResult(
    "MALFORMED",
    `The operand of ${operation.function} is not ${nameOf(encoding)}`,
  );
}

/**
 * Computes the new value. `current` is null if the key doesn't exist; then the new value is the
 * operand, except for `keep`, `touch` and `set`, which fail. All replicas must get the same bytes
 * or the same error.
 */
export function modifiedValue(
  operation: ModifyRequest,
  { current, valueBytesMax }: {
    current: Uint8Array | null;
    valueBytesMax: number;
  },
): Uint8Array | ErrorResult {
  if (operation.function === "append") {
    return appended(operation, current, valueBytesMax);
  }
  if (
    operation.function === "keep" || operation.function === "touch" ||
    operation.function === "set"
  ) {
    if (current === null) {
      return errorResult(
        "KEY_NOT_FOUND",
        `Key not found: ${quoted(operation.key)}`,
      );
    }
    return operation.function === "set" ? operation.operand : current.slice();
  }
  const error = checkOperand(operation);
  if (error !== null) return error;
  const { key, encoding, operand } = operation;
  if (current === null) return operand;
  const number = decode(current, encoding);
  if (number === null) {
    // Errors end up in logs and in sessions, so they never quote the value.
    return errorResult(
      "VALUE_INVALID",
      `The value of key ${quoted(key)} is not ${nameOf(encoding)}`,
    );
  }
  const by = decode(operand, encoding)!;
  switch (operation.function) {
    case "add":
      return sum(operation, [number, by]);
    case "min":
      return by < number ? operand : current.slice();
    case "max":
      return by > number ? operand : current.slice();
  }
}

function sum(
  { key, encoding }: ModifyRequest,
  [number, by]: readonly [bigint, bigint],
): Uint8Array | ErrorResult {
  const total = number + by;
  if (encoding === "uint64le") {
    const bytes = new Uint8Array(UINT64_BYTES);
    new DataView(bytes.buffer).setBigUint64(0, total, true);
    return bytes;
  }
  if (isInt64(total)) return fromLatin1(total.toString());
  return errorResult(
    "VALUE_INVALID",
    `The value of key ${quoted(key)} would overflow a signed 64-bit integer`,
  );
}

function appended(
  { key, operand }: ModifyRequest,
  current: Uint8Array | null,
  valueBytesMax: number,
): Uint8Array | ErrorResult {
  const before = current?.length ?? 0;
  const length = before + operand.length;
  if (length > valueBytesMax) {
    return errorResult(
      "VALUE_TOO_LARGE",
      `The value of key ${
        quoted(key)
      } would be too large: ${length} bytes, at most ${valueBytesMax}`,
    );
  }
  if (current === null) return operand;
  const bytes = new Uint8Array(length);
  bytes.set(current);
  bytes.set(operand, before);
  return bytes;
}

// ------------------------------------------------------------------ numbers

/**
 * The number that the bytes encode, or null.
 *
 * Decimal numbers must be in canonical form, as in Redis: no `+`, no `-0`, no leading zeros and no
 * whitespace. This way, equal numbers have equal values, and other text isn't mistaken for a
 * counter.
 */
function decode(
  bytes: Uint8Array,
  encoding: ModifyRequestEncoding,
): bigint | null {
  if (encoding === "uint64le") {
    if (bytes.length !== UINT64_BYTES) return null;
    const { buffer, byteOffset } = bytes;
    return new DataView(buffer, byteOffset, UINT64_BYTES)
      .getBigUint64(0, true);
  }
  return decodeDecimal(bytes);
}

/** True if a JavaScript number holds this decimal number exactly. */
function isSafeInteger(decimal: Uint8Array): boolean {
  return Number.isSafeInteger(Number(decodeDecimal(decimal)));
}

function unsafeError(key: string): ErrorResult {
  return errorResult(
    "VALUE_INVALID",
    `The value of key ${
      quoted(key)
    } would not fit a JavaScript number, so it stays as it is. Pass a bigint, such as 1n`,
  );
}

function nameOf(encoding: ModifyRequestEncoding): string {
  return encoding === "decimal"
    ? "a 64-bit decimal integer"
    : "an 8-byte integer";
}

/** Quotes a text, shortened if it is long. */
function quoted(text: string): string {
  return JSON.stringify(
    text.length > SHOWN_BYTES ? `${text.slice(0, SHOWN_BYTES)}...` : text,
  );
}
