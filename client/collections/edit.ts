/**
 * Writes a new value into the JSON of an old value. A part that is equal at the same path keeps its
 * text, with the digits, escapes and wrappers such as `{"$numberLong":"5"}` that its writer chose.
 * Fields keep their order, and new fields come last.
 *
 * A JavaScript value can't hold all that other programs write, so `update` and `migrate` edit the
 * text. A fraction with more digits than JavaScript keeps is still rounded if it moves to another
 * path.
 *
 * @module
 */

import {
  encodeExtendedJson,
  isOrdinaryObject,
  MAX_DEPTH,
  type Path,
} from "../../proto/formats/extended_json.ts";
import { type Container, membersOf } from "../../proto/formats/json_text.ts";
import { fieldOf, isEqual } from "./difference.ts";

/** The part at `path` changes from `old` to `next`. */
interface Edit<Part = unknown> {
  readonly old: Part;
  readonly next: Part;
  readonly path: Path;
}

/**
 * Returns the JSON of `next`. `text` is the JSON from which `old` was decoded.
 *
 * @throws {UnencodableError} like `encodeExtendedJson`, but only for a part that has changed.
 * @internal
 */
export function editJson(
  text: string,
  { old, next }: Omit<Edit, "path">,
): string {
  const start = text.length - text.trimStart().length;
  const end = text.trimEnd().length;
  const edited = editPart(text.slice(start, end), { old, next, path: [] });
  return text.slice(0, start) + edited + text.slice(end);
}

function editPart(text: string, { old, next, path }: Edit): string {
  if (isEqual(old, next)) return text;
  if (path.length < MAX_DEPTH) {
    if (Array.isArray(old) && Array.isArray(next)) {
      return editArray(text, { old, next, path });
    }
    if (isOrdinaryObject(old) && isOrdinaryObject(next)) {
      return editObject(text, { old, next, path });
    }
  }
  return encodeExtendedJson(next, path);
}

function editArray(text: string, { old, next, path }: Edit<unknown[]>): string {
  const members = membersOf(text);
  const elements = Array.from(next, (element, at) => {
    const member = members[at];
    if (member === undefined) return encodeExtendedJson(element, [...path, at]);
    const edit = { old: old[at], next: element, path: [...path, at] };
    return member.before + editPart(member.value, edit) + member.after;
  });
  return `[${elements.join()}]`;
}

function editObject(
  text: string,
  { old, next, path }: Edit<Container>,
): string {
  const fields: string[] = [];
  const changed = new Set<string | number>();
  // Of several fields with one name, the last counts. If that field changes, the others are
  // dropped, because a parser that takes the first field would miss the change.
  for (const { step, before, value, after } of membersOf(text).reverse()) {
    const part = fieldOf(next, step);
    if (part === undefined || changed.has(step)) continue;
    const edit = { old: old[step], next: part, path: [...path, step] };
    const edited = editPart(value, edit);
    if (edited !== value) changed.add(step);
    fields.push(before + edited + after);
  }
  fields.reverse();
  for (const name of Object.keys(next)) {
    if (Object.hasOwn(old, name) || next[name] === undefined) continue;
    const value = encodeExtendedJson(next[name], [...path, name]);
    fields.push(`${JSON.stringify(name)}:${value}`);
  }
  return `{${fields.join()}}`;
}
