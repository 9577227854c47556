/**
 * Decides which groups need a replica on another node, whatever the load:
 *
 * 1. a node has lost its disk, or is down for long
 * 2. the group has fewer or more replicas than it should
 * 3. a node is draining
 * 4. two replicas share a machine or a zone, and the cluster has enough of them
 *
 * A group without a majority can't change its members. It waits until its nodes return.
 *
 * @module
 */

import { nodeOfMember } from "../peer/identity.ts";
import type { GroupId, HostId } from "../store/catalogue.ts";
import {
  amountsOn,
  type PlannedCluster,
  type PlannedGroup,
  type PlannedNode,
} from "./planned_cluster.ts";
import { chooseNodes, conflictsAmong, conflictsWith } from "./placement.ts";

/** The most urgent first. */
const REASONS = ["lost", "count", "drain", "apart"] as const;
export type RepairReason = typeof REASONS[number];

export interface Repair {
  readonly group: GroupId;
  readonly hosts: readonly HostId[];
  readonly reason: RepairReason;
}

export interface RepairLimits {
  /** No further repair starts while this much is being copied. */
  readonly repairBytesMax: number;
  /** The same, to one node. */
  readonly repairBytesPerNodeMax: number;
}

/** A replica that must be replaced, added (`from` is null) or removed. */
interface Need {
  readonly planned: PlannedGroup;
  readonly reason: RepairReason;
  readonly from: HostId | null;
}

/** Decides on the most urgent repairs, as many as the limits allow. */
export function repairReplicas(
  cluster: PlannedCluster,
  limits: RepairLimits,
): Repair[] {
  const needs = needsOf(cluster).sort((a, b) =>
    REASONS.indexOf(a.reason) - REASONS.indexOf(b.reason)
  );
  const repairs: Repair[] = [];
  for (const { planned, reason, from } of needs) {
    const { group } = planned;
    const isSurplus = group.hosts.length > group.replicasWanted;
    if (!isSurplus && cluster.copyBytes >= limits.repairBytesMax) break;
    const to = isSurplus ? null : chooseTarget(cluster, {
      ...{ planned, from, reason },
      repairBytesPerNodeMax: limits.repairBytesPerNodeMax,
    });
    if (to === null && !isSurplus) continue;
    const hosts = cluster.replace(planned, { from, to });
    repairs.push({ group: group.id, hosts, reason });
  }
  return repairs;
}

function needsOf(cluster: PlannedCluster): Need[] {
  /** For each number of replicas, the conflicts that can't be avoided. */
  const unavoidable = new Map<number, number>();
  const isTooClose = ({ replicas }: PlannedGroup): boolean => {
    const conflicts = conflictsAmong(replicas);
    if (conflicts === 0) return false;
    const count = replicas.length;
    let least = unavoidable.get(count);
    if (least === undefined) {
      least = conflictsAmong(
        chooseNodes(cluster.available, { count, cost: () => 0 }),
      );
      unavoidable.set(count, least);
    }
    return conflicts > least;
  };
  const needs: Need[] = [];
  for (const planned of cluster.groups) {
    const need = planned.isMoving
      ? failedMove(cluster, planned)
      : needOf(planned, isTooClose);
    if (need !== null && hasMajority(cluster, planned)) needs.push(need);
  }
  return needs;
}

/** A move to a node that can't complete it goes to another node instead. */
function failedMove(
  { nodes }: PlannedCluster,
  planned: PlannedGroup,
): Need | null {
  const { hosts, voters } = planned.group;
  const from = hosts.find((host) => {
    if (voters.includes(host)) return false;
    const node = nodes.get(host);
    // A node that is down may return soon, one with a full disk may not.
    return node === undefined || node.mustLeave ||
      node.isUp && !node.isAvailable;
  });
  return from === undefined ? null : { planned, reason: "lost", from };
}

function needOf(
  planned: PlannedGroup,
  isTooClose: (planned: PlannedGroup) => boolean,
): Need | null {
  const { group: { hosts, replicasWanted }, replicas } = planned;
  const need = (reason: RepairReason, from: HostId | null): Need => ({
    planned,
    reason,
    from,
  });
  if (replicas.length < hosts.length) {
    const lost = hosts.find((host) =>
      replicas.every((node) => node.host !== host)
    );
    return need("lost", lost ?? null);
  }
  const dead = replicas.find(({ isUp, mustLeave }) => !isUp && mustLeave);
  if (dead !== undefined) return need("lost", dead.host);
  // Everything else can wait until a node that has just gone down returns.
  if (replicas.some(({ isUp }) => !isUp)) return null;
  const draining = replicas.find(({ mustLeave }) => mustLeave);
  if (hosts.length > replicasWanted) {
    return need("count", (draining ?? closest(planned)).host);
  }
  if (hosts.length < replicasWanted) return need("count", null);
  if (draining !== undefined) return need("drain", draining.host);
  return isTooClose(planned) ? need("apart", closest(planned).host) : null;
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
  // The hosts of a node that has lost its disk again and again have held the same seat.
  return up * 2 > new Set(voters.map(nodeOfMember)).size;
}

/** The best node for a new replica, or null if there is none or it has enough to do. */
function chooseTarget(
  { available, evenness }: PlannedCluster,
  { planned, from, reason, repairBytesPerNodeMax }:
    & Need
    & Pick<RepairLimits, "repairBytesPerNodeMax">,
): PlannedNode | null {
  const { group, replicas } = planned;
  const others = replicas.filter(({ host }) => host !== from);
  // Also the nodes that have lost their disk since: a group has one replica per node.
  const taken = group.hosts.filter((host) => host !== from).map(nodeOfMember);
  const added = amountsOn(undefined, planned);
  const oldNode = from === null ? null : nodeOfMember(from);
  const isReady = ({ incomingBytes }: PlannedNode) =>
    incomingBytes < repairBytesPerNodeMax;
  const cost = (node: PlannedNode): number => {
    // The node that the move should have emptied still has the data.
    if (group.voters.includes(node.host)) return -2;
    // The node that has lost its disk: the others have their share already.
    if (node.nodeId === oldNode) return -1;
    // A busy node still counts: it is better to wait for it than to break the rule.
    return isReady(node) ? evenness.cost(node.amounts, added) : Infinity;
  };
  let best: PlannedNode | null = null;
  let bestCost = Infinity;
  const leaving = replicas.find(({ host }) => host === from);
  let bestConflicts = reason === "apart" && leaving !== undefined
    ? conflictsWith(leaving, others) - 1
    : Infinity;
  for (const node of available) {
    if (taken.includes(node.nodeId) || node.host === from) continue;
    const conflicts = conflictsWith(node, others);
    if (conflicts > bestConflicts) continue;
    const nodeCost = cost(node);
    if (conflicts === bestConflicts && nodeCost >= bestCost) continue;
    best = node;
    bestCost = nodeCost;
    bestConflicts = conflicts;
  }
  return best !== null && isReady(best) ? best : null;
}
