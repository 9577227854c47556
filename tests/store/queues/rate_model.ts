/**
 * The rate limit of a queue, as a list of all deliveries. The store rounds the times, and the clock
 * may go back. So the model has two bounds: what the store must refuse, and what it may refuse.
 *
 * @module
 */

import { assert } from "@std/assert";
import type { Situation } from "./message_model.ts";

/** By how much the store may round up a time, for the periods of at most a second in tests. */
const ROUNDING_MS = 10;
/** The longest pause after an election. */
const NEW_TERM_MS = 1000;

export class RateModel {
  /** The latest Unix time so far. */
  latestMs = 0;
  readonly #situation: Situation;
  /** The deliveries that certainly count against the current limit, by their earliest times. */
  #certainMs: number[] = [];
  /** All deliveries, by their latest times. */
  readonly #possibleMs: number[] = [];
  #term = 0;
  /** The earliest Unix time in this term. */
  #termSinceMs = 0;
  /** The term of the last delivery under the current limit; null if there was none. */
  #deliveryTerm: number | null = null;
  /** The elections for which the store may not have paused yet, and when its pauses must end. */
  #pausesLeft = 0;
  #pausedUntilMs = 0;

  constructor(situation: Situation) {
    this.#situation = situation;
  }

  /** Call when the limit has changed, or the store has lost its record of the deliveries. */
  reset(): void {
    this.#certainMs = [];
    this.#deliveryTerm = null;
  }

  beginEntry(term: number): void {
    const { nowMs, settings: { rateLimit } } = this.#situation;
    this.latestMs = Math.max(this.latestMs, nowMs);
    if (term !== this.#term) {
      this.#term = term;
      this.#termSinceMs = nowMs;
      this.#pausesLeft++;
    }
    this.#termSinceMs = Math.min(this.#termSinceMs, nowMs);
    this.#certainMs = this.#certainMs.map((atMs) => Math.min(atMs, nowMs))
      .filter((atMs) => atMs + (rateLimit?.perMs ?? 0) > nowMs);
  }

  /** Throws if the limit forbids a delivery now. */
  deliver(): void {
    const { nowMs, settings: { rateLimit } } = this.#situation;
    if (rateLimit === null) return;
    assert(this.#certainMs.length < rateLimit.count, "The rate is exceeded");
    assert(
      !this.#mustAwaitOldLeader(rateLimit.perMs),
      "A new leader doesn't wait for the deliveries of the old leader",
    );
    this.#certainMs.push(nowMs);
    this.#possibleMs.push(this.latestMs);
    this.#deliveryTerm = this.#term;
    this.#pausesLeft = 0;
  }

  /**
   * Call when a delivery from `atMs` returns unstarted. The store may free a place of that time.
   */
  giveBack(atMs: number): void {
    const at = this.#certainMs.findLastIndex((ms) => ms < atMs + ROUNDING_MS);
    if (at >= 0) this.#certainMs.splice(at, 1);
  }

  /** True during the pause after an election, in which the old leader's deliveries may arrive. */
  #mustAwaitOldLeader(perMs: number): boolean {
    return (this.#deliveryTerm ?? this.#term) !== this.#term &&
      this.latestMs < this.#termSinceMs + Math.min(perMs, NEW_TERM_MS);
  }

  /** True if the limit is a reason to leave a handler without work now. */
  mayHoldBack(): boolean {
    const { nowMs, settings: { rateLimit } } = this.#situation;
    if (rateLimit === null) return false;
    const counted = this.#possibleMs
      .filter((atMs) => atMs + ROUNDING_MS + rateLimit.perMs > nowMs);
    if (counted.length >= rateLimit.count) return true;
    if (this.#mustAwaitOldLeader(rateLimit.perMs)) {
      this.#situation.count("held after election");
    }
    if (nowMs < this.#pausedUntilMs) return true;
    if (this.#pausesLeft === 0) return false;
    this.#pausesLeft--;
    this.#pausedUntilMs = this.latestMs + NEW_TERM_MS;
    return true;
  }
}
