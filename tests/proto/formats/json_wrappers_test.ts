/** Compares how dkv and npm's `bson` read and write Extended JSON. */

import { assertEquals } from "@std/assert";
import * as bson from "bson";
import * as fc from "fast-check";
import "../../harness/seed.ts";
import {
  decodeExtendedJson,
  encodeExtendedJson,
} from "../../../proto/formats/extended_json.ts";
import { encodeQueryValue } from "../../../proto/formats/index_entry.ts";

const { EJSON } = bson;
const canonical = (value: unknown) =>
  EJSON.stringify(value, { relaxed: false });
const bytes = (length: number) =>
  fc.uint8Array({ minLength: length, maxLength: length });
const int64 = fc.bigInt(-(2n ** 63n), 2n ** 63n - 1n);
const date = fc.date({ noInvalidDate: true });
const decimal = (text: string) => bson.Decimal128.fromString(text);

Deno.test("wrappers: dkv and bson read each other's numbers, dates and bytes", async () => {
  const pairs = fc.oneof(
    fc.integer().map((value) => [value, new bson.Int32(value)]),
    // bson 7.4.0 writes larger doubles with other digits.
    fc.oneof(
      fc.double({ min: -9e15, max: 9e15 }),
      fc.constantFrom(NaN, Infinity, -Infinity, -0),
    )
      .map((value) => [value, new bson.Double(value)]),
    int64.map((value) => [value, bson.Long.fromBigInt(value)]),
    date.map((value) => [value, value]),
    fc.uint8Array().map((value) => [value, new bson.Binary(value)]),
  );
  await fc.assert(
    fc.property(pairs, ([ours, theirs]) => {
      assertEquals(decodeExtendedJson(canonical(theirs)), ours);
      const read = EJSON.parse(encodeExtendedJson(ours), { useBigInt64: true });
      assertEquals(
        read instanceof bson.Binary ? new Uint8Array(read.value()) : read,
        ours,
      );
    }),
    { numRuns: 500 },
  );
});

Deno.test("wrappers: relaxed and legacy dates are the dates that bson reads", async () => {
  const times = fc.date({
    min: new Date(0),
    max: new Date(2e14),
    noInvalidDate: true,
  });
  const zones = fc.constantFrom("Z", "456Z", "+0200", "-0330", "+05:45");
  await fc.assert(fc.property(times, zones, (time, zone) => {
    for (const $date of [time.toISOString().replace("Z", zone), -time]) {
      const text = JSON.stringify({ $date });
      assertEquals(
        decodeExtendedJson(text),
        EJSON.parse(text, { legacy: true }),
      );
    }
  }));
});

Deno.test("wrappers: bson's other types pass through", () => {
  const id = new bson.ObjectId("6b34416588e0f8af4c2851e1");
  const text = canonical([
    id,
    new bson.UUID("123e4567-e89b-42d3-a456-426614174000"),
    decimal("1.10"),
    new bson.Timestamp({ t: 1, i: 2 }),
    new bson.BSONRegExp("^a", "i"),
    new bson.BSONSymbol("a"),
    new bson.Code("f()", { a: "b" }),
    new bson.DBRef("books", id),
    new bson.MinKey(),
    new bson.MaxKey(),
  ]);
  assertEquals(decodeExtendedJson(text), JSON.parse(text));
  assertEquals(encodeExtendedJson(decodeExtendedJson(text)), text);
});

Deno.test("wrappers: an index sorts bson's ids by their bytes, and its decimals as numbers", async () => {
  const indexed = (value: unknown) => encodeQueryValue(canonical(value));
  const objectId = bytes(12).map((id) => new bson.ObjectId(id));
  const uuid = bytes(16).map((id) => new bson.UUID(id));
  const ids = fc.oneof(fc.tuple(objectId, objectId), fc.tuple(uuid, uuid));
  await fc.assert(fc.property(ids, ([a, b]) => {
    assertEquals(indexed(a) < indexed(b), a.toHexString() < b.toHexString());
  }));
  await fc.assert(fc.property(fc.oneof(fc.double(), int64), (number) => {
    assertEquals(
      indexed(decimal(`${number}`)),
      encodeQueryValue(encodeExtendedJson(number)),
    );
  }));
});
