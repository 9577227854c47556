/**
 * The time of day by which the keys of a group expire. It must be right even if the clock of one
 * node is wrong, so a replica takes the latest time that the clocks of a majority have reached.
 *
 * ```text
 *   node1 12:00:00   node2 12:00:00   node3 19:30:00 (wrong)   ──▶   12:00:00, whichever node leads
 * ```
 *
 * Leases don't use it: see `log_clock.ts`.
 *
 * @module
 */

import { committedIndex, hasQuorum } from "../../replicate/members.ts";
import type { Configuration, MemberId } from "../../replicate/message.ts";
import { CLOCK_ERROR_MS_MAX } from "../../store/eras.ts";

export interface ClockReadings {
  readonly own: MemberId;
  /**
   * The Unix time in milliseconds by a member's clock; null if the member hasn't reported it
   * recently. `isAlone` is true if this node is the only voter. No other clock can then outvote a
   * wrong jump, so the reading leaves out a recent jump of this node's clock.
   */
  readonly wallMsOf: (member: MemberId, isAlone?: boolean) => number | null;
  /**
   * A time that has certainly been reached: the time of day in the last applied entry, plus the log
   * time since. It is used for each member whose clock reading is missing. Otherwise, one clock
   * that is behind would decide while a node is down.
   */
  readonly reachedMs: number;
}

/**
 * The latest Unix time, in milliseconds, that the clocks of a majority of the voters have reached.
 * Null without readings of a majority.
 */
export function majorityWallMs(
  configuration: Configuration,
  { own, wallMsOf, reachedMs }: ClockReadings,
): number | null {
  if (!hasQuorum(configuration, (id) => wallMsOf(id) !== null)) return null;
  const isAlone = configuration.voters.length === 1;
  // `committedIndex` finds the highest value that a majority has reached, here a time.
  const wallMs = committedIndex(
    configuration,
    (id) => wallMsOf(id, isAlone) ?? reachedMs,
  );
  const ownMs = wallMsOf(own, isAlone) ?? wallMs;
  // The readings of other clocks are delayed by the network. So prefer this node's own clock if it
  // agrees with the majority.
  return Math.abs(ownMs - wallMs) <= CLOCK_ERROR_MS_MAX ? ownMs : wallMs;
}

/** The clocks of a leader at one moment, in milliseconds. */
export interface LeaderClocks {
  readonly term: number;
  readonly wallMs: number;
  /** Log time. It runs slow while the process stalls, because ticks are then left out. */
  readonly logMs: number;
  /** The monotonic clock of the node. */
  readonly nowMs: number;
}

/**
 * How far the time of day has jumped between two readings of a leader, in milliseconds; negative
 * for a jump back. 0 if it hasn't jumped, or if the readings are from different terms: another
 * leader may have recorded the jump in between.
 *
 * A jump forward is measured against the monotonic clock, and a jump back against log time. So a
 * stall of the process, which log time misses, looks like neither.
 */
export function jumpBetween(
  last: LeaderClocks | null,
  next: LeaderClocks,
): number {
  if (last?.term !== next.term) return 0;
  const passedMs = next.wallMs - last.wallMs;
  const forwardMs = Math.round(passedMs - (next.nowMs - last.nowMs));
  if (forwardMs > CLOCK_ERROR_MS_MAX) return forwardMs;
  const backMs = next.logMs - last.logMs - passedMs;
  return backMs > CLOCK_ERROR_MS_MAX ? -backMs : 0;
}
