/**
 * Finds the stored fields that a program's schema doesn't know, and that a write would lose. A
 * newer release of the program has usually written them.
 *
 * Most schemas leave unknown fields out of their output, which shows them. Others, such as
 * ArkType's and `z.looseObject`, let unknown fields through. If a program omits a field under such
 * a schema, this module tests whether the schema checks the field, by validating a value that has a
 * marker in the field.
 *
 * @module
 */

import { isPlainObject, type Path } from "../../proto/formats/extended_json.ts";
import { differences, idOf, partAt, withPart } from "./json_difference.ts";
import type { StandardSchema } from "./json_schema.ts";

/** A value that a schema accepts only in a field that it doesn't check. */
const MARKER = Symbol("dkv tests whether the schema checks this field");
/** The name of a field that no schema declares. */
const UNDECLARED = "a field that the schema doesn't declare";

/** The value of a record before and after a write. @internal */
export interface Versions {
  readonly stored: unknown;
  /** The schema's output for `stored`; null if the schema refuses `stored`. */
  readonly accepted: { readonly value: unknown } | null;
  /** The schema's output for the new value. */
  readonly output: unknown;
}

/**
 * The paths of the stored fields that the schema doesn't know, and that `output` lacks.
 *
 * @internal
 */
export async function unknownFields(
  schema: StandardSchema,
  { stored, accepted, output }: Versions,
): Promise<Path[]> {
  const unknown = accepted === null ? [] : removedFields(stored, accepted.value)
    .filter((path) => !hasField(accepted.value, path));
  const found = new Set(unknown.map(idOf));
  const omitted = removedFields(stored, output)
    .filter((path) => !found.has(idOf(path)));
  // The tests need a value that the schema accepts. The stored value is the better choice: if the
  // write switches to another member of a union, the fields of the old member aren't unknown.
  const sample = accepted === null ? output : accepted.value;
  const openObjects = new Map<string, boolean>();
  for (const path of omitted) {
    const parent = path.slice(0, -1);
    const treatment = () => treatmentOf(schema, { sample, path });
    if (accepted === null && await treatment() === "removed") {
      unknown.push(path);
      continue;
    }
    const isOpen = openObjects.get(idOf(parent)) ??
      await isOpenObject(schema, { sample, output, path: parent });
    openObjects.set(idOf(parent), isOpen);
    if (isOpen && await treatment() === "passed") unknown.push(path);
  }
  return unknown.filter((path) => partAt(output, path) === undefined);
}

/**
 * Whether the schema declares fields for the object at `path`, and also lets other fields through.
 * False for an object in which the schema checks no field, such as `Record<string, unknown>`: there
 * the program owns all fields, and must be able to remove them.
 */
async function isOpenObject(
  schema: StandardSchema,
  { sample, output, path }: { sample: unknown; output: unknown; path: Path },
): Promise<boolean> {
  const undeclared = { sample, path: [...path, UNDECLARED] };
  if (await treatmentOf(schema, undeclared) !== "passed") return false;
  const names = [sample, output]
    .flatMap((value) => Object.keys(Object(partAt(value, path))));
  const part = Object.fromEntries(names.map((name) => [name, MARKER]));
  return await tryOutput(schema, withPart(sample, { path, part })) === null;
}

/** What the schema does if the field at `path` of a valid value has an arbitrary content. */
async function treatmentOf(
  schema: StandardSchema,
  { sample, path }: { sample: unknown; path: Path },
): Promise<"checked" | "removed" | "passed"> {
  const marked = withPart(sample, { path, part: MARKER });
  const result = await tryOutput(schema, marked);
  if (result === null) return "checked";
  if (!hasField(result.value, path)) return "removed";
  return partAt(result.value, path) === MARKER ? "passed" : "checked";
}

/** The schema's output; null if the schema refuses the value, or fails on the marker. */
async function tryOutput(
  schema: StandardSchema,
  value: unknown,
): Promise<{ readonly value: unknown } | null> {
  try {
    const result = await schema["~standard"].validate(value);
    return result.issues === undefined ? result : null;
  } catch {
    return null;
  }
}

function removedFields(before: unknown, after: unknown): Path[] {
  return differences(before, after).filter(({ kind }) => kind === "removed")
    .map(({ path }) => path);
}

/** Also true for a field that is `undefined`: a schema that puts it there knows the field. */
function hasField(value: unknown, path: Path): boolean {
  const parent = partAt(value, path.slice(0, -1));
  return isPlainObject(parent) && Object.hasOwn(parent, path.at(-1)!);
}
