/**
 * Passes the inputs of a merge (`merge.ts`) together, key by key. Reads do the same with strings
 * and in both directions (`merging_iterator.ts`).
 *
 * @module
 */

import type { EncodedKey } from "./encoded_key.ts";
import type { Item, MergeCursor } from "./layer.ts";

interface Head {
  readonly cursor: MergeCursor;
  /** 0 for the newest layer. */
  readonly age: number;
}

export class MergedCursors {
  /** The present key, which is valid until the next {@linkcode advance}; null at the end. */
  key: EncodedKey | null = null;
  /** In the order of their keys, and for equal keys the newest first. */
  readonly #heads: Head[];
  /** How many of the first heads have the present key. */
  #count: number;

  /** `cursors` haven't moved yet, and begin with the newest layer. */
  constructor(cursors: readonly MergeCursor[]) {
    this.#heads = cursors.map((cursor, age) => ({ cursor, age }));
    this.#count = cursors.length;
    this.advance();
  }

  /** The cursor with the present key; null if several layers have that key. */
  get only(): MergeCursor | null {
    return this.#count === 1 ? this.#heads[0]!.cursor : null;
  }

  /** The items of the present key, the newest first. */
  items(): Item[] {
    return this.#heads.slice(0, this.#count).map(({ cursor }) => cursor.item());
  }

  advance(): void {
    const heads = this.#heads;
    for (let at = this.#count - 1; at >= 0; at--) {
      if (heads[at]!.cursor.next()) this.#moveBack(at);
      else heads.splice(at, 1);
    }
    this.key = heads.length > 0 ? heads[0]!.cursor.key : null;
    let count = Math.min(1, heads.length);
    while (count < heads.length && orderOf(heads[0]!, heads[count]!) === 0) {
      count++;
    }
    this.#count = count;
  }

  /** Moves a head to its place among the later heads, which are in order. */
  #moveBack(at: number): void {
    const heads = this.#heads, head = heads[at]!;
    for (; at + 1 < heads.length; at++) {
      const next = heads[at + 1]!;
      if ((orderOf(head, next) || head.age - next.age) < 0) break;
      heads[at] = next;
    }
    heads[at] = head;
  }
}

function orderOf({ cursor }: Head, { cursor: { key } }: Head): number {
  return cursor.key.compare(key.view, 0, key.length);
}
