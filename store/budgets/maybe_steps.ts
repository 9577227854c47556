/**
 * Lets a function return its result at once if its work is small, and otherwise a generator that
 * computes the result in steps.
 *
 * @module
 */

import { allSteps, type Steps } from "../../base/resources/scheduler.ts";

/**
 * A result, or a generator that computes it in steps. Small requests return their result directly:
 * with a generator in each layer, a put would take about 2 µs longer.
 */
export type MaybeSteps<T extends object | null> = T | Steps<T>;

export function isSteps<T extends object | null>(
  work: MaybeSteps<T>,
): work is Steps<T> {
  // With results of many shapes, V8 reads a missing property faster than it evaluates `in`.
  return (work as Partial<Steps<T>> | null)?.[Symbol.iterator] !== undefined;
}

/** Calls `next` with the result of `work`: at once, or after the last step. */
export function andThen<T extends object | null, U extends object | null>(
  work: MaybeSteps<T>,
  next: (result: T) => MaybeSteps<U>,
): MaybeSteps<U> {
  return isSteps(work) ? continued(work, next) : next(work);
}

function* continued<T, U extends object | null>(
  steps: Steps<T>,
  next: (result: T) => MaybeSteps<U>,
): Steps<U> {
  const rest = next(yield* steps);
  return isSteps(rest) ? yield* rest : rest;
}

/** The result of `work`, without a pause. Only for work with a small bound. */
export function atOnce<T extends object | null>(work: MaybeSteps<T>): T {
  return isSteps(work) ? allSteps(work) : work;
}

/** Runs the steps, and converts their result. */
export function* mapSteps<T, U>(
  steps: Steps<T>,
  convert: (result: T) => U,
): Steps<U> {
  return convert(yield* steps);
}
