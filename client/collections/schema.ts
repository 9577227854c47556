/**
 * Turns the values of collections and queues into stored JSON and back, and checks them with any
 * validator that implements Standard Schema 1, such as Zod, Valibot, ArkType or Effect.
 *
 * A write stores the schema's output, and is refused unless a read would return that output. A read
 * returns what is stored, to which the schema only adds defaults. The functions return a promise
 * only if the schema does, so that a put with a synchronous schema reaches the pipeline at once.
 *
 * A schema can't turn an output back into an input. Storing the input instead would transform it
 * again at each update, and would show indexes other values than programs see.
 *
 * @module
 */

import { DkvError } from "../../base/errors.ts";
import { isPromise } from "../../base/realms.ts";
import {
  decodeExtendedJson,
  encodeExtendedJson,
  type Path,
  UnencodableError,
} from "../../proto/formats/extended_json.ts";
import type { Entry } from "../result.ts";
import {
  arrayOn,
  deepCopy,
  differences,
  idOf,
  partAt,
  setField,
  typeOf,
} from "./difference.ts";
import { editJson } from "./edit.ts";

/** The part of a Standard Schema that {@linkcode Collection} uses. */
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

/**
 * A schema that accepts every value as a `Type`. It gives a collection or a queue its type without
 * a library of schemas, and lets TypeScript infer the indexes.
 *
 * ```ts
 * import { connect, unchecked } from "@dkv/client";
 *
 * await using kv = await connect("127.0.0.1:50051");
 * const crew = kv.collection("crew/", unchecked<{ base: string }>(), { indexes: { base: {} } });
 * await crew.put("ann", { base: "OSL" });
 * console.log(await crew.by("base").count({ equals: "OSL" })); // 1
 * ```
 */
export function unchecked<Type>(): StandardSchema<Type> {
  return { "~standard": { validate: (value) => ({ value: value as Type }) } };
}

/** What a {@linkcode StandardSchema} says about a value. */
export type SchemaResult<Output> =
  | { readonly value: Output; readonly issues?: undefined }
  | { readonly issues: readonly SchemaIssue[] };

/** A reason why a value is invalid. Most libraries add properties of their own. */
export interface SchemaIssue {
  /** A description of the problem that people can read. */
  readonly message: string;
  /** The fields and array positions that lead to the invalid part. */
  readonly path?:
    | readonly (PropertyKey | { readonly key: PropertyKey })[]
    | undefined;
}

/**
 * The VALUE_INVALID of a collection, or of a queue with a schema.
 *
 * ```ts
 * import { connect, InvalidValueError } from "@dkv/client";
 *
 * await using kv = await connect("127.0.0.1:50051");
 * try {
 *   await kv.collection("user/").put("ann", { tags: new Set() });
 * } catch (error) {
 *   if (!(error instanceof InvalidValueError)) throw error;
 *   console.log(error.issues[0]?.path?.[0]); // tags
 * }
 * ```
 */
export class InvalidValueError extends DkvError {
  /** The name of the class. */
  override name = "InvalidValueError";
  /** The key of the record without the prefix of the collection, or the name of the queue. */
  override readonly key: string;
  /** The issues as the schema has reported them, or one issue of dkv that names the field. */
  readonly issues: readonly SchemaIssue[];

  /** @internal */
  constructor(
    key: string,
    { problem, issues, advice, ...options }: SchemaRefusal,
  ) {
    const details = issues.map(issueText).join("; ");
    const what = `The value of ${JSON.stringify(key)} ${problem}: ${details}`;
    const message = advice === undefined
      ? what
      : `${what}. To fix it, ${advice}`;
    super("VALUE_INVALID", message, {
      ...options,
      advice: advice ?? "correct the fields that the message names",
    });
    this.key = key;
    this.issues = issues;
  }
}

/** @internal */
export interface SchemaRefusal extends ErrorOptions {
  /** Continues the sentence "The value of KEY". */
  readonly problem: string;
  readonly issues: readonly SchemaIssue[];
  readonly advice?: string;
}

function issueText({ message, path = [] }: SchemaIssue): string {
  const names = Array.from(
    path,
    (step) => String(typeof step === "object" ? step.key : step),
  );
  return names.length === 0 ? message : `${names.join(".")}: ${message}`;
}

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

