/**
 * Chooses sample keys that are spread evenly over a range, for the estimates of `key_census.ts` and
 * `../splits/shard_key_sizes.ts`. The first keys of a shard would be no fair sample, because the
 * keys of a tenant are neighbours.
 *
 * @module
 */

import type { Key } from "../range.ts";
import type { Range } from "../../proto/generated/kvstore.ts";

/**
 * Takes the place of random numbers, which the store must not use. However many multiples of this
 * ratio there are, their fractional parts are spread evenly between 0 and 1.
 */
const GOLDEN_RATIO = (1 + Math.sqrt(5)) / 2;

export interface RankedKeys {
  /** The existing key that has `rank` keys of the range before it. */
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
