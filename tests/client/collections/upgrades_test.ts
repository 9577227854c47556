/** The versions of records. `upgrades_integration_test.ts` has them on a real node. */

import { assertEquals, assertRejects, assertThrows } from "@std/assert";
import { z } from "zod";
import { InvalidValueError } from "../../../client/collections/invalid_value.ts";
import {
  DELETE_RECORD,
  type MigrateFunction,
  planFor,
} from "../../../client/collections/migration_plan.ts";
import { updated } from "../../../client/collections/rewrite.ts";
import type { ValueFormat } from "../../../client/collections/schema.ts";
import { parseJson } from "../../../client/collections/schema_reads.ts";
import { toStored } from "../../../client/collections/schema_writes.ts";
import type { RecordUpgrade } from "../../../client/collections/upgrades.ts";
import { toBytes } from "../../../client/calls/keys.ts";
import { Entry } from "../../../client/calls/result.ts";

interface InEuros {
  euros: number;
}

const key = "osl";
const toCents = ({ euros, ...old }: InEuros) => ({
  ...old,
  cents: 100 * euros,
});
const addFee = (old: { cents: number }) =>
  Object.assign(old, { cents: old.cents + 1 });
const Fare = z.object({ cents: z.number(), seat: z.string().default("any") });
const FARES = { schema: Fare, upgrades: [toCents, addFee] };
const unchecked = (...upgrades: RecordUpgrade[]) => ({
  schema: undefined,
  upgrades,
});

const read = (text: string, format: ValueFormat<unknown>) =>
  parseJson({ key, value: toBytes(text) }, format);

/** The text of a record after a migration; null if the record is deleted. */
async function migrated(
  text: string,
  { change, ...format }: ValueFormat<unknown> & {
    change?: MigrateFunction<Record<string, unknown>, unknown>;
  },
): Promise<unknown> {
  const entry = new Entry({
    keyBytes: toBytes(key),
    value: toBytes(text),
    createRevision: 2,
    modRevision: 2,
    version: 1,
    lease: 0n,
  });
  const { writes: [write] } = await planFor(entry, {
    wholeKey: key,
    format,
    change,
  });
  if (write === undefined) return text;
  return write.type === "put" ? write.value : null;
}

Deno.test("upgrades: a read applies the missing upgrades, before the schema", () => {
  for (
    const text of [
      '{"euros":2}',
      '{"$v":0,"euros":2}',
      '{"cents":200,"$v":1}',
      '{"cents":201,"\\u0024v":2}',
    ]
  ) {
    assertEquals(read(text, FARES), { cents: 201, seat: "any" });
    assertEquals(read(text, { ...FARES, schema: Fare.strict() }), {
      cents: 201,
      seat: "any",
    });
    assertEquals(read(text, unchecked(toCents, addFee)), { cents: 201 });
  }
});

Deno.test("upgrades: a write stores their number, unless it is 0, and doesn't return it", async () => {
  const value = { cents: 5, seat: "1A" };
  for (
    const schema of [
      undefined,
      Fare,
      Fare.strict(),
      Fare.refine(() => Promise.resolve(true)),
    ]
  ) {
    for (
      const [upgrades, $v] of [[[], undefined], [FARES.upgrades, 2]] as const
    ) {
      const format = { schema, upgrades },
        text = JSON.stringify({ ...value, $v });
      assertEquals(await toStored({ key, value }, format), {
        text,
        output: value,
      });
      for (const old of [null, toBytes('{"cents":1,"seat":"2B","$v":0}')]) {
        const renamed = { ...format, upgrades: upgrades.map(() => addFee) };
        assertEquals(
          await updated(
            { key, value: old },
            { format: renamed, change: () => value },
          ),
          { text, output: value },
        );
      }
    }
  }
});

Deno.test("upgrades: a newer record is invalid, and no function gets it", async () => {
  const text = '{"cents":200,"$v":3}';
  for (const format of [FARES, unchecked(), { schema: Fare, upgrades: [] }]) {
    assertThrows(() => read(text, format), InvalidValueError, "newer release");
    for (const change of [() => ({ cents: 1 }), () => DELETE_RECORD]) {
      await assertRejects(
        () => migrated(text, { ...format, change }),
        InvalidValueError,
        "newer release",
      );
    }
    await assertRejects(
      () =>
        updated<unknown>(
          { key, value: toBytes(text) },
          { format, change: () => ({ cents: 1 }) },
        ),
      InvalidValueError,
      "newer release",
    );
  }
});

Deno.test("upgrades: a record that can't be upgraded is invalid, and never gets a version", async () => {
  const cases: [string, RecordUpgrade][] = [
    ...["-1", "0.5", '"1"', "null", "1e400"].map((
      $v,
    ): [string, RecordUpgrade] => [`{"euros":2,"$v":${$v}}`, toCents]),
    ...["2", "null", "[]", '{"$date":5}'].map((
      text,
    ): [string, RecordUpgrade] => [text, toCents]),
    ["{}", (old: { tags: string[] }) => ({ first: old.tags[0] })],
    ["{}", () => Promise.reject(new Error("late"))],
    ["{}", () => []],
    ["{}", () => ({ $v: 7 })],
    ["{}", () => ({ tags: new Set() })],
    ["{}", (old) => Object.assign(old, { old })],
  ];
  for (const [text, upgrade] of cases) {
    const format = unchecked(upgrade);
    assertThrows(() => read(text, format), InvalidValueError);
    await assertRejects(
      () => migrated(text, { ...format, change: (old) => ({ ...old }) }),
      InvalidValueError,
    );
    assertEquals(
      await migrated(text, { ...format, change: () => DELETE_RECORD }),
      null,
    );
  }
});

