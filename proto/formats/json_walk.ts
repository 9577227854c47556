/**
 * Replaces the objects and arrays within a value. A client does so when it reads a record: to turn
 * objects such as `{"$date": …}` into their values (`extended_json.ts`), and to copy the record
 * for the collection's schema.
 *
 * @module
 */

import { type Container, isContainer } from "./json_text.ts";

/**
 * Returns what takes the place of an object or array. To have the members of that result replaced
 * in turn, it adds the result to `pending`.
 */
type Replace = (part: Container, pending: Container[]) => unknown;

/**
 * Applies `replace` to a value, and then, in place, to the members of each pending container. It
 * isn't recursive, because other programs may store values of any depth.
 */
export function replaceContainers(value: unknown, replace: Replace): unknown {
  if (!isContainer(value)) return value;
  const pending: Container[] = [];
  const root = replace(value, pending);
  for (const parent of pending) {
    if (Array.isArray(parent)) {
      // `for…in` would turn each position into a name, which is slower than parsing the element.
      for (let at = 0; at < parent.length; at++) {
        const part = parent[at];
        if (isContainer(part)) parent[at] = replace(part, pending);
      }
    } else {
      for (const name in parent) {
        const part = parent[name];
        if (!isContainer(part)) continue;
        // Only own fields are assigned, so not even the name `__proto__` changes a prototype. In a
        // `for…in` loop, V8 answers `hasOwnProperty` without a lookup, unlike `Object.hasOwn`.
        if (!Object.prototype.hasOwnProperty.call(parent, name)) continue;
        const next = replace(part, pending);
        if (next !== part) parent[name] = next;
      }
    }
  }
  return root;
}
