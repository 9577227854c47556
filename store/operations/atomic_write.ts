/**
 * `atomicWrite` runs an atomic write of Deno KV.
 *
 * ```text
 *   checks ──▶ mutations, in order, on an overlay ──▶ one change per key of the store
 *     └─ one fails: no change                     └─ one fails: no change
 * ```
 *
 * The overlay is necessary because one write may mutate a key several times, while a key of the
 * store changes at most once per revision.
 *
 * @module
 */

import { leaseOfDeadline } from "../../proto/formats/deadline.ts";
import { commitKey, entryKey } from "../../proto/formats/denokv_keys.ts";
import {
  decodeStoredValue,
  type DenoKvNumber,
  type DenoKvValue,
  encodeStoredValue,
  fromDenoKvNumber,
  readV8Number,
  toDenoKvNumber,
  toVersionstamp,
} from "../../proto/formats/denokv_value.ts";
import { DkvError } from "../../base/errors.ts";
import { NO_BYTES } from "../../base/protobuf.ts";
import type { AtomicWrite, Mutation } from "../../proto/generated/entry.ts";
import type { EnqueueRequest } from "../../proto/generated/kvstore.ts";
import type { Access } from "../footprint.ts";
import type { StoreParts } from "../parts.ts";
import { type Key, rangeOf } from "../range.ts";
import { type ErrorResult, errorResult } from "../result.ts";
import type { CommandDefinition } from "./definition.ts";
import { ENQUEUE } from "./queue.ts";
import { checkCount, checkKey, printable } from "./validate.ts";

/** The state of a key of Deno KV during the write. */
interface Slot {
  /** Empty if the store doesn't have the key. */
  readonly versionstamp: string;
  /** The value after the mutations so far; null if there is none. Only set if `isChanged`. */
  current: DenoKvValue | null;
  /** Unix time at which a changed value expires; 0 for never. */
  expireAtMs: number;
  isChanged: boolean;
}

/** A longer bigint takes every node too long to decode, add and encode. */
const SUM_BYTES_MAX = 1024;
/** A placeholder in a key: the store knows the versionstamp only when it applies the write. */
const NEW_SUFFIX = "\xff".repeat(22);

export const ATOMIC_WRITE: CommandDefinition<AtomicWrite, "atomicWrite"> = {
  result: "atomicWrite",

  check({ database, checks, mutations, enqueues = [] }, limits) {
    for (const one of enqueues) ENQUEUE.check(one, limits);
    const refuse = (text: string) => new DkvError("MALFORMED", text);
    if (!/^[^/]{1,255}$/.test(database)) {
      throw refuse(
        `No database of Deno KV has the name ${printable(database)}`,
      );
    }
    for (const { key, versionstamp: { length } } of checks) {
      checkKey(key);
      if (length === 0 || length === 10) continue;
      throw refuse(`A versionstamp has ${length} bytes, not 10`);
    }
    for (const mutation of mutations) {
      if (mutation.type !== "setSuffixed") checkKey(mutation.key);
      if (mutation.type === "delete") continue;
      const { encoding, data } = mutation.value;
      if (encoding === "u64" && data.length !== 8) {
        throw refuse(`A KvU64 has ${data.length} bytes, not 8`);
      }
      if ("expireAtMs" in mutation) {
        checkCount("expiry time", mutation.expireAtMs);
      }
    }
  },

  footprint: ({ database, mutations, enqueues = [] }) => ({
    type: "all",
    parts: [
      { type: "useDenoKv", database },
      ...mutations.map((one) => accessOf(one, database)),
      ...enqueues.map(ENQUEUE.footprint),
    ],
  }),

  apply({ database, checks, mutations, enqueues = [] }, { store }) {
    const overlay = new Overlay(database, store);
    const failedChecks = checks.flatMap(({ key, versionstamp }, at) =>
      overlay.slot(key).versionstamp === versionstamp ? [] : [at]
    );
    if (failedChecks.length === 0) {
      for (const mutation of mutations) {
        const error = overlay.mutate(mutation);
        if (error !== null) return error;
      }
      overlay.commit(enqueues);
    }
    return { type: "atomicWrite", revision: store.mvcc.revision, failedChecks };
  },
};

function accessOf(mutation: Mutation, database: string): Access {
  const suffix = mutation.type === "setSuffixed" ? NEW_SUFFIX : "";
  const key = entryKey(database, mutation.key + suffix);
  return mutation.type === "delete"
    ? { type: "delete", range: rangeOf(key) }
    : { type: "store", key, valueBytes: mutation.value.data.length, lease: 0n };
}

