/**
 * The model that the balancer (`balancer.ts`) has of the cluster, as it will be when all moves are
 * complete: the moves in progress, and the moves that the balancer has just decided. With only the
 * current state, the balancer would send everything to the same empty node.
 *
 * @module
 */

import { assert } from "../../base/errors.ts";
import { MIB } from "../../base/limits.ts";
import { nodeOfMember } from "../peer/identity.ts";
import type { GroupId, HostId } from "../../store/catalogue/catalogue.ts";

/**
 * For the limits on concurrent copies, a replica counts as at least this many bytes, because even
 * an empty replica costs files, syncs and membership changes.
 */
const SMALL_COPY_BYTES = MIB;
/**
 * For the limits on concurrent copies, a replica counts as at most this many bytes, so that one
 * huge replica doesn't hold up all other repairs.
 */
export const LARGE_COPY_BYTES = 32 * MIB;

/** Where a node runs. */
export interface NodeLocation {
  /** The node's member id in the group `default`. */
  readonly host: HostId;
  readonly machine: string;
  readonly zone: string | null;
}

/** A node, as the leader of `default` knows it. */
export interface BalancerNode extends NodeLocation {
  /** Log time since when the node is unreachable, or null if it is up. */
  readonly downSinceMs: number | null;
  /** True if an operator has asked to move all replicas away from the node. */
  readonly isDraining: boolean;
  /** The node keeps its replicas, but accepts no new replicas. */
  readonly isDiskFull: boolean;
}

/** A group, as the catalogue places it and its leader reports it. */
export interface BalancerGroup {
  readonly id: GroupId;
  /** The hosts where the catalogue wants the replicas. */
  readonly hosts: readonly HostId[];
  /** The hosts of the voters that the group has now. They differ from `hosts` during a move. */
  readonly voters: readonly HostId[];
  /**
   * True while the catalogue lists _former_ replicas: the group is moving away from them, but its
   * leader may not have removed them yet.
   */
  readonly hasFormer: boolean;
  /**
   * The host whose replica was last dropped without a replacement, for example because its file was
   * damaged. The balancer falls back on that host's node if no other node can take a new replica.
   */
  readonly vacated?: HostId | undefined;
  /** How many replicas the group should have, by the settings of its database. */
  readonly replicasWanted: number;
  /** The node or zone where an operator wants the leader. */
  readonly leaderPlace?: string | undefined;
  /** The leader's host, or null while there is none. */
  readonly leader: HostId | null;
  /**
   * CPU seconds per second that the group costs its leader's node, averaged over the last reports.
   * After a leader change, the average continues from the reports of the previous leader.
   */
  readonly leaderLoad: number;
  /** CPU seconds per second that the group costs the node of each follower. */
  readonly followerLoad: number;
  /** The size of one replica. */
  readonly bytes: number;
}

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
  /** Stays the same when the node gets a new data directory, and with it a new host id. */
  readonly nodeId: string;
  readonly isUp: boolean;
  /** True if the node is up, and its disk isn't full. */
  readonly canStore: boolean;
  /** True if the node can store replicas and isn't draining, so the balancer may give it more. */
  readonly isAvailable: boolean;
  /** True if the node must lose its replicas: it has been down for long, or is draining. */
  readonly mustLeave: boolean;
  /** The sums over the node's groups: load, bytes, replicas and leaders. */
  readonly amounts: [number, number, number, number];
  readonly groups: PlannedGroup[];
  /** Replicas that are being copied to this node. */
  incoming: number;
  /**
   * The size of the replicas that are being copied to this node, as {@linkcode copyBytesOf} counts
   * it.
   */
  incomingBytes: number;
}

/** A group with its nodes. */
export interface PlannedGroup {
  readonly group: BalancerGroup;
  /**
   * The nodes of the replicas, in the order of `group.hosts`. Hosts that have lost their disk are
   * left out.
   */
  readonly replicas: readonly PlannedNode[];
  readonly leader: PlannedNode | null;
  /** True while the group may have other members than the catalogue wants. */
  readonly isMoving: boolean;
  /** True if the balancer must leave the group alone for now, or has just decided to change it. */
  isFixed: boolean;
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

