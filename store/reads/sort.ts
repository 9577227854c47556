/**
 * A stable three-way quicksort in short steps. It needs only the pivot and the ranks of one step in
 * memory, so it can sort by values that are on disk. It leaves the items beyond a limit unsorted,
 * which makes the search for the first few linear on average.
 *
 * @module
 */
import { compareBytes } from "../../base/byte_order.ts";
import type { Steps } from "../../base/scheduler.ts";

/** Items are sorted by numbers, by keys, or by bytes. */
type Rank = number | string | Uint8Array;

export interface SortOptions<Item> {
  /** How many items to return at most. */
  readonly max: number;
  readonly isDescending: boolean;
  /** The part of a step that an item takes; 1 is a whole step. */
  readonly costOf: (item: Item) => number;
  /** The ranks of the items of one step, in the same order. */
  readonly ranksOf: (items: readonly Item[]) => readonly Rank[];
}

/**
 * Chooses the pivots. The store must not use random numbers, and the fractional parts of the
 * multiples of this ratio are spread evenly between 0 and 1.
 */
const GOLDEN_RATIO = (1 + Math.sqrt(5)) / 2;

/** Returns the first items in the order of their ranks. Equal ones keep their order. */
export function* sortInSteps<Item>(
  all: readonly Item[],
  { max, isDescending, costOf, ranksOf }: SortOptions<Item>,
): Steps<Item[]> {
  const sign = isDescending ? -1 : 1;
  const compare = (a: Rank, b: Rank) =>
    sign *
    (typeof a === "object"
      ? compareBytes(a, b as Uint8Array)
      : a < b
      ? -1
      : Number(a > b));
  const stepFrom = (items: readonly Item[], start: number) => {
    let end = start;
    for (let cost = 0; cost < 1 && end < items.length;) {
      cost += costOf(items[end++]!);
    }
    return items.slice(start, end);
  };
  const sorted: Item[] = [];
  /** A stack of the parts that are left. The part on top has the next items of the result. */
  const parts = [{ items: all, isSorted: false }];
  for (let round = 1; parts.length > 0 && sorted.length < max; round++) {
    const { items, isSorted } = parts.pop()!;
    if (isSorted || items.length < 2) {
      for (const item of items) sorted.push(item);
    } else if (stepFrom(items, 0).length === items.length) {
      const ranks = ranksOf(items);
      const order = [...items.keys()]
        .sort((a, b) => compare(ranks[a]!, ranks[b]!));
      for (const at of order) sorted.push(items[at]!);
      if (parts.length > 0) yield;
    } else {
      const chosen = Math.floor(round * GOLDEN_RATIO % 1 * items.length);
      const pivot = ranksOf([items[chosen]!])[0]!;
      /** The items after the pivot, the items equal to it, and the items before it. */
      const thirds: Item[][] = [[], [], []];
      for (let at = 0; at < items.length; yield) {
        for (const rank of ranksOf(stepFrom(items, at))) {
          thirds[1 - Math.sign(compare(rank, pivot))]!.push(items[at++]!);
        }
      }
      parts.push(...thirds.map((items, i) => ({ items, isSorted: i === 1 })));
    }
  }
  sorted.length = Math.min(sorted.length, max);
  return sorted;
}
