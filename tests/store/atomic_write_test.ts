import { assert, assertEquals } from "@std/assert";
import type { StoredEntry } from "../../store/command.ts";
import { commitKey, entryKey } from "../../proto/formats/denokv_keys.ts";
import {
  decodeStoredValue,
  type DenoKvNumber,
  type DenoKvValue,
  fromDenoKvNumber,
  toDenoKvNumber,
  toVersionstamp,
} from "../../proto/formats/denokv_value.ts";
import { evaluateAtomicWrite } from "../../store/operations/atomic_write.ts";
import type { AtomicCheck } from "../../proto/generated/kvstore.ts";
import type { Mutation } from "../../proto/generated/entry.ts";

const EMPTY = new Uint8Array(0);
const TEXT: DenoKvValue = { encoding: "bytes", data: new Uint8Array([1]) };

/** Applies the changes of atomic writes to entries in memory. */
class Store {
  readonly entries = new Map<string, StoredEntry>();
  revision = 1;

  write(
    mutations: readonly Mutation[],
    { checks = [] }: { checks?: readonly AtomicCheck[] } = {},
  ): string {
    const outcome = evaluateAtomicWrite(
      { database: "db", checks, mutations },
      {
        revision: this.revision + 1,
        read: (key) => this.entries.get(key) ?? null,
        valueBytesMax: 100,
      },
    );
    if (outcome.type === "error") return outcome.message;
    if (outcome.type === "failed") return `failed ${outcome.checks}`;
    const { changes } = outcome;
    // A key changes at most once per revision.
    assertEquals(new Set(changes.map(({ key }) => key)).size, changes.length);
    this.revision++;
    for (const { key, value } of changes) {
      if (value === null) assert(this.entries.delete(key), key);
      else {
        const modRevision = this.revision;
        const [createRevision, version] = [1, 1];
        this.entries.set(key, {
          key,
          value,
          createRevision,
          modRevision,
          version,
          lease: 0n,
        });
      }
    }
    return "ok";
  }

  value(key: string): DenoKvNumber["value"] | null {
    const entry = this.entries.get(entryKey("db", key));
    if (entry === undefined) return null;
    return toDenoKvNumber(decodeStoredValue(entry.value))?.value ?? null;
  }

  has(key: string): boolean {
    return this.entries.has(entryKey("db", key));
  }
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

function set(key: string, value = TEXT): Mutation {
  return { type: "set", key, value, expireAtMs: 0 };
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

Deno.test("denokv atomic write: checks see the state before the write", () => {
  const store = new Store();
  const absent = { key: "a", versionstamp: "" };
  assertEquals(store.write([set("a")], { checks: [absent] }), "ok");
  const current = { key: "a", versionstamp: toVersionstamp(store.revision) };
  const other = { key: "a", versionstamp: toVersionstamp(store.revision + 1) };
  assertEquals(
    store.write([set("b")], { checks: [current, absent, other] }),
    "failed 1,2",
  );
  assertEquals(store.has("b"), false);
  const result = store.write([set("a"), { type: "delete", key: "a" }], {
    checks: [current],
  });
  assertEquals([result, store.has("a")], ["ok", false]);
});

Deno.test("denokv atomic write: mutations see the changes of earlier ones", () => {
  const store = new Store();
  store.write([set("n")]);
  const mutations = [
    { type: "delete", key: "n" } as const,
    sum(u64(1n)),
    sum(u64(2n)),
  ];
  assertEquals(store.write(mutations), "ok");
  assertEquals(store.value("n"), 3n);
});

Deno.test("denokv atomic write: if one mutation fails, nothing changes", () => {
  const store = new Store();
  store.write([set("n")]);
  const before = store.revision;
  const text = store.write([set("a"), sum(u64(1n)), set("b")]);
  assertEquals(
    text,
    "Failed to perform 'sum' mutation on a non-U64 value in the database",
  );
  assertEquals([store.has("a"), store.has("b")], [false, false]);
  assertEquals(store.revision, before);
});

Deno.test("denokv atomic write: every write gets its own revision, even if it changes nothing", () => {
  const store = new Store();
  assertEquals(store.write([]), "ok");
  assertEquals(store.write([{ type: "delete", key: "x" }]), "ok");
  assertEquals(store.revision, 3);
  assertEquals([...store.entries.keys()], [commitKey("db")]);
});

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
    [TEXT, sum(number(1)), "unsupported value type"],
    [
      bigint(2n ** 760n),
      sum(bigint(2n ** 768n)),
      "The result of a sum mutation is too large: ",
    ],
  ];
  for (const [at, [before, mutation, expected]] of cases.entries()) {
    const store = new Store();
    if (before !== null) store.write([set("n", before)]);
    const text = store.write([mutation]);
    if (typeof expected === "string") {
      assert(text.startsWith(expected), `${at}: ${text}`);
    } else assertEquals([text, store.value("n")], ["ok", expected], `${at}`);
  }
});

Deno.test("denokv atomic write: min and max of two KvU64", () => {
  const store = new Store();
  const apply = (type: "min" | "max", value: DenoKvValue) =>
    store.write([{ type, key: "n", value }]);
  apply("max", u64(5n));
  apply("max", u64(3n));
  assertEquals(store.value("n"), 5n);
  apply("max", u64(2n ** 63n));
  assertEquals(store.value("n"), 2n ** 63n);
  apply("min", u64(7n));
  assertEquals(store.value("n"), 7n);
  assertEquals(
    apply("min", bigint(1n)),
    "Failed to perform 'min' mutation on a non-U64 operand",
  );
});

Deno.test("denokv atomic write: setSuffixed appends the versionstamp of the write", () => {
  const store = new Store();
  store.write([{
    type: "setSuffixed",
    key: "\x02log\0",
    value: TEXT,
    expireAtMs: 0,
  }]);
  assert(store.has("\x02log\0\x0200000000000000020000\0"));
});
