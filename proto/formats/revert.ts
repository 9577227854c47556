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
  isRefusedByIndex,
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
  /** Calls `Revert` for the page that begins at `start`. */
  revertPage(start: Key): Promise<RevertCounts & { readonly next: Key }>;
  /** Calls `Revert` with `keys`. */
  revertKeys(keys: readonly Key[]): Promise<RevertCounts>;
  /** Calls `Diff` for the page that begins at `start`. */
  diffPage(start: Key): Promise<{ keys: readonly Key[]; next: Key }>;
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

  /** Reverts the range of `calls`, whose first key is `start`. */
  async revertShard(start: Key, calls: RevertCalls): Promise<void> {
    const postponed: Key[] = [];
    const write = async (keys: readonly Key[]) =>
      this.#add(await calls.revertKeys(keys));
    do {
      try {
        const page = await calls.revertPage(start);
        this.#add(page);
        start = page.next;
      } catch (error) {
        if (!isRefusedByIndex(error)) throw error;
        const page = await calls.diffPage(start);
        postponed.push(...await writeAccepted(page.keys, write));
        start = page.next;
      }
    } while (start !== "");
    for (const [key, error] of await writeRefused(postponed, write)) {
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
