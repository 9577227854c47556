/**
 * Compares two values part by part. A Standard Schema doesn't describe its fields, so a view learns
 * what a schema does by comparing the schema's input with its output.
 *
 * @module
 */

import { compareBytes } from "../../base/byte_order.ts";
import { isBytes } from "../../base/is_bytes.ts";
import { isPlainObject, type Path } from "../../proto/formats/extended_json.ts";

/** A part in which two values differ. @internal */
export interface Difference {
  readonly path: Path;
  /**
   * `added`, `removed`: only one of the objects has the field. `retyped`: the part has another
   * type. `changed`: the part has another value of the same type, or is an array of another length.
   */
  readonly kind: "added" | "removed" | "retyped" | "changed";
}

/**
 * The differences between two values. The order of fields doesn't matter, and a field that is
 * `undefined` counts as absent. Arrays are compared at the positions that both have.
 *
 * @internal
 */
export function differences(before: unknown, after: unknown): Difference[] {
  const found: Difference[] = [];
  const path: (string | number)[] = [];
  const note = (kind: Difference["kind"]) => {
    found.push({ path: [...path], kind });
  };
  const compareAt = (step: string | number, old: unknown, next: unknown) => {
    path.push(step);
    compare(old, next);
    path.pop();
  };
  const compare = (old: unknown, next: unknown): void => {
    if (Object.is(old, next)) return;
    if (isPlainObject(old) && isPlainObject(next)) {
      for (const name of Object.keys(old)) {
        compareAt(name, old[name], fieldOf(next, name));
      }
      for (const name of Object.keys(next)) {
        if (!Object.hasOwn(old, name)) compareAt(name, undefined, next[name]);
      }
    } else if (Array.isArray(old) && Array.isArray(next)) {
      if (old.length !== next.length) note("changed");
      const length = Math.min(old.length, next.length);
      for (let i = 0; i < length; i++) compareAt(i, old[i], next[i]);
    } else if (old === undefined || next === undefined) {
      const isField = typeof path.at(-1) === "string";
      note(!isField ? "retyped" : old === undefined ? "added" : "removed");
    } else if (typeOf(old) !== typeOf(next)) {
      note("retyped");
    } else if (!isSameDateOrBytes(old, next)) {
      note("changed");
    }
  };
  compare(before, after);
  return found;
}

/** The name of a value's type, such as `string`, `null`, `array` or `Date`. @internal */
export function typeOf(value: unknown): string {
  if (value === null) return "null";
  if (typeof value !== "object") return typeof value;
  if (Array.isArray(value)) return "array";
  if (isPlainObject(value)) return "object";
  if (value instanceof Date) return "Date";
  if (isBytes(value)) return "Uint8Array";
  return `instance of ${value.constructor?.name}`;
}

/** The part of a value at a path; undefined if there is none. @internal */
export function partAt(value: unknown, path: Path): unknown {
  return path.reduce(fieldOf, value);
}

/**
 * Returns a value with another part at `path`, whose parent must exist. Copies the objects and
 * arrays on the path, because the program or a schema may own them.
 *
 * @internal
 */
export function withPart(
  value: unknown,
  { path: [step, ...rest], part }: { path: Path; part: unknown },
): unknown {
  if (step === undefined) return part;
  const child = withPart(fieldOf(value, step), { path: rest, part });
  return Array.isArray(value)
    ? value.with(Number(step), child)
    : { ...Object(value), [step]: child };
}

/**
 * Sets a field of an object within a value, in place. Unlike an assignment, this treats `__proto__`
 * as an ordinary name.
 *
 * @internal
 */
export function setField(
  value: unknown,
  { path, part }: { path: Path; part: unknown },
): void {
  Object.defineProperty(partAt(value, path.slice(0, -1)), path.at(-1)!, {
    value: part,
    writable: true,
    enumerable: true,
    configurable: true,
  });
}

/** The path of the outermost array that a path leads through; null if there is none. @internal */
export function arrayOn(path: Path): Path | null {
  const position = path.findIndex((step) => typeof step === "number");
  return position < 0 ? null : path.slice(0, position);
}

/** A path as text that can be the key of a Set or Map. @internal */
export function idOf(path: Path | null): string {
  return JSON.stringify(path);
}

/** Ignores inherited fields, so that a field named `constructor` or `toString` can be absent. */
function fieldOf(value: unknown, step: string | number): unknown {
  const hasField = typeof value === "object" && value !== null &&
    Object.hasOwn(value, step);
  return hasField ? Reflect.get(value, step) : undefined;
}

function isSameDateOrBytes(old: unknown, next: unknown): boolean {
  if (old instanceof Date && next instanceof Date) {
    return old.getTime() === next.getTime();
  }
  return isBytes(old) && isBytes(next) &&
    compareBytes(old, next) === 0;
}
