/**
 * Moves a group to the replicas that the catalogue wants: computes the next change of its members,
 * which its leader then proposes.
 *
 * ```text
 *   {a b c}  ── d instead of c ──▶  {a b c}, learner d  ── d has the log ──▶  {a b d}
 * ```
 *
 * The old replica stays until the new one can replace it, so the group never has fewer copies than
 * before.
 *
 * @module
 */

import { PROMOTION_LAG_MAX } from "../replicate/leader.ts";
import { isJoint, membersOf } from "../replicate/members.ts";
import type { ConfigurationChange, MemberId } from "../replicate/message.ts";
import type { Replica } from "../replicate.ts";

type Leader = Pick<Replica, "configuration" | "lastIndex" | "progress">;

/** Null if the group has the wanted members, or if the leader must wait. */
export function placementChange(
  leader: Leader,
  wanted: readonly MemberId[],
): ConfigurationChange | null {
  const { configuration, lastIndex } = leader;
  if (isJoint(configuration)) return null;
  const members = membersOf(configuration);
  const missing = wanted.filter((id) => !members.includes(id));
  // Held: otherwise, the leader would promote them before it can remove the old ones.
  if (missing.length > 0) return { addLearners: missing, hold: missing };
  const followers = leader.progress();
  const promote = wanted.filter((id) => configuration.learners.includes(id));
  const isReady = promote.every((id) =>
    (followers.get(id)?.match ?? 0) >=
      Math.max(1, lastIndex - PROMOTION_LAG_MAX)
  );
  const remove = members.filter((id) => !wanted.includes(id));
  if (!isReady || promote.length + remove.length === 0) return null;
  return { promote, remove };
}
