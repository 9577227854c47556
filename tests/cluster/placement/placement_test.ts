import { assertEquals } from "@std/assert";
import { placeNewGroups } from "../../../cluster/placement/placement.ts";
import type { BalancerNode } from "../../../cluster/placement/planned_cluster.ts";

const UP = {
  zone: null,
  downSinceMs: null,
  isDraining: false,
  isDiskFull: false,
};
const DOWN = { downSinceMs: 0 };
const FULL = { isDiskFull: true };

/** The hosts of a new group with three replicas, on nodes that are named n0, n1 and so on. */
function hostsAmong(...conditions: Partial<BalancerNode>[]): string {
  const nodes = conditions.map((condition, at) => ({
    ...UP,
    host: `n${at}`,
    machine: `m${at}`,
    ...condition,
  }));
  const state = { timeMs: 0, nodes, groups: [] };
  return placeNewGroups(state, { groups: 1, replicas: 3 }).join();
}

Deno.test("placement: a new group gets nodes that are down or full only in place of missing replicas", () => {
  assertEquals(hostsAmong(DOWN, FULL, UP, UP, UP), "n2,n3,n4");
  assertEquals(hostsAmong(DOWN, FULL, UP), "n2,n0,n1");
  assertEquals(hostsAmong({ isDraining: true }, UP, UP), "n1,n2");
  assertEquals(hostsAmong(DOWN, FULL, FULL), "");
});