/** The JSON of a record or message, with the key or queue that errors name. @internal */
export type StoredJson = Pick<Entry, "key" | "value">;

/** The JSON that a write stores, and the value that a read of this JSON returns. @internal */
export interface Stored<Output> {
  readonly text: string;
  readonly output: Output;
}

/**
 * Checks a value for a write, and encodes the schema's output.
 *
 * @throws {InvalidValueError} if the value doesn't match the schema, if the output wouldn't come
 *   back equal from JSON, or if the schema would refuse or change its own output. An update passes
 *   the stored value through the schema again, so each update would repeat such a change.
 * @internal
 */
export function toStored<Output>(
  { key, value }: { key: string; value: unknown },
  schema: StandardSchema<unknown, Output> | undefined,
): Stored<Output> | Promise<Stored<Output>> {
  if (schema === undefined) {
    return { text: encode(key, value), output: value as Output };
  }
  return andThen(schema["~standard"].validate(value), (result) => {
    const output = outputOf(key, result);
    const text = encode(key, output);
    const again = validateSafely(decodeExtendedJson(text), schema);
    if (!isPromise(again)) {
      checkUnchanged(key, { output, again });
      return { text, output };
    }
    return again.then((again) => {
      // Decodes a copy, because `output` may share objects with the caller's value, which the
      // caller is free to change while the schema runs.
      const output = decodeExtendedJson(text) as Output;
      checkUnchanged(key, { output, again });
      return { text, output };
    });
  });
}

/**
 * Returns a stored value, also with the fields that the schema doesn't know, and with the schema's
 * defaults for missing fields.
 *
 * @throws {InvalidValueError} if the value isn't JSON, doesn't match the schema, or matches only
 *   after a conversion to another type.
 * @internal
 */
export function parseJson<Output>(
  entry: StoredJson,
  schema: StandardSchema<unknown, Output> | undefined,
): Output | Promise<Output> {
  const { key } = entry, text = textOf(entry);
  const stored = decode(key, text);
  if (schema === undefined) return stored as Output;
  // A transform may change `stored` in place, so the output is compared with the text, or with a
  // copy if the text has wrappers, which are slow to encode.
  const copy = text.includes('"$') ? deepCopy(stored) : undefined;
  return andThen(schema["~standard"].validate(stored), (result) => {
    const output = outputOf(key, result);
    if (copy === undefined && isEncodedAs(output, text)) return output;
    return withDefaults(key, { stored: copy ?? decode(key, text), output });
  });
}

/**
 * Whether `text` is exactly the JSON of a value. That holds for the schema's output of a record
 * that the same schema has written, and is faster to check than a comparison field by field.
 */
function isEncodedAs(value: unknown, text: string): boolean {
  try {
    return encodeExtendedJson(value) === text;
  } catch {
    return false;
  }
}

/** Skips a byte order mark and refuses invalid UTF-8, as the store does for its indexes. */
const decoder = new TextDecoder("utf-8", { fatal: true });

/**
 * The text of a stored value.
 *
 * @throws {InvalidValueError} if the value isn't UTF-8. A lenient decoder would replace the invalid
 *   bytes, and the next update would store the replacements.
 * @internal
 */
export function textOf({ key, value }: StoredJson): string {
  try {
    return decoder.decode(value);
  } catch (cause) {
    const issues = [{ message: "it isn't UTF-8" }];
    throw new InvalidValueError(key, {
      problem: "can't be read",
      issues,
      cause,
    });
  }
}

/** @throws {InvalidValueError} if the text isn't JSON. @internal */
export function decode(key: string, text: string): unknown {
  try {
    return decodeExtendedJson(text);
  } catch (cause) {
    // The parser's message stays in `cause`: it quotes the text, which may be a secret.
    const issues = [{ message: "it isn't JSON" }];
    throw new InvalidValueError(key, {
      problem: "can't be read",
      issues,
      cause,
    });
  }
}

/**
 * The JSON of a value. If the value replaces `old`, its unchanged parts keep their text.
 *
 * @throws {InvalidValueError} if the value wouldn't come back equal.
 * @internal
 */
