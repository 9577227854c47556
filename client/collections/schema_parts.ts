/**
 * Reads the parts of a schema of Zod 4 or Valibot 1, which show every transform and every hidden
 * field. Only these two libraries are _trusted_. JSON Schema is no proof for any library: it
 * describes a schema alike with and without a transform.
 *
 * Each list here names what is known to be harmless, so a part that a later release of a library
 * adds counts as a transform.
 *
 * @module
 */

import type { StandardSchema } from "./standard_schema.ts";

/** What one part of a schema does with a value. @internal */
export interface Part {
  /** The parts that get the same value, or its elements. */
  readonly inner?: readonly LibraryPart[] | undefined;
  /** True if the output has the fields of all inner parts, and not only of one. */
  readonly isIntersection?: boolean;
  /** The declared fields, if the part takes objects. */
  readonly fields?: Readonly<Record<string, LibraryPart>> | undefined;
  /** The part for all other fields; undefined if the output lacks them. */
  readonly rest?: LibraryPart | undefined;
  /** True if the part takes a value of any type. */
  readonly isOpen?: boolean;
  /** The program's code that gets the value. A refinement is taken to fill no field. */
  readonly effect?: "transform" | "refinement" | undefined;
  /** Set if the part may give a missing field a value: null, or another default. */
  readonly fill?: "null" | "default" | undefined;
  /** True if an object may lack this field, which then stays missing, whatever is inside. */
  readonly isOptional?: boolean;
}

/** A part as its library has it. @internal */
export type LibraryPart = ZodPart | ValibotPart;

/** See https://zod.dev/packages/core. */
interface ZodPart {
  readonly _zod: {
    readonly def:
      & Partial<Record<ZodInner | "keyType" | "valueType", ZodPart>>
      & Partial<Record<"options" | "items" | "checks", ZodPart[]>>
      & Partial<Record<"defaultValue" | "coerce" | "transform", unknown>>
      & { type: string; check?: string; mode?: string; catchall?: ZodPart }
      & { shape?: Record<string, ZodPart> };
    /** Set if the part takes a missing field. Only then does `optional` pass that field on. */
    readonly optin?: string;
    readonly innerType?: ZodPart;
    readonly values?: ReadonlySet<string>;
    readonly version: { readonly major: number };
    readonly traits?: ReadonlySet<string>;
  };
}

/** A schema or an action. */
interface ValibotPart
  extends
    Partial<Record<"wrapped" | "item" | "rest" | "key" | "value", ValibotPart>>,
    Partial<Record<"options" | "items" | "pipe", ValibotPart[]>>,
    Partial<Record<"default" | "fallback", unknown>> {
  readonly kind: string;
  readonly type: string;
  readonly entries?: Record<string, ValibotPart>;
}

type ZodInner = typeof ZOD_INNER[number];

const ZOD_INNER = [
  "innerType",
  "element",
  "in",
  "out",
  "left",
  "right",
  "rest",
] as const;
/** A read refuses a record if the schema changes such a value, so `trim` and the like are safe. */
const SCALAR =
  /^(string|number|int|bigint|boolean|date|null|undefined|never|nan|enum|picklist|(template_)?literal)$/;
const ZOD_WRAPPER = /^(optional|nullable|readonly)$/;
const ZOD_CONTAINER =
  /^(array|tuple|union|intersection|lazy|nonoptional|default|prefault|pipe)$/;
const ZOD_CHECK =
  /^(custom|(string|number|bigint)_format|(greater|less)_than|multiple_of|property|properties)$/;
const VALIBOT_CHECKS = new Set(
  `base64 bic bytes check check_items code_points credit_card cuid2 decimal digits domain email
  emoji empty ends_with every_item excludes finite graphemes gt_value guard hash hex_color
  hexadecimal imei includes integer ip ipv4 ipv6 isbn iso_date iso_date_time iso_date_time_second
  iso_time iso_time_second iso_timestamp iso_week isrc jws_compact ksuid lt_value mac mac48 mac64
  multiple_of nanoid non_trimmed octal partial_check raw_check regex rfc_email safe_integer size
  slug some_item starts_with trimmed ulid url uuid value values words entries length mime_type`
    .split(/\s+/),
);
const VALIBOT_OPTIONAL = /^(optional|exact_optional|nullish)$/;
const VALIBOT_OBJECT = /^((loose_|strict_)?object|object_with_rest)$/;
/** Without `lazy`, whose function may choose a schema by the value. */
const VALIBOT_CONTAINER =
  /^(array|(loose_|strict_)?tuple|tuple_with_rest|union|variant|intersect|nullable|undefinedable|non_(nullable|nullish|optional))$/;
/** Checks and actions that run none of the program's code, and neither fill nor hide a field. */
const HARMLESS =
  /^((min_|max_)?(length|entries)|length_equals|non_empty|describe|meta|brand|flavor|readonly|normalize|trim(_start|_end)?|to_(lower|upper|camel|kebab|pascal|snake)_case)$/;
const ANYTHING: ValibotPart = { kind: "schema", type: "any" };
const OPEN: Part = { fields: {}, rest: ANYTHING, isOpen: true };

const parts = new WeakMap<LibraryPart, Part>();

/** @internal */
export function partOf(source: LibraryPart): Part {
  if (!parts.has(source)) {
    parts.set(source, "_zod" in source ? ofZod(source) : ofValibot(source));
  }
  return parts.get(source)!;
}

