/**
 * The kind of a stored record in an index, as a text: all that the store can tell about whether a
 * read would change the record's entries (`client/collections/agreement.ts`).
 *
 * ```text
 *   index    fields ["name", "profile.city"]
 *   record   {"name": "ann", "profile": {}, "$v": 2}
 *
 *   kind     00000002  1.1,  ;
 *            version   gaps
 * ```
 *
 * The version is the record's field `$v`: the number of upgrades that its writer knew. A "gap" is a
 * missing field, which a schema may fill with a default: the number of the path among the fields
 * and conditions of the index, and the depth in that path. A stored null is no gap. Kinds sort by
 * version, and no kind begins with another kind.
 *
 * @module
 */

import type { Steps } from "../../base/resources/scheduler.ts";
import type {
  EntryRules,
  PropertyPath,
  RecordFields,
} from "./record_fields.ts";

/** A missing field: the number of its path, and the position of its name in that path. */
export type Gap = readonly [path: number, depth: number];

const VERSION_DIGITS = 8;
const VERSION_MAX = 16 ** VERSION_DIGITS - 1;
const END = ";";

export function kindOf(version: number, gaps: readonly Gap[]): string {
  const digits = Math.min(version, VERSION_MAX).toString(16);
  return digits.padStart(VERSION_DIGITS, "0") +
    gaps.map(([path, depth]) => `${path}.${depth},`).join("") + END;
}

/** The kind with which a text begins. */
export function leadingKind(text: string): string {
  return text.slice(0, text.indexOf(END) + 1);
}

export function versionOfKind(kind: string): number {
  return parseInt(kind.slice(0, VERSION_DIGITS), 16);
}

export function gapsOfKind(kind: string): Gap[] {
  return Array.from(
    kind.slice(VERSION_DIGITS).matchAll(/(\d+)\.(\d+),/g),
    ([, path, depth]) => [Number(path), Number(depth)],
  );
}

export function hasGaps(kind: string): boolean {
  return kind[VERSION_DIGITS] !== END;
}

/** All paths of an index, in the order in which gaps number them. */
export function gapPathsOf(
  { paths, conditions, words }: EntryRules,
): PropertyPath[] {
  return [...paths, ...conditions.map(({ path }) => path), ...words];
}

/**
 * The gaps of a parsed record. None if a stored value fails a condition: no default can then bring
 * the record into the index.
 */
export function* gapsOf(record: RecordFields, rules: EntryRules): Steps<Gap[]> {
  const gaps: Gap[] = [];
  for (const [at, path] of gapPathsOf(rules).entries()) {
    const depths = yield* record.gapsAt(path);
    for (const depth of depths) gaps.push([at, depth]);
    const condition = rules.conditions[at - rules.paths.length];
    if (condition === undefined || depths.length > 0) continue;
    if (!(yield* record.meets(condition))) return [];
  }
  return gaps;
}
