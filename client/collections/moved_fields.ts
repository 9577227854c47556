/**
 * Follows the unknown fields of array elements when an update or a migration removes, inserts,
 * sorts or copies elements (`unknown_fields.ts`). A field is recognized by its name and its value,
 * so a misspelled field doesn't pass for a stored field. `input` is the new value as the program
 * has returned it, before the schema has stripped any field.
 *
 * For example, the schema knows only `id`, and the store has `[{ id: 1, note: "a" }, { id: 2 }]`:
 *
 * - An update reverses the array. `movedFields` finds `note` in the second element, and the write
 *   keeps it there.
 * - An update returns `[{ id: 2 }, { id: 1 }]`. `rebuiltField` finds that `note` would be lost
 *   although its element is still there, and the write is refused.
 *
 * @module
 */

import {
  encodeExtendedJson,
  isPlainObject,
  type Path,
  UnencodableError,
} from "../../proto/formats/extended_json.ts";
import { fieldOf, partAt } from "./difference.ts";

/** A stored value, and the schema's output for that value; null if the schema refuses it. */
interface OldValue {
  readonly stored: unknown;
  readonly accepted: { readonly value: unknown } | null;
}

/**
 * The fields that the schema has `stripped` from `input`, and that an element of a stored array has
 * as unknown fields.
 *
 * @internal
 */
export function movedFields(
  old: OldValue,
  { input, stripped }: { input: unknown; stripped: readonly Path[] },
): Path[] {
  if (stripped.length === 0) return [];
  const names = new Set(stripped.map((path) => path.at(-1)));
  const ids = new Set<string | null>();
  // If the schema refuses the stored value, any of its fields may be unknown.
  for (const part of partsOf(old.stored, old.accepted?.value)) {
    const { step, value, isKnown, isInArray } = part;
    if (isInArray && !isKnown && names.has(step)) {
      ids.add(jsonOf([step, value]));
    }
  }
  ids.delete(null);
  return stripped.filter((path) => ids.has(fieldIdAt(input, path)));
}

/**
 * The first of the `vacated` fields that the program has probably dropped by accident, while
 * keeping its element. All three of these conditions hold for such a field:
 *
 * 1. The field is lost: more fields with its name and value are vacated than `moved`.
 * 2. `input` has no unchanged copy of the field's element.
 * 3. A _newly built_ element has the place of that element, or has the same known fields. An
 *    element is newly built if the old value has no equal element, as after `{ id: item.id }`
 *    instead of `{ ...item }`.
 *
 * @internal
 */
export function rebuiltField(
  old: OldValue & {
    /** The schema's output together with the unknown fields. */
    value: unknown;
  },
  { input, vacated, moved }: {
    input: unknown;
    /** The stored unknown fields that `input` doesn't have at the same path. */
    vacated: readonly Path[];
    moved: readonly Path[];
  },
): Path | undefined {
  if (vacated.length === 0) return undefined;
  // For each name and value: how many such fields have left their path, and appear at no other.
  const lost = new Map<string | null, number>();
  const count = (id: string | null, change: number) =>
    lost.set(id, (lost.get(id) ?? 0) + change);
  for (const path of vacated) count(fieldIdAt(old.stored, path), 1);
  for (const path of moved) count(fieldIdAt(input, path), -1);
  const elementOf = (path: Path) =>
    path.slice(0, path.findLastIndex((step) => typeof step === "number") + 1);
  const before = elementsOf(old.value), after = elementsOf(input);
  const isBuilt = (element: unknown) =>
    after.has(jsonOf(element)) && !before.has(jsonOf(element));
  const isReplaced = (path: Path) =>
    isPlainObject(partAt(input, path.slice(0, -1))) &&
    partAt(input, path) === undefined &&
    isBuilt(partAt(input, elementOf(path)));
  return vacated.find((path) =>
    lost.get(fieldIdAt(old.stored, path))! > 0 &&
    !after.has(jsonOf(partAt(old.value, elementOf(path)))) &&
    (isReplaced(path) || isBuilt(partAt(old.accepted?.value, elementOf(path))))
  );
}

/** A field or an element, at any depth of a value. */
interface Part {
  readonly step: string | number;
  readonly value: unknown;
  readonly isInArray: boolean;
  /** True if the schema's output has a part at the same path. */
  readonly isKnown: boolean;
}

/** Yields all parts of `root`, even if it has a cycle. `output` is the schema's output for it. */
function* partsOf(root: unknown, output?: unknown): Generator<Part> {
  const seen = new Set<unknown>();
  // A queue instead of recursion, because other programs may store values of any depth.
  const pending = [{ parent: root, output, isInArray: false }];
  for (const { parent, output, isInArray: isNested } of pending) {
    const isArray = Array.isArray(parent);
    if ((!isArray && !isPlainObject(parent)) || seen.has(parent)) continue;
    seen.add(parent);
    const isInArray = isNested || isArray;
    const members = isArray ? parent.entries() : Object.entries(parent);
    for (const [step, value] of members) {
      const isKnown = Object.hasOwn(Object(output), step);
      yield { step, value, isInArray, isKnown };
      pending.push({ parent: value, output: fieldOf(output, step), isInArray });
    }
  }
}

/** The JSON of the objects in all arrays of a value. */
function elementsOf(root: unknown): Set<string | null> {
  const elements = new Set<string | null>();
  for (const { step, value } of partsOf(root)) {
    if (typeof step === "number" && isPlainObject(value)) {
      elements.add(jsonOf(value));
    }
  }
  elements.delete(null);
  return elements;
}

/** The name and the value of a field, as text that can be the key of a Set or Map. */
function fieldIdAt(root: unknown, path: Path): string | null {
  return jsonOf([path.at(-1), partAt(root, path)]);
}

/** Null for a value that no write could store at a new path. @internal */
export function jsonOf(value: unknown): string | null {
  try {
    return encodeExtendedJson(value);
  } catch (error) {
    if (error instanceof UnencodableError) return null;
    throw error;
  }
}
