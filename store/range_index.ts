/**
 * Finds the ranges that contain a key, without looking at the others: an interval tree. Watches
 * (`watches/watch.ts`) and the check of unique indexes (`indexes/write_check.ts`) use it.
 *
 * @module
 */

import { Interval, IntervalTree } from "@flatten-js/interval-tree";
import sortedBtree from "sorted-btree";
import { endOf, type Key, keyAfter, NO_END } from "./range.ts";
import type { Range } from "../proto/generated/kvstore.ts";

/** The library's intervals include their end, and ranges of keys don't. */
class HalfOpenInterval extends Interval {
  override not_intersect(other: Interval): boolean {
    return this.high <= other.low || other.high <= this.low;
  }

  /** Compares an end with a start. A search skips the subtrees for which the result is true. */
  override comparable_less_than(end: Key, start: Key): boolean {
    return end <= start;
  }
}

/** A set of values, each with one range. */
export class RangeIndex<T> {
  readonly #values = new Set<T>();
  readonly #tree = new IntervalTree<Set<T>>();
  /**
   * Maps each range to its values. @flatten-js/interval-tree 2.1.1 searches only for overlaps, so
   * without this map, `add` and `delete` would have to scan all overlapping ranges.
   */
  readonly #sets = new sortedBtree.default<Interval, Set<T>>([], compare);

  get size(): number {
    return this.#values.size;
  }

  values(): Iterable<T> {
    return this.#values;
  }

  add(range: Range, value: T): void {
    this.#values.add(value);
    const interval = intervalOf(range);
    let values = this.#sets.get(interval);
    if (values === undefined) {
      values = new Set();
      this.#sets.set(interval, values);
      this.#tree.insert(interval, values);
    }
    values.add(value);
  }

  delete(range: Range, value: T): void {
    this.#values.delete(value);
    const interval = intervalOf(range);
    const values = this.#sets.get(interval);
    values?.delete(value);
    if (values?.size !== 0) return;
    this.#sets.delete(interval);
    this.#tree.remove(interval);
  }

  /**
   * Returns one set of values for each range that contains the key. The sets aren't copies: a range
   * has the same set object for as long as it has any values, so callers can use the set as a map
   * key.
   */
  at(key: Key): ReadonlySet<T>[] {
    if (this.#tree.isEmpty()) return [];
    return this.#tree.search(new HalfOpenInterval(key, keyAfter(key)));
  }
}

function compare(a: Interval, b: Interval): number {
  return a.less_than(b) ? -1 : Number(b.less_than(a));
}

function intervalOf(range: Range): Interval {
  return new HalfOpenInterval(range.start, endOf(range) ?? NO_END);
}
