/**
 * Where the replicas of a group may be: never two on one machine or in one zone, while the cluster
 * has enough machines and zones.
 *
 * If it has fewer, the replicas are spread as evenly as possible. On three nodes of one laptop,
 * each node has a replica. Two replicas of a group never share a node, so on two nodes a group has
 * two.
 *
 * A zone can be anything that fails as a whole, such as a rack. A machine belongs to one zone, or
 * to none.
 *
 * This module chooses the nodes of new groups, and computes the steps in which a group moves.
 *
 * @module
 */

import type { HostId } from "../../store/catalogue/catalogue.ts";
import { nodeOfMember } from "../peer/identity.ts";
import {
  type BalancerNode,
  type ClusterState,
  type NodeLocation,
  PlannedCluster,
  type PlannedNode,
} from "./planned_cluster.ts";
import { groupsStoppedByZone } from "./zone_loss.ts";
import { PROMOTION_LAG_MAX } from "../../replicate/leader.ts";
import { isJoint, membersOf } from "../../replicate/members.ts";
import type { ConfigurationChange, MemberId } from "../../replicate/message.ts";
import type { ReplicaStatus } from "../../replicate/status.ts";

/**
 * The penalty for two replicas of a group on one machine. It outweighs any number of shared zones:
 * a group has at most seven replicas, which make 21 pairs, at `ZONE_CONFLICT` each.
 */
const MACHINE_CONFLICT = 100;
const ZONE_CONFLICT = 1;

/**
 * The penalty for two replicas of a group on these nodes: 0 unless they share a machine or a zone.
 */
function conflict(a: NodeLocation, b: NodeLocation): number {
  return (a.machine === b.machine ? MACHINE_CONFLICT : 0) +
    (a.zone !== null && a.zone === b.zone ? ZONE_CONFLICT : 0);
}

/**
 * The sum of the penalties for the machines and zones that a replica on `node` would share with the
 * group's replicas on `others`.
 */
export function conflictsWith(
  node: NodeLocation,
  others: readonly NodeLocation[],
): number {
  let conflicts = 0;
  for (const other of others) {
    if (other !== node) conflicts += conflict(node, other);
  }
  return conflicts;
}

/**
 * How much the penalty for shared machines and zones rises if a group on `nodes` moves a replica;
 * negative if it falls.
 */
export function addedConflicts(
  nodes: readonly NodeLocation[],
  { from, to }: { from: NodeLocation; to: NodeLocation },
): number {
  return conflictsWith(to, nodes) - conflict(to, from) -
    conflictsWith(from, nodes);
}

/** The total penalty for the machines and zones that replicas on these nodes share. */
export function conflictsAmong(nodes: readonly NodeLocation[]): number {
  let twice = 0;
  for (const node of nodes) twice += conflictsWith(node, nodes);
  return twice / 2;
}

/**
 * Chooses the node for one more replica of a group that has replicas on `others`. Among the nodes
 * with the lowest penalty for shared machines and zones, it takes the node with the lowest `cost`.
 * Returns null if every node has a penalty above `conflictsMax`.
 */
export function bestNode<T extends NodeLocation>(
  nodes: readonly T[],
  { others, cost, conflictsMax = Infinity }: {
    others: readonly T[];
    cost: (node: T) => number;
    conflictsMax?: number;
  },
): T | null {
  let best: T | null = null;
  let bestCost = Infinity;
  for (const node of nodes) {
    const conflicts = conflictsWith(node, others);
    if (conflicts > conflictsMax) continue;
    const nodeCost = cost(node);
    if (conflicts === conflictsMax && nodeCost >= bestCost) continue;
    [best, bestCost, conflictsMax] = [node, nodeCost, conflicts];
  }
  return best;
}

/**
 * Chooses nodes for the replicas of one group; fewer than `count` only if there aren't enough.
 * Taking the best node at each step gives the best set, because machines are nested in zones.
 */
export function chooseNodes<T extends NodeLocation>(
  nodes: readonly T[],
  { count, cost, given = [] }: {
    count: number;
    cost: (node: T) => number;
    /** The nodes that were chosen already. The result begins with them. */
    given?: readonly T[];
  },
): T[] {
  const chosen = [...given];
  while (chosen.length < count) {
    const free = nodes.filter((node) => !chosen.includes(node));
    const best = bestNode(free, { others: chosen, cost });
    if (best === null) break;
    chosen.push(best);
  }
  return chosen;
}

/**
 * Tells how many replicas a group needs to survive the loss of any zone. Element `n - 1` of the
 * result is a zone whose loss would stop a group of `n` replicas, once the balancer has spread
 * them; "" if there is none. The result has `replicasMax` elements, or fewer if the cluster has too
 * few nodes that aren't draining (being emptied at an operator's request).
 */
