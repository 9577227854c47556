/**
 * Counts the keys of the key index (`key_index.ts`) as users think of them: without the bookkeeping
 * keys of queues, locks and secondary indexes, and without the foreign keys that a split has given
 * to another shard. A status would otherwise show them as data.
 *
 * Only the hash of its shard key tells whether a key is foreign. So after a split, a _search_
 * passes all keys in steps. Until it has ended, samples estimate the rest.
 *
 * @module
 */

import type { StepTimer } from "../../base/resources/step_timer.ts";
import type { IndexCounts, Range } from "../../proto/generated/kvstore.ts";
import { logicalBytesOf } from "../lsm/version.ts";
import { type Key, NO_END } from "../range.ts";
import { KeySampler, type RankedKeys } from "./key_sampler.ts";

/**
 * One step of the search for foreign keys looks at this many logical bytes (`../lsm/version.ts`),
 * in a few milliseconds.
 */
const STEP_BYTES = 400_000;
/** On a slow disk, a step may end at this size, and after one sample. */
const STEP_BYTES_MIN = 40_000;
/** How many of the keys that are still to be searched are sampled for the estimate. */
const SAMPLES = { perStep: 2, max: 256 } as const;

/** What a database or a shard holds. */
export interface Contents {
  /** The keys of programs, without bookkeeping keys. */
  readonly keys: number;
  /** The messages of all queues that haven't completed, dead letters included. */
  readonly messages: number;
  /** The secondary indexes. Undefined if there are none. */
  readonly indexes?: IndexCounts | undefined;
  /**
   * Only for a shard that has split or comes from a split: the width of the hash range that the
   * counts cover. 0 while the counts are unknown or estimated.
   */
  readonly countedWidth?: number | undefined;
}

/** What two shards hold together. */
export function addContents(a: Contents, b: Contents): Contents {
  const sum = (count: keyof IndexCounts) =>
    (a.indexes?.[count] ?? 0) + (b.indexes?.[count] ?? 0);
  return {
    keys: a.keys + b.keys,
    messages: a.messages + b.messages,
    indexes: (a.indexes ?? b.indexes) && {
      ready: sum("ready"),
      building: sum("building"),
      failed: sum("failed"),
      entries: sum("entries"),
    },
  };
}

/** The index whose keys are counted. */
export interface CountedKeys extends RankedKeys {
  /** `dataKeys` counts the existing keys that aren't bookkeeping keys, including foreign keys. */
  readonly totals: { readonly dataKeys: number };
  readonly timer: StepTimer;
  existing(range: Range): Iterable<{ readonly key: Key }>;
}

/** The keys that a shard owns while it still has foreign keys. */
export interface OwnedKeys {
  readonly isOwned: (key: string) => boolean;
  /** The width of the shard's hash range, which every split changes. */
  readonly width: number;
}

/** The state of a search for foreign keys. */
interface Search extends OwnedKeys {
  /** The keys before this key have been searched; `NO_END` once all have. */
  next: Key;
  /** The number of existing keys that were searched, and of the owned keys among them. */
  keys: number;
  owned: number;
  readonly sampler: KeySampler;
  /** Each sample estimates the owned keys, as if all keys after the search were like the sample. */
  sumOfEstimates: number;
}

export class KeyCensus {
  readonly #index: CountedKeys;
  /** Null if there are no foreign keys. */
  #search: Search | null = null;

  constructor(index: CountedKeys) {
    this.#index = index;
  }

  /** The number of owned keys. Unless {@linkcode isExact}, an estimate. */
  get keys(): number {
    const search = this.#search;
    const { dataKeys } = this.#index.totals;
    if (search === null) return dataKeys;
    const { keys, owned, sampler, sumOfEstimates } = search;
    const estimate = Math.round(sumOfEstimates / Math.max(1, sampler.samples));
    return Math.min(Math.max(estimate, owned), owned + dataKeys - keys);
  }

  get isExact(): boolean {
    return this.#search === null || this.#search.next === NO_END;
  }

  /** Call with 1 when a key of a program begins to exist, and with -1 when it is deleted. */
  count(key: Key, change: number): void {
    if (this.#search !== null && key < this.#search.next) {
      this.#tally(key, change);
    }
  }

  /**
   * Begins a search if the shard's range has changed, and makes its first step, so that the count
   * of a small shard is exact at once. `owned` is null if the shard has no foreign keys.
   */
  follow(owned: OwnedKeys | null): void {
    if (owned?.width === this.#search?.width) return;
    const sampler = new KeySampler(this.#index);
    this.#search = owned &&
      { ...owned, next: "", keys: 0, owned: 0, sampler, sumOfEstimates: 0 };
    this.advance();
  }

  /** Searches some more keys. Hashing all keys at once would block the node for seconds. */
  advance(): void {
    const search = this.#search;
    if (search === null || this.isExact) return;
    let bytes = 0;
    for (
      const { key } of this.#index.existing({ start: search.next, end: null })
    ) {
      search.next = key;
      const bytesMax = this.#index.timer.isUp ? STEP_BYTES_MIN : STEP_BYTES;
      if (bytes >= bytesMax) return this.#sampleRest(search);
      bytes += logicalBytesOf(key.length);
      this.#tally(key, 1);
    }
    search.next = NO_END;
  }

  #sampleRest(search: Search): void {
    const { sampler, next, isOwned, owned } = search;
    if (sampler.samples >= SAMPLES.max) return;
    const rest = this.#index.totals.dataKeys - search.keys;
    for (let count = 0; count < SAMPLES.perStep; count++) {
      const key = sampler.next({ start: next, end: null }, rest);
      search.sumOfEstimates += isOwned(key) ? owned + rest : owned;
      if (this.#index.timer.isUp) return;
    }
  }

  #tally(key: Key, change: number): void {
    const search = this.#search!;
    search.keys += change;
    if (search.isOwned(key)) search.owned += change;
  }
}
