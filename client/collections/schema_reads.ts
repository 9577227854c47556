/**
 * Reads a stored value through its schema. The schema may only add defaults and leave out unknown
 * fields; a value that it would change is invalid. `parseJson` does these things in order:
 *
 * 1. `decodeCurrent` decodes the JSON, and applies a record's upgrades.
 * 2. The schema runs. If it has added only fields that are known to be steady, that is all.
 * 3. Otherwise, each added field must be steady (`findVaryingDefault`), and each difference must
 *    be a real default or a really unknown field (`withDefaults`).
 *
 * A read never converts, because the converted value would differ from what indexes see, and an
 * update of another field would store that value, without the fields and digits that it has lost.
 * The price: a new `.trim()` makes untrimmed records and waiting jobs invalid.
 *
 * @module
 */

import type { Path } from "../../proto/formats/extended_json.ts";
import {
  addedFields,
  copyRecordValue,
  differences,
  hasField,
  isEqual,
  partAt,
  setField,
  typeOf,
  type ValueDifference,
} from "./difference.ts";
import {
  InvalidValueError,
  type SchemaIssue,
  stepsOf,
  type ValuePlace,
} from "./invalid_value.ts";
import {
  andThen,
  type StandardSchema,
  validate,
  validateSafely,
} from "./standard_schema.ts";
import { SteadyFields } from "./steady_fields.ts";
import { decodeCurrent, textOf } from "./encoding.ts";
import { outputOf, type StoredJson, type ValueFormat } from "./schema.ts";

/** The advice if the schema would change a stored record. @internal */
export const CONVERT_RECORD =
  "append an upgrade that converts the field to the collection's upgrades";
const CONVERT_MESSAGE =
  "use a schema that accepts the stored value as it is, because queues have no upgrades";
const STORE_DEFAULT =
  "store the default with migrate(), or make the field optional";
const FIX_DEFAULT =
  "give the field a fixed default, or make the field optional";
const MOVE_COMPUTATION =
  "if the schema computes the field from the clock or by chance, compute it in your own code instead";

/** The fields for which a schema has added a default in a read. */
const defaultFields = new SteadyFields();

/**
 * Returns the schema's output for a stored value after its upgrades: with the defaults for missing
 * fields, and without the fields that the schema doesn't know.
 *
 * @throws {InvalidValueError} if the value isn't JSON, can't be upgraded, doesn't match the schema,
 *   matches only after a conversion, or lacks a field whose default differs in each read.
 * @internal
 */
export function parseJson<Output>(
  json: StoredJson,
  format: ValueFormat<Output>,
): Output | Promise<Output> {
  const { key, value } = json;
  const { schema, upgrades, prefix } = format, place = { key, prefix };
  const stored = decodeCurrent(textOf(place, value), { place, format });
  if (schema === undefined) return stored as Output;
  const advice = upgrades ? CONVERT_RECORD : CONVERT_MESSAGE;
  // The schema gets a copy, because a transform may work in place.
  return andThen(
    validate(copyRecordValue(stored), schema),
    (result) => {
      const output = outputOf(place, result);
      const defaults = addedFields(stored, output);
      if (defaults?.every((path) => defaultFields.isSteady(schema, path))) {
        format.noteRead?.(json, { output, whole: output, added: defaults });
        return output;
      }
      const found = differences(stored, output),
        added = pathsOf(found, "added");
      const accept = (whole: unknown) => {
        format.noteRead?.(json, { output, whole, added });
        return output;
      };
      return andThen(
        findVaryingDefault(stored, { output, schema, added }),
        (path) => {
          if (path === undefined) {
            return andThen(
              withDefaults(place, { stored, output, schema, advice, found }),
              accept,
            );
          }
          const message =
            "its default depends on the clock or on chance, so each read would differ";
          throw new InvalidValueError(place, {
            problem: "lacks a field",
            issues: [{ message, path }],
            advice: upgrades ? STORE_DEFAULT : FIX_DEFAULT,
          });
        },
      );
    },
  );
}

