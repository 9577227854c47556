/**
 * Decides where the replicas and leaders of all groups should be. It runs on the leader of
 * `default`, which calls it regularly with the state of the cluster and carries out its decisions:
 *
 * - `place`: a new list of hosts for a group, which differs from the current list by one replica.
 *   If it replaces the leader's replica, the leadership goes to the new replica.
 * - `transferLeadership`: another replica of a group becomes its leader.
 *
 * Like the Raft core, it has no clock, no random numbers and no I/O. What it remembers between two
 * calls only delays decisions, so a new leader can begin without it.
 *
 * `planned_cluster.ts` defines the model in which it plans. The _conflicts_ of replicas are a
 * penalty for the machines and zones that they share (`placement.ts`).
 *
 * @module
 */

import type { GroupId, HostId } from "../../store/catalogue/catalogue.ts";
import { MIB } from "../../base/limits.ts";
import {
  addedConflicts,
  bestNode,
  chooseNodes,
  conflictsAmong,
  conflictsWith,
  hostsAt,
} from "./placement.ts";
import {
  amountsOn,
  type ClusterState,
  type Evenness,
  LARGE_COPY_BYTES,
  leadershipAmounts,
  PlannedCluster,
  type PlannedGroup,
  type PlannedNode,
} from "./planned_cluster.ts";
import { nodeOfMember } from "../peer/identity.ts";

export type Decision =
  | {
    readonly type: "place";
    readonly group: GroupId;
    readonly hosts: readonly HostId[];
    readonly reason: RepairReason | "leader" | "balance";
  }
  | {
    readonly type: "transferLeadership";
    readonly group: GroupId;
    /** The host of the new leader. */
    readonly target: HostId;
  };

export interface BalancerOptions {
  /**
   * A node that is down for longer loses its replicas. An election doesn't restart this time, but a
   * leader counts only the time since its own start.
   */
  readonly replaceAfterMs: number;
  /**
   * The balancer only acts on a node whose load or data has differed from the mean for this long.
   */
  readonly unevenMs: number;
  /** After the balancer has moved a group for evenness, it leaves the group alone for this long. */
  readonly restMs: number;
  /** No further repair starts while this many bytes are being copied. */
  readonly repairBytesMax: number;
  /** No further repair starts to a node while this many bytes are being copied to that node. */
  readonly repairBytesPerNodeMax: number;
  /** Balancing isn't urgent: it waits while this many replicas are being copied. */
  readonly copiesMax: number;
  /** Balancing also waits while this many replicas are being copied to one node. */
  readonly copiesPerNodeMax: number;
}

export const BALANCER_DEFAULTS: BalancerOptions = {
  replaceAfterMs: 300_000,
  unevenMs: 20_000,
  restMs: 30_000,
  repairBytesMax: 32 * LARGE_COPY_BYTES,
  repairBytesPerNodeMax: 2 * LARGE_COPY_BYTES,
  copiesMax: 16,
  copiesPerNodeMax: 2,
};

/** The most uneven nodes for which one call of `decide` looks for moves. */
const NODES_PER_CALL_MAX = 10;
/**
 * A short search for a move considers only this many of the fullest and of the emptiest nodes. They
 * usually offer a good move, and searching all nodes is slow in a large cluster.
 */
const FEW_NODES = 10;
/**
 * The fixed cost of a move, expressed in bytes. It is added to the size of the replica when moves
 * are compared, so that a tiny replica doesn't seem free to move.
 */
const COPY_BYTES_MIN = 16 * MIB;

/** A way to make two nodes more even. */
interface Move {
  readonly planned: PlannedGroup;
  readonly from: PlannedNode;
  readonly to: PlannedNode;
  /** Higher is better. */
  readonly value: number;
}