  /** A node that is down for longer than `replaceAfterMs` must lose its replicas. */
  constructor(
    { nodes, groups, timeMs }: ClusterState,
    replaceAfterMs = Infinity,
  ) {
    this.nodes = new Map(nodes.map((node) => {
      const { host, machine, zone, downSinceMs, isDraining } = node;
      const isUp = downSinceMs === null;
      const canStore = isUp && !node.isDiskFull;
      const planned: PlannedNode = {
        ...{ host, machine, zone, isUp, canStore },
        nodeId: nodeOfMember(host),
        isAvailable: canStore && !isDraining,
        mustLeave: isDraining ||
          (!isUp && timeMs - downSinceMs > replaceAfterMs),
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
    const replicas = group.hosts.map((host) => this.nodes.get(host)).filter((
      node,
    ) => node !== undefined);
    const leader = this.nodes.get(group.leader ?? "") ?? null;
    const isMoving = group.hasFormer || !isSame(group.hosts, group.voters);
    const planned = { group, replicas, leader, isMoving, isFixed: false };
    for (const node of replicas) {
      add(node, amountsOn(node, planned));
      node.groups.push(planned);
      // A move to a node that is down copies nothing for now, so it doesn't count against the
      // limits.
      const isCopying = isMoving && node.isUp &&
        !group.voters.includes(node.host);
      if (isCopying) this.#addCopy(group, node);
    }
    return planned;
  }

  /**
   * Finds the node of a host, even if the node now has a new data directory and thus another host
   * id. Returns undefined if the node is down, gone or has a full disk. A draining node is
   * returned.
   */
  storingNodeOf(host: HostId): PlannedNode | undefined {
    const nodeId = nodeOfMember(host);
    return this.nodes.values().find((node) =>
      node.nodeId === nodeId && node.canStore
    );
  }

  /**
   * True if the host's node has left the cluster, and hasn't returned with a new data directory.
   */
  isRemoved(host: HostId): boolean {
    const nodeId = nodeOfMember(host);
    return this.nodes.values().every((node) => node.nodeId !== nodeId);
  }

  #addCopy(group: BalancerGroup, node: PlannedNode): void {
    node.incoming++;
    node.incomingBytes += copyBytesOf(group);
    this.copies++;
    this.copyBytes += copyBytesOf(group);
  }

  /**
   * Records in the plan that a group's replica moves from the host `from` to the node `to`, and
   * returns the group's new list of hosts. If `from` is null, the group gains a replica; if `to` is
   * null, it loses a replica. `from` may be a host that has lost its disk.
   */
  replace(
    planned: PlannedGroup,
    { from, to }: { from: HostId | null; to: PlannedNode | null },
  ): HostId[] {
    const { group } = planned;
    const old = from === null ? undefined : this.nodes.get(from);
    // If the old replica is the leader, its replacement will lead, and so gets the leader's load.
    const moved = amountsOn(old, planned);
    if (old !== undefined) add(old, moved, -1);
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

  /** Records in the plan that another node leads a group, and returns that decision. */
  transfer(planned: PlannedGroup, to: PlannedNode) {
    const moved = leadershipAmounts(planned);
    if (planned.leader !== null) add(planned.leader, moved, -1);
    add(to, moved);
    planned.isFixed = true;
    const group = planned.group.id;
    return { type: "transferLeadership", group, target: to.host } as const;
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

/** How much more a group costs the node of its leader than the node of a follower. */
export function leadershipAmounts({ group }: PlannedGroup): Amounts {
  return [group.leaderLoad - group.followerLoad, 0, 0, 1];
}

/**
 * The size with which a copy of a group counts against the limits on concurrent copies. A group
 * whose size hasn't been reported yet counts as large, to be safe.
 */
function copyBytesOf({ bytes }: BalancerGroup): number {
  if (bytes === 0) return LARGE_COPY_BYTES;
  return Math.min(Math.max(bytes, SMALL_COPY_BYTES), LARGE_COPY_BYTES);
}

/** Compares the hosts of two sets of replicas. */
function isSame(a: readonly HostId[], b: readonly HostId[]): boolean {
  return a.length === b.length && a.every((host) => b.includes(host));
}

function add({ amounts }: PlannedNode, added: Amounts, sign: 1 | -1 = 1): void {
  for (let at = 0; at < amounts.length; at++) amounts[at]! += sign * added[at]!;
}

// ---------------------------------------------------------------- evenness

// The code below measures how evenly the nodes share the work and the data, and how much a move
// would improve that.
//
// The balancer compares nodes by four measures: load, bytes, replicas and leaders. The last two
// matter for groups that are idle now and could be busy later. A measure is _even_ if all nodes
// have the mean. The sum of the squared distances from the mean, over all nodes and measures, says
// how uneven the cluster is. Each move of the balancer lowers it by a minimum amount, so a series
// of moves can't return to where it began.
//
// A node's load is the sum over its groups, so a move changes it at once, while a measurement of
// the node itself would follow late and cause further moves.

interface Measure {
  /** How much the measure counts, compared with the others. */
  readonly weight: number;
  /**
   * Differences between nodes are measured relative to the mean, but at least to this amount. So in
   * a nearly idle or empty cluster, tiny differences cause no moves.
   */
  readonly unitMin: number;
  /** A node is only uneven if it differs from the mean by at least this fraction of the mean. */
  readonly shareMin: number;
  /**
   * A node is only uneven if it also differs from the mean by at least this amount. With 4 replicas
   * on 3 nodes, the node with 2 replicas isn't uneven, since no move could improve that.
   */
  readonly amountMin: number;
}

const MEASURES: readonly Measure[] = [
  /* load     */ { weight: 1, unitMin: 0.1, shareMin: 0.1, amountMin: 0 },
  /* bytes    */
  { weight: 0.5, unitMin: 256 * MIB, shareMin: 0.2, amountMin: 0 },
  /* replicas */ { weight: 0.1, unitMin: 1, shareMin: 0.1, amountMin: 0.99 },
  /* leaders  */ { weight: 0.1, unitMin: 1, shareMin: 0.1, amountMin: 0.99 },
];

/** An amount for each of {@linkcode MEASURES}. */
export type Amounts = readonly [
  load: number,
  bytes: number,
  replicas: number,
  leaders: number,
];

/** The mean of each measure, and with it the scale on which nodes are compared. */
export class Evenness {
  readonly #scales;

  constructor(nodes: readonly Amounts[]) {
    this.#scales = MEASURES.map((measure, at) => {
      const { weight, unitMin, shareMin } = measure;
      const sum = nodes.reduce((sum, amounts) => sum + amounts[at]!, 0);
      const mean = sum / Math.max(1, nodes.length);
      const unit = Math.max(mean, unitMin);
      // The weight of a squared difference in this measure, after scaling it by the unit.
      const factor = weight / unit ** 2;
      // The least gain that a move must bring for each unit that it moves. Without this margin, two
      // nearly equal nodes could pass a replica back and forth for ever.
      const margin = weight * shareMin / 2 / unit;
      return { ...measure, mean, unit, factor, margin };
    });
  }

  /**
   * How far a node is from the mean, as a share of it, in the measure in which it is farthest. 0 if
   * all measures are close enough.
   */
  distance(node: Amounts): number {
    return Math.max(
      ...this.#scales.map(({ mean, unit, shareMin, amountMin }, at) => {
        const difference = Math.abs(node[at]! - mean);
        const share = difference / unit;
        return difference < amountMin || share < shareMin ? 0 : share;
      }),
    );
  }

  /** How much more even two nodes get if `moved` goes from one to the other; negative if less. */
  gain(from: Amounts, to: Amounts, moved: Amounts): number {
    let gain = 0;
    for (let at = 0; at < moved.length; at++) {
      const amount = moved[at]!;
      const { factor, margin } = this.#scales[at]!;
      gain += factor * amount * (from[at]! - to[at]! - amount) -
        margin * Math.abs(amount);
    }
    return gain;
  }

  /** How much less even the cluster gets if `added` comes to a node. */
  cost(node: Amounts, added: Amounts): number {
    return this.#scales.reduce(
      (sum, { factor }, at) =>
        sum + factor * added[at]! * (2 * node[at]! + added[at]!),
      0,
    );
  }

  /**
   * A single number for how much a node has to do and to store: the weighted sum of its four
   * measures, each relative to its mean.
   */
  fullness(node: Amounts): number {
    return this.#scales.reduce(
      (sum, { weight, unit }, at) => sum + weight * node[at]! / unit,
      0,
    );
  }
}
