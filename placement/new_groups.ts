/**
 * Chooses the nodes for the groups of a new database.
 *
 * Nobody knows yet which of its shards will be busy, so each node gets the same number of them. Where
 * that leaves a choice, the nodes with the least to do get more.
 *
 * @module
 */

import type { HostId } from "../store/catalogue.ts";
import { chooseNodes } from "./placement.ts";
import {
  type ClusterState,
  PlannedCluster,
  type PlannedNode,
} from "./planned_cluster.ts";

/**
 * Returns the hosts of each new group. The first is the one that should become the leader. If the
 * cluster has fewer nodes than `replicas`, the groups have fewer, and the balancer adds the others
 * when there are more nodes.
 */
export function placeNewGroups(
  state: ClusterState,
  { groups, replicas }: { groups: number; replicas: number },
): HostId[][] {
  const { available, evenness } = new PlannedCluster(state, {
    replaceAfterMs: Infinity,
  });
  /** Below 1, so that it only decides between nodes with equally many new replicas. */
  const fullness = new Map<PlannedNode, number>();
  for (const node of available) {
    const sum = evenness.fullness(node.amounts);
    fullness.set(node, sum / (1 + sum));
  }
  const members = new Map(fullness);
  const leaders = new Map(fullness);
  const costIn = (counts: Map<PlannedNode, number>) => (node: PlannedNode) =>
    counts.get(node) ?? 0;
  return Array.from({ length: groups }, () => {
    const chosen = chooseNodes(available, {
      count: replicas,
      cost: costIn(members),
    });
    const cost = costIn(leaders);
    chosen.sort((a, b) => cost(a) - cost(b));
    for (const [at, node] of chosen.entries()) {
      members.set(node, costIn(members)(node) + 1);
      if (at === 0) leaders.set(node, cost(node) + 1);
    }
    return chosen.map(({ host }) => host);
  });
}
