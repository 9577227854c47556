/**
 * Checks `schema_rules.ts` and `schema_uses.ts` with six libraries, on the node whose address is
 * the argument. Prints each library that passes.
 *
 * @module
 */

import { equal, ok, rejects } from "node:assert/strict";
import { toStandardJsonSchema } from "@valibot/to-json-schema";
import { type } from "arktype";
import {
  Effect,
  Option,
  Schema,
  SchemaGetter,
  SchemaTransformation,
} from "effect";
import Joi from "joi";
import * as v from "valibot";
import * as y from "yup";
import { z } from "zod";
import * as mini from "zod/mini";
import { connect, type StandardSchema } from "../../../client/client.ts";
import { describePath } from "../../../client/collections/schema_description.ts";
import { commitsBesideWriters } from "../../client/collections/busy_writers.ts";
import { RULES, type Schemas } from "../../client/collections/schema_rules.ts";
import { USES } from "../../client/collections/schema_uses.ts";
import { schemasOf } from "../../client/collections/zod_schemas.ts";

const now = () => new Date();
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
  stamped: v.object({ at: v.pipe(v.date(), v.transform(now)) }),
  created: v.object({ at: v.optional(v.date(), now) }),
  clearing: v.object({
    note: v.optional(v.pipe(
      v.string(),
      v.transform((note) => note || undefined),
    )),
  }),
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
  stamped: type({ at: type("Date").pipe(now) }),
  created: type({ at: type("Date").default(now) }),
  clearing: type({ "note?": type("string").pipe((note) => note || undefined) }),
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
  stamped: standard(Schema.Struct({
    at: Schema.Date.pipe(
      Schema.decode(
        SchemaTransformation.transform({ decode: now, encode: (at) => at }),
      ),
    ),
  })),
  created: standard(
    Schema.Struct({
      at: Schema.Date.pipe(Schema.withDecodingDefault(Effect.sync(now))),
    }),
  ),
  clearing: standard(Schema.Struct({
    note: Schema.optionalKey(Schema.String).pipe(Schema.decode({
      decode: SchemaGetter.transformOptional(
        Option.filter((note) => note !== ""),
      ),
      encode: SchemaGetter.passthrough(),
    })),
  })),
  dictionary: standard(Schema.Record(Schema.String, Schema.Unknown)),
};

const text = y.string().strict().required();
const yup: Schemas = {
  account: y.object({
    logins: y.number().strict().required(),
    plan: y.string().default("free"),
    nickname: y.string(),
    profile: y.object({ city: text }),
    cards: y.array(y.object({ last4: text })).required(),
  }),
  event: y.object({
    at: y.date().required(),
    count: y.mixed((count) => typeof count === "bigint"),
    bytes: y.mixed((bytes) => bytes instanceof Uint8Array),
  }),
  cents: y.object({ price: y.number().transform(toCents) }),
  lowerCase: y.object({ email: y.string().lowercase() }),
  parsedDate: y.object({
    at: y.mixed().transform((at) =>
      typeof at === "string" ? new Date(at) : null
    ),
  }),
  stamped: y.object({ at: y.date().transform(now) }),
  created: y.object({ at: y.date().default(now) }),
  clearing: y.object({
    note: y.string().transform((note) => note || undefined),
  }),
  dictionary: y.object(),
};

const joi: Schemas = {
  account: Joi.object({
    logins: Joi.number(),
    plan: Joi.string().default("free"),
    nickname: Joi.string(),
    profile: Joi.object({ city: Joi.string() }).unknown(),
    cards: Joi.array().items(Joi.object({ last4: Joi.string() }).unknown()),
  }).unknown(),
  event: Joi.object({
    at: Joi.date(),
    count: Joi.any(),
    bytes: Joi.object().instance(Uint8Array),
  }),
  cents: Joi.object({ price: Joi.number().custom(toCents) }),
  lowerCase: Joi.object({ email: Joi.string().lowercase() }),
  parsedDate: Joi.object({ at: Joi.string().custom((at) => new Date(at)) }),
  stamped: Joi.object({ at: Joi.date().custom(now) }),
  created: Joi.object({ at: Joi.date().default(now) }),
  clearing: Joi.object({ note: Joi.string().empty("") }).unknown(),
  dictionary: Joi.object(),
};

