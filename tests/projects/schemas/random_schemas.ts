/**
 * Builds one plan of a schema with each of the six libraries. Where a library can declare the
 * output of a transform, the schema does, because its JSON Schema then doesn't show the transform.
 *
 * @module
 */
// deno-lint-ignore-file no-explicit-any -- each library has types of its own for a schema.

import { toStandardJsonSchema } from "@valibot/to-json-schema";
import { type } from "arktype";
import { Effect, Schema, SchemaTransformation } from "effect";
import Joi from "joi";
import * as v from "valibot";
import * as y from "yup";
import { z } from "zod";
import type { StandardSchema } from "../../../client/client.ts";
import type { Random } from "../../sim/random.ts";

export type Value = Record<string, any>;

/** How a library spells each part. A field is a number or null; `hidden` may leave it out. */
interface Library {
  readonly fields: Record<FieldForm, any[]>;
  kind(...names: string[]): any;
  object(fields: Value): any;
  optional(object: any): any;
  union(objects: any[]): any;
  transform(object: any, change: (value: Value) => Value): any;
  refine(object: any, holds: (value: Value) => boolean): any;
  /** The ways to pass a schema to dkv. */
  readonly forms: ((schema: any) => StandardSchema)[];
}

const FIELD_FORMS = ["optional", "required", "filled", "hidden"] as const;
type FieldForm = typeof FIELD_FORMS[number];

const same = (schema: any) => schema;
const orFive = (value: unknown) => value === undefined ? 5 : value;
const zn = z.number().nullable(), vn = v.nullable(v.number());
const en = Schema.NullOr(Schema.Finite), yn = y.number().nullable();
const jn = Joi.number().allow(null), an = type("number | null");

export const LIBRARIES: Record<string, Library> = {
  zod: {
    fields: {
      optional: [zn.optional(), zn.exactOptional(), zn.optional().readonly()],
      required: [zn, zn.optional().nonoptional()],
      filled: [
        zn.default(5),
        zn.default(null),
        zn.prefault(5).optional(),
        zn.default(5).meta({ default: null }),
        zn.catch(5),
        zn.optional().transform(orFive).pipe(zn),
        z.preprocess(orFive, zn),
      ],
      hidden: [undefined, z.unknown().transform(() => undefined).optional()],
    },
    kind: (...names) => z.enum(names),
    object: z.object,
    optional: (object) => object.optional(),
    union: (objects) => z.union(objects),
    transform: (object, change) => object.transform(change).pipe(z.any()),
    refine: (object, holds) => object.refine(holds),
    forms: [same, (schema) => ({ "~standard": schema["~standard"] })],
  },
  valibot: {
    fields: {
      optional: [v.optional(vn), v.exactOptional(vn), v.nullish(v.number())],
      required: [vn, v.nullable(v.optional(vn))],
      filled: [
        v.optional(vn, 5),
        v.optional(vn, null),
        v.optional(vn, () => 5),
        v.fallback(v.pipe(vn, v.readonly()), 5),
        v.optional(v.pipe(vn, v.transform((n) => n ?? 5)), null),
      ],
      hidden: [undefined],
    },
    kind: (...names) => v.picklist(names),
    object: v.object,
    optional: (object) => v.optional(object),
    union: (objects) => v.union(objects),
    transform: (object, change) => v.pipe(object, v.transform(change), v.any()),
    refine: (object, holds) => v.pipe(object, v.check(holds)),
    forms: [same, toStandardJsonSchema],
  },
  arktype: {
    fields: {
      optional: [an.optional()],
      required: [an],
      filled: [an.default(5)],
      hidden: [undefined],
    },
    kind: (...names) => type.enumerated(...names),
    object: (fields) => type({ ...fields, "+": "delete" } as any),
    optional: (object) => object.optional(),
    union: ([first, second]) => first.or(second),
    transform: (object, change) => object.pipe(change, object.out),
    refine: (object, holds) => object.narrow(holds),
    forms: [same],
  },
  effect: {
    fields: {
      optional: [Schema.optionalKey(en)],
      required: [en],
      filled: [en.pipe(Schema.withDecodingDefault(Effect.succeed(5)))],
      hidden: [undefined],
    },
    kind: (...names) => Schema.Literals(names),
    object: Schema.Struct,
    optional: Schema.optionalKey,
    union: (objects) => Schema.Union(objects),
    transform: (object, decode) =>
      object.pipe(Schema.decode(
        SchemaTransformation.transform<any, any>({ decode, encode: same }),
      )),
    refine: (object, holds) => object.check(Schema.makeFilter(holds)),
    forms: [
      (schema) =>
        Schema.toStandardJSONSchemaV1(Schema.toStandardSchemaV1(schema)) as any,
    ],
  },
  yup: {
    fields: {
      optional: [yn],
      required: [yn.defined()],
      filled: [yn.default(5)],
      hidden: [y.mixed().nullable().strip()],
    },
    kind: (...names) => y.string().oneOf(names),
    object: y.object,
    optional: (object) => object.default?.(undefined) ?? object,
    union: ([first, second]) =>
      y.lazy((value) => value?.kind === "y" ? second : first),
    transform: (object, change) =>
      object.transform((value?: Value) => value && change(value)),
    refine: (object, holds) =>
      object.test((value?: Value) => !value || holds(value)),
    forms: [same],
  },
  joi: {
    fields: {
      optional: [jn],
      required: [jn.required()],
      filled: [jn.default(5), jn.default(() => 5)],
      hidden: [Joi.any().strip()],
    },
    kind: (...names) => Joi.valid(...names),
    object: (fields) => Joi.object(fields).unknown(),
    optional: same,
    union: (objects) => Joi.alternatives(...objects),
    transform: (object, change) => object.custom(change),
    refine: (object, holds) =>
      object.custom((value: Value, { error }: any) =>
        holds(value) ? value : error("any.invalid")
      ),
    forms: [same],
  },
};