export class Balancer {
  readonly #options: BalancerOptions;
  /** The nodes whose load or data differs too much from the mean, each with the time since when. */
  #unevenSinceMs = new Map<HostId, number>();
  /**
   * The groups that were recently moved for evenness, each with the time until which it is left
   * alone.
   */
  readonly #restUntilMs = new Map<GroupId, number>();

  constructor(options: Partial<BalancerOptions> = {}) {
    this.#options = { ...BALANCER_DEFAULTS, ...options };
  }

  /**
   * Returns the next changes, at most one per group. A group that is already moving is only changed
   * if its move has failed.
   *
   * One call of `decide` builds a model of the cluster (`planned_cluster.ts`), and enters each
   * decision there, so that the later decisions see it. It has three phases:
   *
   * 1. `repairReplicas` mends groups whatever the load, the most urgent of the `REASONS` first.
   * 2. `#placeLeader` brings leaders to the places that operators have chosen for them.
   * 3. `#balance` makes the nodes more even, and prefers transfers, which copy nothing. To avoid
   *    moves that would soon be undone, it acts only on nodes that have had too much or too little
   *    for `unevenMs`, and then doesn't move the same group for `restMs`.
   */
  decide(state: ClusterState): Decision[] {
    const cluster = new PlannedCluster(state, this.#options.replaceAfterMs);
    return [
      ...repairReplicas(cluster, this.#options),
      ...cluster.groups.flatMap((planned) =>
        this.#placeLeader(planned, cluster) ?? []
      ),
      ...this.#balance(cluster, state.timeMs),
    ];
  }

  /**
   * Moves the leadership of a group to the node or zone that an operator has chosen for it. If the
   * group has no replica there, it first moves a replica, unless more replicas would then share a
   * machine or a zone.
   */
  #placeLeader(
    planned: PlannedGroup,
    cluster: PlannedCluster,
  ): Decision | null {
    const { group: { id: group }, leader, replicas } = planned;
    if (leader === null || planned.isFixed || planned.isMoving) return null;
    if (mayLead(leader, planned)) return null;
    const added = leadershipAmounts(planned);
    const cost = (node: PlannedNode) =>
      cluster.evenness.cost(node.amounts, added);
    const nodes = cluster.available.filter((node) => mayLead(node, planned))
      .sort((a, b) => cost(a) - cost(b));
    const target = nodes.find((node) => replicas.includes(node));
    if (target !== undefined) return cluster.transfer(planned, target);
    const { copiesMax, copiesPerNodeMax } = this.#options;
    if (!this.#mayBalance(planned) || cluster.copies >= copiesMax) return null;
    for (const to of nodes.filter((node) => node.incoming < copiesPerNodeMax)) {
      const from = replicas.find((from) =>
        addedConflicts(replicas, { from, to }) <= 0
      );
      if (from === undefined) continue;
      const hosts = cluster.replace(planned, { from: from.host, to });
      return { type: "place", group, hosts, reason: "leader" };
    }
    return null;
  }

  #balance(cluster: PlannedCluster, timeMs: number): Decision[] {
    for (const [group, untilMs] of this.#restUntilMs) {
      if (untilMs <= timeMs) this.#restUntilMs.delete(group);
    }
    const nodes = this.#unevenNodes(cluster, timeMs);
    if (nodes.length === 0) return [];
    for (const planned of cluster.groups) {
      if (!this.#mayBalance(planned)) planned.isFixed = true;
    }
    const decisions: Decision[] = [];
    const decided = (decision: Decision) => {
      this.#restUntilMs.set(decision.group, timeMs + this.#options.restMs);
      decisions.push(decision);
    };
    /** The first node for which the short search finds nothing. */
    let stuck: PlannedNode | null = null;
    for (const node of nodes.slice(0, NODES_PER_CALL_MAX)) {
      const decision = this.#improve(node, { cluster, searched: FEW_NODES });
      if (decision === "none") stuck ??= node;
      else if (decision !== "later") decided(decision);
    }
    if (stuck === null) return decisions;
    // Searching all nodes is slow, so each call does it for only one node. If that finds nothing
    // either, the node's waiting time starts again, so that the next calls search for other nodes.
    const decision = this.#improve(stuck, { cluster, searched: Infinity });
    if (decision === "none") this.#unevenSinceMs.set(stuck.host, timeMs);
    else if (decision !== "later") decided(decision);
    return decisions;
  }

  /** The nodes that have been uneven for long enough, the worst first. */
  #unevenNodes(cluster: PlannedCluster, timeMs: number): PlannedNode[] {
    const { available, evenness } = cluster;
    const uneven = available
      .map((node) => ({ node, distance: evenness.distance(node.amounts) }))
      .filter(({ distance }) => distance > 0)
      .sort((a, b) => b.distance - a.distance).map(({ node }) => node);
    const sinceMs = (host: HostId) => this.#unevenSinceMs.get(host) ?? timeMs;
    this.#unevenSinceMs = new Map(
      uneven.map(({ host }) => [host, sinceMs(host)]),
    );
    return uneven.filter(({ host }) =>
      timeMs - sinceMs(host) >= this.#options.unevenMs
    );
  }

