/** Which database or shard can lose the fewest nodes. */

import { assertEquals } from "@std/assert";
import type {
  BalancerGroup,
  BalancerNode,
} from "../../placement/node_usage.ts";
import { weakestGroup } from "../../placement/weakest_group.ts";

function node(host: string, downSinceMs: number | null = null): BalancerNode {
  return {
    ...{ host, machine: host, zone: null, downSinceMs },
    ...{ isDraining: false, isDiskFull: false },
  };
}

function group(id: string, hosts: string[], voters = hosts): BalancerGroup {
  return {
    ...{ id, hosts, voters, replicasWanted: 3, leader: null },
    ...{ leaderLoad: 0, followerLoad: 0, bytes: 0 },
  };
}

Deno.test("weakest_group: counts the running nodes that have the data and can vote", () => {
  const nodes = [node("a"), node("b"), node("c"), node("d", 1)];
  const spare = (...groups: BalancerGroup[]) => weakestGroup({ nodes, groups });
  assertEquals(spare(), null);
  const complete = group("g1", ["a", "b", "c"]);
  assertEquals(spare(complete), { group: "g1", spareReplicas: 1 });
  const withDeadNode = group("g2", ["a", "b", "d"]);
  const expected = { group: "g2", spareReplicas: 0 };
  assertEquals(spare(complete, withDeadNode), expected);
  const withoutDisk = group("g3", ["a", "b", "c"], ["a", "b", "c/old"]);
  assertEquals(spare(withoutDisk), { group: "g3", spareReplicas: 0 });
  const moving = group("g4", ["a", "b", "c"], ["a", "b", "c", "d"]);
  assertEquals(spare(moving), { group: "g4", spareReplicas: 1 });
  const lost = group("g5", ["a", "d", "e"]);
  assertEquals(spare(lost, complete), { group: "g5", spareReplicas: -1 });
});
