/**
 * etcd's `Cluster` service, which lists and changes the members.
 *
 * In etcd's API, a member is added by its address. If this node's configuration file lists a node
 * at that address, dkv adds it by its name. Otherwise, the address serves as its name until the
 * node joins.
 *
 * @module
 */

import { isAddress, isSameAddress } from "../../base/address.ts";
import { hasCode } from "../../base/errors.ts";
import { afterChange } from "../../base/outcome.ts";
import type { CLUSTER_METHODS, Member } from "../../proto/generated/etcd.ts";
import type { EtcdContext, EtcdHandlers } from "./handler.ts";
import { EtcdError } from "./errors.ts";
import type { MemberInfo } from "../membership.ts";
import type { CallOptions } from "../admission.ts";

export const CLUSTER: EtcdHandlers<typeof CLUSTER_METHODS> = {
  async MemberList({ linearizable }, context, options) {
    const read = { ...options, serializable: !linearizable };
    return { members: await membersOf(context, read) };
  },

  async MemberAdd({ peerURLs, isLearner: hold }, context, options) {
    const { admin, config } = context;
    const address = addressIn(peerURLs);
    const before = await admin.membersToChange(options);
    // A node that was added by this address and has since moved still has the id derived from it.
    const isTaken = before.some((member) =>
      member.invitedAs === address || isAt(member, address)
    );
    if (isTaken) throw new EtcdError("peerUrlExists");
    const known = config.nodes.find((node) =>
      isSameAddress(node.address, address) &&
      before.every(({ nodeId }) => nodeId !== node.id)
    );
    const nodeId = known?.id ?? address;
    await admin.changeMember(nodeId, { type: "add", address, hold }, options);
    const member = toMember({
      nodeId,
      isLearner: hold,
      isStarted: false,
      address,
      invitedAs: nodeId,
    }, context);
    return { member, members: await changedMembers(context, options) };
  },

  async MemberRemove({ ID }, context, options) {
    const { nodeId } = await memberOf(ID, context, options);
    await context.admin.changeMember(nodeId, { type: "remove" }, options);
    return { members: await changedMembers(context, options) };
  },

  async MemberUpdate({ ID, peerURLs }, context, options) {
    const { nodeId } = await memberOf(ID, context, options);
    const address = addressIn(peerURLs);
    const others = (await context.admin.membersToChange(options))
      .filter((member) => member.nodeId !== nodeId);
    if (others.some((member) => isAt(member, address))) {
      throw new EtcdError("peerUrlExists");
    }
    const move = { type: "move", address } as const;
    await context.admin.changeMember(nodeId, move, options);
    return { members: await changedMembers(context, options) };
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
    return { members: await changedMembers(context, options) };
  },
};

/** The members in this node's own state, which has the change that the node has just made. */
function changedMembers(
  context: EtcdContext,
  options: CallOptions,
): Promise<Member[]> {
  const members = membersOf(context, { ...options, serializable: true });
  return afterChange(members, "The members have changed");
}

async function membersOf(
  context: EtcdContext,
  options: CallOptions & { serializable: boolean },
): Promise<Member[]> {
  const members = await context.admin.members(options);
  return members.map((member) => toMember(member, context));
}

function toMember(member: MemberInfo, context: EtcdContext): Member {
  const { nodeId, isLearner, isStarted, address } = member;
  const { memberId, isSecure } = context;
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
