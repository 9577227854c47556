/**
 * Chooses keys for estimates. The keys of a tenant are neighbours, so the first keys of a shard say
 * nothing about its other keys.
 *
 * @module
 */

import type { Key } from "../range.ts";
import type { Range } from "../../proto/generated/kvstore.ts";

/**
 * The store must not use random numbers. However many multiples of this ratio there are, their
 * fractional parts are spread evenly between 0 and 1.
 */
const GOLDEN_RATIO = (1 + Math.sqrt(5)) / 2;

export interface RankedKeys {
  keyAt(range: Range, rank: number): Key;
}

export class KeySampler {
  /** The number of keys that were chosen so far. */
  samples = 0;
  readonly #index: RankedKeys;

  constructor(index: RankedKeys) {
    this.#index = index;
  }

  /** Chooses one of the first `count` keys of a range. That takes about a millisecond. */
  next(range: Range, count: number): Key {
    const fraction = this.samples++ * GOLDEN_RATIO % 1;
    return this.#index.keyAt(range, Math.floor(fraction * count));
  }
}
