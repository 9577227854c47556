/**
 * Refuses an update or a migration that sets a field which the schema strips. TypeScript accepts a
 * misspelled field in `{ ...old, field }`, so the write would succeed and store nothing.
 *
 * @module
 */

import type { Path } from "../../proto/formats/extended_json.ts";
import {
  differences,
  fieldOf,
  hasField,
  idOf,
  isEqual,
  partAt,
  setField,
  type ValueDifference,
  withFields,
} from "./difference.ts";
import { InvalidValueError, type ValuePlace } from "./invalid_value.ts";
import { type StandardSchema, validateSafely } from "./schema.ts";
import { type OldVersions, removedFields } from "./unknown_fields.ts";

interface Write {
  readonly schema: StandardSchema;
  /** The value that the program's function has returned. */
  readonly input: unknown;
  /** The schema's output for `input`. */
  readonly output: unknown;
  /** Missing if the write creates the record. */
  readonly old?: OldVersions;
  /** What replaces `old`: the output with the unknown fields. */
  readonly stored?: unknown;
  readonly dropUnknownFields?: boolean | undefined;
}

/** @throws {InvalidValueError} if the schema strips a field that the program has set. @internal */
export async function checkNotStripped(
  place: ValuePlace,
  write: Write,
): Promise<void> {
  const missing = removedFields(write.input, write.output)
    .filter((path) => !isFromOldRecord(path, write));
  for (const paths of groupedByField(missing)) {
    const path = paths[0]!;
    if (write.dropUnknownFields && isInAnyElement(write.old?.stored, path)) {
      continue;
    }
    if (!await isIgnored(paths, write)) continue;
    throw new InvalidValueError(place, {
      problem: "would lose a field",
      issues: [{ message: "the schema strips this field", path }],
      advice: "add the field to the schema, or leave it out",
    });
  }
}

/** True if the program has only passed a field on, or if the schema knew it in the old record. */
function isFromOldRecord(path: Path, { old, input, stored }: Write): boolean {
  const field = partAt(input, path);
  return isEqual(partAt(old?.stored, path), field) ||
    isEqual(partAt(stored, path), field) ||
    hasField(old?.accepted?.value, path);
}

/** Groups the paths that differ only in array positions, so that a long array needs one check. */
function groupedByField(paths: readonly Path[]): Iterable<Path[]> {
  const groups = new Map<string, Path[]>();
  for (const path of paths) {
    const id = idOf(path.map((step) => typeof step === "number" ? 0 : step));
    if (!groups.has(id)) groups.set(id, []);
    groups.get(id)!.push(path);
  }
  return groups.values();
}

/** True if a value has the field at `path`, with any positions in the arrays on that path. */
function isInAnyElement(value: unknown, path: Path): boolean {
  let parts = [value];
  for (const step of path) {
    parts = typeof step === "number"
      ? parts.filter(Array.isArray).flat()
      : parts.map((part) => fieldOf(part, step));
  }
  return parts.some((part) => part !== undefined);
}

/**
 * True if the schema has the same output without the fields, and with other values in them. A field
 * is also missing from its place in the output if the schema renames the field, sorts its array, or
 * omits only some values, such as empty text.
 */
async function isIgnored(
  paths: readonly Path[],
  { schema, input, output }: Write,
): Promise<boolean> {
  const cleared = withFields(input, { from: undefined, paths });
  const changed = withFields(input, { from: undefined, paths });
  for (const path of paths) {
    setField(changed, { path, part: [partAt(input, path)] });
  }
  const effects: ValueDifference[][] = [];
  for (const variant of [cleared, changed]) {
    const result = await validateSafely(variant, schema);
    if (result.issues) return false;
    effects.push(differences(output, result.value));
  }
  // A default, such as a random id or the time, may differ in each run of the schema. This run is
  // the last, so that it notices a tick of the clock during the other runs.
  const again = await validateSafely(input, schema);
  if (again.issues) return false;
  if (paths.every((path) => hasField(again.value, path))) return false;
  const varying = new Set(
    differences(output, again.value).map(({ path }) => idOf(path)),
  );
  return effects.flat().every(({ path }) => varying.has(idOf(path)));
}
