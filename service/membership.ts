/**
 * Adds, moves, promotes and removes the nodes of the cluster, which are the members of `default`,
 * for `admin_service.ts`. A client may ask any node. The leader decides on a change; this node
 * proposes a change repeatedly until it is in effect here or the deadline has passed.
 *
 * ```text
 *   add      invited ──▶ the node is started without data ──▶ learner ──▶ caught up ──▶ voter
 *   hold     the same, but the node stays a learner until it is promoted
 *   move     the other nodes connect to the new address, where the node must be restarted
 *   remove   the other nodes disconnect, and the process of the node exits
 * ```
 *
 * An _invited_ node has been added by an administrator, but hasn't joined yet. Addresses are part
 * of the replicated configuration, so they survive restarts and snapshots.
 *
 * The configuration calls a member's address its _place_. A stored address is _stale_, and isn't
 * used, if it was stored before a node's data directory was moved or copied.
 *
 * @module
 */

import { addressProblem, isSameAddress } from "../base/network/address.ts";
import { DkvError, OutcomeUnknownError } from "../base/errors.ts";
import {
  invitedMember,
  isInvited,
  nodeOfMember,
} from "../cluster/peer/identity.ts";
import {
  changeConfiguration,
  futureMembersOf,
  isJoint,
  placeOf,
} from "../replicate/members.ts";
import type { PeerAddresses } from "../cluster/membership/peer_addresses.ts";
import type { ChangeRefusal } from "../cluster/group/join.ts";
import type {
  Configuration,
  ConfigurationChange,
} from "../replicate/message.ts";

/** A member of the cluster, as clients see it. */
export interface MemberInfo {
  readonly nodeId: string;
  /** Receives the log but does not vote. */
  readonly isLearner: boolean;
  /** False for an invited node that has not joined yet. */
  readonly isStarted: boolean;
  /**
   * The `host:port` that the cluster has stored for the node, unless it is stale, or else the
   * address in this node's configuration file. Null if neither exists.
   */
  readonly address: string | null;
  /** Its address if it was invited by address, otherwise its `nodeId`. Does not change. */
  readonly invitedAs: string;
}

/**
 * A node is added by its id. etcd's `MemberAdd` names only an address, so if the id is unknown, the
 * address serves as the `nodeId` until the node joins. With `hold`, the node stays a learner until
 * it is promoted, which waits until it has caught up.
 */
export type MemberChange =
  | { readonly type: "add"; readonly address: string; readonly hold: boolean }
  | { readonly type: "move"; readonly address: string }
  | { readonly type: "promote" | "remove" };

/** A change that is not in effect yet is proposed again after this many ticks. */
const PROPOSE_TICKS = 10;

export interface MembershipOptions {
  readonly addresses: Pick<PeerAddresses, "ofMember" | "confirm">;
  /** Whether this process may connect to `host:port`. */
  readonly mayReach: (address: string) => boolean;
}

/** Says when to stop proposing a change. */
export interface ChangeLimits {
  readonly timeoutMs: number;
  /** True once another attempt of the same write has made the change. */
  isOver(): boolean;
}

/** What the membership needs from the replica of `default`. `Group` explains each member. */
export interface ConfigurableReplica {
  readonly configuration: Configuration;
  readonly membership: {
    request(
      change: ConfigurationChange,
      refused: (refusal: ChangeRefusal) => void,
    ): void;
  };
}

export class Membership {
  readonly #options: MembershipOptions & { tickMs: number };
  readonly #group: ConfigurableReplica;

  constructor(
    group: ConfigurableReplica,
    options: MembershipOptions & { tickMs: number },
  ) {
    this.#options = options;
    this.#group = group;
  }

  /** The members that this node knows, sorted by node id. */
  list(): MemberInfo[] {
    const { configuration } = this.#group;
    return futureMembersOf(configuration).map((member) => {
      const nodeId = nodeOfMember(member);
      const place = placeOf(configuration, member);
      return {
        nodeId,
        isLearner: configuration.learners.includes(member),
        isStarted: !isInvited(member),
        address: this.#options.addresses.ofMember(configuration, member) ??
          null,
        invitedAs: place?.invitedAs ?? nodeId,
      };
    }).sort((a, b) => a.nodeId < b.nodeId ? -1 : 1);
  }