/** Each spares the records of kind `x`, so that one record says nothing about the others. */
const CHANGES = [
  (value: Value) => value.kind === "y" ? { a: 7, ...value } : value,
  ({ b, ...rest }: Value) =>
    rest.kind === "y" || b === undefined ? rest : { ...rest, b },
];

/** A schema for `{ kind, a, b, inner: { kind, a, b } }`, and its plan in words. */
export function drawSchema(
  library: Library,
  random: Random,
): { schema: StandardSchema; plan: string } {
  const plan: string[] = [];
  const pick = <Item>(name: string, items: readonly Item[]): Item => {
    const at = random.below(items.length);
    plan.push(`${name}=${typeof items[at] === "string" ? items[at] : at}`);
    return items[at]!;
  };
  const field = (name: string) =>
    pick(
      "form",
      library.fields[pick<FieldForm>(name, ["optional", ...FIELD_FORMS])],
    );
  const object = (more: Value, ...kinds: string[]) => {
    const fields = {
      kind: library.kind(...kinds),
      a: field("a"),
      b: field("b"),
    };
    const declared = Object.entries(fields).filter(([, part]) => part);
    return library.object({ ...Object.fromEntries(declared), ...more });
  };
  const level = (name: string, more: Value) => {
    switch (pick(name, ["plain", "plain", "union", "transform", "refine"])) {
      case "union":
        return library.union([object(more, "x"), object(more, "y")]);
      case "transform":
        return library.transform(
          object(more, "x", "y"),
          pick("change", CHANGES),
        );
      case "refine":
        return library.refine(
          object(more, "x", "y"),
          ({ kind, a }) => kind === "x" || a !== undefined,
        );
      default:
        return object(more, "x", "y");
    }
  };
  const whole = level("top", { inner: library.optional(level("inner", {})) });
  return { schema: pick("passed", library.forms)(whole), plan: plan.join(" ") };
}
