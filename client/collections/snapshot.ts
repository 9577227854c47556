/**
 * Copies the value that a program passes to a write. A schema that answers with a promise reads its
 * argument later, and may return that very object. Without a copy, a program that reuses an object
 * for its next write would change the earlier write, too.
 *
 * @module
 */

import { isBytes, isDate } from "../../base/realms.ts";
import { isPlainObject } from "../../proto/formats/extended_json.ts";

/** @internal */
export interface Snapshot {
  readonly value: unknown;
  /** True if the value has an instance of a program's class. */
  readonly hasInstances: boolean;
}

/**
 * Copies the objects, arrays, dates, bytes, maps and sets in a value, at any depth and with their
 * cycles. Instances of a program's classes are only copied on request, because a copy lacks their
 * `#private` fields. Other built-in objects, such as a `URL`, are never copied.
 *
 * @internal
 */
export function snapshotOf(
  value: unknown,
  { copiesInstances = false } = {},
): Snapshot {
  let hasInstances = false;
  const copies = new Map<object, object>();
  const copyOf = (part: unknown): unknown => {
    if (typeof part !== "object" || part === null) return part;
    if (isDate(part)) return new Date(part);
    // Unlike `new Uint8Array` and a Buffer's own `slice`, this copies a Buffer as a Buffer.
    if (isBytes(part)) return Uint8Array.prototype.slice.call(part);
    const isInstance = tagOf(part) === "Object" && !isPlainObject(part);
    hasInstances ||= isInstance;
    if (isInstance && !copiesInstances) return part;
    const copy = copies.get(part) ?? emptyLike(part);
    if (copy === null) return part;
    copies.set(part, copy);
    return copy;
  };
  const root = copyOf(value);
  // The loop also visits the copies that it adds, so a deep value needs no recursion.
  for (const [original, copy] of copies) fill(copy, { original, copyOf });
  return { value: root, hasInstances };
}

/** The built-in type of an object, also of an object from a test runner's realm. */
function tagOf(part: object): string {
  return Object.prototype.toString.call(part).slice("[object ".length, -1);
}

/** An object of the same type without members; null for a type that can't be copied. */
function emptyLike(part: object): object | null {
  const prototype = Object.getPrototypeOf(part);
  if (Array.isArray(part)) return new Array(part.length);
  switch (tagOf(part)) {
    case "Map":
      return Object.setPrototypeOf(new Map(), prototype);
    case "Set":
      return Object.setPrototypeOf(new Set(), prototype);
    case "Object":
      return Object.create(prototype);
    default:
      return null;
  }
}

function fill(
  copy: object,
  { original, copyOf }: { original: object; copyOf(part: unknown): unknown },
): void {
  for (const name of Reflect.ownKeys(original)) {
    if (name === "length" && Array.isArray(original)) continue;
    Object.defineProperty(copy, name, {
      value: copyOf(Reflect.get(original, name)),
      enumerable: Object.prototype.propertyIsEnumerable.call(original, name),
      writable: true,
      configurable: true,
    });
  }
  const tag = tagOf(original);
  if (tag === "Map") {
    for (const [key, part] of original as Map<unknown, unknown>) {
      Map.prototype.set.call(copy, copyOf(key), copyOf(part));
    }
  } else if (tag === "Set") {
    for (const part of original as Set<unknown>) {
      Set.prototype.add.call(copy, copyOf(part));
    }
  }
}
