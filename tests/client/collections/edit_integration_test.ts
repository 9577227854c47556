/** Records that other programs have written keep their text in `update` and `migrate`. */

import { assertEquals } from "@std/assert";
import * as fc from "fast-check";
import "../../harness/seed.ts";
import { z } from "zod";
import { clientSteps, rejectsWith } from "../helpers.ts";

/** Every form of Extended JSON, malformed forms, and texts that `JSON.stringify` wouldn't write. */
const FORMS = String.raw`
  -0 1.0 1E+2 1e400 -1e-400 99999999999999.99 9007199254740992 null true
  "\u00e9\/" "\\" "\",:]}1234567890123456789" "\ud800"
  {"$numberInt":"7"} {"$numberLong":"7"} {"\u0024numberLong":"007"} {"$bigint":"7"}
  {"$numberDouble":"1.0"} {"$numberDouble":"NaN"} {"$numberDouble":"-Infinity"}
  {"$numberDecimal":"1.10"} {"$oid":"6b34416588e0f8af4c2851e1"}
  {"$date":"2026-01-01T10:00:00+0200"} {"$date":"2026-01-01T10:00:00.123456Z"}
  {"$date":5} {"$date":{"$numberLong":"5"}}
  {"$binary":{"subType":"00","base64":"AQI="}} {"$binary":"AQI=","$type":"00"}
  {"$binary":{"base64":"Ej5FZ+ibQtOkVkJmFBdAAA==","subType":"04"}}
  {"$uuid":"123e4567-e89b-42d3-a456-426614174000"} {"$timestamp":{"t":1,"i":2}}
  {"$regularExpression":{"pattern":"a","options":""}} {"$regex":"a","$options":""}
  {"$code":"f","$scope":{"a":{"$numberInt":"1"}}} {"$symbol":"a"} {"$ref":"a","$id":1.0}
  {"$dbPointer":{"$ref":"a","$id":{"$oid":"6b34416588e0f8af4c2851e1"}}}
  {"$minKey":1} {"$maxKey":1} {"$undefined":true}
  {"$date":"soon"} {"$date":{"$numberInt":"5"}} {"$numberLong":12345678901234567890}
  {"$numberInt":"1.5"} {"$binary":null} {"$oid":7} {"$date":1e400}
`.trim().split(/\s+/);
/** So few names that objects often have a name twice. */
const NAMES = [
  "a",
  "\\u0061",
  "2",
  "1",
  "",
  '\\":',
  "__proto__",
  "toJSON",
  "$date",
];

const space = fc.constantFrom("", "", " ", "\r\n\t");
const joined = (...parts: (string | fc.Arbitrary<string>)[]) =>
  fc.tuple(
    ...parts.map((part) => typeof part === "string" ? fc.constant(part) : part),
  )
    .map((texts) => texts.join(""));
const listOf = (member: fc.Arbitrary<string>) =>
  fc.array(member, { minLength: 1, maxLength: 3 }).map((texts) => texts.join());
const fieldsOf = (value: fc.Arbitrary<string>) =>
  listOf(joined(space, '"', fc.constantFrom(...NAMES), '"', space, ":", value));

function json(depth: number): fc.Arbitrary<string> {
  const integer = fc.bigInt(-(10n ** 22n), 10n ** 22n).map(String);
  const fraction = joined(integer, ".", fc.bigInt(0n, 10n ** 22n).map(String));
  const values = [
    fc.constantFrom(...FORMS),
    fc.oneof(integer, fraction, joined("[", space, "]")),
  ];
  if (depth > 0) {
    const part = json(depth - 1);
    values.push(
      joined("[", listOf(part), "]"),
      joined("{", fieldsOf(part), "}"),
    );
  }
  return joined(space, fc.oneof(...values), space);
}

/** A record with a counter at `list.1.n`, among random values at each level. */
const part = json(2), fields = fieldsOf(part);
const counter = joined("{", fields, ',"\\u006e": COUNT ,', fields, "}");
const list = joined("[", part, ",", counter, ",", listOf(part), "]");
const record = joined(
  space,
  "{",
  fields,
  ',"list":',
  list,
  ",",
  fields,
  "}",
  space,
);

const schemaOf = (object: typeof z.object | typeof z.looseObject) =>
  object({
    list: z.tuple([z.unknown(), object({ n: z.number() })], z.unknown()),
  });
type Counted = { list: [unknown, { n: number }, ...unknown[]] };

function count(value: Counted | null): Counted {
  value!.list[1].n++;
  return value!;
}

clientSteps("exact records", {
  "every untouched value keeps its text": async (kv) => {
    const schemas = fc.constantFrom(
      undefined,
      schemaOf(z.object),
      schemaOf(z.looseObject),
    );
    await fc.assert(
      fc.property(record, schemas, async (text, schema) => {
        const collection = kv.collection<Counted>("random/", schema);
        await collection.raw.put("a", text.replace("COUNT", "0.0"));
        await collection.update("a", count);
        await kv.transaction((tx) => collection.in(tx).update("a", count));
        await collection.migrate(count);
        assertEquals((await collection.migrate()).unchanged, 1);
        assertEquals(
          (await collection.raw.get("a"))?.text(),
          text.replace("COUNT", "3"),
        );
      }),
      { numRuns: 60 },
    );
  },

  "ids, UUIDs and decimals are unique, and found by what a read returns":
    async (kv) => {
      const Book = z.object({
        id: z.object({ $oid: z.string() }),
        uuid: z.object({ $uuid: z.string() }),
        price: z.object({ $numberDecimal: z.string() }),
      });
      const unique = { unique: true };
      const books = kv.collection("book/", Book, {
        indexes: { id: unique, uuid: unique, price: unique },
      });
      const { value: book } = await books.put("1", {
        id: { $oid: "6b34416588e0f8af4c2851e1" },
        uuid: { $uuid: "123e4567-e89b-42d3-a456-426614174000" },
        price: { $numberDecimal: "1.10" },
      });
      assertEquals(await books.by("id").get(book.id), book);
      assertEquals(await books.by("uuid").get(book.uuid), book);
      assertEquals(
        await books.by("price").count({ range: { start: book.price, end: 2 } }),
        1,
      );
      // @ts-expect-error: an id is not text.
      assertEquals(await books.by("id").get(book.id.$oid), null);
      for (
        const text of [
          '{"id":{"$oid":"6B34416588E0F8AF4C2851E1"}}',
          '{"uuid":{"$binary":{"base64":"Ej5FZ+ibQtOkVkJmFBdAAA==","subType":"04"}}}',
          '{"price":1.1}',
        ]
      ) await rejectsWith("UNIQUE_VIOLATION", kv.put("book/2", text));
    },

  "a queue's schema gets the same values as a collection's": async (kv) => {
    await kv.queue("imports").enqueue('[1234567890123456789,1e18,{"$date":5}]');
    const { promise, resolve } = Promise.withResolvers<unknown>();
    await using _ = await kv.queue("imports", z.array(z.unknown())).listen((
      { data },
    ) => resolve(data));
    assertEquals(await promise, [1234567890123456789n, 1e18, new Date(5)]);
  },
});
