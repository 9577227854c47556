/**
 * etcd's `Cluster` service, which lists and changes the members.
 *
 * In etcd's API, a member is added by its address. If this node's configuration file lists a node
 * at that address, dkv adds it by its name. Otherwise, the address serves as its name until the
 * node joins.
 *
 * If a learner hasn't caught up, its promotion waits, and fails only when the request times out. A
 * removed node stops once a voter confirms the removal, and doesn't join again by itself.
 *
 * @module
 */

import { isAddress, isSameAddress } from "../../base/network/address.ts";
import { hasCode } from "../../base/errors.ts";
import type { CLUSTER_METHODS, Member } from "../../proto/generated/etcd.ts";
import type { EtcdContext, EtcdHandlers } from "./handler.ts";
import { EtcdError } from "./errors.ts";
import type { MemberInfo } from "../membership.ts";
import type { CallOptions } from "../admission.ts";

export const CLUSTER: EtcdHandlers<typeof CLUSTER_METHODS> = {
  async MemberList({ linearizable }, context, options) {
    const read = { ...options, allowStale: !linearizable };
    return { members: toMembers(context, await context.admin.members(read)) };
  },

  async MemberAdd({ peerURLs, isLearner: hold }, context, options) {
    const { admin, config } = context;
    const address = addressIn(peerURLs);
    // Unlike `members`, this call checks that the caller may change the members.
    const before = await admin.membersToChange(options);
    // The address is also taken if a member was added by it and has since moved. That member's id
    // is a hash of the address, so the new member would get the same id.
    const isTaken = before.some((member) =>
      member.invitedAs === address || isAt(member, address)
    );
    if (isTaken) throw new EtcdError("peerUrlExists");
    const known = config.nodes.find((node) =>
      isSameAddress(node.address, address) &&
      before.every(({ nodeId }) => nodeId !== node.id)
    );
    const nodeId = known?.id ?? address;
    // With `hold`, the node stays a learner until a client promotes it.
    await admin.changeMember(nodeId, { type: "add", address, hold }, options);
    const invited = { nodeId, address, isLearner: hold, isStarted: false };
    return { member: toMember(invited, context), members: toMembers(context) };
  },

  async MemberRemove({ ID }, context, options) {
    const { nodeId } = await memberOf(ID, context, options);
    await context.admin.changeMember(nodeId, { type: "remove" }, options);
    return { members: toMembers(context) };
  },

  async MemberUpdate({ ID, peerURLs }, context, options) {
    const { nodeId } = await memberOf(ID, context, options);
    const address = addressIn(peerURLs);
    const isTaken = context.admin.membership.list()
      .some((member) => member.nodeId !== nodeId && isAt(member, address));
    if (isTaken) throw new EtcdError("peerUrlExists");
    const move = { type: "move", address } as const;
    await context.admin.changeMember(nodeId, move, options);
    return { members: toMembers(context) };
  },

  async MemberPromote({ ID }, context, options) {
    const member = await memberOf(ID, context, options);
    if (!member.isLearner) throw new EtcdError("memberNotLearner");
    if (!member.isStarted) throw new EtcdError("learnerNotReady");
    const { nodeId } = member;
    try {
      await context.admin.changeMember(nodeId, { type: "promote" }, options);
    } catch (error) {
      throw hasCode(error, "MEMBERSHIP_REFUSED")
        ? new EtcdError("learnerNotReady")
        : error;
    }
    return { members: toMembers(context) };
  },
};

/**
 * Converts members to etcd's messages. By default, it takes them from this node's own state, which
 * already includes a change that the node has just made.
 */
function toMembers(
  context: EtcdContext,
  members = context.admin.membership.list(),
): Member[] {
  return members.map((member) => toMember(member, context));
}

function toMember(
  { nodeId, isLearner, isStarted, address }: Omit<MemberInfo, "invitedAs">,
  { memberId, isSecure }: EtcdContext,
): Member {
  const scheme = isSecure ? "https" : "http";
  const urls = address === null ? [] : [`${scheme}://${address}`];
  return {
    ID: memberId(nodeId),
    // As in etcd, only the address of a member is known until it has started.
    name: isStarted ? nodeId : "",
    peerURLs: urls,
    clientURLs: isStarted ? urls : [],
    isLearner,
  };
}

async function memberOf(
  id: bigint,
  context: EtcdContext,
  options: CallOptions,
): Promise<MemberInfo> {
  const members = await context.admin.membersToChange(options);
  const member = members.find(({ nodeId }) => context.memberId(nodeId) === id);
  if (member === undefined) throw new EtcdError("memberNotFound");
  return member;
}

function isAt(member: MemberInfo, address: string): boolean {
  return isSameAddress(member.address ?? "", address);
}

/** The `host:port` of a list of URLs, which must be the same in all of them. */
function addressIn(urls: readonly string[]): string {
  const addresses = urls.map((url) => /^https?:\/\/([^/]+)\/?$/.exec(url)?.[1]);
  const [address] = addresses;
  if (
    address === undefined || !isAddress(address) ||
    addresses.some((other) => other !== address)
  ) {
    throw new EtcdError("memberBadUrls");
  }
  return address;
}
