import { assertEquals } from "@std/assert";
import { z } from "zod";
import {
  type StandardSchema,
  unchecked,
} from "../../../client/collections/schema.ts";
import { describePath } from "../../../client/collections/schema_description.ts";

const text = z.string(), place = z.object({ city: text.optional() });
const same = <Value>(value: Value): Value => value;
const Tree = z.object({
  name: text.optional(),
  get children() {
    return z.array(Tree).optional();
  },
});

/** The description of a path under a field with this schema, in words. */
function under(field: z.ZodType, ...path: string[]): string {
  const { visibility, isUniform } = describePath(z.object({ field }), [
    "field",
    ...path,
  ]);
  return `${visibility}, ${isUniform ? "uniform" : "varying"}`;
}

Deno.test("a declared field is shown, and uniform unless it has a default other than null", () => {
  const plain: z.ZodType[] = [
    text,
    text.trim(),
    text.pipe(z.email()),
    z.date(),
    z.bigint(),
  ];
  for (const field of [...plain, z.array(text), z.enum(["a", "b"]), place]) {
    assertEquals(under(field.optional()), "shown, uniform");
    assertEquals(under(field.nullish()), "shown, uniform");
    assertEquals(under(field.nullable().default(null)), "shown, uniform");
  }
  assertEquals(under(text.default("open")), "shown, varying");
  assertEquals(under(z.bigint().default(1n)), "shown, varying");
});

Deno.test("a path passes arrays, null, references and dictionaries", () => {
  const ways = [place, place.nullish(), z.array(z.array(place)).nullable()];
  for (const way of [...ways, place.meta({ id: "a/b" }), place.refine(same)]) {
    assertEquals(under(way, "city"), "shown, uniform");
    assertEquals(under(way, "town"), "absent, uniform");
    assertEquals(under(way, "city", "name"), "absent, uniform");
    assertEquals(under(way, "constructor"), "absent, uniform");
  }
  assertEquals(under(Tree, "children", "children", "name"), "shown, uniform");
  assertEquals(under(z.record(text, place), "a", "city"), "shown, uniform");
  assertEquals(under(z.record(text, text), "a@b", "c"), "absent, uniform");
  assertEquals(under(place.loose(), "a", "b"), "shown, uniform");
  assertEquals(under(z.unknown(), "a", "b"), "shown, uniform");
  assertEquals(under(z.json(), "a", "b"), "shown, varying");
});

Deno.test("a union is never uniform, and settles a path only if its branches agree", () => {
  const other = z.object({ id: text });
  for (const way of [place.or(other), z.tuple([place, other])]) {
    assertEquals(under(way, "city"), "unsettled, varying");
    assertEquals(under(way, "town"), "absent, varying");
  }
  assertEquals(under(place.or(place.loose()), "city"), "shown, varying");
  assertEquals(under(place.or(text), "city"), "shown, varying");
});

Deno.test("a transform on the way leaves a path unsettled", () => {
  const ways = [
    place.transform(same),
    place.transform(same).pipe(place),
    place.overwrite(same),
    place.overwrite(same).meta({ id: "overwritten" }).optional(),
    place.catch({ city: "Oslo" }),
    z.preprocess(same, place),
    z.preprocess(same, place).and(z.object({ id: text })),
    z.array(place).overwrite(same),
    z.codec(place, place, { decode: same, encode: same }),
    z.custom(),
  ];
  for (const way of ways) {
    assertEquals(under(way, "city"), "unsettled, varying");
  }
  assertEquals(under(text.optional().transform(same)), "unsettled, varying");
  assertEquals(under(z.preprocess(same, place), "town"), "absent, varying");
});

Deno.test("a path has the types of its values, or of their elements", () => {
  const typesOf = (field: z.ZodType) =>
    describePath(z.object({ field }), ["field"]).types;
  assertEquals(typesOf(text.nullable()), new Set(["string", "null"]));
  assertEquals(typesOf(z.array(z.number())), new Set(["number"]));
  assertEquals(typesOf(place.or(z.int())), new Set(["object", "integer"]));
  assertEquals(typesOf(text.or(z.date())), undefined);
});

Deno.test("a schema without a description settles nothing, and no schema hides nothing", () => {
  const validate = (value: unknown) => ({ value });
  const fail = () => {
    throw new Error("can't be described");
  };
  const throwing = { validate, jsonSchema: { input: fail, output: fail } };
  const schemas: StandardSchema[] = [
    { "~standard": { validate } },
    { "~standard": throwing },
  ];
  for (const schema of schemas) {
    assertEquals(describePath(schema, ["a"]), {
      visibility: "unsettled",
      types: undefined,
      isUniform: false,
    });
  }
  for (const schema of [undefined, unchecked()]) {
    assertEquals(describePath(schema, ["a"]), {
      visibility: "shown",
      types: undefined,
      isUniform: true,
    });
  }
});
