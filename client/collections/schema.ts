/**
 * Turns the values of collections and queues into stored JSON and back, and checks them with any
 * validator that implements Standard Schema 1, such as Zod, Valibot, ArkType or Effect.
 *
 * A write stores the schema's output, and is refused unless a read would return that output. A read
 * returns the stored value after its upgrades (`upgrades.ts`). The schema only adds defaults,
 * and a value that the schema would change is invalid. The functions return a promise only if the
 * schema does, so that a put with a synchronous schema reaches the pipeline at once.
 *
 * A schema can't turn an output back into an input. Storing the input instead would transform it
 * again at each update, and would show indexes other values than programs see.
 *
 * @module
 */

import { isPromise } from "../../base/realms.ts";
import {
  decodeExtendedJson,
  encodeExtendedJson,
  type Path,
  UnencodableError,
} from "../../proto/formats/extended_json.ts";
import { jsonTextOf } from "../../proto/formats/json_text.ts";
import type { Prefix } from "../calls/prefix.ts";
import type { Entry } from "../calls/result.ts";
import {
  copyRecordValue,
  differences,
  exactCopy,
  hasField,
  idOf,
  isEqual,
  partAt,
  setField,
  typeOf,
  type ValueDifference,
} from "./difference.ts";
import { editJson } from "./edit.ts";
import {
  InvalidValueError,
  type SchemaIssue,
  type ValuePlace,
} from "./invalid_value.ts";
import { type RecordUpgrade, upgraded, withVersion } from "./upgrades.ts";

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
 * const kv = await connect("127.0.0.1:50051");
 * const crew = kv.collection("crew/", unchecked<{ base: string }>(), { indexes: { base: {} } });
 * await crew.put("ann", { base: "OSL" });
 * console.log(await crew.by("base").count({ equals: "OSL" })); // 1
 * await kv.close();
 * ```
 */
export function unchecked<Type>(): StandardSchema<Type> {
  return { "~standard": { validate: (value) => ({ value: value as Type }) } };
}

/** What a {@linkcode StandardSchema} says about a value. */
export type SchemaResult<Output> =
  | { readonly value: Output; readonly issues?: undefined }
  | { readonly issues: readonly SchemaIssue[] };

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

/** How the values of a collection or a queue are stored. @internal */
export interface ValueFormat<Output> {
  readonly schema: StandardSchema<unknown, Output> | undefined;
  /** Missing for a queue, whose messages have no versions. */
  readonly upgrades?: readonly RecordUpgrade[];
  /** What errors put before a key. Missing if the keys are whole. */
  readonly prefix?: Prefix;
}

/** The JSON of a record or message, with the key or queue that errors name. @internal */
export type StoredJson = Pick<Entry, "key" | "value">;

/** The JSON that a write stores, and the value that a read of this JSON returns. @internal */
export interface Stored<Output> {
  readonly text: string;
  readonly output: Output;
}

/** The advice if the schema would change a stored record. @internal */
export const CONVERT_RECORD =
  "append an upgrade that converts the field to the collection's upgrades";
const CONVERT_MESSAGE =
  "use a schema that accepts the stored value as it is, because queues have no upgrades";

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
  format: ValueFormat<Output>,
): Stored<Output> | Promise<Stored<Output>> {
  const { schema, prefix } = format, place = { key, prefix };
  if (schema === undefined) {
    return encodeOutput(value as Output, { place, format });
  }
  const input = exactCopy(value);
  return andThen(schema["~standard"].validate(value), (result) => {
    const output = outputOf(place, result);
    if (!isLeftAlone(input, output)) {
      return encodeOutput(output, { place, format });
    }
    return { text: encode(output, { place, format }), output };
  });
}

/**
 * True if the schema has returned a value as it was. It will then do so for the stored value, too,
 * and needs no second run. `input` is the {@linkcode exactCopy} from before the schema has run.
 *
 * @internal
 */
export function isLeftAlone<Output>(
  input: unknown,
  output: Output,
): input is Output {
  return input !== undefined && isEqual(input, output);
}

/** Like {@linkcode toStored}, for a value that the schema has returned. @internal */
export function encodeOutput<Output>(
  output: Output,
  { place, format }: { place: ValuePlace; format: ValueFormat<Output> },
): Stored<Output> | Promise<Stored<Output>> {
  const text = encode(output, { place, format });
  if (format.schema === undefined) return { text, output };
  const read = () => decodeCurrent(text, { place, format }) as Output;
  const again = validateSafely(read(), format.schema);
  if (!isPromise(again)) {
    checkUnchanged(place, { output, again });
    return { text, output };
  }
  return again.then((again) => {
    // Decodes a copy, because `output` may share objects with the caller's value, which the
    // caller is free to change while the schema runs.
    const output = read();
    checkUnchanged(place, { output, again });
    return { text, output };
  });
}

/**
 * Returns a stored value after its upgrades, also with the fields that the schema doesn't know, and
 * with the schema's defaults for missing fields.
 *
 * @throws {InvalidValueError} if the value isn't JSON, can't be upgraded, doesn't match the schema,
 *   or matches only after a conversion.
 * @internal
 */
export function parseJson<Output>(
  { key, value }: StoredJson,
  format: ValueFormat<Output>,
): Output | Promise<Output> {
  const { schema, upgrades, prefix } = format, place = { key, prefix };
  const stored = decodeCurrent(textOf(place, value), { place, format });
  if (schema === undefined) return stored as Output;
  const advice = upgrades ? CONVERT_RECORD : CONVERT_MESSAGE;
  // The schema gets a copy, because a transform may work in place.
  return andThen(
    schema["~standard"].validate(copyRecordValue(stored)),
    (result) => {
      const output = outputOf(place, result);
      return withDefaults(place, { stored, output, schema, advice });
    },
  );
}

/**
 * The text of a stored value.
 *
 * @throws {InvalidValueError} if the value isn't UTF-8. A lenient decoder would replace the invalid
 *   bytes, and the next update would store the replacements.
 * @internal
 */
export function textOf(place: ValuePlace, value: Uint8Array): string {
  try {
    return jsonTextOf(value);
  } catch (cause) {
    const issues = [{ message: "it isn't UTF-8" }];
    throw new InvalidValueError(place, {
      problem: "can't be read",
      issues,
      cause,
    });
  }
}

/** @throws {InvalidValueError} if the text isn't JSON. @internal */
export function decode(place: ValuePlace, text: string): unknown {
  try {
    return decodeExtendedJson(text);
  } catch (cause) {
    // The parser's message stays in `cause`: it quotes the text, which may be a secret.
    const issues = [{ message: "it isn't JSON" }];
    throw new InvalidValueError(place, {
      problem: "can't be read",
      issues,
      cause,
    });
  }
}

/**
 * Decodes a value, and gives a record its current form.
 *
 * @throws {InvalidValueError} if the text isn't JSON, or if the record can't be upgraded.
 * @internal
 */
export function decodeCurrent(
  text: string,
  { place, format: { upgrades } }: {
    place: ValuePlace;
    format: ValueFormat<unknown>;
  },
): unknown {
  const stored = decode(place, text);
  return upgrades ? upgraded(stored, { place, upgrades }) : stored;
}

/**
 * The JSON of a value, with the version of a record. If the value replaces `old`, its unchanged
 * parts keep their text. `old.json` is the decoded `old.text`.
 *
 * @throws {InvalidValueError} if the value wouldn't come back equal.
 * @internal
 */
export function encode(
  value: unknown,
  { place, format: { upgrades }, old }: {
    place: ValuePlace;
    format: ValueFormat<unknown>;
    old?: { readonly text: string; readonly json: unknown };
  },
): string {
  const next = upgrades ? withVersion(value, { place, upgrades }) : value;
  try {
    if (old === undefined) return encodeExtendedJson(next);
    return editJson(old.text, { old: old.json, next });
  } catch (error) {
    if (!(error instanceof UnencodableError)) throw error;
    const message = `${error.message} wouldn't come back equal`;
    throw new InvalidValueError(place, {
      problem: "can't be stored",
      issues: [{ message, path: error.path }],
      advice:
        "use only plain objects, arrays, text, numbers, booleans, null, dates, bigints and Uint8Arrays",
    });
  }
}

