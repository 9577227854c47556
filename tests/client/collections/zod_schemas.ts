/**
 * The schemas of `schema_rules.ts` in the words of Zod.
 *
 * @module
 */

import { z } from "zod";
import type { StandardSchema } from "../../../client/collections/standard_schema.ts";
import type { Schemas } from "./schema_rules.ts";

/** `object` either removes unknown fields, or lets them through. */
export function schemasOf(
  object: typeof z.object | typeof z.looseObject,
): Schemas {
  return {
    account: object({
      logins: z.number(),
      plan: z.string().default("free"),
      nickname: z.string().optional(),
      profile: object({ city: z.string() }),
      cards: z.array(object({ last4: z.string() })),
    }),
    event: object({
      at: z.date(),
      count: z.bigint(),
      bytes: z.instanceof(Uint8Array),
    }),
    cents: object({ price: z.number().transform((euros) => 100 * euros) }),
    lowerCase: object({ email: z.string().toLowerCase() }),
    parsedDate: object({ at: z.string().transform((text) => new Date(text)) }),
    stamped: object({ at: z.date().transform(() => new Date()) }),
    created: object({ at: z.date().default(() => new Date()) }),
    clearing: object({
      note: z.string().optional().transform((note) => note || undefined),
    }),
    dictionary: z.record(z.string(), z.unknown()),
  };
}

/** A schema that reads its argument only after the call has returned a promise. */
export function late<Output>(
  schema: StandardSchema<unknown, Output>,
): StandardSchema<unknown, Output> {
  const validate = (value: unknown) =>
    Promise.resolve(value).then(schema["~standard"].validate);
  return { "~standard": { validate } };
}

/** The same schemas, each of which answers {@linkcode late}. */
export function asynchronous(schemas: Schemas): Schemas {
  const entries = Object.entries(schemas).map((
    [name, schema],
  ) => [name, late(schema)]);
  return Object.fromEntries(entries);
}
