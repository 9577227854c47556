/**
 * Checks JSON values with any validator that implements Standard Schema 1, such as Zod, Valibot or
 * ArkType.
 *
 * @module
 */

import { DkvError } from "../../base/errors.ts";
import { json } from "../keys.ts";
import type { Entry } from "../result.ts";

/** The part of a Standard Schema that {@linkcode JsonView} uses. */
export interface StandardSchema<Input = unknown, Output = Input> {
  /** The properties that the standard defines. */
  readonly "~standard": {
    readonly validate: (
      value: unknown,
    ) => SchemaResult<Output> | Promise<SchemaResult<Output>>;
    readonly types?:
      | { readonly input: Input; readonly output: Output }
      | undefined;
  };
}

/** What a {@linkcode StandardSchema} says about a value. */
export type SchemaResult<Output> =
  | { readonly value: Output; readonly issues?: undefined }
  | {
    readonly issues: readonly {
      readonly message: string;
      readonly path?:
        | readonly (PropertyKey | { readonly key: PropertyKey })[]
        | undefined;
    }[];
  };

/** @internal */
export function checkSchema(schema: StandardSchema | undefined): void {
  if (
    schema !== undefined &&
    typeof schema?.["~standard"]?.validate !== "function"
  ) {
    throw new TypeError(
      "schema must implement Standard Schema, as the schemas of Zod and Valibot do",
    );
  }
}

/**
 * Returns what the schema makes of a value; a promise only if the schema is asynchronous.
 *
 * @throws {DkvError} VALUE_INVALID
 * @internal
 */
export function parseJson<Output>(
  entry: Pick<Entry, "key" | "text">,
  schema: StandardSchema<unknown, Output> | undefined,
): Output | Promise<Output> {
  const invalid = (reason: string) =>
    new DkvError(
      "VALUE_INVALID",
      `The value of ${JSON.stringify(entry.key)} ${reason}`,
    );
  let value: Output;
  try {
    value = JSON.parse(entry.text());
  } catch {
    throw invalid("isn't JSON");
  }
  const unwrap = (result: SchemaResult<Output>) => {
    if (result.issues === undefined) return result.value;
    const issues = result.issues.map(({ message, path = [] }) => {
      const names = path.map((segment) =>
        String(typeof segment === "object" ? segment.key : segment)
      );
      return names.length === 0 ? message : `${names.join(".")}: ${message}`;
    });
    throw invalid(`doesn't match the schema: ${issues.join("; ")}`);
  };
  const result = schema?.["~standard"].validate(value) ?? { value };
  return result instanceof Promise ? result.then(unwrap) : unwrap(result);
}

/** The JSON that a view stores, and what reading it returns. */
interface Stored<Output> {
  readonly text: string;
  readonly output: Output;
}

/**
 * Checks a value, and chooses the JSON to store, so that each later read returns the same value.
 * Normally, that is the schema's output, with its defaults and without unknown fields. But each
 * read applies the schema again. If that would change a field again, as from euros to cents, or
 * would refuse it, the field is stored as it was in the input. Returns a promise only if the schema
 * is asynchronous.
 *
 * @throws {DkvError} VALUE_INVALID, MALFORMED
 * @internal
 */
export function toStored<Output>(
  { key, value }: { key: string; value: unknown },
  schema: StandardSchema<unknown, Output> | undefined,
): Stored<Output> | Promise<Stored<Output>> {
  const input = json(value);
  const parse = (text: string) => parseJson({ key, text: () => text }, schema);
  return andThen(parse(input), (output) => {
    if (schema === undefined) return { text: input, output };
    const isStable = (candidate: unknown): boolean | Promise<boolean> => {
      const isSame = (again: Output) => shown(again) === shown(output);
      try {
        const text = json(candidate);
        const result = text === input || andThen(parse(text), isSame);
        return result instanceof Promise ? result.catch(() => false) : result;
      } catch {
        return false;
      }
    };
    return andThen(isStable(output), (isWhole) => {
      if (isWhole) return { text: json(output), output };
      const given = Object(JSON.parse(input));
      return andThen(stableFields({ given, output }, isStable), (fields) => ({
        text: fields === null ? input : json(fields),
        output,
      }));
    });
  });
}

type Fields = Record<string, unknown>;

/**
 * Mixes the input and the output of a schema into fields that are stable: the schema turns them
 * into the same output again. It takes as many fields as it can from the output, so that an index
 * sees a normalized field, such as an address in lower case, even if another field must stay as in
 * the input. Null if it finds no stable mixture.
 */
function stableFields(
  { given, output }: { given: Fields; output: unknown },
  isStable: (candidate: Fields) => boolean | Promise<boolean>,
): Fields | null | Promise<Fields | null> {
  const outputs = Object.entries(Object(output));
  const passed = Object.fromEntries(
    outputs.map(([name, field]) => [name, given[name] ?? field]),
  );
  return andThen(isStable(passed), (isUsable) => {
    if (!isUsable) return null;
    let best: Fields | Promise<Fields> = passed;
    for (const [name, field] of outputs) {
      if (field === passed[name]) continue;
      best = andThen<Fields, Fields>(best, (fields) => {
        const next = { ...fields, [name]: field };
        return andThen(isStable(next), (isBetter) => isBetter ? next : fields);
      });
    }
    return best;
  });
}

/**
 * Like `then`, but calls `next` at once if the value isn't a promise. So a synchronous schema gives
 * a synchronous result.
 */
function andThen<Value, Result>(
  value: Value | Promise<Value>,
  next: (value: Value) => Result | Promise<Result>,
): Result | Promise<Result> {
  return value instanceof Promise ? value.then(next) : next(value);
}

/**
 * Text for comparing two outputs of a schema. Unlike plain JSON, it also covers bigints, sets and
 * maps.
 */
function shown(value: unknown): string {
  return JSON.stringify(value, (_, field) => {
    if (typeof field === "bigint") return `${field}`;
    return field instanceof Set || field instanceof Map ? [...field] : field;
  });
}