  #mayBalance({ group, replicas, leader, isMoving }: PlannedGroup): boolean {
    return !isMoving && leader !== null &&
      replicas.length === group.hosts.length &&
      replicas.every(({ isUp }) => isUp) && !this.#restUntilMs.has(group.id);
  }

  /**
   * Finds the best change that brings a node closer to the mean: a transfer of leadership if
   * possible, otherwise the move of a replica. Returns "none" if no change helps, and "later" if
   * too many replicas are being copied. For a move, it considers only as many of the fullest and
   * emptiest nodes as `searched` says.
   */
  #improve(
    node: PlannedNode,
    { cluster, searched }: { cluster: PlannedCluster; searched: number },
  ): Decision | "none" | "later" {
    const { evenness } = cluster;
    const transfer = bestTransfer(node, evenness);
    if (transfer !== null) {
      return cluster.transfer(transfer.planned, transfer.to);
    }
    const { copiesMax, copiesPerNodeMax } = this.#options;
    if (cluster.copies >= copiesMax) return "later";
    const isReady = ({ incoming }: PlannedNode) => incoming < copiesPerNodeMax;
    const nodes = emptiestFirst(cluster);
    const isEmpty = nodes.indexOf(node) < nodes.length / 2;
    if (isEmpty && !isReady(node)) return "later";
    const to = nodes.slice(0, searched).filter(isReady);
    const away = () => bestMove([node], { to, evenness });
    const from = nodes.toReversed().slice(0, searched);
    const here = () => bestMove(from, { to: [node], evenness });
    // An empty node first tries to take a replica, and a full node to give a replica away. The
    // opposite direction can help, too, since a node can have too much load and too little data.
    const move = isEmpty ? here() ?? away() : away() ?? here();
    if (move === null) return "none";
    const { planned } = move;
    const hosts = cluster.replace(planned, {
      from: move.from.host,
      to: move.to,
    });
    const group = planned.group.id;
    return { type: "place", group, hosts, reason: "balance" };
  }
}

/** False if an operator wants the group's leader somewhere else. */
function mayLead(node: PlannedNode, { group }: PlannedGroup): boolean {
  const place = group.leaderPlace;
  return place === undefined || hostsAt(place, [node]).length > 0;
}

/** The best transfer of leadership away from a node, or to it. */
function bestTransfer(node: PlannedNode, evenness: Evenness): Move | null {
  let found: Move | null = null;
  for (const planned of node.groups) {
    const { leader, replicas, isFixed } = planned;
    if (isFixed || leader === null) continue;
    const moved = leadershipAmounts(planned);
    for (const to of leader === node ? replicas : [node]) {
      if (to === leader || !to.isAvailable || !mayLead(to, planned)) continue;
      const value = evenness.gain(leader.amounts, to.amounts, moved);
      if (value <= (found?.value ?? 0)) continue;
      found = { planned, from: leader, to, value };
    }
  }
  return found;
}

