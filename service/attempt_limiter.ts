/**
 * Limits how fast passwords can be guessed. Each address may fail a few times, then once per second.
 * Each name may fail more often, from all addresses together. That doesn't apply to an address from
 * which the user has logged in before: otherwise, anyone with a few addresses could lock out a user.
 *
 * @module
 */

import { DkvError } from "../base/errors.ts";

/** A leaky bucket: failures fill it, and it empties over time. */
interface Bucket {
  readonly failures: number;
  readonly updatedMs: number;
}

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
  readonly #addresses = new Map<string, Bucket>();
  readonly #names = new Map<string, Bucket>();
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
    const isLimited = this.#failures(this.#addresses, address) >=
        PER_ADDRESS_MAX ||
      this.#failures(this.#names, name) >= PER_NAME_MAX &&
        !this.#known.has(placeOf(attempt));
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
    const updatedMs = this.#nowMs();
    for (
      const [buckets, key] of [
        [this.#addresses, address],
        [this.#names, name],
      ] as const
    ) {
      const sum = Math.max(0, this.#failures(buckets, key) + failures);
      remember(buckets, { key, value: { failures: sum, updatedMs } });
    }
  }

  #failures(buckets: ReadonlyMap<string, Bucket>, key: string): number {
    const { failures, updatedMs } = buckets.get(key) ??
      { failures: 0, updatedMs: 0 };
    const emptied = (this.#nowMs() - updatedMs) / 1000 * PER_SECOND;
    return Math.max(0, failures - emptied);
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
