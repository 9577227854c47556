/**
 * Checks `schema_rules.ts` with Valibot, ArkType and Effect. Prints each library that passes.
 *
 * @module
 */

import { type } from "arktype";
import { Effect, Schema, SchemaTransformation } from "effect";
import * as v from "valibot";
import { RULES, type Schemas } from "../../client/collections/schema_rules.ts";

const toCents = (euros: number) => 100 * euros;

const valibot: Schemas = {
  account: v.object({
    logins: v.number(),
    plan: v.optional(v.string(), "free"),
    nickname: v.optional(v.string()),
    profile: v.object({ city: v.string() }),
    cards: v.array(v.object({ last4: v.string() })),
  }),
  event: v.object({
    at: v.date(),
    count: v.bigint(),
    bytes: v.instance(Uint8Array),
  }),
  cents: v.object({ price: v.pipe(v.number(), v.transform(toCents)) }),
  lowerCase: v.object({ email: v.pipe(v.string(), v.toLowerCase()) }),
  parsedDate: v.object({ at: v.pipe(v.string(), v.toDate()) }),
  dictionary: v.record(v.string(), v.unknown()),
};

const arktype: Schemas = {
  account: type({
    logins: "number",
    plan: "string = 'free'",
    "nickname?": "string",
    profile: { city: "string" },
    cards: type({ last4: "string" }).array(),
  }),
  event: type({ at: "Date", count: "bigint", bytes: "TypedArray.Uint8" }),
  cents: type({ price: type("number").pipe(toCents) }),
  lowerCase: type({ email: "string.lower" }),
  parsedDate: type({ at: "string.date.parse" }),
  dictionary: type("Record<string, unknown>"),
};

const standard = Schema.toStandardSchemaV1;
const effect: Schemas = {
  account: standard(Schema.Struct({
    logins: Schema.Number,
    plan: Schema.String.pipe(
      Schema.withDecodingDefault(Effect.succeed("free")),
    ),
    nickname: Schema.optional(Schema.String),
    profile: Schema.Struct({ city: Schema.String }),
    cards: Schema.Array(Schema.Struct({ last4: Schema.String })),
  })),
  event: standard(
    Schema.Struct({
      at: Schema.Date,
      count: Schema.BigInt,
      bytes: Schema.Uint8Array,
    }),
  ),
  cents: standard(Schema.Struct({
    price: Schema.Number.pipe(Schema.decode(
      SchemaTransformation.transform({
        decode: toCents,
        encode: (cents) => cents / 100,
      }),
    )),
  })),
  lowerCase: standard(Schema.Struct({
    email: Schema.String.pipe(
      Schema.decode(SchemaTransformation.toLowerCase()),
    ),
  })),
  parsedDate: standard(Schema.Struct({ at: Schema.DateFromString })),
  dictionary: standard(Schema.Record(Schema.String, Schema.Unknown)),
};

for (const [library, schemas] of Object.entries({ valibot, arktype, effect })) {
  for (const [rule, check] of Object.entries(RULES)) {
    await check(schemas).catch((cause) => {
      throw new Error(`${library}: ${rule}`, { cause });
    });
  }
  console.log(library);
}
