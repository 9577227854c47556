import { assert, assertEquals, assertThrows } from "@std/assert";
import * as fc from "fast-check";
import "../../harness/seed.ts";
import {
  decodeExtendedJson,
  encodeExtendedJson,
  UnencodableError,
} from "../../../proto/formats/extended_json.ts";

Deno.test("extended JSON: dates, bigints and bytes have MongoDB's forms", () => {
  const forms: [unknown, string][] = [
    [new Date(0), '{"$date":"1970-01-01T00:00:00.000Z"}'],
    [new Date(-1), '{"$date":{"$numberLong":"-1"}}'],
    [-(2n ** 63n), '{"$numberLong":"-9223372036854775808"}'],
    [2n ** 63n, '{"$bigint":"9223372036854775808"}'],
    [1e18, "1e+18"],
    [2 ** 53 - 1, "9007199254740991"],
    [NaN, '{"$numberDouble":"NaN"}'],
    [{ $date: 2n ** 63n }, '{"$date":9223372036854775808}'],
    [Uint8Array.of(1, 2), '{"$binary":{"base64":"AQI=","subType":"00"}}'],
    [{ $ref: "\ud800", list: [null] }, '{"$ref":"\\ud800","list":[null]}'],
  ];
  for (const [value, text] of forms) {
    assertEquals(encodeExtendedJson(value), text);
    assertEquals(decodeExtendedJson(text), value);
  }
  assert(Object.is(decodeExtendedJson(encodeExtendedJson(-0)), -0));
  assertEquals(encodeExtendedJson({ absent: undefined }), "{}");
  const list = Object.assign([1], { toJSON: () => 7 });
  assertEquals(encodeExtendedJson({ list }), '{"list":[1]}');
});

Deno.test("extended JSON: every value comes back equal", async () => {
  const values = fc.anything({
    maxDepth: 2,
    depthSize: "large",
    maxKeys: 4,
    key: fc.constantFrom("a", "b", "$c", "toJSON", ""),
    values: [
      fc.string(),
      fc.double(),
      fc.constantFrom(null, true, false),
      fc.bigInt(),
      fc.date({ noInvalidDate: true }),
      fc.uint8Array(),
    ],
  });
  await fc.assert(fc.property(values, (value) => {
    assertEquals(decodeExtendedJson(encodeExtendedJson(value)), value);
  }));
});

Deno.test("extended JSON: what wouldn't come back is refused, with its path", () => {
  const cycle: unknown[] = [];
  cycle.push(cycle);
  const refused: [unknown, ...(string | number)[]][] = [
    [{ $numberInt: "5" }],
    [{ $date: 5n }, "$date"],
    [new Date(NaN)],
    [new Map()],
    [new URL("http://localhost")],
    [new Uint16Array(1)],
    [() => {}],
    [{ [Symbol()]: 1 }],
    [{ $date: 5, absent: undefined }],
    [[1, undefined], 1],
    [new Array(1), 0],
    [cycle, 0],
  ];
  for (const [field, ...path] of refused) {
    const encode = () => encodeExtendedJson({ field });
    const error = assertThrows(encode, UnencodableError);
    assertEquals(error.path, ["field", ...path]);
  }
});

Deno.test("extended JSON: an invalid wrapper stays an object, and __proto__ a field", () => {
  for (
    const text of [
      '{"$date":"tomorrow"}',
      '{"$date":"2026-02-30T00:00:00Z"}',
      '{"$date":1.5}',
      '{"$date":{"$numberLong":"9223372036854775807"}}',
      '{"$numberInt":"2147483648"}',
      '{"$numberDouble":""}',
      '{"$numberLong":"9223372036854775808"}',
      '{"$numberLong":"1.5"}',
      '{"$numberLong":"1","other":2}',
      '{"$binary":{"base64":"A===","subType":"00"}}',
      '{"$binary":{"base64":"AQI=","subType":"04"}}',
    ]
  ) {
    assertEquals(decodeExtendedJson(text), JSON.parse(text));
    assertEquals(encodeExtendedJson(JSON.parse(text)), text);
  }
  const text = '{"__proto__":{"$numberLong":"1"}}';
  assertEquals(encodeExtendedJson(decodeExtendedJson(text)), text);
});

Deno.test("extended JSON: a timestamp has the time that Date gives it, on every day that exists", async () => {
  const digits = (max: number, length = 2) =>
    fc.nat(max).map((number) => `${number}`.padStart(length, "0"));
  const year = fc.oneof(
    digits(9999, 4),
    fc.constantFrom("0000", "1900", "2000"),
  );
  const day = fc.oneof(digits(32), fc.constantFrom("29", "30", "31"));
  const date = fc.tuple(year, digits(13), day).map((parts) => parts.join("-"));
  const time = fc.tuple(digits(23), digits(59), digits(59))
    .map((parts) => parts.join(":"));
  // Each pair has a form that a wrapper may have, and the same in the form that `Date` must read.
  const fraction = fc.constantFrom(
    ["", ""],
    [".5", ".500"],
    [".12", ".120"],
    [".007", ".007"],
    [".999999", ".999"],
  );
  const zone = fc.constantFrom(
    ["Z", "Z"],
    ["+05:30", "+05:30"],
    ["-23:59", "-23:59"],
    ["-0845", "-08:45"],
    ["+11", "+11:00"],
  );
  const parts = fc.record({ date, time, fraction, zone });
  const agree = fc.property(parts, ({ date, time, fraction, zone }) => {
    const $date = `${date}T${time}${fraction[0]}${zone[0]}`;
    const standard = `${date}T${time}${fraction[1]}${zone[1]}`;
    const exists = new Date(date).toJSON()?.startsWith(date);
    assertEquals(
      decodeExtendedJson(JSON.stringify({ $date })),
      exists ? new Date(standard) : { $date },
    );
  });
  await fc.assert(agree, { numRuns: 5000 });
});

Deno.test("extended JSON: a wrapper is read at any depth, in objects and in arrays", () => {
  const depth = 50_000;
  const text = `${'[0,{"a":'.repeat(depth)}{"$date":7}${"}]".repeat(depth)}`;
  let part = decodeExtendedJson(text);
  for (let level = 0; level < depth; level++) {
    part = (part as [0, { a: unknown }])[1].a;
  }
  assertEquals(part, new Date(7));
});
