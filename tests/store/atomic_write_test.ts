/** The messages and limits of sums. `model_test.ts` covers the rest of Deno KV's atomic writes. */

import { assert, assertEquals } from "@std/assert";
import { entryKey } from "../../proto/formats/denokv_keys.ts";
import {
  decodeStoredValue,
  type DenoKvValue,
  fromDenoKvNumber,
  toDenoKvNumber,
} from "../../proto/formats/denokv_value.ts";
import type { Mutation } from "../../proto/generated/entry.ts";
import { EMPTY_STATE, Store } from "../../store.ts";
import { FakeRows, TEST_LIMITS } from "./fake_rows.ts";
import { applyEntry } from "./requests.ts";

const EMPTY = new Uint8Array(0);
const TEXT: DenoKvValue = { encoding: "bytes", data: new Uint8Array([1]) };

/** Applies the mutations in one write. Returns the number that the key has then, or the message of the error. */
function outcomeOf(mutations: readonly Mutation[]) {
  const limits = { ...TEST_LIMITS, valueBytesMax: 100 };
  const store = Store.load(new FakeRows(), EMPTY_STATE, limits);
  const { result } = applyEntry(store, [
    { type: "atomicWrite", database: "db", checks: [], mutations },
  ]).results[0]!;
  if (result.type === "error") return result.message;
  const { value } = store.get(entryKey("db", "n"), 0)!;
  return toDenoKvNumber(decodeStoredValue(value))?.value;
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

Deno.test("denokv atomic write: sums of numbers and bigints, with limits", () => {
  const cases: [DenoKvValue | null, Mutation, number | bigint | string][] = [
    [null, sum(number(5), { max: number(3) }), 5],
    [number(5), sum(number(-7.5)), -2.5],
    [number(5), sum(number(5), { max: number(8), clamp: true }), 8],
    [number(5), sum(number(-9), { min: number(0), clamp: true }), 0],
    [number(5), sum(number(3), { max: number(8) }), 8],
    [
      number(5),
      sum(number(4), { max: number(8) }),
      "The result of a Sum operation would exceed its range limit",
    ],
    [bigint(5n), sum(bigint(2n ** 70n)), 2n ** 70n + 5n],
    [bigint(5n), sum(bigint(-9n), { min: bigint(-1n), clamp: true }), -1n],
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
    [u64(5n), sum(bigint(3n)), 8n],
    [u64(2n ** 64n - 1n), sum(u64(3n)), 2n],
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
  for (const [at, [before, mutation, expected]] of cases.entries()) {
    const outcome = outcomeOf(before ? [set(before), mutation] : [mutation]);
    if (typeof expected === "string") {
      assert(`${outcome}`.startsWith(expected), `${at}: ${outcome}`);
    } else assertEquals(outcome, expected, `${at}`);
  }
});