/** The move of a replica that gains the most for the bytes that it copies. */
function bestMove(
  sources: readonly PlannedNode[],
  { to: targets, evenness }: {
    to: readonly PlannedNode[];
    evenness: Evenness;
  },
): Move | null {
  let found: Move | null = null;
  for (const from of sources) {
    for (const planned of from.groups) {
      if (planned.isFixed) continue;
      const moved = amountsOn(from, planned);
      const copied = planned.group.bytes + COPY_BYTES_MIN;
      for (const to of targets) {
        const value = evenness.gain(from.amounts, to.amounts, moved) / copied;
        if (value <= (found?.value ?? 0)) continue;
        if (planned.replicas.includes(to)) continue;
        if (from === planned.leader && !mayLead(to, planned)) continue;
        if (addedConflicts(planned.replicas, { from, to }) > 0) continue;
        found = { planned, from, to, value };
      }
    }
  }
  return found;
}

function emptiestFirst(
  { available, evenness }: PlannedCluster,
): PlannedNode[] {
  return available
    .map((node) => ({ node, fullness: evenness.fullness(node.amounts) }))
    .sort((a, b) => a.fullness - b.fullness)
    .map(({ node }) => node);
}

// ---------------------------------------------------------------- repairs

/**
 * The reasons for a repair, the most urgent first:
 *
 * 1. `lost`: a node has lost its disk, was removed or is down for long, or a move has failed.
 * 2. `count`: the group has fewer or more replicas than it should.
 * 3. `drain`: a node is draining.
 * 4. `apart`: replicas share a machine or a zone, although the cluster has enough machines or
 *    zones.
 */
const REASONS = ["lost", "count", "drain", "apart"] as const;
type RepairReason = typeof REASONS[number];

/**
 * Why a group needs a repair, and the host whose replica must be replaced or removed. `from` is
 * null if a replica must be added.
 */
interface Problem {
  readonly reason: RepairReason;
  readonly from: HostId | null;
}

type Need = Problem & { readonly planned: PlannedGroup };

/**
 * Decides on the most urgent repairs, as many as the limits allow. A group without a majority can't
 * change its members, so it waits until its nodes return.
 *
 * Each group has at most one need: from `failedMove` if the group is moving, and otherwise from
 * `needOf`. After a failed move, `from` is the target of that move. The first rule that applies
 * decides:
 *
 * 1. The group has too many replicas, and no former replica: `from` is dropped.
 * 2. `chooseTarget` finds a node: that node gets a replica, in place of `from` if there is one. If
 *    the node is busy with other copies, the repair waits for a later call. If the failed move only
 *    added a replica, `from` is just dropped, because the catalogue doesn't allow redirecting such
 *    a move. A later call then adds another replica.
 * 3. No node can take the replica: `withoutTarget` undoes a move to a node that is down or gone,
 *    and drops a replica on a removed node. Any other need waits.
 */
function repairReplicas(
  cluster: PlannedCluster,
  limits: BalancerOptions,
): Decision[] {
  const needs = needsOf(cluster).sort((a, b) =>
    REASONS.indexOf(a.reason) - REASONS.indexOf(b.reason)
  );
  const repairs: Decision[] = [];
  const isReady = ({ incomingBytes }: PlannedNode) =>
    incomingBytes < limits.repairBytesPerNodeMax;
  for (const need of needs) {
    const { planned, reason, from } = need;
    const { group } = planned;
    // A failed replacement is redirected or undone, even if the group has too many replicas. The
    // move's source is already missing from `hosts`. So if the balancer only dropped the target,
    // the group would lose both replicas, even while other replicas are down.
    const isSurplus = group.hosts.length > group.replicasWanted &&
      !group.hasFormer;
    if (!isSurplus && cluster.copyBytes >= limits.repairBytesMax) break;
    const to = isSurplus ? null : chooseTarget(cluster, need, isReady);
    if (to !== null && !isReady(to)) continue;
    const isGrowing = planned.isMoving && !group.hasFormer;
    const hosts = to === null && !isSurplus
      ? withoutTarget(cluster, need)
      : cluster.replace(planned, { from, to: isGrowing ? null : to });
    if (hosts !== null) {
      repairs.push({ type: "place", group: group.id, hosts, reason });
    }
  }
  return repairs;
}

