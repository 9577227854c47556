/**
 * Limits how fast passwords can be guessed. Each address may fail a few times, then once per second.
 * Each name may fail more often, from all addresses together. That doesn't apply to an address from
 * which the user has logged in before: otherwise, anyone with a few addresses could lock out a user.
 *
 * @module
 */

import { TokenBucket } from "../base/token_bucket.ts";
import { DkvError } from "../base/errors.ts";

/** Someone who tries a password. */
export interface Attempt {
  readonly name: string;
  readonly address: string;
}

/** How many failures are allowed at once. After that, one per second. */
const PER_ADDRESS_MAX = 10;
const PER_NAME_MAX = 100;
const PER_SECOND = 1;
/** A full map forgets the oldest element. */
const ELEMENTS_MAX = 10_000;

export class AttemptLimiter {
  readonly #addresses = new Map<string, TokenBucket>();
  readonly #names = new Map<string, TokenBucket>();
  /** From where users have logged in. */
  readonly #known = new Map<string, true>();
  readonly #nowMs: () => number;

  constructor(nowMs: () => number = () => performance.now()) {
    this.#nowMs = nowMs;
  }

  /**
   * Throws if there were too many failures.
   *
   * @throws {DkvError} OVERLOADED
   */
  check(attempt: Attempt): void {
    const { name, address } = attempt;
    const isEmpty = (bucket?: TokenBucket) => (bucket?.tokens ?? 1) <= 0;
    const isLimited = isEmpty(this.#addresses.get(address)) ||
      isEmpty(this.#names.get(name)) && !this.#known.has(placeOf(attempt));
    if (!isLimited) return;
    const text = "Too many wrong passwords: try again in a second";
    throw new DkvError("OVERLOADED", text);
  }

  /**
   * Call right before checking a password. Counts as a failure until {@linkcode succeeded} is called.
   *
   * @throws {DkvError} OVERLOADED
   */
  begin(attempt: Attempt): void {
    this.check(attempt);
    this.#count(attempt, 1);
  }

  succeeded(attempt: Attempt): void {
    this.#count(attempt, -1);
    remember(this.#known, { key: placeOf(attempt), value: true });
  }

  #count({ name, address }: Attempt, failures: number): void {
    const take = (
      buckets: Map<string, TokenBucket>,
      key: string,
      burst: number,
    ) => {
      const value = buckets.get(key) ??
        new TokenBucket({ nowMs: this.#nowMs }, {
          perSecond: PER_SECOND,
          burst,
        });
      value.take(failures);
      remember(buckets, { key, value });
    };
    take(this.#addresses, address, PER_ADDRESS_MAX);
    take(this.#names, name, PER_NAME_MAX);
  }
}

function placeOf({ name, address }: Attempt): string {
  return `${address} ${name}`;
}

function remember<V>(
  map: Map<string, V>,
  { key, value }: { key: string; value: V },
): void {
  // Moves it to the end, so that the first one is the oldest.
  map.delete(key);
  map.set(key, value);
  if (map.size > ELEMENTS_MAX) map.delete(map.keys().next().value!);
}
