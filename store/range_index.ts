/**
 * Finds the ranges that contain a key, without looking at the others: an interval tree. It is an
 * AVL tree of the distinct ranges, in which each node knows the highest end below it (Cormen et
 * al., "Introduction to Algorithms", 3rd edition, section 14.3).
 *
 * @module
 */

import { endOf, type Key, type KeyRange, NO_END } from "./range.ts";

interface Bounds {
  readonly start: Key;
  readonly end: Key;
}

interface Node<T> extends Bounds {
  /** The values that have this range. A node is removed when it has none left. */
  readonly values: Set<T>;
  height: number;
  /** The highest `end` in this subtree. A search for a key at or after it skips the subtree. */
  endMax: Key;
  left: Tree<T>;
  right: Tree<T>;
}

type Tree<T> = Node<T> | null;

/** A set of values, each with one range. */
export class RangeIndex<T> {
  readonly #values = new Set<T>();
  #root: Tree<T> = null;

  get size(): number {
    return this.#values.size;
  }

  values(): Iterable<T> {
    return this.#values;
  }

  add(range: KeyRange, value: T): void {
    this.#values.add(value);
    this.#change(range, (values) => values.add(value));
  }

  delete(range: KeyRange, value: T): void {
    this.#values.delete(value);
    this.#change(range, (values) => values.delete(value));
  }

  /**
   * Returns one set of values for each range that contains the key. The sets aren't copies: a range
   * has the same set object for as long as it has any values, so callers can use the set as a map
   * key.
   */
  at(key: Key): ReadonlySet<T>[] {
    const found: Set<T>[] = [];
    collect(this.#root, key, found);
    return found;
  }

  #change(range: KeyRange, change: (values: Set<T>) => void): void {
    const bounds = { start: range.start, end: endOf(range) ?? NO_END };
    this.#root = update(this.#root, bounds, change);
  }
}

function precedes(a: Bounds, b: Bounds): boolean {
  return a.start === b.start ? a.end < b.end : a.start < b.start;
}

function collect<T>(tree: Tree<T>, key: Key, found: Set<T>[]): void {
  for (; tree !== null && key < tree.endMax; tree = tree.right) {
    collect(tree.left, key, found);
    if (key < tree.start) return;
    if (key < tree.end) found.push(tree.values);
  }
}

/** Changes the values of a range, and adds or removes its node as necessary. */
function update<T>(
  tree: Tree<T>,
  bounds: Bounds,
  change: (values: Set<T>) => void,
): Tree<T> {
  const { start, end } = bounds;
  tree ??= {
    start,
    end,
    values: new Set(),
    height: 1,
    endMax: end,
    left: null,
    right: null,
  };
  const { left, right } = tree;
  if (precedes(bounds, tree)) {
    return balance(update(left, bounds, change), tree, right);
  }
  if (precedes(tree, bounds)) {
    return balance(left, tree, update(right, bounds, change));
  }
  change(tree.values);
  if (tree.values.size > 0) return tree;
  return right === null ? left : balance(left, ...takeFirst(right));
}

function takeFirst<T>(node: Node<T>): [first: Node<T>, rest: Tree<T>] {
  if (node.left === null) return [node, node.right];
  const [first, rest] = takeFirst(node.left);
  return [first, balance(rest, node, node.right)];
}

/** Like {@linkcode link}, but rotates if the heights of the subtrees differ by two. */
function balance<T>(left: Tree<T>, node: Node<T>, right: Tree<T>): Node<T> {
  if (left !== null && left.height > heightOf(right) + 1) {
    const { left: outer, right: inner } = left;
    return inner !== null && inner.height > heightOf(outer)
      ? link(
        link(outer, left, inner.left),
        inner,
        link(inner.right, node, right),
      )
      : link(outer, left, link(inner, node, right));
  }
  if (right !== null && right.height > heightOf(left) + 1) {
    const { left: inner, right: outer } = right;
    return inner !== null && inner.height > heightOf(outer)
      ? link(
        link(left, node, inner.left),
        inner,
        link(inner.right, right, outer),
      )
      : link(link(left, node, inner), right, outer);
  }
  return link(left, node, right);
}

function heightOf(tree: Tree<unknown>): number {
  return tree?.height ?? 0;
}

function link<T>(left: Tree<T>, node: Node<T>, right: Tree<T>): Node<T> {
  node.left = left;
  node.right = right;
  node.height = 1 + Math.max(heightOf(left), heightOf(right));
  node.endMax = node.end;
  if (left !== null && left.endMax > node.endMax) node.endMax = left.endMax;
  if (right !== null && right.endMax > node.endMax) node.endMax = right.endMax;
  return node;
}