/**
 * Returns a group's new hosts when no node can take the replica, or null if the hosts don't change.
 */
function withoutTarget(
  cluster: PlannedCluster,
  { planned, from }: Need,
): HostId[] | null {
  const { group: { hosts, voters }, isMoving } = planned;
  if (from === null) return null;
  // Give up the replica in two cases. A move to a node that is down or gone is undone, because it
  // blocks the group's other repairs. A replica on a removed node is dropped, because it would
  // count toward the majority for ever. A move to a full disk keeps waiting: undoing it would free
  // the space, and the same move would begin again.
  const isHopeless = isMoving
    ? !cluster.nodes.get(from)?.isUp
    : cluster.isRemoved(from);
  if (!isHopeless) return null;
  // The replica returns to the source of the move, unless that host has left the cluster.
  const leaving = voters.filter((host) =>
    !hosts.includes(host) && cluster.nodes.has(host)
  );
  return [
    ...cluster.replace(planned, { from, to: null }),
    ...leaving.slice(-1),
  ];
}

function needsOf(cluster: PlannedCluster): Need[] {
  /**
   * For each number of replicas, the lowest possible penalty for shared machines and zones in this
   * cluster. A group with that penalty needs no repair.
   */
  const unavoidable = new Map<number, number>();
  const fewest = (count: number) =>
    conflictsAmong(chooseNodes(cluster.available, { count, cost: () => 0 }));
  const isTooClose = ({ replicas }: PlannedGroup): boolean => {
    const conflicts = conflictsAmong(replicas);
    return conflicts > 0 &&
      conflicts > unavoidable.getOrInsertComputed(replicas.length, fewest);
  };
  const needs: Need[] = [];
  for (const planned of cluster.groups) {
    const need = planned.isMoving
      ? failedMove(cluster, planned)
      : needOf(cluster, planned, isTooClose);
    if (need !== null && hasMajority(cluster, planned)) {
      needs.push({ ...need, planned });
    }
  }
  return needs;
}

/**
 * Finds a move whose target can't complete it. The balancer then redirects or undoes the move.
 *
 * A move from the _source_ c to the _target_ d passes these states (`cluster/replicas/moves.ts`):
 *
 * ```text
 *                      hosts   voters  hasFormer  isMoving
 *   before             a b c   a b c   no         no
 *   d copies the data  a b d   a b c   yes        yes
 *   d has replaced c   a b d   a b d   yes        yes
 *   after              a b d   a b d   no         no
 * ```
 *
 * A group that only gains a replica `isMoving`, too, but has no former replica.
 */
function failedMove(
  { nodes }: PlannedCluster,
  planned: PlannedGroup,
): Problem | null {
  const { hosts, voters } = planned.group;
  const from = hosts.find((host) => {
    if (voters.includes(host)) return false;
    const node = nodes.get(host);
    // A node that is down may return soon, but a full disk may stay full.
    return node === undefined || node.mustLeave ||
      (node.isUp && !node.isAvailable);
  });
  return from === undefined ? null : { reason: "lost", from };
}

