/**
 * Finds the stored fields that a program's schema doesn't know, and that a write would lose. A
 * newer release of the program has usually written them.
 *
 * A field is unknown if the schema leaves the field out of its output. A schema that lets all
 * fields through, such as ArkType's or `z.looseObject`, loses no field: what the program returns
 * decides.
 *
 * @module
 */

import { isPlainObject, type Path } from "../../proto/formats/extended_json.ts";
import {
  arrayOn,
  differences,
  idOf,
  isEqual,
  partAt,
  withFields,
} from "./json_difference.ts";
import { type StandardSchema, validateSafely } from "./json_schema.ts";

/** The value of a record before a write. @internal */
export interface OldVersions {
  readonly stored: unknown;
  /** The schema's output for `stored`; null if the schema refuses `stored`. */
  readonly accepted: { readonly value: unknown } | null;
  /** What a read returns. If a read fails, the stored value; undefined if the text isn't JSON. */
  readonly value: unknown;
}

/**
 * The paths of the stored fields that the schema doesn't know, and that `output`, the schema's
 * output for the new value, lacks.
 *
 * @internal
 */
export async function unknownFields(
  { stored, accepted }: OldVersions,
  { schema, output }: { schema: StandardSchema; output: unknown },
): Promise<Path[]> {
  if (accepted !== null) {
    return removedFields(stored, accepted.value).filter((path) =>
      !hasField(accepted.value, path) && partAt(output, path) === undefined
    );
  }
  // A migration repairs the record. The schema has no output for the stored value, so it gets the
  // repaired value, with each missing field in turn.
  const unknown: Path[] = [];
  for (const path of removedFields(stored, output)) {
    const value = withFields(output, { from: stored, paths: [path] });
    const result = await validateSafely(value, schema);
    if (!result.issues && !hasField(result.value, path)) unknown.push(path);
  }
  return unknown;
}

/**
 * The first of the `unknown` fields that may belong to another element of its array after a write.
 * Elements have no identity. So a field keeps its place only if `input`, the program's new value,
 * still has the field there, or if the rest of the array is unchanged.
 *
 * @internal
 */
export function displacedField(
  old: OldVersions,
  { unknown, input, output }: {
    unknown: readonly Path[];
    input: unknown;
    output: unknown;
  },
): Path | undefined {
  const inArrays = unknown.filter((path) => {
    const array = arrayOn(path);
    return array !== null && Array.isArray(partAt(output, array));
  });
  if (inArrays.length === 0) return undefined;
  const unknownIds = new Set(inArrays.map(idOf));
  const changedArrays = new Set(
    differences(old.value, output)
      .filter(({ path }) => !unknownIds.has(idOf(path)))
      .map(({ path }) => idOf(arrayOn(path) ?? path)),
  );
  // Where the schema has changed an element, the schema may have sorted or filtered the array.
  const replacedElements = new Set(
    differences(input, output).filter(({ kind }) => kind === "changed")
      .map(({ path }) => idOf(elementOn(path))),
  );
  return inArrays.find((path) => {
    const field = partAt(input, path);
    if (field === undefined) return changedArrays.has(idOf(arrayOn(path)));
    return !isEqual(partAt(old.stored, path), field) ||
      replacedElements.has(idOf(elementOn(path)));
  });
}

/** The path of the outermost element that a path leads through; null if there is none. */
function elementOn(path: Path): Path | null {
  const array = arrayOn(path);
  return array && path.slice(0, array.length + 1);
}

/** The paths of the fields that only `before` has. @internal */
export function removedFields(before: unknown, after: unknown): Path[] {
  return differences(before, after).filter(({ kind }) => kind === "removed")
    .map(({ path }) => path);
}

/**
 * Also true for a field that is `undefined`: a schema that puts it there knows the field.
 *
 * @internal
 */
export function hasField(value: unknown, path: Path): boolean {
  const parent = partAt(value, path.slice(0, -1));
  return isPlainObject(parent) && Object.hasOwn(parent, path.at(-1)!);
}