  /** The {@linkcode MemberInfo.invitedAs} of a node. */
  invitedAs(nodeId: string): string {
    const known = this.#group.configuration.places?.find(({ member }) =>
      nodeOfMember(member) === nodeId
    );
    return known?.invitedAs ?? nodeId;
  }

  #checkAddress(
    nodeId: string,
    { type, address }: MemberChange & { address: string },
  ): void {
    const problem = addressProblem(address);
    if (problem !== null) refuse(problem);
    const other = this.list().find((member) =>
      member.nodeId !== nodeId && isSameAddress(member.address ?? "", address)
    );
    if (other !== undefined) {
      refuse(`${address} is the address of ${other.nodeId}`);
    }
    if (!this.#options.mayReach(address)) {
      refuse(
        `This node has no permission to connect to ${address}. Choose an address like the addresses of the other ` +
          "nodes, with the same port. Or add it to allowedPeers and restart the nodes, one after the other",
      );
    }
    const known = this.list().find((member) => member.nodeId === nodeId);
    if (type === "move" || known === undefined) return;
    if (isSameAddress(known.address ?? "", address)) return;
    refuse(
      `${nodeId} is already a member, at ${
        known.address ?? "an unknown address"
      }. To move it, use: dkv member replace`,
    );
  }

  /**
   * Resolves when the change is in effect on this node. Fails at once if the leader refuses the
   * change for a reason that doesn't pass by itself.
   *
   * @throws {DkvError} MEMBERSHIP_REFUSED, OUTCOME_UNKNOWN
   */
  async change(
    nodeId: string,
    wanted: MemberChange,
    { timeoutMs, isOver }: ChangeLimits,
  ): Promise<void> {
    if ("address" in wanted) {
      this.#checkAddress(nodeId, wanted);
      // An address that an operator gives is no longer stale.
      this.#options.addresses.confirm({ nodeId, address: wanted.address });
    }
    const end = performance.now() + timeoutMs;
    let reason = "too few voters are reachable";
    /** Changes that were sent and may still take effect. */
    let pending = 0;
    let isFinal = false;
    const refused = (refusal: ChangeRefusal) => {
      pending--;
      reason = refusal.reason;
      isFinal = !refusal.isBusy;
    };
    for (let tick = 0; performance.now() < end; tick++) {
      const { configuration } = this.#group;
      const change = isOver() ? null : plan(nodeId, wanted, configuration);
      if (change === null) return;
      if (tick % PROPOSE_TICKS === 0 && !isJoint(configuration)) {
        changeConfiguration(configuration, change); // Throws if the change is invalid.
        pending++;
        this.#group.membership.request(change, refused);
      }
      await new Promise((resolve) => setTimeout(resolve, this.#options.tickMs));
      if (isFinal && pending === 0) refuse(reason);
    }
    const error = new DkvError(
      "MEMBERSHIP_REFUSED",
      `The membership did not change within ${timeoutMs} ms: ${reason}`,
    );
    throw pending === 0 ? error : new OutcomeUnknownError(error);
  }
}

export function refuse(reason: string): never {
  throw new DkvError("MEMBERSHIP_REFUSED", reason);
}

/** The change to propose; null once it is in effect. */
function plan(
  nodeId: string,
  change: MemberChange,
  configuration: Configuration,
): ConfigurationChange | null {
  const { learners, places: known = [] } = configuration;
  const members = futureMembersOf(configuration)
    .filter((member) => nodeOfMember(member) === nodeId);
  switch (change.type) {
    case "add": {
      // The node may have joined under its own name since it was invited by address.
      const wasInvited = known.some(({ invitedAs }) => invitedAs === nodeId);
      if (members.length > 0 || wasInvited) return null;
      const member = invitedMember(nodeId);
      return {
        addLearners: [member],
        places: [{ member, address: change.address }],
        ...change.hold && { hold: [member] },
      };
    }
    case "move": {
      if (members.length === 0) refuse(`${nodeId} is not a member`);
      const { address } = change;
      const places = members.flatMap((member) => {
        const place = placeOf(configuration, member);
        return place?.address === address ? [] : { ...place, member, address };
      });
      return places.length === 0 ? null : { places };
    }
    case "remove":
      return members.length === 0 ? null : { remove: members };
    case "promote": {
      const promote = members.filter((member) => learners.includes(member));
      return promote.length === 0 ? null : { promote };
    }
  }
}
