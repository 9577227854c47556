/**
 * What the methods that list anything return.
 *
 * @module
 */

/** Reads its items page by page, while a `for await` loop asks for them. */
export interface ListIterator<Item>
  extends AsyncGenerator<Item, void, undefined> {
  /** Reads all remaining items into memory, like the method of JavaScript's own iterators. */
  toArray(): Promise<Item[]>;
}

/** @internal */
export function listIterator<Item>(
  items: AsyncGenerator<Item, void, undefined>,
): ListIterator<Item> {
  return Object.assign(items, { toArray });
}

async function toArray<Item>(this: AsyncIterable<Item>): Promise<Item[]> {
  const all: Item[] = [];
  for await (const item of this) all.push(item);
  return all;
}
