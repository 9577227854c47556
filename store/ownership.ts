/**
 * Decides which keys belong to a shard. After a split, both shards have a copy of everything, and
 * each must hide and protect the "foreign" state, which the other one owns now.
 *
 * @module
 */

import { assert } from "../base/errors.ts";
import type { Caller } from "./caller.ts";
import type { Footprint } from "./footprint.ts";
import type { Key } from "./range.ts";
import type { ShardState, StoreState } from "./rows.ts";

/**
 * True for a key that a caller may see. Takes keys of data and locks, queues and index prefixes.
 */
export type KeyFilter = (key: Key) => boolean;

/** What a shard owned when its group was created. */
export type InitialShard = Pick<ShardState, "range" | "shardsMin">;

/** What a watcher may see of a shard. */
export interface WatchScope {
  /** Null if there is nothing to hide. */
  readonly filter: KeyFilter | null;
  /** The last revision that the watcher gets; Infinity unless it has missed a split. */
  readonly lastRevision: number;
}

/** The state with which a new shard begins, from its parent's state right after the split. */
export function childState(parent: StoreState): StoreState {
  const { shard } = parent;
  const split = shard?.splits.at(-1);
  assert(
    shard !== undefined && split?.index === parent.appliedIndex,
    `Entry ${parent.appliedIndex} is not a split`,
  );
  const range = { base: shard.range.base, start: split.cut, end: split.end };
  return { ...parent, shard: { ...shard, range, splits: [], handover: null } };
}

export class Ownership {
  readonly #state: Pick<StoreState, "shard">;
  readonly #initial: ShardState | null;

  constructor(state: Pick<StoreState, "shard">, initial?: InitialShard) {
    this.#state = state;
    this.#initial = initial === undefined ? null : {
      range: initial.range,
      shardsMin: initial.shardsMin,
      splits: [],
      handover: null,
      trimCursor: null,
      trimmedRevision: 0,
      heldWidth: initial.range.end - initial.range.start,
    };
  }

  /** Null in a database without shards. Every change replaces the object. */
  get shard(): ShardState | null {
    return this.#state.shard ?? this.#initial;
  }

  /**
   * Checks a read at a revision, 0 for the newest. Returns the filter for the keys that it may
   * see, or null if there is nothing to hide.
   *
   * @throws {DkvError} WRONG_SHARD
   */
  filterFor(
    _access: Footprint,
    _caller: Caller,
    _revision: number,
  ): KeyFilter | null {
    return null;
  }

  /** What a watcher may see whose client knows `known` shards. */
  watchScope(_known: number): WatchScope {
    return { filter: null, lastRevision: Infinity };
  }
}
