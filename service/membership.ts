/**
 * Membership changes requested by clients of any node. The leader decides on them; this node
 * proposes a change repeatedly until it is in effect here or the deadline has passed.
 *
 * ```text
 *   add      invited ──▶ the node is started without data ──▶ learner ──▶ caught up ──▶ voter
 *   hold     the same, but the node stays a learner until it is promoted
 *   move     the other nodes connect to the new address, where the node must be restarted
 *   remove   the other nodes disconnect, and the process of the node exits
 * ```
 *
 * @module
 */

import { addressProblem, isSameAddress } from "../base/address.ts";
import type { NodeConfig } from "../base/config.ts";
import { DkvError, OutcomeUnknownError } from "../base/errors.ts";
import type { Group } from "../cluster/group/group.ts";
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
import type { ChangeRefusal } from "../cluster/group/join.ts";
import type {
  Configuration,
  ConfigurationChange,
  MemberId,
} from "../replicate/message.ts";

/** A member of the cluster, as clients see it. */
export interface MemberInfo {
  readonly nodeId: string;
  /** Receives the log but does not vote. */
  readonly isLearner: boolean;
  /** False for an invited node that has not joined yet. */
  readonly isStarted: boolean;
  /** The replicated `host:port`, or else the one in this node's configuration; null if neither exists. */
  readonly address: string | null;
  /** Its address if it was invited by address, otherwise its `nodeId`. Does not change. */
  readonly invitedAs: string;
}

/** A change that is not in effect yet is proposed again after this many ticks. */
const PROPOSE_TICKS = 10;

export interface MembershipOptions {
  /** The nodes in this node's configuration. */
  readonly nodes: readonly Pick<NodeConfig, "id" | "address">[];
  /** Whether this process may connect to `host:port`. */
  readonly mayReach: (address: string) => boolean;
}

/** When a change is no longer proposed. */
export interface ChangeLimits {
  readonly timeoutMs: number;
  /** True once another attempt of the same write has made the change. */
  isOver(): boolean;
}

export class Membership {
  readonly #options: MembershipOptions;
  readonly #group: Group;
  readonly #tickMs: number;

  constructor(
    group: Group,
    { tickMs, ...options }: MembershipOptions & { tickMs: number },
  ) {
    this.#options = options;
    this.#group = group;
    this.#tickMs = tickMs;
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
        address: place?.address ?? this.#options.nodes.find(({ id }) =>
          id === nodeId
        )?.address ?? null,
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

  /**
   * Invites a node by its id or, if that is unknown, by its address. With `hold` it stays a learner
   * until it is promoted.
   *
   * @throws {DkvError} MEMBERSHIP_REFUSED, OUTCOME_UNKNOWN
   */
  add(
    nodeId: string,
    { hold, address, ...limits }: ChangeLimits & {
      hold: boolean;
      address: string;
    },
  ): Promise<void> {
    this.#checkAddress(nodeId, address);
    const known = this.list().find((member) => member.nodeId === nodeId);
    if (known !== undefined && !isSameAddress(known.address ?? "", address)) {
      refuse(
        `${nodeId} is already a member, at ${known.address}. To move it, use: dkv member replace`,
      );
    }
    const member = invitedMember(nodeId);
    return this.#change(limits, (configuration) => {
      const isMember = membersOn(nodeId, configuration).length > 0 ||
        // The node may have joined under its own name since it was invited by address.
        configuration.places?.some(({ invitedAs }) => invitedAs === nodeId);
      if (isMember) return null;
      return {
        addLearners: [member],
        places: [{ member, address }],
        ...(hold ? { hold: [member] } : {}),
      };
    });
  }

  /** Sets the address of a node. Throws as {@linkcode add}. */
  move(
    nodeId: string,
    { address, ...limits }: ChangeLimits & { address: string },
  ): Promise<void> {
    this.#checkAddress(nodeId, address);
    return this.#change(limits, (configuration) => {
      const members = membersOn(nodeId, configuration);
      if (members.length === 0) refuse(`${nodeId} is not a member`);
      const places = members
        .filter((member) => placeOf(configuration, member)?.address !== address)
        .map((member) => ({
          ...placeOf(configuration, member),
          member,
          address,
        }));
      return places.length === 0 ? null : { places };
    });
  }

  /** Removes a node. Throws as {@linkcode add}. */
  remove(nodeId: string, limits: ChangeLimits): Promise<void> {
    return this.#change(limits, (configuration) => {
      const remove = membersOn(nodeId, configuration);
      return remove.length === 0 ? null : { remove };
    });
  }

  /** Makes a learner a voter once it has caught up. Throws as {@linkcode add}. */
  promote(nodeId: string, limits: ChangeLimits): Promise<void> {
    return this.#change(limits, (configuration) => {
      const promote = membersOn(nodeId, configuration)
        .filter((member) => configuration.learners.includes(member));
      return promote.length === 0 ? null : { promote };
    });
  }

  #checkAddress(nodeId: string, address: string): void {
    const problem = addressProblem(address);
    if (problem !== null) refuse(problem);
    const other = this.list().find((member) =>
      member.nodeId !== nodeId && isSameAddress(member.address ?? "", address)
    );
    if (other !== undefined) {
      refuse(`${address} is the address of ${other.nodeId}`);
    }
    if (this.#options.mayReach(address)) return;
    refuse(
      `This node has no permission to connect to ${address}. Choose an address like the addresses of the other ` +
        "nodes, with the same port. Or add it to allowedPeers and restart the nodes, one after the other",
    );
  }

  /**
   * `plan` returns the change to propose, or null once it is in effect. Fails at once if the leader
   * refuses the change for a reason that doesn't pass by itself.
   */
  async #change(
    { timeoutMs, isOver }: ChangeLimits,
    plan: (configuration: Configuration) => ConfigurationChange | null,
  ): Promise<void> {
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
      const change = isOver() ? null : plan(configuration);
      if (change === null) return;
      if (tick % PROPOSE_TICKS === 0 && !isJoint(configuration)) {
        changeConfiguration(configuration, change); // Throws if the change is invalid.
        pending++;
        this.#group.configure(change, refused);
      }
      await new Promise((resolve) => setTimeout(resolve, this.#tickMs));
      if (isFinal && pending === 0) refuse(reason);
    }
    const error = new DkvError(
      "MEMBERSHIP_REFUSED",
      `The membership did not change within ${timeoutMs} ms: ${reason}`,
    );
    throw pending === 0 ? error : new OutcomeUnknownError(error);
  }
}

function refuse(reason: string): never {
  throw new DkvError("MEMBERSHIP_REFUSED", reason);
}

function membersOn(nodeId: string, configuration: Configuration): MemberId[] {
  return futureMembersOf(configuration)
    .filter((member) => nodeOfMember(member) === nodeId);
}
