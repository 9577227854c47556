/** The shortcuts for values that a schema leaves alone give the same answers as the long way. */

import { assertEquals, assertThrows } from "@std/assert";
import * as fc from "fast-check";
import { Buffer } from "node:buffer";
import { z } from "zod";
import "../../harness/seed.ts";
import {
  copyRecordValue,
  differences,
  isEqual,
} from "../../../client/collections/difference.ts";
import { InvalidValueError } from "../../../client/collections/invalid_value.ts";
import { parseJson, toStored } from "../../../client/collections/schema.ts";
import { toBytes } from "../../../client/calls/keys.ts";
import { decodeExtendedJson } from "../../../proto/formats/extended_json.ts";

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