/** One of the `added` fields for which the schema has another default in each run. */
function findVaryingDefault(
  stored: unknown,
  { output, schema, added }: {
    output: unknown;
    schema: StandardSchema;
    added: readonly Path[];
  },
): Path | undefined | Promise<Path | undefined> {
  const unchecked = added.filter((path) =>
    defaultFields.isSteady(schema, path) === undefined
  );
  const known = added.find((path) =>
    defaultFields.isSteady(schema, path) === false
  );
  if (known !== undefined || unchecked.length === 0) return known;
  defaultFields.separateRuns(schema, unchecked);
  return andThen(validateSafely(copyRecordValue(stored), schema), (again) => {
    if (again.issues !== undefined) return undefined;
    let varying: Path | undefined;
    for (const path of unchecked) {
      const isSteady = isEqual(partAt(output, path), partAt(again.value, path));
      defaultFields.note(schema, { path, isSteady });
      if (!isSteady) varying ??= path;
    }
    return varying;
  });
}

/**
 * Adds to `stored`, in place, the fields that only the schema's `output` has. If the two are equal,
 * it returns `output`, which the schema may have frozen.
 *
 * The schema may leave out the fields that it doesn't know, but must change nothing else.
 * Otherwise, `stored` might not have the type `Output`, and an update would store the change. So
 * this refuses, in this order: a changed value, a renamed field that looks like a default
 * (`findRenamed`), and a dropped value that looks like an unknown field (`findDropped`).
 *
 * @throws {InvalidValueError} with the `advice`.
 * @internal
 */
export function withDefaults<Output>(
  place: ValuePlace,
  { stored, output, schema, advice, found = differences(stored, output) }: {
    stored: unknown;
    output: Output;
    schema: StandardSchema;
    advice: string;
    found?: readonly ValueDifference[];
  },
): Output | Promise<Output> {
  if (found.length === 0) return output;
  const refuse = (issue: SchemaIssue, remedy = advice) =>
    new InvalidValueError(place, {
      problem: "isn't in the form that the schema gives it",
      issues: [issue],
      advice: remedy,
    });
  const change = found.find(({ path, kind }) =>
    kind === "removed" ? hasField(output, path) : kind !== "added"
  );
  if (change !== undefined) {
    const { path } = change;
    const from = typeOf(partAt(stored, path)),
      to = typeOf(partAt(output, path));
    if (from !== to) {
      throw refuse({ message: `the schema converts ${from} to ${to}`, path });
    }
    const message = "the schema changes the value";
    throw refuse({ message, path }, `${advice}; ${MOVE_COMPUTATION}`);
  }
  const added = pathsOf(found, "added"), unknown = pathsOf(found, "removed");
  const mayBeRenamed = added.length > 0 && unknown.length > 0;
  const renamed = mayBeRenamed
    ? findRenamed(stored, { schema, added, unknown })
    : undefined;
  return andThen(renamed, (path) => {
    const message = "the schema makes this field from other fields";
    if (path !== undefined) throw refuse({ message, path });
    return andThen(findDropped(stored, { schema, unknown }), (path) => {
      const message = "the schema turns this value into a missing field";
      if (path !== undefined) throw refuse({ message, path });
      for (const path of added) {
        setField(stored, { path, part: partAt(output, path) });
      }
      return stored as Output;
    });
  });
}

/**
 * Many libraries omit a field whose value counts as missing, such as null or empty text, just as
 * they omit an unknown field. But a schema ignores an unknown field whatever its value is. Returns
 * one of the seemingly `unknown` fields in which the schema notices another value.
 */
function findDropped(
  stored: unknown,
  { schema, unknown }: { schema: StandardSchema; unknown: readonly Path[] },
): Path | undefined | Promise<Path | undefined> {
  if (unknown.length === 0) return undefined;
  const changed = copyRecordValue(stored);
  for (const path of unknown) {
    // An array around the value gives the field another value, which doesn't count as missing.
    setField(changed, { path, part: [partAt(changed, path)] });
  }
  return andThen(validateSafely(changed, schema), (again) => {
    if (again.issues === undefined) {
      return unknown.find((path) => hasField(again.value, path));
    }
    const named = again.issues[0] ? stepsOf(again.issues[0]) : [];
    return unknown.find((path) =>
      path.every((step, at) => String(step) === named[at])
    ) ?? unknown[0];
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
 * default is also added if the unknown fields are absent. So this runs the schema without them, and
 * returns an added field that is then missing.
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
