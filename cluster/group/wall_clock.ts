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
   * Unix time in milliseconds by a member's clock; null if the member hasn't reported it recently.
   * With `isAlone`, one clock decides, so this node's reading leaves out a recent jump.
   */
  readonly wallMsOf: (member: MemberId, isAlone?: boolean) => number | null;
  /**
   * A lower bound of the current time, used in place of missing readings. Otherwise, one clock that
   * is behind would decide while a node is down.
   */
  readonly reachedMs: number;
}

/** Unix time in milliseconds; null without readings of a majority. */
export function majorityWallMs(
  configuration: Configuration,
  { own, wallMsOf, reachedMs }: ClockReadings,
): number | null {
  if (!hasQuorum(configuration, (id) => wallMsOf(id) !== null)) return null;
  const isAlone = configuration.voters.length === 1;
  const wallMs = committedIndex(
    configuration,
    (id) => wallMsOf(id, isAlone) ?? reachedMs,
  );
  const ownMs = wallMsOf(own, isAlone) ?? wallMs;
  // Readings of other clocks arrive late, so this node's own clock is more exact if it agrees with
  // them.
  return Math.abs(ownMs - wallMs) <= CLOCK_ERROR_MS_MAX ? ownMs : wallMs;
}

/** The clocks of a leader at one moment, in milliseconds. */
export interface LeaderClocks {
  readonly term: number;
  readonly wallMs: number;
  /** Log time, which misses the time in which the process stalls. */
  readonly logMs: number;
  /** The monotonic clock of the node. */
  readonly nowMs: number;
}

/**
 * How far the time of day has jumped between two moments; 0 if it hasn't, or if another leader may
 * have seen it.
 */
export function stepBetween(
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
