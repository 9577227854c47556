/**
 * What a schema says about a path, by its Standard JSON Schema. Filters ask whether reads show the
 * stored field, and the check of an index asks whether the read of one record shows what becomes of
 * all records that lack the same field (`record_proof.ts`).
 *
 * Whatever the description doesn't settle gets the answer that makes the client read each record,
 * which is slow but always right. So does a schema that can't describe itself.
 *
 * A path is a list of field names. As in indexes and filters, it passes through arrays.
 *
 * @see https://standardschema.dev/json-schema
 * @module
 */

import { type StandardSchema, unchecked } from "./schema.ts";

/** What a schema's description says about one path. @internal */
export interface PathDescription {
  /**
   * - `"absent"`: no output of the schema has the path.
   * - `"shown"`: the read of each valid record shows what the record stores there.
   * - `"unsettled"`: only a read can tell, as in a union that hides the field in one branch.
   */
  readonly visibility: "absent" | "shown" | "unsettled";
  /**
   * JSON Schema's names for the types of the values at the path, or of their elements; undefined if
   * any type may occur. Some libraries describe dates, bigints and bytes as `"string"`.
   */
  readonly types: ReadonlySet<string> | undefined;
  /**
   * True if all records that lack the path's last field are treated alike: no union and no
   * transform is on the way, and the field has no default but null. A union with null is no union.
   */
  readonly isUniform: boolean;
}

/** The keywords of JSON Schema that are read here. */
interface Keywords {
  readonly $ref?: string;
  readonly type?: string | readonly string[];
  readonly anyOf?: readonly Part[];
  readonly oneOf?: readonly Part[];
  readonly items?: Part;
  readonly prefixItems?: readonly Part[];
  readonly properties?: Readonly<Record<string, Part>>;
  readonly patternProperties?: unknown;
  readonly additionalProperties?: Part;
  readonly required?: readonly string[];
  readonly default?: unknown;
  /** What JSON Schema can't say. See {@linkcode noteZodType}. */
  "x-dkv"?: "transform" | "any";
}

type Part = Keywords | boolean;

/** The JSON Schemas of a schema's input and output. */
type Sides = Readonly<Record<"input" | "output", Keywords>>;

/** The part of Standard JSON Schema that a schema may have beside `validate`. */
interface Describable {
  readonly jsonSchema?: Record<keyof Sides, (options: object) => Keywords>;
}

/** The part of a Zod schema that Zod documents for the authors of libraries. */
interface ZodPart {
  readonly _zod: {
    readonly def: { type?: string; check?: string; checks?: ZodPart[] };
  };
}

/** Keywords whose effect on a path isn't worked out. */
const OPAQUE_KEYWORDS = ["allOf", "if", "dependentSchemas", "$dynamicRef"];
const ANYTHING: Keywords = { "x-dkv": "any" };

const OPTIONS = {
  target: "draft-2020-12",
  // Without `unrepresentable`, Zod 4 throws for a date, and so does ArkType 3 without `fallback`.
  libraryOptions: {
    unrepresentable: "any",
    override: noteZodType,
    fallback: ({ base }: { base: Keywords }): Keywords => base,
  },
};

const descriptions = new WeakMap<StandardSchema, Sides | null>();

/**
 * Describes a path of a collection's records. Without a schema, or with `unchecked()`, every path
 * is shown and uniform. It never throws, and asks each schema for its description only once.
 *
 * @internal
 */
export function describePath(
  schema: StandardSchema | undefined,
  path: readonly string[],
): PathDescription {
  if (schema === undefined || schema === unchecked()) {
    return { visibility: "shown", types: undefined, isUniform: true };
  }
  if (!descriptions.has(schema)) descriptions.set(schema, sidesOf(schema));
  const sides = descriptions.get(schema);
  if (!sides) {
    return { visibility: "unsettled", types: undefined, isUniform: false };
  }
  const input = new Walk(sides.input, path);
  const output = new Walk(sides.output, path);
  // Most libraries describe the output of a transform as any value.
  const isTransformed = input.isTransformed || output.isTransformed ||
    (input.types !== undefined && output.types === undefined);
  const isShown = input.isShown && output.isShown && !isTransformed;
  const defaults = [...input.defaults, ...output.defaults];
  // Joi describes a default that a function computes from other fields only as a required output.
  const isFilled = defaults.length > 0
    ? defaults.some((value) => value !== null)
    : output.isRequired && !input.isRequired;
  return {
    visibility: output.isAbsent ? "absent" : isShown ? "shown" : "unsettled",
    types: output.types,
    isUniform: !isTransformed && !isFilled && !input.hasUnion &&
      !output.hasUnion,
  };
}

/** Null if the schema can't describe itself. The standard lets a library throw for that. */
function sidesOf(schema: StandardSchema): Sides | null {
  try {
    const { jsonSchema } = schema["~standard"] as Describable;
    if (jsonSchema === undefined) return null;
    const input = jsonSchema.input(OPTIONS);
    return { input, output: jsonSchema.output(OPTIONS) };
  } catch {
    return null;
  }
}

