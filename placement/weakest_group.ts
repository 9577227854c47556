/**
 * Finds the database or shard that can lose the fewest nodes. Before an operator stops a node, all of them
 * must be able to lose it, not only `default`.
 *
 * @module
 */

import type { GroupId } from "../store/catalogue.ts";
import type { ClusterState } from "./planned_cluster.ts";

export interface WeakestGroup {
  readonly group: GroupId;
  /** How many nodes the group can lose before it refuses writes; negative if it already does. */
  readonly spareReplicas: number;
}

/** Null if there are no groups. */
export function weakestGroup(
  { nodes, groups }: Pick<ClusterState, "nodes" | "groups">,
): WeakestGroup | null {
  const running = new Set(
    nodes.filter(({ downSinceMs }) => downSinceMs === null)
      .map(({ host }) => host),
  );
  let weakest: WeakestGroup | null = null;
  for (const { id, hosts, voters } of groups) {
    // During a move, both the old and the new replicas may vote.
    const complete = Math.min(
      new Set(voters.filter((host) => running.has(host))).size,
      hosts.length,
    );
    const spareReplicas = complete - (Math.floor(hosts.length / 2) + 1);
    if (weakest === null || spareReplicas < weakest.spareReplicas) {
      weakest = { group: id, spareReplicas };
    }
  }
  return weakest;
}
