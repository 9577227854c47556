/**
 * Finds the records in which two paths of a scan lead through the same array. With `lines.sku` and
 * `lines.count`, a program may mean one line of an order, or any two lines. dkv refuses such a scan
 * instead of guessing. A program says that it means one line with `some`, whose conditions all
 * apply to the same element. Only a record shows whether `lines` is an array, so each record is
 * checked.
 *
 * @module
 */

import { DkvError } from "../../base/errors.ts";
import {
  describeNames,
  type PickedNames,
  type ScannedPath,
} from "./field_path.ts";
import type { PickedFields } from "./field_picker.ts";
import type { PropertyPath } from "./record_fields.ts";

/** What two paths have in common. */
interface SharedPart {
  readonly path: ScannedPath;
  readonly pair: readonly [PropertyPath, PropertyPath];
  /**
   * The length of the path of the enclosing `some`; 0 without any. Arrays on that path don't count,
   * because `some` has chosen one of their elements.
   */
  readonly chosen: number;
  /** True if one of the two paths is summed or grouped, for which the error has other advice. */
  readonly isTotaled: boolean;
}

export class SharedArrays {
  readonly #picked: PickedNames;
  readonly #parts: SharedPart[] = [];
  readonly #known = new Set<string>();

  constructor(picked: PickedNames) {
    this.#picked = picked;
  }

  /**
   * Makes `check` refuse the records in which `first` and one of the `others` lead through the same
   * array. All paths begin at the top of the record. Two equal paths are allowed. Without
   * `allowsSame`, they are allowed only if their sole array is the field at their end. That is for
   * sums: a condition on `lines.cents` would seem to choose the lines whose `cents` are added.
   */
  watch(
    first: PropertyPath,
    { others, chosen = 0, isTotaled = false, allowsSame = true }: {
      others: readonly PropertyPath[];
      chosen?: number;
      isTotaled?: boolean;
      allowsSame?: boolean;
    },
  ): void {
    const lengths = others.map((other) => {
      let length = 0;
      while (length < first.length && first[length] === other[length]) length++;
      const isSame = length === first.length && length === other.length;
      return !isSame ? length : allowsSame ? 0 : length - 1;
    });
    // The longest common part leads through the arrays of all shorter parts.
    const length = Math.max(0, ...lengths);
    if (length <= chosen) return;
    const pair = [first, others[lengths.indexOf(length)]!] as const;
    const names = first.slice(0, length), id = JSON.stringify([chosen, names]);
    if (this.#known.has(id)) return;
    this.#known.add(id);
    const path = this.#picked.pathOf(names);
    this.#parts.push({ path, pair, chosen, isTotaled });
  }

  /** Watches all pairs of some paths, which begin in the object at the path `above`. */
  watchAll(paths: readonly PropertyPath[], above: PropertyPath): void {
    // In sorted order, whatever two paths have in common is also common to two neighbours.
    const sorted = paths.map((path) => JSON.stringify([...above, ...path]))
      .sort()
      .map((text): PropertyPath => JSON.parse(text));
    for (let at = 1; at < sorted.length; at++) {
      const others = [sorted[at]!];
      this.watch(sorted[at - 1]!, { others, chosen: above.length });
    }
  }

  /** True if two watched paths share an array of this record. */
  occurIn(fields: PickedFields): boolean {
    return this.#partIn(fields) !== undefined;
  }

  /** @throws {DkvError} INDEX_INVALID if two watched paths share an array of this record. */
  check(fields: PickedFields): void {
    const part = this.#partIn(fields);
    if (part === undefined) return;
    const [first, other] = part.pair.map(describeNames);
    const array = describeNames(part.pair[0].slice(0, part.path.arrayDepth));
    const paths = first === other
      ? `Two uses of ${first}`
      : `${first} and ${other}`;
    throw new DkvError(
      "INDEX_INVALID",
      `${paths} lead through the same array, ${array}, so they could mean one element or different elements. ` +
        (part.isTotaled
          ? `To add up the elements one by one, pass each: ${array}, or on the command line, --each. Without each, some and and() only choose whole records`
          : `For one element, write ${array}: is({ some: { … } }), or on the command line, --some. For any elements, pass the conditions separately to and()`),
      {
        advice: "say whether the paths mean the same element",
      },
    );
  }

  #partIn(fields: PickedFields): SharedPart | undefined {
    const parts = this.#parts;
    for (let at = 0; at < parts.length; at++) {
      const part = parts[at]!;
      if (part.path.read(fields).arrayDepth > part.chosen) return part;
    }
    return undefined;
  }
}
