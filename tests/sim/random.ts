/**
 * Seeded random numbers, equal on every platform because they use only integers.
 *
 * @module
 */

/** A stream of random numbers, determined by a seed and a label. */
export class Random {
  #state: number;

  constructor(seed: number, label = "") {
    let state = seed | 0;
    for (let i = 0; i < label.length; i++) {
      state = Math.imul(state ^ label.charCodeAt(i), 0x01000193);
    }
    this.#state = state;
    // Neighboring seeds would otherwise start with similar numbers.
    for (let i = 0; i < 4; i++) this.next();
  }

  /** A random 32-bit integer (mulberry32). */
  next(): number {
    this.#state = (this.#state + 0x6d2b79f5) | 0;
    let x = this.#state;
    x = Math.imul(x ^ (x >>> 15), x | 1);
    x ^= x + Math.imul(x ^ (x >>> 7), x | 61);
    return (x ^ (x >>> 14)) >>> 0;
  }

  /** An integer from 0 to `end` - 1. */
  below(end: number): number {
    return this.next() % end;
  }

  /** An integer from `min` to `max`, both included. */
  between(min: number, max: number): number {
    return min + this.below(max - min + 1);
  }

  /** True with a probability of `count` / `of`. */
  chance(count: number, of = 1000): boolean {
    return this.below(of) < count;
  }

  /** Twice as many hexadecimal digits as `bytes`. */
  hex(bytes: number): string {
    return Uint8Array.from({ length: bytes }, () => this.next()).toHex();
  }

  pick<T>(list: readonly T[]): T {
    return list[this.below(list.length)]!;
  }

  /** `count` different elements of a list, in random order. */
  sample<T>(list: readonly T[], count: number): T[] {
    const rest = [...list];
    const taken: T[] = [];
    while (taken.length < count && rest.length > 0) {
      taken.push(...rest.splice(this.below(rest.length), 1));
    }
    return taken;
  }
}
