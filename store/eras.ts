/**
 * The time of day (Unix time) in the log. It follows the clocks of the nodes even when they are set
 * back. Otherwise, clocks that were once years ahead would freeze it for years.
 *
 * The clocks may _jump_ forward or back, and an _era_ is the time between two jumps. The state
 * counts the jumps and sums them up. The time of day minus that sum never jumps, so moments of
 * different eras can be ordered.
 *
 * Nobody knows which of two clocks was right, and a revert to a wrong moment destroys good data. So
 * `cluster/backup/moment.ts` uses the eras to refuse a time that could mean several revisions.
 *
 * @module
 */

import type { CommandBatch } from "../proto/generated/entry.ts";

/**
 * Two clocks count as agreeing if they differ by no more than this. A clock that is set by no more
 * than this doesn't count as having jumped.
 */
export const CLOCK_ERROR_MS_MAX = 2000;
/**
 * Log time comes from monotonic clocks, which may run faster than the time of day by this fraction.
 * Such drift must not be mistaken for clocks that were set back.
 */
const DRIFT_MAX = 0.001;

export interface TimeOfDay {
  /** The time of day of the last log entry that has one, as Unix time in milliseconds. */
  readonly wallTimeMs: number;
  /** How often the clocks have jumped, forward or back, since the log began. */
  readonly era: number;
  /** The sum of all jumps of the clocks. A jump back is negative. */
  readonly shiftMs: number;
}

/** The time of day that the clocks would show if they had never jumped. */
export function steadyMs({ wallTimeMs, shiftMs }: TimeOfDay): number {
  return wallTimeMs - shiftMs;
}

/**
 * By how many milliseconds the clocks jumped before a log entry; 0 if they didn't. The leader
 * reports the jumps that it sees in `clockStepMs`, but it can't see a jump during a restart. A jump
 * back still shows: the entry's time is then well below the previous entry's time (`lastMs`) plus
 * the log time that has passed since (`elapsedMs`).
 */
export function jumpBefore(
  { wallTimeMs = 0, clockStepMs = 0 }: CommandBatch,
  { lastMs, elapsedMs }: { lastMs: number; elapsedMs: number },
): number {
  const lostMs = lastMs + elapsedMs + clockStepMs - wallTimeMs;
  const isBack = lostMs > CLOCK_ERROR_MS_MAX + DRIFT_MAX * elapsedMs;
  return isBack ? clockStepMs - lostMs : clockStepMs;
}
