/**
 * The time of day by which the keys of a group expire. It must be right even if the clock of one node is
 * wrong, so a replica takes the latest time that the clocks of a majority have reached.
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

/**
 * Readings of other clocks arrive late. So within this distance of them, this node's own clock is more
 * exact.
 */
const OWN_CLOCK_ERROR_MS_MAX = 2000;

export interface ClockReadings {
  readonly own: MemberId;
  /** Unix time in milliseconds by a member's clock; null if the member hasn't reported it recently. */
  readonly wallMsOf: (member: MemberId) => number | null;
  /**
   * A lower bound of the current time, used in place of missing readings. Otherwise, one clock that is
   * behind would decide while a node is down.
   */
  readonly reachedMs: number;
}

/** Unix time in milliseconds; null without readings of a majority. */
export function majorityWallMs(
  configuration: Configuration,
  { own, wallMsOf, reachedMs }: ClockReadings,
): number | null {
  if (!hasQuorum(configuration, (id) => wallMsOf(id) !== null)) return null;
  const wallMs = committedIndex(
    configuration,
    (id) => wallMsOf(id) ?? reachedMs,
  );
  const ownMs = wallMsOf(own) ?? wallMs;
  return Math.abs(ownMs - wallMs) <= OWN_CLOCK_ERROR_MS_MAX ? ownMs : wallMs;
}
