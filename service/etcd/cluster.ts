/**
 * etcd's `Cluster` service, which lists and changes the members.
 *
 * In etcd's API, a member is added by its address. If this node's configuration file lists a node
 * at that address, dkv adds it by its name. Otherwise, the address serves as its name until the
 * node joins.
 *
 * @module
 */

import type * as grpc from "@grpc/grpc-js";
import { isAddress, isSameAddress } from "../../base/address.ts";
import { hasCode } from "../../base/errors.ts";
import { afterChange } from "../../base/outcome.ts";
import { type EtcdContext, memberContext } from "./handler.ts";
import { type Handlers, unaryHandlers } from "../server/handler.ts";
import { EtcdError } from "./errors.ts";
import type { MemberInfo } from "../membership.ts";
import type { CallOptions } from "../admission.ts";

/** The handlers of `etcdserverpb.Cluster`. */
export function clusterHandlers(
  context: EtcdContext,
): grpc.UntypedServiceImplementation {
  // As in etcd, the headers of this service have no revision.
  return unaryHandlers(memberContext(context, 0), CLUSTER);
}

const CLUSTER: Handlers<EtcdContext> = {
  async MemberList(wire, context, options) {
    return {
      members: await membersOf(context, {
        ...options,
        serializable: !wire.linearizable,
      }),
    };
  },

  async MemberAdd(wire, context, options) {
    const { admin, config } = context;
    const address = addressIn(wire.peerURLs);
    const before = await context.admin.membersToChange(options);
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
    const hold = wire.isLearner as boolean;
    await admin.changeMember(nodeId, { type: "add", address, hold }, options);
    const member = wireMember({
      nodeId,
      isLearner: hold,
      isStarted: false,
      address,
      invitedAs: nodeId,
    }, context);
    return { member, members: await changedMembers(context, options) };
  },

  async MemberRemove(wire, context, options) {
    const { nodeId } = await memberOf(wire.ID, context, options);
    await context.admin.changeMember(nodeId, { type: "remove" }, options);
    return { members: await changedMembers(context, options) };
  },

  async MemberUpdate(wire, context, options) {
    const { nodeId } = await memberOf(wire.ID, context, options);
    const address = addressIn(wire.peerURLs);
    const others = (await context.admin.membersToChange(options))
      .filter((member) => member.nodeId !== nodeId);
    if (others.some((member) => isAt(member, address))) {
      throw new EtcdError("peerUrlExists");
    }
    await context.admin.changeMember(
      nodeId,
      { type: "move", address },
      options,
    );
    return { members: await changedMembers(context, options) };
  },

  async MemberPromote(wire, context, options) {
    const member = await memberOf(wire.ID, context, options);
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

/** From this node's own state, which has the change that it has just made. */
function changedMembers(
  context: EtcdContext,
  options: CallOptions,
): Promise<object[]> {
  const members = membersOf(context, { ...options, serializable: true });
  return afterChange(members, "The members have changed");
}

async function membersOf(
  context: EtcdContext,
  options: CallOptions & { serializable: boolean },
): Promise<object[]> {
  const members = await context.admin.members(options);
  return members.map((member) => wireMember(member, context));
}

/** A `Member` message. */
function wireMember(member: MemberInfo, context: EtcdContext): object {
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
  number: string,
  context: EtcdContext,
  options: CallOptions,
): Promise<MemberInfo> {
  const members = await context.admin.membersToChange(options);
  const member = members.find(({ nodeId }) =>
    context.memberId(nodeId) === number
  );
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
