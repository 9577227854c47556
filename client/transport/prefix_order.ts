/**
 * Makes the query of an index follow the client's earlier writes of its records. A query doesn't
 * know its keys in advance, so `call_order.ts` can't order it. Instead, the client holds the query
 * back until all earlier writes below the prefix of the index have their results.
 *
 * Later writes don't wait for the query, so the query may see them, as a list may.
 *
 * If writes also waited for queries, all calls below a prefix would take turns, a round trip each.
 *
 * @module
 */

import { SlidingMap } from "../../base/sliding_map.ts";
import type { Key } from "../keys.ts";
import { namesOf } from "./call_order.ts";

/** What the order needs to know of a write. */
export interface OrderedWrite {
  readonly sequence: number;
  /** Its keys, as {@linkcode namesOf} returns them. */
  readonly keys: readonly string[];
  /** True if the write also names a range, and so may change keys that `keys` lacks. */
  readonly hasRange: boolean;
}

/** The writes that a query may still have to wait for. */
export interface EarlierWrites {
  readonly prefixes: readonly string[];
  /** The highest sequence number that is still to be checked. The search goes down from here. */
  sequence: number;
}

/**
 * A character that may not stand for the bytes of its key: the replacement of invalid UTF-8, or a
 * half of a surrogate pair. A prefix is cut off there, which only makes a query wait for more keys.
 */
const INEXACT = /[\ud800-\udfff\ufffd]/;

/** The unsettled writes of one pipeline, in the order of their calls. */
export class PrefixOrder<Write extends OrderedWrite> {
  readonly #writes = new SlidingMap<Write>();
  #lastSequence = 0;

  add(write: Write): void {
    this.#writes.set(this.#lastSequence = write.sequence, write);
  }

  /** Removes a write that is settled. */
  remove(write: Write): void {
    this.#writes.delete(write.sequence);
  }

  /** Call when a query begins. Null if no write is unsettled. */
  earlierWrites(prefixes: readonly Key[]): EarlierWrites | null {
    if (this.#writes.size === 0) return null;
    return {
      prefixes: namesOf(prefixes).map((name) => name.split(INEXACT, 1)[0]!),
      sequence: this.#lastSequence,
    };
  }

  /**
   * Returns a write that a query still has to wait for; null if the query may be sent. It is the
   * latest such write, because the writes before it usually have their results by the same time.
   */
  blockerOf(earlier: EarlierWrites): Write | null {
    const first = this.#writes.first ?? Infinity;
    const isCovered = (key: string) =>
      earlier.prefixes.some((prefix) => key.startsWith(prefix));
    for (; earlier.sequence >= first; earlier.sequence--) {
      const write = this.#writes.get(earlier.sequence);
      if (write?.hasRange || write?.keys.some(isCovered)) return write;
    }
    return null;
  }
}
