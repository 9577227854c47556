/**
 * How a node joins the cluster: the leader adds it as a learner when it connects, and promotes it
 * to a voter when it has caught up, if the cluster needs one more. These functions compute the
 * changes that the leader then proposes.
 *
 * @module
 */

import { isSameAddress } from "../../base/address.ts";
import { LIMITS } from "../../base/limits.ts";
import {
  isInvited,
  isInvitedByAddress,
  nodeOfMember,
} from "../peer/identity.ts";
import { PROMOTION_LAG_MAX } from "../../replicate/leader.ts";
import { isJoint, membersOf, placeOf } from "../../replicate/members.ts";
import type {
  Configuration,
  ConfigurationChange,
  MemberId,
  Place,
} from "../../replicate/message.ts";
import type { ReplicaStatus } from "../../replicate/status.ts";

/** A node that had no data when it started, and is connected to the leader. */
export interface JoinRequest {
  readonly member: MemberId;
  /** `host:port`; empty if its hello had none. */
  readonly address: string;
  /** True if the configuration file lists the node, and the cluster has not removed it. */
  readonly isListed: boolean;
}

/** The invitation of the node at an address, if it was invited by address instead of by name. */
export function invitationAt(
  configuration: Configuration,
  address: string,
): Place | undefined {
  return configuration.places?.find((place) =>
    isInvitedByAddress(place.member) && isSameAddress(place.address, address)
  );
}

/**
 * The change that adds a node as a learner in place of its former member or its invitation. A new
 * node in the configuration file needs neither. Null if the node may not join, if it is a member
 * already, or while another change is in progress.
 */
export function joinChange(
  configuration: Configuration,
  { member, address, isListed }: JoinRequest,
): ConfigurationChange | null {
  const members = membersOf(configuration);
  if (isJoint(configuration) || members.includes(member)) return null;
  const node = nodeOfMember(member);
  const remove = members.filter((old) => nodeOfMember(old) === node);
  const invitation = invitationAt(configuration, address);
  if (remove.length === 0 && invitation !== undefined) {
    remove.push(invitation.member);
  }
  // A node that was removed from the cluster must be invited again.
  if (remove.length === 0 && !isListed) return null;
  const isHeld = remove.some((old) =>
    configuration.learnersHeld?.includes(old)
  );
  const hold = isHeld ? { hold: [member] } : {};
  const place = remove.map((old) => placeOf(configuration, old))
    .find((known) => known !== undefined);
  const places = place === undefined
    ? {}
    : { places: [inheritedPlace(place, member)] };
  return { addLearners: [member], remove, ...hold, ...places };
}

/** The place of the old member. `invitedAs` determines the member's id in the etcd API. */
function inheritedPlace(old: Place, member: MemberId): Place {
  const invitedAs = isInvitedByAddress(old.member)
    ? nodeOfMember(old.member)
    : old.invitedAs;
  const { address } = old;
  return { member, address, ...(invitedAs === undefined ? {} : { invitedAs }) };
}

/**
 * The learners that the leader promotes now: {@linkcode votersAmong} chooses them, and they have
 * caught up.
 */
export function promotableLearners(
  core: Pick<ReplicaStatus, "configuration" | "lastIndex" | "progress">,
): MemberId[] {
  const { configuration, lastIndex } = core;
  const { learners } = configuration;
  if (isJoint(configuration) || learners.length === 0) return [];
  const followers = core.progress();
  const complete = learners.filter((learner) => {
    const progress = followers.get(learner);
    return progress?.state === "replicate" && progress.isActive &&
      progress.match >= lastIndex - PROMOTION_LAG_MAX;
  });
  return votersAmong(complete, configuration);
}

/**
 * Chooses which learners become voters, without being promoted by name.
 *
 * - A node that an operator has added always does, if there are fewer than seven voters. Such a
 *   node has a place in the configuration.
 * - Others do if that makes the number of voters odd: four voters tolerate as many failures as
 *   three. So they also replace voters that have left. Two voters are better than one, because
 *   every write is then on two disks.
 */
export function votersAmong(
  learners: readonly MemberId[],
  configuration: Configuration,
): MemberId[] {
  const { voters, learnersHeld } = configuration;
  const joined = learners.filter((learner) =>
    !isInvited(learner) && !learnersHeld?.includes(learner)
  );
  const isAdded = (learner: MemberId) =>
    placeOf(configuration, learner) !== undefined;
  const room = LIMITS.votersMax - voters.length;
  const added = joined.filter(isAdded).slice(0, Math.max(0, room));
  const others = joined.filter((learner) => !isAdded(learner))
    .slice(0, Math.max(0, room - added.length));
  const count = voters.length + added.length + others.length;
  if (count > 2 && count % 2 === 0) others.pop();
  return [...added, ...others];
}

/**
 * Why the leader refused a membership change. Accepted changes have no response: they appear in the
 * configuration.
 */
export interface ChangeRefusal {
  readonly reason: string;
  /** True if the same change may be accepted soon. */
  readonly isBusy: boolean;
}