/**
 * Zod 4 describes an object the same with and without `preprocess`, `pipe`, `overwrite` or `catch`,
 * although these can fill or hide its fields. And it describes `z.any()` like a transform's output.
 */
function noteZodType(
  { zodSchema, jsonSchema }: { zodSchema: ZodPart; jsonSchema: Keywords },
): void {
  const { type, checks = [] } = zodSchema._zod.def;
  const overwrites = checks.some(({ _zod }) => _zod.def.check === "overwrite");
  if (overwrites || type === "pipe" || type === "catch") {
    jsonSchema["x-dkv"] = "transform";
  } else if (type === "any" || type === "unknown") jsonSchema["x-dkv"] = "any";
}

/** Follows a path through all branches of one JSON Schema. */
class Walk {
  hasUnion = false;
  /** True if code that the description doesn't explain gets an object on the way. */
  isTransformed = false;
  /** True if an object requires the path's last field. */
  isRequired = false;
  /** The defaults of the path's last field. */
  readonly defaults: unknown[];
  readonly types: ReadonlySet<string> | undefined;
  readonly #root: Keywords;
  /** True if a closed object lacks a name of the path. */
  #isHidden = false;
  /** True if an object doesn't say what becomes of a name of the path. */
  #isUndeclared = false;
  readonly #hasEnd: boolean;

  constructor(root: Keywords, path: readonly string[]) {
    this.#root = root;
    let parts: readonly Part[] = [root];
    for (const name of path) {
      const { passed, ends } = this.#expand(parts);
      this.isTransformed ||= passed.some((part) =>
        part["x-dkv"] === "transform"
      );
      this.isRequired = ends.some((part) => part.required?.includes(name));
      parts = ends.flatMap((part) => this.#fieldOf(part, name));
    }
    const { passed, ends } = this.#expand(parts);
    this.defaults = passed.filter((part) => "default" in part)
      .map((part) => part.default);
    this.#hasEnd = parts.some((part) => part !== false);
    const isTyped = !this.#isUndeclared && ends.every(({ type }) => type);
    const types = ends.flatMap(typesOf).filter((type) => type !== "array");
    this.types = isTyped ? new Set(types) : undefined;
  }

  get isAbsent(): boolean {
    return !this.#hasEnd && !this.#isUndeclared;
  }

  get isShown(): boolean {
    return this.#hasEnd && !this.#isHidden && !this.#isUndeclared;
  }

  /** Follows references, unions and arrays, up to the `ends`, which describe values themselves. */
  #expand(parts: readonly Part[]): { passed: Keywords[]; ends: Keywords[] } {
    // A set's loop visits what is added meanwhile, but only once, so a recursive schema ends.
    const found = new Set(parts), passed = [], ends = [];
    for (const each of found) {
      if (each === false) continue;
      const part = each === true ? {} : each;
      passed.push(part);
      const isOpaque = OPAQUE_KEYWORDS.some((keyword) => keyword in part);
      const inner = isOpaque ? [{}] : this.#innerPartsOf(part);
      for (const next of inner) found.add(next);
      const isArray = typesOf(part).includes("array");
      const isEnd = inner.length === 0 || part.properties !== undefined ||
        (isArray && typesOf(part).some((type) => type !== "array"));
      if (isEnd && !isOpaque) ends.push(part);
      const branches = inner.filter((next) => !isNull(next));
      this.hasUnion ||= isOpaque || branches.length > 1;
    }
    return { passed, ends };
  }

  #innerPartsOf(part: Keywords): Part[] {
    const { $ref, anyOf = [], oneOf = [], prefixItems = [], items } = part;
    const inner = [...anyOf, ...oneOf, ...prefixItems];
    if ($ref !== undefined) inner.push(this.#resolve($ref));
    if (typesOf(part).includes("array")) inner.push(items ?? {});
    return inner;
  }

  /** A reference that leads out of the description stands for any value. */
  #resolve(reference: string): Part {
    const [origin, ...names] = reference.split("/");
    let part: unknown = origin === "#" ? this.#root : undefined;
    for (const name of names) {
      part = Object(part)[name.replaceAll("~1", "/").replaceAll("~0", "~")];
    }
    return part ?? {};
  }

  /** The description of an object's field, or none. */
  #fieldOf(part: Keywords, name: string): Part[] {
    const { properties, additionalProperties: others, type } = part;
    if (part["x-dkv"] === "any") return [ANYTHING];
    if (type !== undefined && !typesOf(part).includes("object")) return [];
    const isDeclared = properties && Object.hasOwn(properties, name);
    if (isDeclared) return [properties[name]!];
    // A part without a type may describe the output of a transform, and patterns of names aren't
    // worked out. So in both cases, only a read can tell what becomes of the field.
    if (type === undefined || part.patternProperties !== undefined) {
      this.isTransformed = this.#isUndeclared = true;
    } else if (others === false) this.#isHidden = true;
    else if (typeof others === "object") return [others];
    // Effect 4 and Valibot 1 describe an object as open although they strip its unknown fields.
    else this.#isUndeclared = true;
    return [];
  }
}

function typesOf({ type = [] }: Keywords): string[] {
  return [type].flat();
}

function isNull(part: Part): boolean {
  return part === false || (part !== true && part.type === "null");
}
