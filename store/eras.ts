/**
 * The time of day in the log. It follows the clocks of the nodes, also back: otherwise, clocks that
 * were once years ahead would stop it for years. So the state counts and sums the steps of the
 * clocks, and the time without these steps keeps rising.
 *
 * @module
 */

import type { CommandBatch } from "../proto/generated/entry.ts";

/** Clocks agree if they differ by no more than this, and a smaller change of a clock is no step. */
export const CLOCK_ERROR_MS_MAX = 2000;
/** Log time may run faster than the time of day by this share. */
const DRIFT_MAX = 0.001;

export interface TimeOfDay {
  /** The wall-clock time of the last entry that has one, as Unix time in milliseconds. */
  readonly wallTimeMs: number;
  /** The number of steps of the clocks so far. */
  readonly era: number;
  /** The sum of these steps. A step back is negative. */
  readonly shiftMs: number;
}

/** The time by clocks that were never set. */
export function steadyMs({ wallTimeMs, shiftMs }: TimeOfDay): number {
  return wallTimeMs - shiftMs;
}

/**
 * The step of the clocks before an entry; 0 if there was none. A leader reports the steps that it
 * sees. A step back also shows across a restart, because at least `elapsedMs` of log time have
 * passed.
 */
export function stepBefore(
  { wallTimeMs = 0, clockStepMs = 0 }: CommandBatch,
  { lastMs, elapsedMs }: { lastMs: number; elapsedMs: number },
): number {
  const lostMs = lastMs + elapsedMs + clockStepMs - wallTimeMs;
  const isBack = lostMs > CLOCK_ERROR_MS_MAX + DRIFT_MAX * elapsedMs;
  return isBack ? clockStepMs - lostMs : clockStepMs;
}
