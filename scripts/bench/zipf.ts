/**
 * Seeded random numbers and the Zipf distribution. With the same seed, every system gets the same
 * keys in the same order.
 *
 * @module
 */

import { Random } from "../../tests/sim/random.ts";

/** The exponent that YCSB uses. The most popular of 100,000 keys gets about 8% of all accesses. */
const ZIPF_EXPONENT = 0.99;

/** Returns a generator of random numbers in [0, 1), the same ones for the same seed. */
export function randomOf(seed: number): () => number {
  const random = new Random(seed);
  return () => random.next() / 2 ** 32;
}

/**
 * Returns a generator of ranks from 0, with probabilities proportional to 1 / (rank + 1) ^
 * exponent.
 */
export function zipfOf(count: number, random: () => number): () => number {
  let sum = 0;
  const cumulative = new Float64Array(count)
    .map((_, rank) => sum += (rank + 1) ** -ZIPF_EXPONENT);
  return () => {
    const wanted = random() * sum;
    let [low, high] = [0, count - 1];
    while (low < high) {
      const middle = (low + high) >> 1;
      if (cumulative[middle]! > wanted) high = middle;
      else low = middle + 1;
    }
    return low;
  };
}
