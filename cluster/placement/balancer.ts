/**
 * Decides where the replicas and leaders of all groups should be. It runs on the leader of
 * `default`, which calls it regularly with the state of the cluster and carries out its decisions:
 *
 * - `place`: a new list of hosts for a group, which differs from the current list by one replica.
 *   If it replaces the leader's replica, the leadership goes to the new replica.
 * - `transferLeadership`: another replica of a group becomes its leader.
 *
 * Repairs come first, and then the places that operators have chosen for leaders. Then the balancer
 * makes the nodes more even (`planned_cluster.ts`), and prefers transfers, which copy nothing. To
 * avoid moves that would soon be undone, it acts only on nodes that have had too much or too little
 * for a while, and then doesn't move the same group for a while.
 *
 * Like the Raft core, it has no clock, no random numbers and no I/O. What it remembers between two
 * calls only delays decisions, so a new leader can begin without it.
 *
 * @module
 */

import type { GroupId, HostId } from "../../store/catalogue.ts";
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
  /** A node that is down for longer loses its replicas. */
  readonly replaceAfterMs: number;
  /** Before the balancer acts, nodes must have had too much or too little for this long. */
  readonly unevenMs: number;
  /** How long a group isn't balanced again. */
  readonly restMs: number;
  /** No further repair starts while this many bytes are being copied. */
  readonly repairBytesMax: number;
  /** The same limit, for the copies to one node. */
  readonly repairBytesPerNodeMax: number;
  /** Balancing isn't urgent: it waits while this many replicas are being copied. */
  readonly copiesMax: number;
  /** Balancing also waits while this many replicas are being copied to one node. */
  readonly copiesPerNodeMax: number;
}

const BALANCER_DEFAULTS: BalancerOptions = {
  replaceAfterMs: 300_000,
  unevenMs: 20_000,
  restMs: 30_000,
  repairBytesMax: 32 * LARGE_COPY_BYTES,
  repairBytesPerNodeMax: 2 * LARGE_COPY_BYTES,
  copiesMax: 16,
  copiesPerNodeMax: 2,
};

/** Uneven nodes for which one call looks for moves. */
const NODES_PER_CALL_MAX = 10;
/** The fullest and emptiest nodes, which usually have a good move for an uneven node. */
const FEW_NODES = 10;
/** Copying a smaller replica costs as much as copying this many bytes. */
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
  /** Nodes with too much or too little, and since when. */
  #unevenSinceMs = new Map<HostId, number>();
  /** Groups that were balanced, and until when they rest. */
  readonly #restUntilMs = new Map<GroupId, number>();

  constructor(options: Partial<BalancerOptions> = {}) {
    this.#options = { ...BALANCER_DEFAULTS, ...options };
  }

  /**
   * Decides on at most one change per group. It changes a moving group only if the move has failed.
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
   * Brings a leader to its place. Moves a replica there if necessary, unless the replicas would be
   * closer.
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
    // One long search per call. If it fails, the other nodes get their turn in the next calls.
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
   * The best change that makes a node more even with the others; "none" if there is none, "later"
   * if too many replicas are being copied. Considers the `searched` fullest and emptiest nodes.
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
    // A node can have too much to do and too little to store, so the other way can help, too.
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

// Decides which groups need a replica on another node, whatever the load:
//
// 1. a node has lost its disk, or is down for long
// 2. the group has fewer or more replicas than it should
// 3. a node is draining
// 4. two replicas share a machine or a zone, and the cluster has enough of them
//
// A group without a majority can't change its members. It waits until its nodes return.

/** The most urgent first. */
const REASONS = ["lost", "count", "drain", "apart"] as const;
type RepairReason = typeof REASONS[number];

/** A replica that must be replaced, added (`from` is null) or removed. */
interface Problem {
  readonly reason: RepairReason;
  readonly from: HostId | null;
}

type Need = Problem & { readonly planned: PlannedGroup };

/** Decides on the most urgent repairs, as many as the limits allow. */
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
    const isSurplus = group.hosts.length > group.replicasWanted;
    if (!isSurplus && cluster.copyBytes >= limits.repairBytesMax) break;
    const to = isSurplus ? null : chooseTarget(cluster, need, isReady);
    if (to !== null && !isReady(to)) continue;
    // The catalogue lets a group drop a failed additional replica, but not replace it in one step.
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
  // The balancer undoes a move to a node that is down or gone, because the move blocks the group's
  // other repairs. It lets a move to a full disk wait: an undo would free the space, and the move
  // would begin again. It drops a replica on a removed node, which would otherwise count toward the
  // majority for ever.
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
  /** For each number of replicas, the conflicts that can't be avoided. */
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

/** Finds a move whose target can't complete it. The balancer then redirects or undoes the move. */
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
      node.isUp && !node.isAvailable;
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
    // Replicas of nodes that have a new disk or were removed come first: the others may have no
    // node to go to.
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

/** The replica with the most conflicts; a follower if possible. */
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
  // Also the nodes that have lost their disk since: a group has one replica per node.
  const taken = group.hosts.filter((host) => host !== from).map(nodeOfMember);
  const added = amountsOn(undefined, planned);
  const oldNode = from === null ? null : nodeOfMember(from);
  const cost = (node: PlannedNode): number => {
    // The node that the move should have emptied still has the data.
    if (group.voters.includes(node.host)) return -2;
    // The node that has lost its disk: the others have their share already.
    if (node.nodeId === oldNode) return -1;
    // A busy node still counts: it is better to wait for it than to break the rule.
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
  // A draining node keeps the replicas that no other node can take, even if it has lost its disk or
  // a file.
  const keeper = from ?? group.vacated;
  if (best !== null || keeper === undefined) return best;
  const node = cluster.storingNodeOf(keeper);
  return node === undefined || replicas.includes(node) ? null : node;
}
