/**
 * How the value that an update or a migration returns removes a field: only with `undefined`.
 *
 * A value that just lacks a stored top-level field has two readings: other databases keep such a
 * field, and a put removes it. So this module refuses that value.
 *
 * A field with a default can't be removed, because the schema would fill it again. TypeScript
 * accepts `{ ...old, status: body.status }` for such a field, so a request without a status would
 * reopen a solved ticket. This module refuses that write.
 *
 * @module
 */

import { isPlainObject, type Path } from "../../proto/formats/extended_json.ts";
import { isContainer } from "../../proto/formats/json_text.ts";
import {
  groupedByField,
  hasFields,
  partAt,
  partsInAnyElement,
} from "./difference.ts";
import { InvalidValueError, type ValuePlace } from "./invalid_value.ts";
import { jsonOf } from "./moved_fields.ts";
import { snapshotOf } from "./snapshot.ts";
import type { OldVersions } from "./unknown_fields.ts";

/**
 * Refuses a `value` that is `undefined`, or that lacks a stored top-level field.
 * `unknown_fields.ts` decides about the fields that the schema of a valid record doesn't know. A
 * nested object may lack known fields, because it replaces the stored object.
 *
 * @throws {InvalidValueError}
 * @internal
 */
export function checkNoneLeftOut(
  { place, stored, accepted }: OldVersions & { readonly place: ValuePlace },
  { value, isMigration }: { value: unknown; isMigration: boolean },
): void {
  if (value === undefined) {
    throw new InvalidValueError(place, {
      problem: "can't be replaced",
      issues: [{ message: "the function has returned nothing" }],
      advice: "return the new value, even if the function changes its argument",
    });
  }
  if (!isPlainObject(stored) || !hasFields(value)) return;
  const shown = Object(accepted ? accepted.value : stored);
  // An instance of a class may have a getter for a field.
  const has = isPlainObject(value) ? Object.hasOwn : Reflect.has;
  const missing = Object.keys(stored)
    .filter((name) => !has(value, name) && Object.hasOwn(shown, name));
  if (missing.length === 0) return;
  throw new InvalidValueError(place, {
    problem: "would lose a field",
    issues: missing.map((name) => ({
      message: "the function leaves out this stored field",
      path: [name],
    })),
    advice: `copy the record with \`...old\`${
      isMigration ? "" : ", or use patch"
    }; to remove a field, set it to undefined`,
  });
}

/** The paths of the `undefined` parts of a value, which may be deep or cyclic. @internal */
export function undefinedParts(value: unknown): Path[] {
  const found: Path[] = [];
  /** The containers from the value down to the present part, each with its unvisited members. */
  const open: { part: unknown; members: [string | number, unknown][] }[] = [];
  const ancestors = new Set<unknown>(), steps: (string | number)[] = [];
  const enter = (part: unknown) => {
    if (ancestors.has(part)) return;
    if (Array.isArray(part)) open.push({ part, members: [...part.entries()] });
    else if (hasFields(part)) {
      open.push({ part, members: Object.entries(part) });
    } else return;
    ancestors.add(part);
  };
  enter(value);
  while (open.length > 0) {
    const member = open.at(-1)!.members.pop();
    if (member === undefined) {
      ancestors.delete(open.pop()!.part);
      continue;
    }
    steps.length = open.length - 1;
    steps.push(member[0]);
    if (member[1] === undefined) found.push([...steps]);
    else if (isContainer(member[1])) enter(member[1]);
  }
  return found.reverse();
}

/**
 * Refuses a write in which the schema has filled one of the `cleared` parts of `input`, unless
 * `output` still has each stored value of that field. The elements of an array have no identity, so
 * there a value may be in any element.
 *
 * `input` is the program's new value, `cleared` has the paths of its `undefined` parts, and
 * `output` is what the schema has made of `input`. `stored` is the old value after its upgrades,
 * and `accepted` is what the schema makes of `stored`: null if the old record is invalid.
 *
 * @throws {InvalidValueError}
 * @internal
 */
export function checkNotDefaulted(
  { place, stored, accepted }: OldVersions & { readonly place: ValuePlace },
  { cleared, input, output }: {
    cleared: readonly Path[];
    input: unknown;
    output: unknown;
  },
): void {
  // The repair of an invalid record may well mean to replace a broken value by its default.
  if (accepted === null) return;
  for (const [path] of groupedByField(cleared)) {
    const valuesIn = (value: unknown) => partsInAnyElement(value, path);
    const next = valuesIn(output);
    const isFilled = next.length > valuesIn(input).length;
    if (!isFilled || valuesIn(stored).length === 0) continue;
    if (includesAll(next, valuesIn(accepted.value))) continue;
    const message =
      "it is undefined, so its default would replace the stored value";
    throw new InvalidValueError(place, {
      problem: "would lose a field",
      issues: [{ message, path }],
      advice:
        "keep the stored value, as in `body.field ?? old.field`; to reset the field, set it to its default",
    });
  }
}

/** True if `values` has each of the `wanted` values at least as often. */
function includesAll(
  values: readonly unknown[],
  wanted: readonly unknown[],
): boolean {
  const left = new Map<string | null, number>();
  const count = (value: unknown, change: number) => {
    const id = jsonOf(value), sum = (left.get(id) ?? 0) + change;
    left.set(id, sum);
    return sum;
  };
  for (const value of values) count(value, 1);
  return wanted.every((value) => count(value, -1) >= 0);
}

/**
 * A copy of a value without its `cleared` fields. A strict schema would refuse a field that it
 * doesn't know even if the field is `undefined`.
 *
 * @internal
 */
export function withoutFields(
  value: unknown,
  cleared: readonly Path[],
): unknown {
  const copy = snapshotOf(value).value;
  for (const path of cleared) {
    const parent = partAt(copy, path.slice(0, -1));
    // The copy shares the instances of classes with the program.
    const isOwn = parent !== partAt(value, path.slice(0, -1));
    if (isOwn && hasFields(parent)) delete parent[path.at(-1)!];
  }
  return copy;
}
