/**
 * A stable three-way quicksort in short steps. `range_read.ts` uses it for the sort orders of
 * etcd's API. The sort needs only the pivot and the sort keys of one step in memory, so it can sort
 * by values that are on disk. It leaves the items beyond a limit unsorted, which makes the search
 * for the first few linear on average.
 *
 * Of more items than fit into the memory, it keeps only the first ones. The caller gets the next
 * ones with another pass over all items.
 *
 * @module
 */
import { compareBytes } from "../../base/encoding/byte_order.ts";
import type { Steps } from "../../base/resources/scheduler.ts";

/** What an item is sorted by, such as its version, its key or its value. */
type SortKey = number | string | Uint8Array;

interface SortOptions<Item> {
  /** How many items to return at most. */
  readonly max: number;
  readonly isDescending: boolean;
  /** The part of a step that an item takes; 1 is a whole step. */
  readonly costOf: (item: Item) => number;
  /** The sort keys of the items of one step, in the same order. */
  readonly sortKeysOf: (items: readonly Item[]) => Steps<readonly SortKey[]>;
}

export interface PassOptions<Item> extends SortOptions<Item> {
  /** The last result of the previous pass, if any. */
  readonly after: Item | undefined;
  readonly bytesMax: number;
}

/** An item with a unique key, which orders the items with equal sort keys. */
interface Keyed {
  readonly key: string;
}

/** The first items in the order of their sort keys. */
export interface SortedPart<Item> {
  readonly items: Item[];
  /** True if wanted items may be missing for lack of memory. `items` is then not empty. */
  readonly isPartial: boolean;
}

/** About how much memory an item takes during a sort, besides its key. */
const ITEM_BYTES = 128;
/** A pass whose memory is full keeps this part of it. */
const KEPT_PART = 2 / 3;

/**
 * Chooses the pivots. The store must not use random numbers, and the fractional parts of the
 * multiples of this ratio are spread evenly between 0 and 1.
 */
const GOLDEN_RATIO = (1 + Math.sqrt(5)) / 2;

/** One pass over all items, which keeps the first ones. */
export class SortingPass<Item extends Keyed> {
  readonly #options: PassOptions<Item>;
  #items: Item[] = [];
  #bytes = 0;
  /** Set once the pass has dropped items: they all sort after this item. */
  #last: Item | undefined;

  constructor(options: PassOptions<Item>) {
    this.#options = options;
  }

  /** Takes the next items, in the order of their keys. */
  *add(items: readonly Item[]): Steps<void> {
    const { bytesMax } = this.#options;
    for (const item of yield* this.#withinBounds(items)) this.#keep(item);
    if (this.#bytes <= bytesMax) return;
    const sorted = yield* sortInSteps(this.#items, this.#options);
    this.#items = [];
    this.#bytes = 0;
    for (const item of sorted) {
      this.#keep(item);
      if (this.#bytes >= KEPT_PART * bytesMax) break;
    }
    this.#last = this.#items.at(-1);
  }

  *finish(): Steps<SortedPart<Item>> {
    const items = yield* sortInSteps(this.#items, this.#options);
    const isPartial = this.#last !== undefined &&
      items.length < this.#options.max;
    return { items, isPartial };
  }

  #keep(item: Item): void {
    this.#items.push(item);
    this.#bytes += ITEM_BYTES + item.key.length;
  }

  /** Leaves out the items of earlier passes, and the items that a later pass must find. */
  *#withinBounds(items: readonly Item[]): Steps<readonly Item[]> {
    const { after, sortKeysOf } = this.#options;
    if (after === undefined && this.#last === undefined) return items;
    const isLater = after && (yield* this.#follows(after));
    const isTooLate = this.#last && (yield* this.#follows(this.#last));
    const stepFrom = stepping(this.#options);
    const within: Item[] = [];
    for (let at = 0; at < items.length; yield) {
      for (const sortKey of yield* sortKeysOf(stepFrom(items, at))) {
        const item = items[at++]!;
        if (isLater?.(item, sortKey) === false || isTooLate?.(item, sortKey)) {
          continue;
        }
        within.push(item);
      }
    }
    return within;
  }

  /** Returns a test of whether an item sorts after `bound`. */
  *#follows(bound: Item): Steps<(item: Item, sortKey: SortKey) => boolean> {
    const compare = comparison(this.#options);
    const boundSortKey = (yield* this.#options.sortKeysOf([bound]))[0]!;
    return ({ key }, sortKey) => {
      const order = compare(sortKey, boundSortKey);
      return order === 0 ? key > bound.key : order > 0;
    };
  }
}

/** Returns the first items in the order of their sort keys. Equal ones keep their order. */
function* sortInSteps<Item>(
  all: readonly Item[],
  options: SortOptions<Item>,
): Steps<Item[]> {
  const { max, sortKeysOf } = options;
  const compare = comparison(options);
  const stepFrom = stepping(options);
  const sorted: Item[] = [];
  /** A stack of the parts that are left. The part on top has the next items of the result. */
  const parts = [{ items: all, isSorted: false }];
  for (let round = 1; parts.length > 0 && sorted.length < max; round++) {
    const { items, isSorted } = parts.pop()!;
    if (isSorted || items.length < 2) {
      for (const item of items) sorted.push(item);
    } else if (stepFrom(items, 0).length === items.length) {
      const sortKeys = yield* sortKeysOf(items);
      const order = [...items.keys()]
        .sort((a, b) => compare(sortKeys[a]!, sortKeys[b]!));
      for (const at of order) sorted.push(items[at]!);
      if (parts.length > 0) yield;
    } else {
      const chosen = Math.floor(round * GOLDEN_RATIO % 1 * items.length);
      const pivot = (yield* sortKeysOf([items[chosen]!]))[0]!;
      /** The items after the pivot, the items equal to it, and the items before it. */
      const thirds: Item[][] = [[], [], []];
      for (let at = 0; at < items.length; yield) {
        for (const sortKey of yield* sortKeysOf(stepFrom(items, at))) {
          thirds[1 - Math.sign(compare(sortKey, pivot))]!.push(items[at++]!);
        }
      }
      parts.push(...thirds.map((items, i) => ({ items, isSorted: i === 1 })));
    }
  }
  sorted.length = Math.min(sorted.length, max);
  return sorted;
}

function comparison({ isDescending }: { isDescending: boolean }) {
  const sign = isDescending ? -1 : 1;
  return (a: SortKey, b: SortKey): number => {
    if (typeof a === "object") return sign * compareBytes(a, b as Uint8Array);
    return sign * (a < b ? -1 : Number(a > b));
  };
}

/** Returns a function that takes the items for one step, from the index `start` on. */
function stepping<Item>({ costOf }: SortOptions<Item>) {
  return (items: readonly Item[], start: number): Item[] => {
    let end = start;
    for (let cost = 0; cost < 1 && end < items.length;) {
      cost += costOf(items[end++]!);
    }
    return items.slice(start, end);
  };
}
