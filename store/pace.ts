/**
 * Divides the work of a log entry into steps. Where a step ends must have no effect on the result,
 * because each replica has its own pace.
 *
 * @module
 */

import type { Steps } from "../base/scheduler.ts";

export interface StepLimits {
  /** How many keys a step deletes or compares. */
  readonly keysPerStep: number;
  /** Beyond this many changes of one command, its watchers read them from history. */
  readonly eventsKeptMax: number;
}

/** A step takes about a millisecond. */
export const STEP_LIMITS: StepLimits = {
  keysPerStep: 500,
  eventsKeptMax: 10_000,
};

/** What the current step may still do. */
export class Pace {
  #keysLeft = Infinity;

  /** Begins a step that may work on this many keys. */
  beginStep(keys: number): void {
    this.#keysLeft = keys;
  }

  /** Counts work that takes as long as the work on this many keys. */
  spend(keys: number): void {
    this.#keysLeft -= keys;
  }

  /** Call before the work on a key. If it returns false, yield, and call it again. */
  take(): boolean {
    return this.#keysLeft-- > 0;
  }
}

/** A result, or the steps that make it. Small requests need no generator. */
export type Work<T extends object> = T | Steps<T>;

export function isSteps<T extends object>(work: Work<T>): work is Steps<T> {
  return Symbol.iterator in work;
}

/** Passes the result of `work` to `next`. With `context`, `next` needn't be a closure. */
export function andThen<T extends object, U extends object, Context>(
  work: Work<T>,
  next: (result: T, context: Context) => Work<U>,
  context: Context,
): Work<U> {
  return isSteps(work) ? continued(work, next, context) : next(work, context);
}

function* continued<T, U extends object, Context>(
  steps: Steps<T>,
  next: (result: T, context: Context) => Work<U>,
  context: Context,
): Steps<U> {
  const rest = next(yield* steps, context);
  return isSteps(rest) ? yield* rest : rest;
}
