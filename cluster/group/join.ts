/**
 * How a node joins the cluster: the leader adds it as a learner when it connects. These functions
 * compute the change that the leader then proposes. `voters.ts` decides whether the node votes.
 *
 * An _invitation_ is a placeholder member for a node that an operator has added, until that node
 * connects (`../peer/identity.ts`). A _place_ is the address of a member in the configuration. A
 * _held_ learner isn't promoted automatically.
 *
 * @module
 */

import { isSameAddress } from "../../base/network/address.ts";
import { isInvitedByAddress, nodeOfMember } from "../peer/identity.ts";
import { isJoint, membersOf, placeOf } from "../../replicate/members.ts";
import type {
  Configuration,
  ConfigurationChange,
  MemberId,
  Place,
} from "../../replicate/message.ts";

/** A node that had no data when it started, and is connected to the leader. */
export interface JoinRequest {
  readonly member: MemberId;
  /** The node's `host:port`; empty if the node named none when it connected. */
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
 * The change that adds a node as a learner. The learner replaces the member that the node was
 * before it lost its data, or the placeholder of its invitation. A new node that the configuration
 * file lists replaces nothing. Null if the node may not join, if it is a member already, or while
 * another change is in progress.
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

/**
 * Gives a new member the address of the member that it replaces. `invitedAs` is kept, because
 * etcd's API derives the member's id from it, and that id must not change when the node joins.
 */
function inheritedPlace(old: Place, member: MemberId): Place {
  const invitedAs = isInvitedByAddress(old.member)
    ? nodeOfMember(old.member)
    : old.invitedAs;
  const { address } = old;
  return { member, address, ...(invitedAs === undefined ? {} : { invitedAs }) };
}

/**
 * Why the leader refused a membership change. An accepted change has no response: it appears in the
 * configuration.
 */
export interface ChangeRefusal {
  readonly reason: string;
  /** True if the same change may be accepted soon. */
  readonly isBusy: boolean;
}
