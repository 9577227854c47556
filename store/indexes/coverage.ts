/**
 * Finds the indexes that cover a key. Every write asks, so the search takes only a few comparisons,
 * even among thousands of indexes, and allocates nothing.
 *
 * @module
 */

import { isBookkeeping } from "../../proto/formats/bookkeeping.ts";
import { isDeclaration } from "../../proto/formats/tenant.ts";
import type { Key } from "../range.ts";

/** A prefix that has indexes. */
interface PrefixNode<Item> {
  readonly prefix: Key;
  /** The longest other prefix with which this prefix begins. */
  readonly parent: PrefixNode<Item> | null;
  /** The items of this prefix, and of all its ancestors. */
  readonly items: Item[];
}

/** An unchangeable table of items, each of which covers the data keys that begin with a prefix. */
export class Coverage<Item extends { readonly prefix: Key }> {
  /** Sorted by prefix. */
  readonly #nodes: PrefixNode<Item>[] = [];

  /** Items with the same prefix keep their order. */
  constructor(items: readonly Item[]) {
    for (const item of items.toSorted(byPrefix)) {
      const { prefix } = item;
      const last = this.#nodes.at(-1) ?? null;
      if (last?.prefix === prefix) {
        last.items.push(item);
        continue;
      }
      const parent = longestPrefixOf(prefix, last);
      const inherited = parent?.items ?? [];
      this.#nodes.push({ prefix, parent, items: [...inherited, item] });
    }
  }

  /** The items that cover a key; null if there are none. */
  of(key: Key): readonly Item[] | null {
    const nodes = this.#nodes;
    let low = 0;
    for (let high = nodes.length; low < high;) {
      const middle = low + high >> 1;
      if (nodes[middle]!.prefix <= key) low = middle + 1;
      else high = middle;
    }
    if (low === 0) return null;
    const node = longestPrefixOf(key, nodes[low - 1]!);
    return node === null || isBookkeeping(key) ? null : node.items;
  }

  /** A prefix whose keys are covered by more than `countMax` items; null if there is none. */
  findCrowded(countMax: number): Key | null {
    const crowded = this.#nodes.find(({ items }) => items.length > countMax);
    return crowded?.prefix ?? null;
  }
}

/** One table for the declarations for all tenants, and one for the other items. */
export function coveragesOf<Item extends { readonly prefix: Key }>(
  items: readonly Item[],
): Record<"own" | "declared", Coverage<Item>> {
  return {
    own: new Coverage(items.filter(({ prefix }) => !isDeclaration(prefix))),
    declared: new Coverage(items.filter(({ prefix }) => isDeclaration(prefix))),
  };
}

/**
 * The node with the longest prefix of a key. `before` is the last node that doesn't sort after the
 * key: every prefix of the key is that node, or an ancestor of that node.
 */
function longestPrefixOf<Item>(
  key: Key,
  before: PrefixNode<Item> | null,
): PrefixNode<Item> | null {
  let node = before;
  while (node !== null && !key.startsWith(node.prefix)) node = node.parent;
  return node;
}

function byPrefix(a: { prefix: Key }, b: { prefix: Key }): number {
  return a.prefix < b.prefix ? -1 : Number(a.prefix > b.prefix);
}