Deno.test("upgrades: an upgrade that drops a field must copy the others", () => {
  type Old = Record<string, unknown>;
  const text = '{"a":1,"b":null}';
  const copiers: [(old: Old) => object, object][] = [
    [({ a, ...old }) => ({ ...old, c: a }), { b: null, c: 1 }],
    [(old) => (delete old["a"], old), { b: null }],
    [({ a }) => ({ a, b: undefined }), { a: 1 }],
    [({ a, ...rest }) => ({ a, rest }), { a: 1, rest: { b: null } }],
    [(old) => ({ all: Object.values(old) }), { all: [1, null] }],
    [
      (old) =>
        Object.fromEntries(
          Object.entries(old).map((
            [name, value],
          ) => [name.toUpperCase(), value]),
        ),
      { A: 1, B: null },
    ],
    [
      (old) => ({
        c: z.strictObject({ a: z.int(), b: z.null() }).parse(old).a,
      }),
      { c: 1 },
    ],
  ];
  for (const [upgrade, expected] of copiers) {
    assertEquals(read(text, unchecked(upgrade)), expected);
  }
  const sometimes = ({ a, ...old }: Old) => a === 1 ? { a } : old;
  assertEquals(read('{"a":2,"b":3}', unchecked(sometimes)), { b: 3 });
  for (
    const upgrade of [
      sometimes,
      ({ a }: Old) => ({ a, id: crypto.randomUUID() }),
      (old: Old) => z.object({ a: z.int() }).parse(old),
    ]
  ) {
    assertThrows(
      () => read(text, unchecked(upgrade)),
      InvalidValueError,
      "leaves out b",
    );
  }
});

Deno.test("upgrades: a write needs an object without $v, except in a queue", () => {
  const write = (value: unknown, format: ValueFormat<unknown>) =>
    toStored({ key, value }, format);
  for (const value of [2, null, [], new Date(), { $v: 1 }]) {
    assertThrows(() => write(value, unchecked(toCents)), InvalidValueError);
  }
  assertThrows(() => write({ $v: 1 }, unchecked()), InvalidValueError, "$v");
  const queue = { schema: z.object({ $v: z.number() }) };
  assertEquals(write({ $v: 1 }, queue), {
    text: '{"$v":1}',
    output: { $v: 1 },
  });
  assertEquals(read('{"$v":1}', queue), { $v: 1 });
});

Deno.test("upgrades: two reads share no object that an upgrade returns", () => {
  const tags: string[] = [], format = unchecked((old) => ({ ...old, tags }));
  (read("{}", format) as { tags: string[] }).tags.push("mine");
  assertEquals(read("{}", format), { tags: [] });
});

Deno.test("upgrades: updates and migrations store the upgraded record, with its unknown fields and digits", async () => {
  const rest = '"id": 1.0000000000000000001,"legs":[{"gate":"\\u0041"}]';
  const before = `{"euros":2,${rest}}`;
  const after = `{${rest},"cents":201,"seat":"any","$v":2}`;
  const format = {
    ...FARES,
    schema: Fare.extend({ legs: z.array(z.object({})) }),
  };
  assertEquals(await migrated(before, format), after);
  assertEquals(await migrated(after, format), after);
  const { text } = await updated(
    { key, value: toBytes(before) },
    { format, change: (old) => old },
  );
  assertEquals(text, after);
  assertEquals(
    await migrated('{"cents":1}', unchecked(addFee)),
    '{"cents":2,"$v":1}',
  );
});

Deno.test("migrate: a field that the function sets to undefined is gone, and a copied field stays", async () => {
  const schema = z.object({
    n: z.number(),
    home: z.object({}),
    legs: z.array(z.object({ id: z.number() })),
  });
  const legs = [{ id: 1, gate: "A" }, { id: 2, gate: "B" }];
  const changes = [
    { home: { a: undefined, b: 2 } },
    { legs: legs.map((leg) => ({ ...leg, gate: undefined })) },
    { legs: [{ id: 2, gate: undefined }, legs[0]] },
    { legs: legs.toReversed() },
    { extra: undefined },
  ];
  // The second record is invalid.
  for (const n of [1, "1"]) {
    const before = { n, extra: 1, home: { a: 1, b: 2 }, legs };
    for (const fields of changes) {
      const change = (old: object) => ({ ...old, n: 1, ...fields });
      const text = await migrated(JSON.stringify(before), { schema, change });
      assertEquals(
        JSON.parse(`${text}`),
        JSON.parse(JSON.stringify(change(before))),
      );
    }
  }
});

Deno.test("migrate: the schema converts no stored value, also with a function for another field", async () => {
  for (
    const [field, stored] of [
      [z.array(z.string()).catch([]), '["a",1]'],
      [z.string().trim(), '" a"'],
      [z.coerce.number(), '"1234567890123456789"'],
      [z.coerce.string(), "99999999999999.99"],
    ] as const
  ) {
    const schema = z.object({ field, n: z.number().optional() });
    const text = `{"field":${stored}}`;
    await assertRejects(
      () => migrated(text, { schema }),
      InvalidValueError,
      "upgrade",
    );
    await assertRejects(
      () => migrated(text, { schema, change: (old) => ({ ...old, n: 1 }) }),
      InvalidValueError,
      "field",
    );
  }
  const schema = z.object({ name: z.string().trim() });
  const trim = (old: object) => ({ ...old, ...schema.parse(old) });
  assertEquals(
    await migrated('{"name":" a","n":1}', { schema, change: trim }),
    '{"name":"a","n":1}',
  );
  assertEquals(
    await migrated('{"name":" a"}', { schema, upgrades: [trim] }),
    '{"name":"a","$v":1}',
  );
});
