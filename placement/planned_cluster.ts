/**
 * The cluster as it will be when all moves are complete, those in progress and those that the
 * balancer has just decided. So the balancer doesn't send everything to the same empty node.
 *
 * @module
 */

import { assert } from "../base/errors.ts";
import { MIB } from "../base/limits.ts";
import { nodeOfMember } from "../peer/identity.ts";
import type { HostId } from "../store/catalogue.ts";
import {
  type Amounts,
  type BalancerGroup,
  type BalancerNode,
  Evenness,
} from "./node_usage.ts";
import type { NodeLocation } from "./placement.ts";

/** What a copy counts at least: it also costs files, syncs and membership changes. */
const SMALL_COPY_BYTES = MIB;
/** What it counts at most, so that one huge replica doesn't hold up all other repairs. */
export const LARGE_COPY_BYTES = 32 * MIB;

export interface ClusterState {
  /** Log time. */
  readonly timeMs: number;
  /** The members of `default`. A replica on any other host has lost its disk. */
  readonly nodes: readonly BalancerNode[];
  /** All groups except `default`. */
  readonly groups: readonly BalancerGroup[];
}

/** A node with its groups. */
export interface PlannedNode extends NodeLocation {
  /** The same for all hosts that the node has been. */
  readonly nodeId: string;
  readonly isUp: boolean;
  /** True if the node can get more replicas. */
  readonly isAvailable: boolean;
  /** True if the node must lose its replicas: it has been down for long, or is draining. */
  readonly mustLeave: boolean;
  readonly amounts: [number, number, number, number];
  readonly groups: PlannedGroup[];
  /** Replicas that are being copied to this node. */
  incoming: number;
  /** What they count against the limits, see {@linkcode copyBytesOf}. */
  incomingBytes: number;
}

/** A group with its nodes. */
export interface PlannedGroup {
  readonly group: BalancerGroup;
  /** In the order of `group.hosts`, without hosts that have lost their disk. */
  readonly replicas: readonly PlannedNode[];
  readonly leader: PlannedNode | null;
  /** True while the group has other voters than the catalogue wants. */
  readonly isMoving: boolean;
  /** True if the balancer must leave the group alone for now, or has just decided to change it. */
  isFixed: boolean;
}

export interface PlannedClusterOptions {
  readonly replaceAfterMs: number;
}

export class PlannedCluster {
  readonly nodes: ReadonlyMap<HostId, PlannedNode>;
  /** The nodes that can get replicas. */
  readonly available: readonly PlannedNode[];
  readonly groups: readonly PlannedGroup[];
  readonly evenness: Evenness;
  /** Replicas that are being copied. */
  copies = 0;
  copyBytes = 0;

  constructor(
    { nodes, groups, timeMs }: ClusterState,
    { replaceAfterMs }: PlannedClusterOptions,
  ) {
    this.nodes = new Map(nodes.map((node) => {
      const { host, machine, zone, downSinceMs, isDraining } = node;
      const isUp = downSinceMs === null;
      const planned: PlannedNode = {
        ...{ host, machine, zone, isUp },
        nodeId: nodeOfMember(host),
        isAvailable: isUp && !isDraining && !node.isDiskFull,
        mustLeave: isDraining || !isUp && timeMs - downSinceMs > replaceAfterMs,
        amounts: [0, 0, 0, 0],
        groups: [],
        incoming: 0,
        incomingBytes: 0,
      };
      return [host, planned];
    }));
    this.available = [...this.nodes.values()]
      .filter(({ isAvailable }) => isAvailable);
    this.groups = groups.map((group) => this.#add(group));
    this.evenness = new Evenness(this.available.map(({ amounts }) => amounts));
  }

  #add(group: BalancerGroup): PlannedGroup {
    const replicas: PlannedNode[] = [];
    for (const host of group.hosts) {
      const node = this.nodes.get(host);
      if (node !== undefined) replicas.push(node);
    }
    const leader = group.leader === null
      ? null
      : this.nodes.get(group.leader) ?? null;
    const isMoving = !isSame(group.hosts, group.voters);
    const isFixed = false;
    const planned = { group, replicas, leader, isMoving, isFixed };
    for (const node of replicas) {
      add(node, amountsOn(node, planned));
      node.groups.push(planned);
    }
    if (isMoving) this.#countCopy(planned);
    return planned;
  }

  /** A copy to a node that is down doesn't use anything. */
  #countCopy({ group, replicas }: PlannedGroup): void {
    for (const node of replicas) {
      if (!node.isUp || group.voters.includes(node.host)) continue;
      this.#addCopy(group, node);
    }
  }

  #addCopy(group: BalancerGroup, node: PlannedNode): void {
    node.incoming++;
    node.incomingBytes += copyBytesOf(group);
    this.copies++;
    this.copyBytes += copyBytesOf(group);
  }

  /**
   * Replaces one replica of a group, and returns the hosts of the group's new replicas. Without
   * `from`, the group gets one more; without `to`, one less. `from` may be a host that has lost its
   * disk.
   */
  replace(
    planned: PlannedGroup,
    { from, to }: { from: HostId | null; to: PlannedNode | null },
  ): HostId[] {
    const { group } = planned;
    const old = from === null ? undefined : this.nodes.get(from);
    // A leader that leaves hands over to the replica that replaces it.
    const moved = amountsOn(old, planned);
    if (old !== undefined) remove(old, moved);
    if (to !== null) {
      add(to, moved);
      this.#addCopy(group, to);
    }
    planned.isFixed = true;
    const hosts = group.hosts.filter((host) => host !== from);
    if (to !== null) {
      assert(!hosts.includes(to.host), `${group.id} is on ${to.host} already`);
      hosts.push(to.host);
    }
    return hosts;
  }

  /** Transfers the leadership of a group. */
  transfer(planned: PlannedGroup, to: PlannedNode): void {
    const moved = leadershipAmounts(planned);
    if (planned.leader !== null) remove(planned.leader, moved);
    add(to, moved);
    planned.isFixed = true;
  }
}

/** What a group costs the node of one of its replicas; for a new replica, `node` is undefined. */
export function amountsOn(
  node: PlannedNode | undefined,
  { group, leader }: PlannedGroup,
): Amounts {
  return node !== undefined && node === leader
    ? [group.leaderLoad, group.bytes, 1, 1]
    : [group.followerLoad, group.bytes, 1, 0];
}

/** What a group's leader costs its node more than a follower. */
export function leadershipAmounts({ group }: PlannedGroup): Amounts {
  return [group.leaderLoad - group.followerLoad, 0, 0, 1];
}

/** A group whose size hasn't been reported yet may be large. */
function copyBytesOf({ bytes }: BalancerGroup): number {
  if (bytes === 0) return LARGE_COPY_BYTES;
  return Math.min(Math.max(bytes, SMALL_COPY_BYTES), LARGE_COPY_BYTES);
}

/** Compares the hosts of two sets of replicas. */
function isSame(a: readonly HostId[], b: readonly HostId[]): boolean {
  return a.length === b.length && a.every((host) => b.includes(host));
}

function add({ amounts }: PlannedNode, added: Amounts): void {
  for (let at = 0; at < amounts.length; at++) amounts[at]! += added[at]!;
}

function remove({ amounts }: PlannedNode, removed: Amounts): void {
  for (let at = 0; at < amounts.length; at++) amounts[at]! -= removed[at]!;
}