/**
 * The outermost part of a schema; null if its library isn't trusted. A wrapper, such as Valibot's
 * `toStandardJsonSchema`, hands out the parts only to the hooks of its converter.
 *
 * @throws whatever that converter throws.
 * @internal
 */
export function rootOf(schema: StandardSchema): LibraryPart | null {
  const { vendor, jsonSchema } = Object(schema["~standard"]);
  if (vendor !== "zod" && vendor !== "valibot") return null;
  if ("_zod" in schema || "~run" in schema) return Object(schema);
  const pipe: LibraryPart[] = [];
  const libraryOptions = {
    // By default, both converters throw for a date.
    unrepresentable: "any",
    errorMode: "ignore",
    override: ({ zodSchema, path }: { zodSchema: ZodPart; path: unknown[] }) =>
      path.length === 0 && pipe.push(zodSchema),
    // The hooks of @valibot/to-json-schema 1.8 get a pipe's items, but not the pipe, which may have
    // a fallback. The converter begins with the definitions, and then looks up the whole schema.
    definitions: { first: ANYTHING },
    overrideSchema({ referenceMap }: { referenceMap: Map<object, unknown> }) {
      referenceMap.get = (part) => {
        if (pipe.length === 0) pipe.push(part as ValibotPart);
        return Map.prototype.get.call(referenceMap, part);
      };
    },
  };
  jsonSchema?.input({ target: "draft-2020-12", libraryOptions });
  return pipe.length > 0 ? { ...ANYTHING, pipe: pipe as ValibotPart[] } : null;
}

function ofZod({ _zod }: ZodPart): Part {
  const { def, innerType: lazy, traits, version } = _zod;
  const { type, innerType, catchall, keyType, valueType } = def;
  const checks = (def.checks ?? []).map(({ _zod }) => _zod.def.check!)
    .filter((check) => !HARMLESS.test(check))
    .filter((check) => check !== "overwrite" || !SCALAR.test(type));
  // A pipe with a `transform` of its own is a codec. A loose record skips some of its fields.
  const isPlain = version.major === 4 && !def.transform &&
    (def.mode ?? "strict") === "strict" &&
    checks.every((check) => ZOD_CHECK.test(check));
  if (!isPlain) return { effect: "transform" };
  if (SCALAR.test(type)) return { fill: def.coerce ? "default" : undefined };
  const effect = checks.length > 0 || type === "custom"
    ? "refinement"
    : undefined;
  if (/^(any|unknown|custom)$/.test(type)) return { ...OPEN, effect };
  if (type === "object") {
    const rest = catchall?._zod.def.type === "never" ? undefined : catchall;
    return { fields: def.shape, rest, effect };
  }
  if (type === "record") {
    // With an enum for its keys, a record requires or fills each of them.
    const names = [...keyType!._zod.values ?? []];
    const fields = Object.fromEntries(names.map((name) => [name, valueType!]));
    return { inner: [keyType!], fields, rest: valueType, effect };
  }
  if (ZOD_WRAPPER.test(type)) {
    const { optin, def: { type: innerName, coerce } } = innerType!._zod;
    // `exactOptional` runs its inner part even for a missing field, and ignores a refusal.
    const stopsMissing = traits?.has("$ZodExactOptional")
      ? !coerce && (SCALAR.test(innerName) || innerName === "object")
      : type === "optional" && !optin;
    const isOptional = !effect &&
      (stopsMissing || partOf(innerType!).isOptional === true);
    return { inner: [innerType!], effect, isOptional };
  }
  if (!ZOD_CONTAINER.test(type)) return { effect: "transform" };
  const inner = [lazy, ...ZOD_INNER.map((name) => def[name])]
    .concat(def.options, def.items).filter((part) => !!part);
  const fill = fillOf(def.defaultValue, /^(de|pre)fault$/.test(type));
  return { inner, effect, fill, isIntersection: type === "intersection" };
}

function ofValibot(part: ValibotPart): Part {
  const { kind, type, pipe, entries: fields, rest } = part;
  if (kind !== "schema") {
    if (kind === "metadata" || HARMLESS.test(type)) return {};
    const isCheck = VALIBOT_CHECKS.has(type.replace(/^(min|max|not)_/, ""));
    return { effect: isCheck ? "refinement" : "transform" };
  }
  // Even a fallback of undefined hides a stored value.
  if ("fallback" in part) return { effect: "transform" };
  // An object decides about a missing field by these two properties, which a pipe repeats.
  const fill = fillOf(part.default, part.default !== undefined);
  const isOptional = VALIBOT_OPTIONAL.test(type) && !fill;
  if (pipe) return { inner: pipe, fill, isOptional };
  if (SCALAR.test(type)) return {};
  if (/^(any|unknown)$/.test(type)) return OPEN;
  if (/^(custom|instance)$/.test(type)) {
    return { ...OPEN, effect: "refinement" };
  }
  if (VALIBOT_OBJECT.test(type)) {
    return { fields, rest: type === "loose_object" ? ANYTHING : rest };
  }
  if (type === "record") {
    return { inner: [part.key!], fields: {}, rest: part.value };
  }
  if (!VALIBOT_OPTIONAL.test(type) && !VALIBOT_CONTAINER.test(type)) {
    return { effect: "transform" };
  }
  const inner = [part.wrapped, part.item, rest].concat(part.options, part.items)
    .concat(type === "loose_tuple" ? ANYTHING : []).filter((part) => !!part);
  return { inner, fill, isOptional, isIntersection: type === "intersect" };
}

function fillOf(value: unknown, hasDefault: boolean): Part["fill"] {
  if (hasDefault) return value === null ? "null" : "default";
}
