/**
 * Divides the work of a log entry into steps, so that a delete of a million keys doesn't stall the
 * node. Replicas end their steps at different points, so these points must have no effect on the
 * result.
 *
 * @see docs/decisions.md#a-long-entry-is-applied-in-steps
 * @module
 */

import type { Steps } from "../base/scheduler.ts";
import { StepTimer } from "../base/step_timer.ts";
import type { Meter } from "../base/work.ts";

export interface StepLimits {
  /** How many keys a step deletes or compares. */
  readonly keysPerStep: number;
  /**
   * How many changes of an unfinished command are kept in memory for watchers. If the command makes
   * more, the watchers read them from the history afterwards.
   */
  readonly eventsKeptMax: number;
}

/** The limits that nodes use. With them, a step takes about a millisecond. */
export const STEP_LIMITS: StepLimits = {
  keysPerStep: 500,
  eventsKeptMax: 10_000,
};

/** See {@linkcode Pace.isOverdrawn}. */
const OVERDRAFT_KEYS = 5000;

/**
 * Counts how many more keys the current step may delete or compare before it must pause. A step
 * also ends when its reads have taken too long.
 */
export class Pace {
  readonly #timer: StepTimer;
  #keysLeft = Infinity;

  constructor(timer: StepTimer = new StepTimer()) {
    this.#timer = timer;
  }

  /** Begins a step that may work on this many keys. */
  beginStep(keys: number): void {
    this.#keysLeft = keys;
  }

  /** Counts work that takes as long as the work on this many keys: see `base/work.ts`. */
  spend(keys: number): void {
    this.#keysLeft -= keys;
  }

  /**
   * True if the step has done far more than it may. Puts usually don't pause, because a pause costs
   * more than they do. But the put of a record with thousands of index entries takes milliseconds,
   * so whoever makes a series of puts must yield while this is true.
   */
  get isOverdrawn(): boolean {
    return this.#keysLeft < -OVERDRAFT_KEYS || this.#timer.isUp;
  }

  /** Like {@linkcode spend}, and returns {@linkcode isOverdrawn}. */
  readonly meter: Meter = (work) => {
    this.spend(work);
    return this.isOverdrawn;
  };

  /**
   * Counts the work on one key; call it before that work. If it returns false, the step is used up:
   * the caller must yield, and then call it again.
   */
  take(work = 1): boolean {
    const hasRoom = this.#keysLeft > 0 && !this.#timer.isUp;
    this.#keysLeft -= work;
    return hasRoom;
  }
}

/**
 * A result, or a generator that computes it in steps. Small requests return their result directly,
 * which saves the cost of a generator.
 */
export type Work<T extends object> = T | Steps<T>;

export function isSteps<T extends object>(work: Work<T>): work is Steps<T> {
  // With results of many shapes, V8 reads a missing property faster than it evaluates `in`.
  return (work as Partial<Steps<T>>)[Symbol.iterator] !== undefined;
}

/**
 * Calls `next` with the result of `work`: at once if there is a result, otherwise after the last
 * step. `context` is passed on to `next`, so that the caller needn't allocate a closure.
 */
export function andThen<T extends object, U extends object, Context>(
  work: Work<T>,
  next: (result: T, context: Context) => Work<U>,
  context: Context,
): Work<U> {
  return isSteps(work) ? continued(work, next, context) : next(work, context);
}

/** Runs the steps, and converts their result. */
export function* mapSteps<T, U>(
  steps: Steps<T>,
  convert: (result: T) => U,
): Steps<U> {
  return convert(yield* steps);
}

/** Like {@linkcode andThen}, for steps with any result. */
export function* continued<T, U extends object, Context>(
  steps: Steps<T>,
  next: (result: T, context: Context) => Work<U>,
  context: Context,
): Steps<U> {
  const rest = next(yield* steps, context);
  return isSteps(rest) ? yield* rest : rest;
}