export function fatalZonesOf(
  nodes: readonly BalancerNode[],
  replicasMax: number,
): string[] {
  const staying = nodes.filter(({ isDraining }) => !isDraining);
  const chosen = chooseNodes(staying, { count: replicasMax, cost: () => 0 });
  const voters = chosen.map(({ host }) => ({ host, counts: true }));
  const zones = new Map(
    staying.flatMap(({ host, zone }) => zone === null ? [] : [[host, zone]]),
  );
  return voters.map((_, at) => {
    const group = { id: "planned", voterSets: [voters.slice(0, at + 1)] };
    const losses = [...groupsStoppedByZone([group], zones)];
    return losses.find(([, stopped]) => stopped !== null)?.[0] ?? "";
  });
}

/**
 * Returns the hosts of each group of a new database. The first host should lead. If the cluster has
 * fewer nodes than `replicas`, the groups have fewer replicas, and the balancer adds the others
 * later. A group has no hosts if no node is available.
 *
 * If too few nodes are available, nodes that are down or full get the remaining replicas. A group
 * without these replicas would acknowledge writes, but not survive the loss of one disk, and the
 * node of that disk could not rejoin the cluster.
 *
 * Nobody knows yet which shards will be busy, so each node gets the same number of them. Where that
 * leaves a choice, the nodes with the least to do get more.
 */
export function placeNewGroups(
  state: ClusterState,
  { groups, replicas }: { groups: number; replicas: number },
): HostId[][] {
  const { available, evenness, nodes } = new PlannedCluster(state);
  const staying = state.nodes.filter(({ isDraining }) => !isDraining).map((
    { host },
  ) => nodes.get(host)!);
  /**
   * How full each node is, scaled to below 1. Each new replica adds 1 to a node's cost, so the
   * fullness only decides between nodes with equally many new replicas.
   */
  const fullness = new Map<PlannedNode, number>();
  for (const node of staying) {
    const sum = evenness.fullness(node.amounts);
    fullness.set(node, sum / (1 + sum));
  }
  const replicaCosts = new Map(fullness);
  const leaderCosts = new Map(fullness);
  const choice = {
    count: replicas,
    cost: (node: PlannedNode) => replicaCosts.get(node)!,
  };
  return Array.from({ length: groups }, () => {
    const given = chooseNodes(available, choice);
    if (given.length === 0) return [];
    given.sort((a, b) => leaderCosts.get(a)! - leaderCosts.get(b)!);
    const chosen = chooseNodes(staying, { ...choice, given });
    for (const [at, node] of chosen.entries()) {
      replicaCosts.set(node, replicaCosts.get(node)! + 1);
      if (at === 0) leaderCosts.set(node, leaderCosts.get(node)! + 1);
    }
    return chosen.map(({ host }) => host);
  });
}

/**
 * The next change that moves a group to the members that the catalogue wants; null if the group has
 * these members, or if its leader must wait. The old replica stays until the new replica can
 * replace it, so the group never has fewer copies than before. `keepsUp` returns false for a member
 * that is behind in applying the log.
 *
 * ```text
 *   {a b c}  ── d instead of c ──▶  {a b c}, learner d  ── d has caught up ──▶  {a b d}
 * ```
 */
export function placementChange(
  leader: Pick<ReplicaStatus, "configuration" | "lastIndex" | "progress">,
  wanted: readonly MemberId[],
  keepsUp: (member: MemberId) => boolean,
): ConfigurationChange | null {
  const { configuration, lastIndex } = leader;
  if (isJoint(configuration)) return null;
  const members = membersOf(configuration);
  const missing = wanted.filter((id) => !members.includes(id));
  // Add the new replicas as learners that aren't promoted automatically. Otherwise, the leader
  // would promote them as soon as they have caught up, rather than in the same change that removes
  // the old replicas.
  if (missing.length > 0) return { addLearners: missing, hold: missing };
  const followers = leader.progress();
  const promote = wanted.filter((id) => configuration.learners.includes(id));
  const matchMin = Math.max(1, lastIndex - PROMOTION_LAG_MAX);
  if (promote.some((id) => (followers.get(id)?.match ?? 0) < matchMin)) {
    return null;
  }
  const remove = members.filter((id) => !wanted.includes(id));
  if (promote.length + remove.length === 0) return null;
  // A replica that has stored the log can vote, but can't serve clients until it has applied the
  // log. So a voter that can serve is removed only when all new voters can serve, and when at least
  // one remaining member can. A dead voter is replaced at once, since the group needs the vote.
  const canServe = (id: MemberId) =>
    followers.get(id)?.isActive === true && keepsUp(id);
  const losesServer = remove.some((id) =>
    configuration.voters.includes(id) && canServe(id)
  );
  const isReplaced = promote.every(canServe) && wanted.some(canServe);
  return losesServer && !isReplaced ? null : { promote, remove };
}

/** The hosts at a place, which is the id of a node, or a zone. */
export function hostsAt(
  place: string | undefined,
  nodes: readonly NodeLocation[],
): HostId[] {
  return nodes
    .filter(({ host, zone }) => zone === place || nodeOfMember(host) === place)
    .map(({ host }) => host);
}
