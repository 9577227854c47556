/**
 * Lets two kinds of replica campaign without waiting for the election timeout: the only voter of a
 * group, and the first initial member of a new group (the _first founder_). Otherwise, every new
 * database and every start of a single node would be without a leader for up to two election
 * timeouts, and a long timeout would use up the deadline of the first call.
 *
 * Only the timing changes. The campaign is an ordinary pre-vote, which deposes no leader. If the
 * first founder is down, the other founders campaign after their timeouts.
 *
 * @module
 */

import { isJoint } from "../../replicate/members.ts";
import type { MemberId } from "../../replicate/message.ts";
import type { ReplicaStatus } from "../../replicate/status.ts";

export interface EarlyCampaignOptions {
  readonly member: MemberId;
  readonly core: Pick<
    ReplicaStatus,
    "role" | "term" | "leader" | "configuration"
  >;
  /**
   * True if this member is the first in the list of members with which the group began. Only that
   * member campaigns early, because several candidates at once could split the votes.
   */
  readonly isFirstFounder?: boolean | undefined;
}

/**
 * True if a replica should campaign in this tick. The first founder asks in every tick, because the
 * other founders open their replicas at other times, and drop the requests that arrive earlier.
 */
export function isEarlyCampaignDue(
  { member, core, isFirstFounder }: EarlyCampaignOptions,
): boolean {
  // The term is 0 until a replica has voted, or heard of an election.
  if (isFirstFounder && core.term === 0) return true;
  // The only voter can still have a leader, which is removing itself from the group and will then
  // hand over. A campaign would depose that leader, and drop the writes that it has in flight.
  if (core.role !== "follower" || core.leader !== null) return false;
  const { configuration } = core;
  return !isJoint(configuration) && configuration.voters.length === 1 &&
    configuration.voters[0] === member;
}
