/**
 * Finds the keys that one run of a transaction's function (`run.ts`) has written, by a range of
 * keys or of an index. The function may list or query before each of 10,000 writes. If each of
 * these reads looked at all earlier writes, the run would take minutes.
 *
 * @module
 */

import type { Span } from "../calls/span.ts";

const LOOKUPS_AT_ONCE = 100;

/**
 * The written keys of a run, as items that are sorted by `position`: the name of a key, or the
 * position of an index entry.
 *
 * @internal
 */
export class WrittenKeys<Item extends { readonly position: string }> {
  readonly #log: readonly string[];
  readonly #itemsOf: (name: string) => readonly Item[];
  readonly #sorted: Item[] = [];
  /** The items in `#sorted`, by the name of their key. */
  readonly #items = new Map<string, readonly Item[]>();
  /**
   * How many names of the log are in `#sorted`. The next call of `within` or `count` adds the
   * others.
   */
  #added = 0;

  /**
   * @param log The run appends the name of a key to this list whenever it changes the key.
   * @param itemsOf The items of a key with its present value. No two keys share a position.
   */
  constructor(
    log: readonly string[],
    itemsOf: (name: string) => readonly Item[],
  ) {
    this.#log = log;
    this.#itemsOf = itemsOf;
  }

  /** The items within a span, in their order. Later writes don't change the returned array. */
  within(span: Span): Item[] {
    return this.#sorted.slice(...this.#boundsOf(span));
  }

  /** The length of what {@linkcode within} would return. */
  count(span: Span): number {
    const [start, end] = this.#boundsOf(span);
    return Math.max(0, end - start);
  }

  #boundsOf({ start, end }: Span): [start: number, end: number] {
    while (this.#added < this.#log.length) this.#add(this.#log[this.#added++]!);
    const { length } = this.#sorted;
    return [
      this.#countBefore(start),
      end === "" ? length : this.#countBefore(end),
    ];
  }

  #add(name: string): void {
    for (const { position } of this.#items.get(name) ?? []) {
      this.#sorted.splice(this.#countBefore(position), 1);
    }
    const items = this.#itemsOf(name);
    this.#items.set(name, items);
    for (const item of items) {
      this.#sorted.splice(this.#countBefore(item.position), 0, item);
    }
  }

  #countBefore(position: string): number {
    let low = 0;
    for (let high = this.#sorted.length; low < high;) {
      const middle = (low + high) >> 1;
      if (this.#sorted[middle]!.position < position) low = middle + 1;
      else high = middle;
    }
    return low;
  }
}

/**
 * Calls `lookUp` for each item, a hundred at a time. A run's writes can make thousands of items.
 * @internal
 */
export async function lookUpAll<Item>(
  items: readonly Item[],
  lookUp: (item: Item) => Promise<unknown>,
): Promise<void> {
  for (let at = 0; at < items.length; at += LOOKUPS_AT_ONCE) {
    await Promise.all(items.slice(at, at + LOOKUPS_AT_ONCE).map(lookUp));
  }
}
