/**
 * Counts the results of completed jobs in queues without the setting `keep`, where the store keeps
 * only a job's result. A "pool" has the results that share one limit: the results of one queue, or
 * of all tenants of a declaration. `kept_messages.ts` enforces the limit.
 *
 * The setting `keep` makes a queue keep its completed messages whole. Without it, a message with a
 * result stays as its "head", the part in memory, which then has `isResultOnly`, and as its "note",
 * the row on disk with the result (`message_index.ts`).
 *
 * @module
 */

import { SegmentedMap } from "../../base/collections/segmented_map.ts";
import type { Mutable } from "../../base/encoding/protobuf.ts";
import { KIB, LIMITS } from "../../base/limits.ts";
import type { Key } from "../range.ts";
import {
  type Head,
  keptBytesOf,
  newSortedSet,
  ORDER,
  type SortedSet,
} from "./head.ts";

/**
 * A row can leave as much of an SQLite page unused as it takes itself, up to about half of the
 * page.
 */
const UNUSED_BYTES_MAX = 4 * KIB;

/**
 * Counts the results that quotas ignore. Nobody has asked to keep them, so they must not take the
 * room of other data. The allowance is limited, because the number of queues isn't.
 */
export class ExemptResults {
  #count = 0;
  #bytes = 0;

  get count(): number {
    return Math.min(this.#count, LIMITS.exemptResultsMax);
  }

  /** A generous estimate of their size on disk. */
  get bytes(): number {
    return Math.min(this.#bytes, LIMITS.exemptResultBytesMax);
  }

  /** Adds or subtracts a message with `isResultOnly`. */
  change(head: Head, sign: 1 | -1): void {
    const unusedBytes = Math.min(head.noteBytes, UNUSED_BYTES_MAX);
    this.#count += sign;
    this.#bytes += sign * (keptBytesOf(head) + head.queue.length + unusedBytes);
  }

  clear(): void {
    this.#count = 0;
    this.#bytes = 0;
  }
}

export interface ResultPool {
  /** The messages with `isResultOnly`, in the order of their completions. */
  readonly heads: SortedSet<Head>;
  /** Their size, as `keptBytesOf` counts it. */
  readonly bytes: number;
}

/**
 * The pools of declarations, by their _paths_: a queue's name with the placeholder instead of its
 * tenant. A tenant's result is here even while nobody has declared its queue. So the pools follow
 * from the heads alone, and a new declaration needn't search for the results of its tenants.
 */
export class SharedResultPools {
  readonly #pools = new SegmentedMap<Key, Mutable<ResultPool>>();

  /** Undefined if no tenant has a result. */
  of(path: Key): ResultPool | undefined {
    return this.#pools.get(path);
  }

  /** The head must not change until {@linkcode unfile}. */
  file(path: Key, head: Head): void {
    let pool = this.#pools.get(path);
    if (pool === undefined) {
      pool = { heads: newSortedSet<Head>(ORDER.turn), bytes: 0 };
      this.#pools.set(path, pool);
    }
    pool.heads.set(head, undefined);
    pool.bytes += keptBytesOf(head);
  }

  unfile(path: Key, head: Head): void {
    const pool = this.#pools.get(path)!;
    pool.heads.delete(head);
    pool.bytes -= keptBytesOf(head);
    if (pool.heads.size === 0) this.#pools.delete(path);
  }

  clear(): void {
    this.#pools.clear();
  }
}
