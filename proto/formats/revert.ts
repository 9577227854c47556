/**
 * Runs a whole revert with the service `History`, for `dkv revert` and the console. One call of
 * `Revert` undoes one page of keys. If an index refuses a page, its keys are reverted in smaller
 * transactions, or at the end (`base/refused_writes.ts`).
 *
 * @module
 */

import type { DkvError } from "../../base/errors.ts";
import type { Key } from "../../base/latin1.ts";
import {
  mayAcceptPart,
  writeAccepted,
  writeRefused,
} from "../../base/refused_writes.ts";

/** The numbers of a `RevertResponse`. */
export interface RevertCounts {
  readonly reverted: number;
  readonly conflicts: number;
  readonly skipped: number;
}

/** The calls of `History` for one shard, one range and one pair of revisions. */
export interface RevertCalls {
  /** True if the shard has this key. */
  owns(key: Key): boolean;
  /** Calls `Revert` for the page that begins at `start`. */
  revertPage(start: Key): Promise<RevertCounts & { readonly next: Key }>;
  /** Calls `Revert` with `keys`. */
  revertKeys(keys: readonly Key[]): Promise<RevertCounts>;
  /** Calls `Diff` for the page that begins at `start`. */
  diffPage(start: Key): Promise<{ keys: readonly Key[]; next: Key }>;
}

/**
 * How far the revert of a shard has got. If the shard splits, each of its successors goes on with a
 * copy.
 */
export interface RevertProgress {
  /** The first key of the next page. */
  start: Key;
  hasMorePages: boolean;
  /** The keys that an index has refused, and that are tried again after the last page. */
  readonly postponed: Set<Key>;
}

/** The progress of a revert that has done nothing yet, for a range with this first key. */
export function beginningAt(start: Key): RevertProgress {
  return { start, hasMorePages: true, postponed: new Set() };
}

/** Reverts the keys of one or more shards, and adds up the outcome. */
export class Reverter implements RevertCounts {
  reverted = 0;
  conflicts = 0;
  skipped = 0;
  /** The keys whose old values an index doesn't accept, each with the error that says why. */
  readonly refused = new Map<Key, DkvError>();
  readonly #onProgress: (reverted: number) => void;

  constructor(onProgress: (reverted: number) => void = () => {}) {
    this.#onProgress = onProgress;
  }

  /** Reverts the rest of the range of `calls`, and keeps `progress` up to date. */
  async revertShard(
    progress: RevertProgress,
    calls: RevertCalls,
  ): Promise<void> {
    const { postponed } = progress;
    const write = async (keys: readonly Key[]) => {
      this.#add(await calls.revertKeys(keys));
      for (const key of keys) postponed.delete(key);
    };
    while (progress.hasMorePages) {
      try {
        const page = await calls.revertPage(progress.start);
        this.#add(page);
        progress.start = page.next;
      } catch (error) {
        if (!mayAcceptPart(error)) throw error;
        const page = await calls.diffPage(progress.start);
        for (const key of await writeAccepted(page.keys, write)) {
          postponed.add(key);
        }
        progress.start = page.next;
      }
      progress.hasMorePages = progress.start !== "";
    }
    const own = [...postponed].filter(calls.owns);
    for (const [key, error] of await writeRefused(own, write)) {
      this.refused.set(key, error);
    }
  }

  #add({ reverted, conflicts, skipped }: RevertCounts): void {
    this.reverted += reverted;
    this.conflicts += conflicts;
    this.skipped += skipped;
    this.#onProgress(this.reverted);
  }
}
