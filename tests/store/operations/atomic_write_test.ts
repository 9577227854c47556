/**
 * The messages and limits of sums, and the versionstamps of enqueues. `model_test.ts` covers the
 * rest of Deno KV's atomic writes.
 */

import {
  type DenoKvValue,
  fromDenoKvNumber,
  toVersionstamp,
} from "../../../proto/formats/denokv_value.ts";
import { LIMITS } from "../../../base/limits.ts";
import { denoKvQueuePath } from "../../../proto/formats/queue_path.ts";
import { EMPTY_STATE } from "../../../store.ts";
import type { Mutation } from "../../../proto/generated/entry.ts";
import { assert, assertEquals, assertStringIncludes } from "@std/assert";
import { emptyStore, FakeRows } from "../fake_rows.ts";
import { applyOne, enqueue } from "../requests.ts";
import { loadStore } from "../../harness/store.ts";

const EMPTY = new Uint8Array(0);
const TEXT: DenoKvValue = { encoding: "bytes", data: new Uint8Array([1]) };

/** Applies the mutations in one write, and returns the message of its error. */
function refusalOf(...mutations: Mutation[]): string {
  const { store } = emptyStore({ valueBytesMax: 100 });
  const write = { database: "db", checks: [], mutations };
  const result = applyOne(store, { type: "atomicWrite", ...write });
  return result.type === "error" ? result.message : "";
}

function number(value: number): DenoKvValue {
  return fromDenoKvNumber({ type: "number", value });
}

function bigint(value: bigint): DenoKvValue {
  return fromDenoKvNumber({ type: "bigint", value });
}

function u64(value: bigint): DenoKvValue {
  return fromDenoKvNumber({ type: "u64", value });
}

function set(value: DenoKvValue): Mutation {
  return { type: "set", key: "n", value, expireAtMs: 0 };
}

function sum(
  value: DenoKvValue,
  limits: { min?: DenoKvValue; max?: DenoKvValue; clamp?: boolean } = {},
): Mutation {
  return {
    type: "sum",
    key: "n",
    value,
    min: limits.min?.data ?? EMPTY,
    max: limits.max?.data ?? EMPTY,
    clamp: limits.clamp ?? false,
  };
}

Deno.test("denokv atomic write: reads no value that it only checks, replaces or deletes", () => {
  const { store, rows } = emptyStore();
  const write = (mutation: Mutation) =>
    applyOne(store, {
      type: "atomicWrite",
      database: "db",
      checks: [{ key: "other", versionstamp: "" }],
      mutations: [mutation],
    });
  write(set(TEXT));
  write(set(TEXT));
  write({ type: "delete", key: "n" });
  write({ type: "set", key: "other", value: TEXT, expireAtMs: 0 });
  write(set(TEXT));
  assertEquals([store.usage.metrics.keys, rows.valuesRead], [1, 0]);
});

Deno.test("denokv atomic write: enqueues get rising versionstamps, and hardly ever a revision", () => {
  const rows = new FakeRows();
  let store = loadStore(rows, { ...EMPTY_STATE, stampCount: 0xfffc }, LIMITS);
  const enqueues = [enqueue(denoKvQueuePath("db"))];
  const stamps: string[] = [];
  const revisions = [[], [], [set(TEXT)], [], [], []].map((mutations) => {
    const write = { database: "db", checks: [], mutations, enqueues };
    const result = applyOne(store, { type: "atomicWrite", ...write });
    assert(result.type === "atomicWrite");
    stamps.push(toVersionstamp(result.revision, result.stampCount));
    store = loadStore(rows, store.state, LIMITS);
    return result.revision;
  });
  // The fifth write finds the two bytes of the count used up.
  assertEquals(revisions, [1, 1, 2, 2, 3, 3]);
  assertEquals(stamps, [...new Set(stamps)].sort());
  const entry = store.keys.get("denokv/db/n", 0)!;
  assertEquals(stamps[2], toVersionstamp(entry.modRevision));
});

Deno.test("denokv atomic write: says why it refuses a sum", () => {
  const cases: [DenoKvValue, Mutation, string][] = [
    [
      number(5),
      sum(number(4), { max: number(8) }),
      "The result of a Sum operation would exceed its range limit",
    ],
    [
      bigint(5n),
      sum(bigint(-9n), { min: bigint(-1n) }),
      "The result of a Sum operation would exceed its range limit",
    ],
    [bigint(5n), sum(number(1)), "Cannot sum BigInt with Number"],
    [
      bigint(5n),
      sum(bigint(2n ** 9000n)),
      "A number of 1133 bytes is too large for sum: at most 1024",
    ],
    [
      number(5),
      sum(number(1), { min: bigint(0n) }),
      "Min/max parameters have different types than the operand",
    ],
    [
      number(5),
      sum(number(1), { min: TEXT }),
      "Some of the parameters are not valid V8 values",
    ],
    [u64(5n), sum(bigint(-3n)), "Cannot sum KvU64 with BigInt"],
    [u64(5n), sum(bigint(3n), { clamp: true }), "Cannot sum KvU64 with BigInt"],
    [
      bigint(5n),
      sum(u64(3n)),
      "Failed to perform 'sum' mutation on a non-U64 value in the database",
    ],
    [number(5), sum(TEXT), "Some of the parameters are not valid V8 values"],
    [
      u64(5n),
      { type: "min", key: "n", value: bigint(1n) },
      "Failed to perform 'min' mutation on a non-U64 operand",
    ],
    [TEXT, sum(number(1)), "unsupported value type"],
    [
      bigint(2n ** 760n),
      sum(bigint(2n ** 768n)),
      "The result of a sum mutation is too large: ",
    ],
  ];
  for (const [before, mutation, expected] of cases) {
    assertStringIncludes(refusalOf(set(before), mutation), expected);
  }
});
