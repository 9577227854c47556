/**
 * A simple model of Deno KV's atomic writes, to compare the store with. It makes the mutations one
 * by one on a copy and then compares the copy with the original.
 *
 * @module
 */

import { deserialize, serialize } from "node:v8";
import { leaseOfDeadline } from "../../proto/formats/deadline.ts";
import type { Entry } from "../../proto/generated/kvstore.ts";
import type { DenoKvEncoding } from "../../proto/formats/denokv_value.ts";
import type {
  AtomicWrite as AtomicWriteRequest,
  Mutation,
} from "../../proto/generated/entry.ts";

/** The changes in order, where null deletes the key, or the reason why nothing changes. */
export type ModelOutcome =
  | { readonly error: "VALUE_INVALID" | "VALUE_TOO_LARGE" }
  | { readonly failedChecks: readonly number[] }
  | { readonly changes: readonly Change[] };

type Change = readonly [key: string, value: Uint8Array | null, lease?: bigint];

interface Value {
  readonly encoding: DenoKvEncoding;
  readonly data: readonly number[];
  readonly expireAtMs?: number;
}

type Values = Map<string, Value | null>;

const CODES: readonly DenoKvEncoding[] = ["v8", "u64", "bytes"];

/** Computes the changes of an atomic write; `revision` is its own. */
export function modelAtomicWrite(
  { database, checks, mutations }: AtomicWriteRequest,
  { entries, revision, valueBytesMax, isFull }: {
    entries: ReadonlyMap<string, Entry>;
    revision: number;
    valueBytesMax: number;
    isFull: boolean;
  },
): ModelOutcome {
  const entry = (key: string) => entries.get(`denokv/${database}/${key}`);
  const stored = (key: string) => {
    const found = entry(key);
    return found === undefined ? null : parse([...found.value]);
  };
  const failedChecks = checks.flatMap(({ key, versionstamp }, at) => {
    const present = stored(key) === null ? "" : stamp(entry(key)!.modRevision);
    return present === versionstamp ? [] : [at];
  });
  if (failedChecks.length > 0) return { failedChecks };

  const after: Values = new Map();
  // Keys change in the order in which the write first mentions them.
  const order = [...checks.map(({ key }) => key)];
  for (const mutation of mutations) {
    const key = mutation.type === "setSuffixed"
      ? `${mutation.key}\x02${hexStamp(revision)}\0`
      : mutation.key;
    order.push(key);
    const before = after.has(key) ? after.get(key)! : stored(key);
    const next = changed(before, mutation);
    if (next === "invalid") return { error: "VALUE_INVALID" };
    const isComputed = ["sum", "min", "max"].includes(mutation.type);
    if (isComputed && next !== null && next.data.length > valueBytesMax) {
      return { error: "VALUE_TOO_LARGE" };
    }
    after.set(key, next);
  }

  const changes = [...new Set(order)].flatMap((key): Change[] => {
    const next = after.get(key);
    if (next === undefined || (next === null && stored(key) === null)) {
      return [];
    }
    const lease = next?.expireAtMs ? leaseOfDeadline(next.expireAtMs) : 0n;
    return [[`denokv/${database}/${key}`, next && unparse(next), lease]];
  });
  // A write that changes nothing still takes a versionstamp of its own, unless there is no room.
  if (changes.length === 0 && !isFull) {
    changes.push([`denokv.commits/${database}`, new Uint8Array(0)]);
  }
  return { changes };
}

function changed(
  before: Value | null,
  mutation: Mutation,
): Value | null | "invalid" {
  if (mutation.type === "delete") return null;
  const { encoding, data } = mutation.value;
  const given = { encoding, data: [...data] };
  switch (mutation.type) {
    case "set":
    case "setSuffixed":
      return { ...given, expireAtMs: mutation.expireAtMs };
    case "min":
    case "max": {
      const [a, b] = [uint(before), uint(given)];
      if (b === null || (before !== null && a === null)) return "invalid";
      if (a === null) return given;
      return uintValue((a < b) === (mutation.type === "min") ? a : b);
    }
    case "sum":
      return summed(before, { ...mutation, given });
  }
}

function summed(
  before: Value | null,
  { given, min, max, clamp }: {
    given: Value;
    min: Uint8Array;
    max: Uint8Array;
    clamp: boolean;
  },
): Value | "invalid" {
  if (given.encoding === "u64") {
    const [a, b] = [before === null ? 0n : uint(before), uint(given)];
    return a === null || b === null ? "invalid" : uintValue(a + b);
  }
  const limits = [min, max].map((limit) =>
    limit.length === 0
      ? undefined
      : numeric({ encoding: "v8", data: [...limit] })
  );
  const by = numeric(given);
  const isOdd = limits.some((limit) =>
    limit === null || (limit !== undefined && typeof limit !== typeof by)
  );
  if (by === null || isOdd) return "invalid";
  if (before === null) return numericValue(by);
  const old = uint(before);
  const isUnbounded = min.length + max.length === 0 && !clamp;
  if (old !== null) {
    const isFit = typeof by === "bigint" && by >= 0n && by < 2n ** 64n;
    return isFit && isUnbounded ? uintValue(old + by) : "invalid";
  }
  const present = numeric(before);
  if (present === null || typeof present !== typeof by) return "invalid";
  // @ts-ignore: both are of one type.
  const total: number | bigint = present + by;
  const [least, most] = limits;
  const atLeast = least != null && total < least ? least : total;
  const bounded = most != null && atLeast > most ? most : atLeast;
  // If the limits contradict each other, the second one can lead back to the total.
  const isOutside = atLeast !== total || bounded !== total;
  if (isOutside && !Number.isNaN(total) && !clamp) return "invalid";
  return numericValue(bounded);
}

// ------------------------------------------------------------------ bytes

function parse(bytes: number[]): Value {
  const [first = 0, ...data] = bytes;
  const encoding = CODES[first - 1];
  const isSound = encoding !== undefined &&
    (encoding !== "u64" || data.length === 8);
  return isSound ? { encoding, data } : { encoding: "bytes", data: bytes };
}

function unparse({ encoding, data }: Value): Uint8Array {
  return Uint8Array.from([CODES.indexOf(encoding) + 1, ...data]);
}

function uint(value: Value | null): bigint | null {
  if (value?.encoding !== "u64" || value.data.length !== 8) return null;
  return value.data.reduceRight((sum, byte) => sum * 256n + BigInt(byte), 0n);
}

function uintValue(total: bigint): Value {
  const data = Array.from(
    { length: 8 },
    (_, at) => Number(total >> BigInt(8 * at) & 255n),
  );
  return { encoding: "u64", data };
}

function numeric(
  { encoding, data }: Pick<Value, "encoding" | "data">,
): number | bigint | null {
  if (encoding !== "v8") return null;
  try {
    const value = deserialize(Uint8Array.from(data));
    return typeof value === "number" || typeof value === "bigint"
      ? value
      : null;
  } catch {
    return null;
  }
}

function numericValue(value: number | bigint): Value {
  const data = typeof value === "bigint"
    ? [...serialize(value)]
    : Number.isNaN(value)
    ? [255, 15, 0x4e, 0, 0, 0, 0, 0, 0, 0xf8, 0x7f]
    : [255, 15, 0x4e, ...new Uint8Array(Float64Array.of(value).buffer)];
  return { encoding: "v8", data };
}

/** Converts a revision to a versionstamp. */
export function stamp(revision: number): string {
  return String.fromCharCode(...Uint8Array.fromHex(hexStamp(revision)));
}

function hexStamp(revision: number): string {
  return `${revision.toString(16).padStart(16, "0")}0000`;
}
