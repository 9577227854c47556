import { assertEquals } from "@std/assert";
import { z } from "zod";
import { unchecked } from "../../../client/collections/schema.ts";
import type { StandardSchema } from "../../../client/collections/standard_schema.ts";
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
  return wordsOf(z.object({ field }), "field", ...path);
}

function wordsOf(
  schema: StandardSchema | undefined,
  ...path: string[]
): string {
  const { visibility, gap } = describePath(schema, path);
  return `${visibility}, ${gap}`;
}

Deno.test("a declared field is shown, and its own parts say what becomes of a gap", () => {
  const plain: z.ZodType[] = [
    text,
    text.trim().refine(same),
    text.pipe(z.email()),
    z.date(),
    z.bigint(),
    z.instanceof(Uint8Array),
  ];
  for (const field of [...plain, z.array(text), z.enum(["a", "b"]), place]) {
    assertEquals(under(field), "shown, required");
    assertEquals(under(field.optional()), "shown, optional");
    assertEquals(under(field.nullish().optional()), "shown, optional");
    assertEquals(under(field.optional().nullable()), "shown, optional");
    assertEquals(under(field.optional().nonoptional()), "shown, required");
    assertEquals(under(field.optional().refine(same)), "shown, required");
    assertEquals(under(field.nullable().default(null)), "shown, null");
  }
  assertEquals(under(text.exactOptional()), "shown, optional");
  assertEquals(under(z.coerce.string().optional()), "shown, optional");
});

Deno.test("a default counts, whatever JSON Schema would say about it", () => {
  const defaults = [
    text.default("open"),
    text.default("open").optional(),
    text.default("open").meta({ default: null }),
    text.prefault("open"),
    text.default("open").nullable().prefault(null),
    z.bigint().default(1n),
    z.number().default(Infinity),
    z.number().default(NaN),
    z.coerce.string(),
    z.coerce.string().exactOptional(),
    z.union([z.number(), text.default("open")]),
    z.lazy(() => text.default("open")),
  ];
  for (const field of defaults) assertEquals(under(field), "shown, default");
  const counts = z.record(z.enum(["a"]), z.number().default(0));
  assertEquals(under(counts, "a"), "shown, default");
});

Deno.test("a path passes arrays, null, references and dictionaries", () => {
  const ways = [place, place.nullish(), z.array(z.array(place)).min(1)];
  for (const way of [...ways, place.meta({ id: "a/b" }), place.strict()]) {
    assertEquals(under(way, "city"), "shown, optional");
    assertEquals(under(way, "town"), "absent, optional");
    assertEquals(under(way, "city", "name"), "absent, optional");
    assertEquals(under(way, "constructor"), "absent, optional");
  }
  assertEquals(under(Tree, "children", "children", "name"), "shown, optional");
  assertEquals(under(z.record(text, place), "a", "city"), "shown, optional");
  assertEquals(under(z.record(text, text), "a@b", "c"), "absent, optional");
  for (const way of [place.loose(), z.unknown(), z.json()]) {
    assertEquals(under(way, "a", "b"), "shown, optional");
  }
});

Deno.test("a refinement on the way may refuse a gap", () => {
  const ways = [place.refine(same), z.array(place).superRefine(() => {})];
  for (const way of ways) {
    assertEquals(under(way, "city"), "shown, refinement");
  }
});

Deno.test("a refinement may hide a field that takes any value", () => {
  const open = z.object({ town: z.unknown().optional() });
  const ways = [
    place.loose().refine(same),
    open.refine(same),
    z.array(open).refine(same),
    z.custom(),
  ];
  for (const way of ways) {
    assertEquals(under(way, "town"), "transform, refinement");
  }
  assertEquals(under(place.loose().refine(same), "city"), "shown, refinement");
});

Deno.test("a part that a later release of Zod adds proves nothing", () => {
  const later = (schema: z.ZodType, def: object) =>
    schema.clone({ ...schema.def, ...def });
  const checks = [new z.core.$ZodCheck({ check: "later" })];
  const major = place.clone();
  Object.assign(major._zod, { version: { major: 5 } });
  const ways = [
    later(place, { type: "later" }),
    later(place, { checks }),
    later(z.object({ city: later(text, { checks }) }), {}),
    later(z.record(text, text), { mode: "later" }),
    major,
  ];
  for (const way of ways) {
    assertEquals(under(way, "city"), "transform, transform");
  }
});

Deno.test("a union settles a path only if its branches agree, and an intersection merges them", () => {
  const other = z.object({ id: text });
  for (const way of [place.or(other), z.tuple([place, other])]) {
    assertEquals(under(way, "city"), "union, optional");
    assertEquals(under(way, "town"), "absent, optional");
  }
  for (
    const way of [place.or(place.loose()), place.or(text), place.and(other)]
  ) {
    assertEquals(under(way, "city"), "shown, optional");
  }
  const filled = z.object({ city: text.default("Oslo") });
  assertEquals(under(place.or(filled), "city"), "shown, default");
  assertEquals(under(place.and(filled), "city"), "shown, default");
});

Deno.test("a transform on the way proves nothing", () => {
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
    z.record(text.transform(same), text),
  ];
  for (const way of ways) {
    assertEquals(under(way, "city"), "transform, transform");
  }
  const fields = [
    text.optional().transform(same),
    text.optional().overwrite(same),
    z.preprocess(same, text),
    text.catch("open").optional(),
  ];
  for (const field of fields) {
    assertEquals(under(field), "transform, transform");
  }
  assertEquals(under(text.transform(same).optional()), "transform, optional");
});

Deno.test("a wrapped schema is described like the schema itself", () => {
  const wrap = (schema: z.ZodType) => ({ "~standard": schema["~standard"] });
  assertEquals(wordsOf(wrap(place), "city"), "shown, optional");
  assertEquals(wordsOf(wrap(place), "town"), "absent, optional");
  const piped = wrap(z.preprocess(same, place));
  assertEquals(wordsOf(piped, "city"), "transform, transform");
});

Deno.test("another library proves nothing, whatever it describes, and no schema hides nothing", () => {
  const standard = place["~standard"], { validate } = standard;
  const fail = () => {
    throw new Error("can't be described");
  };
  const endless = (): z.ZodType => z.lazy(() => z.array(endless()));
  const others = [
    { validate },
    { validate, vendor: "zod" },
    { ...standard, vendor: "effect" },
    { ...standard, jsonSchema: { input: fail, output: fail } },
  ].map((standard) => ({ "~standard": standard }));
  for (const schema of [...others, endless()]) {
    assertEquals(wordsOf(schema, "city"), "untrusted, untrusted");
  }
  for (const schema of [undefined, unchecked()]) {
    assertEquals(wordsOf(schema, "a"), "shown, optional");
  }
});