function needOf(
  cluster: PlannedCluster,
  planned: PlannedGroup,
  isTooClose: (planned: PlannedGroup) => boolean,
): Problem | null {
  const { group: { hosts, replicasWanted }, replicas } = planned;
  if (replicas.length < hosts.length) {
    const lost = hosts.filter((host) =>
      replicas.every((node) => node.host !== host)
    );
    // If several replicas are lost, begin with a replica that can surely be repaired: its node is
    // back with a new disk and can take it again, or its node was removed, so it can be dropped.
    // For the others, there may be no free node.
    const first = lost.find((host) => cluster.storingNodeOf(host)) ??
      lost.find((host) => cluster.isRemoved(host));
    return { reason: "lost", from: first ?? lost[0]! };
  }
  const dead = replicas.find(({ isUp, mustLeave }) => !isUp && mustLeave);
  if (dead !== undefined) return { reason: "lost", from: dead.host };
  // Everything else can wait until a node that has just gone down returns.
  if (replicas.some(({ isUp }) => !isUp)) return null;
  const draining = replicas.find(({ mustLeave }) => mustLeave);
  if (hosts.length > replicasWanted) {
    return { reason: "count", from: (draining ?? closest(planned)).host };
  }
  if (hosts.length < replicasWanted) return { reason: "count", from: null };
  if (draining !== undefined) return { reason: "drain", from: draining.host };
  return isTooClose(planned)
    ? { reason: "apart", from: closest(planned).host }
    : null;
}

/**
 * The replica that shares the most machines and zones with the group's other replicas. If there is
 * a tie, a follower is preferred to the leader.
 */
function closest({ replicas, leader }: PlannedGroup): PlannedNode {
  const score = (node: PlannedNode) =>
    conflictsWith(node, replicas) + (node === leader ? 0 : 0.5);
  return replicas.reduce((best, node) =>
    score(node) > score(best) ? node : best
  );
}

function hasMajority(
  { nodes }: PlannedCluster,
  { group: { voters } }: PlannedGroup,
): boolean {
  const up = voters.filter((host) => nodes.get(host)?.isUp === true).length;
  return up * 2 > voters.length;
}

/**
 * Returns the best node for a new replica, even if that node is busy with other copies; null if
 * there is none.
 */
function chooseTarget(
  cluster: PlannedCluster,
  { planned, from, reason }: Need,
  isReady: (node: PlannedNode) => boolean,
): PlannedNode | null {
  const { available, evenness } = cluster;
  const { group, replicas } = planned;
  const others = replicas.filter(({ host }) => host !== from);
  // A group may have only one replica per node. So compare node ids, not hosts: a node that is back
  // with a new disk is a new host, but the group may still list its old host.
  const taken = group.hosts.filter((host) => host !== from).map(nodeOfMember);
  const added = amountsOn(undefined, planned);
  const oldNode = from === null ? null : nodeOfMember(from);
  const cost = (node: PlannedNode): number => {
    // Best is a node that is still a voter, such as the source of a failed move: it already has the
    // data.
    if (group.voters.includes(node.host)) return -2;
    // Next best is the node that had the replica before it lost its disk. That node is now empty,
    // while the others have their share.
    if (node.nodeId === oldNode) return -1;
    // A node that is busy with other copies comes last, but isn't excluded. Waiting for it is
    // better than putting two replicas on one machine or into one zone.
    return isReady(node) ? evenness.cost(node.amounts, added) : Infinity;
  };
  const leaving = replicas.find(({ host }) => host === from);
  const conflictsMax = reason === "apart" && leaving !== undefined
    ? conflictsWith(leaving, others) - 1
    : Infinity;
  const free = available.filter(({ nodeId, host }) =>
    !taken.includes(nodeId) && host !== from
  );
  const best = bestNode(free, { others, cost, conflictsMax });
  // If no other node can take the replica, it goes back to the node that has lost it through a new
  // disk or a damaged file, even if that node is draining. `vacated` is the host whose replica was
  // last dropped without a replacement.
  const keeper = from ?? group.vacated;
  if (best !== null || keeper === undefined) return best;
  const node = cluster.storingNodeOf(keeper);
  return node === undefined || replicas.includes(node) ? null : node;
}