/** @throws {InvalidValueError} if the schema has refused the value. @internal */
export function outputOf<Output>(
  place: ValuePlace,
  result: SchemaResult<Output>,
): Output {
  if (result.issues === undefined) return result.value;
  const problem = "doesn't match the schema";
  throw new InvalidValueError(place, { problem, issues: result.issues });
}

/**
 * Adds to `stored`, in place, the fields that only the schema's `output` has. The schema may leave
 * out the fields that it doesn't know, but must change nothing else. Otherwise, `stored` might not
 * have the type `Output`, and an update would store the change. If the two are equal, it returns
 * `output`, which the schema may have frozen.
 *
 * @throws {InvalidValueError} with the `advice`.
 * @internal
 */
export function withDefaults<Output>(
  place: ValuePlace,
  { stored, output, schema, advice }: {
    stored: unknown;
    output: Output;
    schema: StandardSchema;
    advice: string;
  },
): Output | Promise<Output> {
  if (isEqual(stored, output)) return output;
  const refuse = (issue: SchemaIssue) =>
    new InvalidValueError(place, {
      problem: "isn't in the form that the schema gives it",
      issues: [issue],
      advice,
    });
  const found = differences(stored, output);
  const change = found.find(({ path, kind }) =>
    kind === "removed" ? hasField(output, path) : kind !== "added"
  );
  if (change !== undefined) {
    const { path } = change;
    const from = typeOf(partAt(stored, path)),
      to = typeOf(partAt(output, path));
    const message = from === to
      ? "the schema changes the value"
      : `the schema converts ${from} to ${to}`;
    throw refuse({ message, path });
  }
  const added = pathsOf(found, "added"), unknown = pathsOf(found, "removed");
  const mayBeRenamed = added.length > 0 && unknown.length > 0;
  const renamed = mayBeRenamed
    ? findRenamed(stored, { schema, added, unknown })
    : undefined;
  return andThen(renamed, (path) => {
    const message = "the schema makes this field from other fields";
    if (path !== undefined) throw refuse({ message, path });
    for (const path of added) {
      setField(stored, { path, part: partAt(output, path) });
    }
    return stored as Output;
  });
}

function pathsOf(
  found: readonly ValueDifference[],
  wanted: ValueDifference["kind"],
): Path[] {
  return found.filter(({ kind }) => kind === wanted).map(({ path }) => path);
}

/**
 * A schema that renames a field seems to strip an unknown field, and to add a default. But a real
 * default is also added without the unknown fields. Returns an added field that isn't.
 */
function findRenamed(
  stored: unknown,
  { schema, added, unknown }: {
    schema: StandardSchema;
    added: readonly Path[];
    unknown: readonly Path[];
  },
): Path | undefined | Promise<Path | undefined> {
  const known = copyRecordValue(stored);
  for (const path of unknown) {
    Reflect.deleteProperty(
      Object(partAt(known, path.slice(0, -1))),
      path.at(-1)!,
    );
  }
  return andThen(
    validateSafely(known, schema),
    (again) =>
      added.find((path) =>
        again.issues !== undefined || partAt(again.value, path) === undefined
      ),
  );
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
  place: ValuePlace,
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
  throw new InvalidValueError(place, {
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
