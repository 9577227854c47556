/**
 * Bounds a rate, of requests, failures or bytes. The bucket begins full and refills steadily.
 *
 * @module
 */

import type { Clock } from "../time/clock.ts";

export interface Rate {
  readonly perSecond: number;
  /** The size of the bucket. Default: the tokens of one second. */
  readonly burst?: number;
}

export class TokenBucket {
  readonly #clock: Pick<Clock, "nowMs">;
  readonly #perMs: number;
  readonly #burst: number;
  #tokens: number;
  #refilledMs: number;

  constructor(
    clock: Pick<Clock, "nowMs">,
    { perSecond, burst = perSecond }: Rate,
  ) {
    this.#clock = clock;
    this.#perMs = perSecond / 1000;
    this.#tokens = this.#burst = burst;
    this.#refilledMs = clock.nowMs();
  }

  /**
   * The tokens that the bucket has now. Negative if {@linkcode take} has taken more than it had.
   */
  get tokens(): number {
    const nowMs = this.#clock.nowMs();
    const refill = (nowMs - this.#refilledMs) * this.#perMs;
    this.#refilledMs = nowMs;
    return this.#tokens = Math.min(this.#burst, this.#tokens + refill);
  }

  /** Takes `amount` tokens if the bucket has them. */
  tryTake(amount = 1): boolean {
    if (this.tokens < amount) return false;
    this.#tokens -= amount;
    return true;
  }

  /**
   * Takes tokens for something that has already happened, even if the bucket then has fewer than
   * zero. A negative amount puts tokens back.
   */
  take(amount: number): void {
    this.#tokens = this.tokens - amount;
  }
}