const zod = schemasOf(z.object);
const libraries = { zod, valibot, arktype, effect, yup, joi };
const kv = await connect(Deno.args, { timeoutMs: 30_000 });
for (const [library, schemas] of Object.entries(libraries)) {
  const fail = (rule: string) => (cause: unknown) => {
    throw new Error(`${library}: ${rule}`, { cause });
  };
  for (const [rule, check] of Object.entries(RULES)) {
    await check(schemas).catch(fail(rule));
  }
  for (const [at, [use, check]] of Object.entries(USES).entries()) {
    await check(kv.prefix(`${library}${at}/`), schemas).catch(fail(use));
  }
  console.log(library);
}

const wordsOf = (schema: StandardSchema, path: string) =>
  Object.values(describePath(schema, path.split("."))).join(", ");
const same = v.transform((value) => value), string = v.string();
const place = v.object({ city: v.optional(string) });
const holds = v.check<Record<string, unknown>>(() => true);
const fields: [v.GenericSchema, path: string, words: string][] = [
  [v.date(), "", "shown, required"],
  [v.nullish(v.pipe(string, v.trim(), v.brand("A"))), "", "shown, optional"],
  [v.pipe(v.optional(string), v.check(() => true)), "", "shown, optional"],
  [v.nullable(v.optional(string)), "", "shown, required"],
  [v.nullish(string, null), "", "shown, null"],
  [v.nullish(string, () => null), "", "shown, default"],
  [v.optional(v.nullable(string, "a"), null), "", "shown, default"],
  [v.optional(v.pipe(v.unknown(), same)), "", "transform, optional"],
  [v.fallback(v.pipe(string, v.trim()), "a"), "", "transform, transform"],
  [v.pipe(v.array(place), v.minLength(1)), ".city", "shown, optional"],
  [v.looseObject({}), ".city", "shown, optional"],
  [v.record(string, place), ".a.city", "shown, optional"],
  [place, ".town", "absent, optional"],
  [v.union([place, v.object({})]), ".city", "union, optional"],
  [v.intersect([place, v.object({})]), ".city", "shown, optional"],
  [v.pipe(place, v.check(() => true)), ".city", "shown, refinement"],
  [v.pipe(v.unknown(), same, place), ".city", "transform, transform"],
  [v.lazy(() => place), ".city", "transform, transform"],
  [v.fallback(v.pipe(place), { city: "a" }), ".city", "transform, transform"],
  [v.fallback(v.optional(string), undefined), "", "transform, transform"],
  [v.pipe(v.looseObject({}), holds), ".city", "transform, refinement"],
  [v.record(string, string), ".constructor", "transform, optional"],
  [v.pipe(string, v.email(), v.maxBytes(9)), "", "shown, required"],
  [v.pipe(place, { ...holds, type: "new" }), ".city", "transform, transform"],
  [{ ...place, type: "new" }, ".city", "transform, transform"],
];
for (const [field, path, words] of fields) {
  const schema = v.object({ field });
  for (const form of [schema, toStandardJsonSchema(schema)]) {
    equal(wordsOf(form, `field${path}`), words);
    if (path === "") continue;
    equal(wordsOf(toStandardJsonSchema(field), path.slice(1)), words);
  }
}
// Each check of this release of Valibot is known.
const checks = Object.values<unknown>(v)
  .filter((make) => String(make).includes('kind: "validation"'));
ok(checks.length > 50);
for (const make of checks as CallableFunction[]) {
  const schema = v.object({ field: v.pipe(string, make([])) });
  equal(wordsOf(schema, "field"), "shown, required", make.name);
}
const small = mini.object({
  city: mini.optional(mini.string().check(mini.trim())),
  plan: mini._default(mini.string(), "free"),
});
equal(wordsOf(small, "city"), "shown, optional");
equal(wordsOf(small, "plan"), "shown, default");
for (const { account } of [arktype, effect, yup, joi]) {
  equal(wordsOf(account, "nickname"), "untrusted, untrusted");
}

// With a trusted library, busy writers of the same release hold up no commit.
const User = v.object({ email: v.string(), phone: v.optional(v.string()) });
for (const [at, schema] of [User, toStandardJsonSchema(User)].entries()) {
  equal(await commitsBesideWriters(kv.prefix(`busy${at}/`), schema), 100);
}

// The guides warn of these two habits of Joi.
const strict = kv.collection(
  "strict/",
  Joi.object({ at: Joi.date().default(Date.now) }),
);
await rejects(strict.put("1", {}), {
  code: "VALUE_INVALID",
  message: /default/,
});
await strict.raw.put("1", '{"at":{"$date":5},"stock":7}');
await rejects(strict.get("1"), { code: "VALUE_INVALID", message: /stock/ });
await kv.close();
