/** The shortcuts for values that a schema leaves alone give the same answers as the long way. */

import { assert, assertEquals, assertThrows } from "@std/assert";
import * as fc from "fast-check";
import { Buffer } from "node:buffer";
import { z } from "zod";
import "../../harness/seed.ts";
import {
  addedFields,
  copyRecordValue,
  differences,
  isEqual,
} from "../../../client/collections/difference.ts";
import { InvalidValueError } from "../../../client/collections/invalid_value.ts";
import type { ReadValue } from "../../../client/collections/schema.ts";
import { parseJson } from "../../../client/collections/schema_reads.ts";
import { toStored } from "../../../client/collections/schema_writes.ts";
import { toBytes } from "../../../client/calls/keys.ts";
import {
  decodeExtendedJson,
  isPlainObject,
} from "../../../proto/formats/extended_json.ts";

Deno.test("difference: two values are equal if they have no differences", async () => {
  const texts = [
    ...["0", "-0", '"0"', "null", "[]", "{}", "[0]", "[[]]", '{"0":0}'],
    ...['{"a":0}', '{"a":{}}', '{"a":0,"b":0}', '{"b":0,"a":0}'],
    ...['{"__proto__":{}}', '{"$date":0}', '{"$date":1}'],
    '{"$binary":{"base64":"AA==","subType":"00"}}',
  ];
  const part = fc.oneof(
    fc.constantFrom(...texts).map(decodeExtendedJson),
    fc.constantFrom({ a: undefined }, { a: 0, b: undefined }, new Map()),
  );
  const nested = (part: unknown, depth: number): unknown =>
    depth === 0 ? part : { list: [nested(part, depth - 1)] };
  const depth = fc.constantFrom(0, 1, 16, 40);
  const agree = fc.property(part, part, depth, (first, second, depth) => {
    const old = nested(first, depth), next = nested(second, depth);
    assertEquals(isEqual(old, next), differences(old, next).length === 0);
    assertEquals(isEqual(old, copyRecordValue(old)), true);
  });
  await fc.assert(agree, { numRuns: 3000 });
});

Deno.test("difference: the added fields are the differences, unless there are others", async () => {
  const name = fc.constantFrom("a", "b", "0", "__proto__", "constructor");
  const { value } = fc.letrec((tie) => ({
    value: fc.oneof(
      { maxDepth: 3 },
      fc.constantFrom(0, null, undefined, new Date(0)),
      fc.array(tie("value"), { maxLength: 2 }),
      fc.array(fc.tuple(name, tie("value")), { maxLength: 3 }).map(
        Object.fromEntries,
      ),
    ),
  }));
  /** Leaves out fields at any depth. Two random values rarely differ only by added fields. */
  const thinned = (part: unknown, isLeftOut: Iterator<boolean>): unknown => {
    if (Array.isArray(part)) {
      return part.map((item) => thinned(item, isLeftOut));
    }
    if (!isPlainObject(part)) return part;
    const fields = Object.entries(part).filter(() => !isLeftOut.next().value);
    return Object.fromEntries(
      fields.reverse().map((
        [name, field],
      ) => [name, thinned(field, isLeftOut)]),
    );
  };
  const ids = (paths: readonly unknown[] | null) =>
    paths?.map((path) => JSON.stringify(path)).sort();
  let withAdded = 0;
  const agree = fc.property(
    value,
    value,
    fc.array(fc.boolean()),
    (whole, other, isLeftOut) => {
      const values = [whole, other, thinned(whole, isLeftOut.values())];
      for (const old of values) {
        for (const next of values) {
          const found = differences(old, next);
          const areAdded = found.every(({ kind }) => kind === "added");
          assertEquals(
            ids(addedFields(old, next)),
            ids(areAdded ? found.map(({ path }) => path) : null),
          );
          assertEquals(isEqual(old, next), found.length === 0);
          if (areAdded && found.length > 0) withAdded++;
        }
      }
    },
  );
  await fc.assert(agree, { numRuns: 2000 });
  assert(withAdded > 100, `Only ${withAdded} pairs had added fields`);
});

Deno.test("values: a read with known defaults gives what the first read of a schema gives", () => {
  let counter = 0;
  const newSchema = () =>
    z.object({
      role: z.string().trim().default("user"),
      id: z.number().default(() => counter++),
      items: z.array(z.object({ count: z.number().default(1) })).default([]),
    });
  const read = (record: object, schema: ReturnType<typeof newSchema>) => {
    let noted: object | undefined;
    const noteRead = (_: unknown, { added, ...values }: ReadValue) =>
      noted = { ...values, added: added.map(String).sort() };
    const json = { key: "key", value: toBytes(JSON.stringify(record)) };
    try {
      return { output: parseJson(json, { schema, noteRead }), noted };
    } catch (error) {
      return { error: String(error), noted };
    }
  };
  const used = newSchema();
  const items = [undefined, [{}], [{ count: 2 }, {}], [{ unknown: 1 }]];
  for (const role of [undefined, "admin", " admin"]) {
    for (const fields of [{}, { id: 1 }, { id: 1, unknown: 1 }]) {
      for (const record of items.map((items) => ({ items, role, ...fields }))) {
        const first = read(record, newSchema());
        assertEquals("error" in first, role === " admin" || !("id" in fields));
        assertEquals([read(record, used), read(record, used)], [first, first]);
      }
    }
  }
});

Deno.test("values: a put runs a schema once, unless a read might see another value", () => {
  let runs = 0;
  const put = (value: unknown, accepts: (value: object) => boolean) => {
    const schema = z.custom<object>((value) =>
      ++runs && accepts(Object(value))
    );
    return toStored({ key: "key", value }, { schema });
  };
  // The current time would get a second run, because the schema might have set it.
  put({ at: new Date(0), tags: ["a"] }, () => true);
  assertEquals(runs, 1);

  class Day extends Date {}
  const cycle: unknown[] = [];
  cycle.push(cycle, cycle);
  const unreadable: [unknown, (value: object) => boolean][] = [
    [Buffer.of(1), Buffer.isBuffer],
    [new Day(), (value) => value instanceof Day],
    [{ id: undefined }, (value) => "id" in value],
    [Object.defineProperty({}, "id", { value: 1 }), (value) => "id" in value],
    [cycle, () => true],
  ];
  for (const [value, accepts] of unreadable) {
    assertThrows(() => put(value, accepts), InvalidValueError);
  }
});

Deno.test("values: a schema that only freezes a value freezes what reads and puts return", async () => {
  const format = { schema: z.object({ count: z.number() }).readonly() };
  const stored = await toStored({ key: "key", value: { count: 1 } }, format);
  const read = parseJson({ key: "key", value: toBytes(stored.text) }, format);
  assertEquals([stored.output, read].map(Object.isFrozen), [true, true]);
});
