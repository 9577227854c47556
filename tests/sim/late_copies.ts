/**
 * Holds copies of writes back, as the socket of a frozen node or a proxy would, and delivers them
 * when the store may have forgotten their clients: some during the run, and some after its end.
 *
 * @module
 */

import type { Clock } from "./clock.ts";
import { Random } from "./random.ts";

export interface LateCopyPlan {
  /** Of 1,000 writes, how many get a late copy. */
  readonly perMille: number;
  /** How long the clients are silent before the last copies arrive. */
  readonly quietMs: number;
}

/** The longest waits of the copies that arrive during the run. */
const HELD_MS_MAX = [300, 3000, 10_000] as const;
const PAUSE_MS_MAX = 3000;
/** How many copies wait until the end of the run. */
const KEPT_MAX = 20;
/** The time between two of these copies. At once, they would look like a leak of requests. */
const RELEASE_INTERVAL_MS = 100;

export class LateCopies {
  readonly #clock: Clock;
  readonly #plan: LateCopyPlan | null;
  readonly #random: Random;
  readonly #kept: (() => void)[] = [];

  constructor(
    clock: Clock,
    { seed, lateCopies }: { seed: number; lateCopies: LateCopyPlan | null },
  ) {
    this.#clock = clock;
    this.#plan = lateCopies;
    this.#random = new Random(seed, "held copies");
  }

  /** Decides whether a write gets a late copy. If so, returns true, and calls `deliver` later. */
  hold(deliver: () => void): boolean {
    const random = this.#random;
    if (this.#plan === null || !random.chance(this.#plan.perMille)) {
      return false;
    }
    if (this.#kept.length < KEPT_MAX && random.chance(200)) {
      this.#kept.push(deliver);
    } else this.#clock.after(random.below(random.pick(HELD_MS_MAX)), deliver);
    return true;
  }

  /**
   * An extra pause before a client's next request; usually 0. The store may forget the client
   * meanwhile, so that the copies of its writes meet a new session.
   */
  pauseMs(): number {
    const isPausing = this.#plan !== null && this.#random.chance(30);
    return isPausing ? this.#random.below(PAUSE_MS_MAX) : 0;
  }

  /**
   * Call when the clients have stopped. Schedules the last copies, and returns the time until all
   * copies have arrived.
   */
  release(): number {
    if (this.#plan === null) return 0;
    let delayMs = this.#plan.quietMs;
    for (const deliver of this.#kept.splice(0)) {
      this.#clock.after(delayMs += RELEASE_INTERVAL_MS, deliver);
    }
    return Math.max(delayMs, ...HELD_MS_MAX);
  }
}