class Overlay {
  readonly #database: string;
  readonly #store: StoreParts;
  /** The revision of the write. */
  readonly #revision: number;
  readonly #slots = new Map<Key, Slot>();

  constructor(database: string, store: StoreParts) {
    this.#database = database;
    this.#store = store;
    this.#revision = store.mvcc.revision + 1;
  }

  slot(key: Key): Slot {
    const known = this.#slots.get(key);
    if (known !== undefined) return known;
    const record = this.#store.mvcc.find(entryKey(this.#database, key));
    const slot = {
      versionstamp: record ? toVersionstamp(record.modRevision) : "",
      current: null,
      expireAtMs: 0,
      isChanged: false,
    };
    this.#slots.set(key, slot);
    return slot;
  }

  /** Only arithmetic reads a stored value, and it fails at the first large value. So a write reads few bytes. */
  #valueOf(key: Key): DenoKvValue | null {
    const { isChanged, current } = this.slot(key);
    if (isChanged) return current;
    const entry = this.#store.mvcc.get(entryKey(this.#database, key), 0);
    return entry && decodeStoredValue(entry.value);
  }

  mutate(mutation: Mutation): ErrorResult | null {
    switch (mutation.type) {
      case "set": {
        const { key, value, expireAtMs } = mutation;
        this.#put(key, value, expireAtMs);
        return null;
      }
      case "setSuffixed": {
        const { value, expireAtMs } = mutation;
        const key = mutation.key + versionSuffix(this.#revision);
        this.#put(key, value, expireAtMs);
        return null;
      }
      case "delete":
        this.#put(mutation.key, null);
        return null;
      case "sum":
      case "min":
      case "max": {
        const current = this.#valueOf(mutation.key);
        const value = mutation.type === "sum"
          ? sum(current, mutation)
          : extreme(current, mutation);
        if ("code" in value) return value;
        const { valueBytesMax } = this.#store.limits;
        if (value.data.length > valueBytesMax) {
          return errorResult(
            "VALUE_TOO_LARGE",
            `The result of a ${mutation.type} mutation is too large: ${value.data.length} ` +
              `bytes, at most ${valueBytesMax}`,
          );
        }
        this.#put(mutation.key, value);
        return null;
      }
    }
  }

  #put(key: Key, current: DenoKvValue | null, expireAtMs = 0): void {
    const slot = this.slot(key);
    slot.current = current;
    slot.expireAtMs = expireAtMs;
    slot.isChanged = true;
  }

  /** Makes the changes in the store. A write that changes no entry gets its own revision, too. */
  commit(enqueues: readonly EnqueueRequest[]): void {
    const { keys, mvcc, queues } = this.#store;
    const revision = this.#revision;
    for (const [name, { current, expireAtMs, isChanged }] of this.#slots) {
      if (!isChanged) continue;
      const key = entryKey(this.#database, name);
      const lease = expireAtMs === 0 ? 0n : leaseOfDeadline(expireAtMs);
      if (current === null) keys.delete(key, revision);
      else {keys.put(
          { key, value: encodeStoredValue(current), lease },
          revision,
        );}
    }
    // Enqueues only create keys, so they stay in this revision.
    queues.writer.begin(revision);
    for (const one of enqueues) queues.messages.enqueue(one);
    if (mvcc.revision === revision) return;
    const key = commitKey(this.#database);
    keys.put({ key, value: NO_BYTES, lease: 0n }, revision);
  }
}

/** The versionstamp in hexadecimal, encoded as a string part of a Deno KV key. */
function versionSuffix(revision: number): string {
  const hex = Array.from(
    toVersionstamp(revision),
    (unit) => unit.charCodeAt(0).toString(16).padStart(2, "0"),
  ).join("");
  return `\x02${hex}\0`;
}

// ------------------------------------------------------------------ arithmetic

/** The messages are the same as in Deno's own store: programs and tests compare them. */
function invalid(message: string): ErrorResult {
  return errorResult("VALUE_INVALID", message);
}

/** What Deno's messages call the types. */
const TYPE_NAMES = {
  number: "Number",
  bigint: "BigInt",
  u64: "KvU64",
} as const;

/** Computes `min` and `max`, which only support KvU64. */
function extreme(
  current: DenoKvValue | null,
  mutation: Extract<Mutation, { type: "min" | "max" }>,
): DenoKvValue | ErrorResult {
  const { type, value } = mutation;
  const pair = u64Pair(current, mutation);
  if ("code" in pair) return pair;
  const { present, operand } = pair;
  if (present === null) return value;
  const isSmaller = operand < present;
  const isTaken = type === "min" ? isSmaller : !isSmaller;
  return fromDenoKvNumber({ type: "u64", value: isTaken ? operand : present });
}

function u64Pair(
  current: DenoKvValue | null,
  { type, value }: Extract<Mutation, { type: "sum" | "min" | "max" }>,
): { present: bigint | null; operand: bigint } | ErrorResult {
  const refuse = (what: string) =>
    invalid(`Failed to perform '${type}' mutation on a non-U64 ${what}`);
  const operand = toDenoKvNumber(value);
  if (operand?.type !== "u64") return refuse("operand");
  if (current === null) return { present: null, operand: operand.value };
  const present = toDenoKvNumber(current);
  if (present?.type !== "u64") return refuse("value in the database");
  return { present: present.value, operand: operand.value };
}

function sum(
  current: DenoKvValue | null,
  mutation: Extract<Mutation, { type: "sum" }>,
): DenoKvValue | ErrorResult {
  const { value, clamp } = mutation;
  if (value.encoding === "u64") {
    const pair = u64Pair(current, mutation);
    if ("code" in pair) return pair;
    const total = (pair.present ?? 0n) + pair.operand;
    return fromDenoKvNumber({ type: "u64", value: BigInt.asUintN(64, total) });
  }
  const operand = toDenoKvNumber(value);
  const min = toLimit(mutation.min);
  const max = toLimit(mutation.max);
  if (operand === null || min === null || max === null) {
    return invalid("Some of the parameters are not valid V8 values");
  }
  for (const limit of [min, max]) {
    if (limit !== undefined && limit.type !== operand.type) {
      return invalid(
        "Min/max parameters have different types than the operand",
      );
    }
  }
  if (current === null) return fromDenoKvNumber(operand);
  const present = toDenoKvNumber(current);
  if (present === null) return invalid("unsupported value type");
  const bytes = Math.max(current.data.length, value.data.length);
  if (bytes > SUM_BYTES_MAX) {
    return invalid(
      `A number of ${bytes} bytes is too large for sum: at most ${SUM_BYTES_MAX}`,
    );
  }
  const isBounded = min !== undefined || max !== undefined || clamp;
  return fromSum(add(present, { operand, isBounded }), { min, max, clamp });
}

/** Decodes a limit: undefined if there is none, null if it is invalid. */
function toLimit(data: Uint8Array): DenoKvNumber | null | undefined {
  return data.length === 0 ? undefined : readV8Number(data);
}

function add(
  present: DenoKvNumber,
  { operand, isBounded }: { operand: DenoKvNumber; isBounded: boolean },
): DenoKvNumber | ErrorResult {
  if (present.type === "number" && operand.type === "number") {
    return { type: "number", value: present.value + operand.value };
  }
  if (present.type === "bigint" && operand.type === "bigint") {
    return { type: "bigint", value: present.value + operand.value };
  }
  // Older clients send a bigint operand for a KvU64, because `sum` once supported no other type.
  if (
    present.type === "u64" && operand.type === "bigint" && !isBounded &&
    BigInt.asUintN(64, operand.value) === operand.value
  ) {
    const total = present.value + operand.value;
    return { type: "u64", value: BigInt.asUintN(64, total) };
  }
  const [a, b] = [TYPE_NAMES[present.type], TYPE_NAMES[operand.type]];
  return invalid(`Cannot sum ${a} with ${b}`);
}

function fromSum(
  total: DenoKvNumber | ErrorResult,
  { min, max, clamp }: {
    min: DenoKvNumber | undefined;
    max: DenoKvNumber | undefined;
    clamp: boolean;
  },
): DenoKvValue | ErrorResult {
  if ("code" in total) return total;
  let bounded = total;
  if (min !== undefined && bounded.value < min.value) bounded = min;
  if (max !== undefined && bounded.value > max.value) bounded = max;
  if (bounded !== total && !clamp) {
    return invalid(
      "The result of a Sum operation would exceed its range limit",
    );
  }
  return fromDenoKvNumber(bounded);
}