export function encode(
  key: string,
  value: unknown,
  old?: { readonly text: string; readonly stored: unknown },
): string {
  try {
    if (old?.stored === undefined) return encodeExtendedJson(value);
    return editJson(old.text, { old: old.stored, next: value });
  } catch (error) {
    if (!(error instanceof UnencodableError)) throw error;
    const message = `${error.message} wouldn't come back equal`;
    throw new InvalidValueError(key, {
      problem: "can't be stored",
      issues: [{ message, path: error.path }],
      advice:
        "use only plain objects, arrays, text, numbers, booleans, null, dates, bigints and Uint8Arrays",
    });
  }
}

/** @throws {InvalidValueError} if the schema has refused the value. @internal */
export function outputOf<Output>(
  key: string,
  result: SchemaResult<Output>,
): Output {
  if (result.issues === undefined) return result.value;
  const problem = "doesn't match the schema";
  throw new InvalidValueError(key, { problem, issues: result.issues });
}

/**
 * Adds to `stored`, in place, the fields that only the schema's `output` has. Other changes by the
 * schema are ignored, except for a change of type: the result wouldn't have the type `Output`.
 *
 * @throws {InvalidValueError}
 * @internal
 */
export function withDefaults<Output>(
  key: string,
  { stored, output }: { stored: unknown; output: Output },
): Output {
  const found = differences(stored, output);
  if (found.length === 0) return stored as Output;
  const refuse = (issue: SchemaIssue) =>
    new InvalidValueError(key, {
      problem: "isn't stored in the form that the schema gives it",
      issues: [issue],
      advice:
        "write the value again; migrate() does that for a whole collection",
    });
  const changedArrays = new Set<string>();
  for (const { path, kind } of found) {
    if (kind === "retyped") {
      const from = typeOf(partAt(stored, path));
      const to = typeOf(partAt(output, path));
      throw refuse({ message: `the schema converts ${from} to ${to}`, path });
    }
    if (kind === "changed") changedArrays.add(idOf(arrayOn(path) ?? path));
  }
  for (const { path, kind } of found) {
    if (kind !== "added") continue;
    // The schema may have sorted or filtered an array that it has changed. The added field could
    // then belong to another element than the stored element at this position.
    if (changedArrays.has(idOf(arrayOn(path)))) {
      const message =
        "the field is missing in an array that the schema changes";
      throw refuse({ message, path });
    }
    setField(stored, { path, part: partAt(output, path) });
  }
  return stored as Output;
}

/**
 * The schema's result for its own output. A transform may throw there, because it was
 * written for the input, so an exception counts as a refusal.
 *
 * @internal
 */
export function validateSafely(
  value: unknown,
  schema: StandardSchema,
): SchemaResult<unknown> | Promise<SchemaResult<unknown>> {
  try {
    const result = schema["~standard"].validate(value);
    return isPromise(result) ? result.catch(asRefusal) : result;
  } catch (error) {
    return asRefusal(error);
  }
}

function asRefusal(error: unknown): SchemaResult<never> {
  return { issues: [{ message: String(error) }] };
}

/**
 * Refuses a write unless `again`, the schema's result for its own `output`, equals `output`. The
 * schema may leave out the `unknown` fields, which an update has added to `output`.
 *
 * @internal
 */
export function checkUnchanged(
  key: string,
  { output, again, unknown = [] }: {
    output: unknown;
    again: SchemaResult<unknown>;
    unknown?: readonly Path[];
  },
): void {
  const message = "the field would change with each update";
  const unknownIds = new Set(unknown.map(idOf));
  const issues = again.issues ?? differences(output, again.value)
    .filter(({ path, kind }) =>
      kind !== "removed" || !unknownIds.has(idOf(path))
    )
    .map(({ path }) => ({ message, path }));
  if (again.issues === undefined && issues.length === 0) return;
  const verb = again.issues === undefined ? "changes" : "refuses";
  throw new InvalidValueError(key, {
    problem: `can't be stored, because the schema ${verb} its own output`,
    issues,
    advice:
      "convert the value before the write, and use a schema that describes the converted value",
  });
}

/** Like `then`, but calls `next` at once if the value isn't a promise. */
function andThen<Value, Result>(
  value: Value | Promise<Value>,
  next: (value: Value) => Result | Promise<Result>,
): Result | Promise<Result> {
  return isPromise(value) ? value.then(next) : next(value);
}
