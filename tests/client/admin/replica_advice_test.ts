import { assertEquals, assertMatch } from "@std/assert";
import {
  replicaHintsOf,
  replicasText,
  replicaWarningsOf,
} from "../../../client/admin/replica_advice.ts";
import type { DatabaseInfo } from "../../../client/databases/databases.ts";
import { fatalZonesOf } from "../../../cluster/placement/placement.ts";
import { UNLIMITED } from "../../../store/catalogue/catalogue.ts";
import { ModelCluster } from "../../balance/cluster.ts";

/** A database with one shard for each number in `present`. */
function databaseOf(replicas?: number, present = [3]): DatabaseInfo {
  const shards = present.map((presentReplicas) => ({
    ...{ group: "g1", leader: "", loadPercent: 0, bytes: 0, presentReplicas },
    ...{ nodes: [], leaving: [], unavailable: [] },
    ...{ isMoving: false, lacksMajority: false },
  }));
  const contents = { quota: UNLIMITED, keys: 0, messages: 0 };
  return {
    name: `d${replicas}`,
    isSharded: true,
    replicas,
    shards,
    ...contents,
  };
}

/** A cluster with a node for each letter, which is the node's zone; `-` for none. */
function clusterOf(zones: string): ModelCluster {
  const cluster = new ModelCluster({ seed: 1 });
  for (const [at, zone] of [...zones].entries()) {
    cluster.addNode({ host: `n${at}`, zone: zone === "-" ? null : zone });
  }
  return cluster;
}

function listOf({ state }: ModelCluster) {
  const databases = [undefined, 1, 3, 4, 5].map((count) => databaseOf(count));
  const fatalZones = fatalZonesOf(state.nodes, 5);
  return { databases, drainingNodes: [], fatalZones };
}

Deno.test("replica_advice: shows the present and the wanted number", () => {
  const databases = [
    databaseOf(5, [3, 3]),
    databaseOf(5, [4, 3, 5]),
    databaseOf(undefined, []),
  ];
  assertEquals(databases.map(replicasText), [
    "3 of 5",
    "3-5 of 5",
    "all",
  ]);
});

Deno.test("replica_advice: the hint needs five nodes, and no zone with half of the replicas", () => {
  const commandsOn = (cluster: ModelCluster) =>
    replicaHintsOf(listOf(cluster)).map((line) => line.match(/dkv .*/)![0]);
  for (const zones of ["-----", "aabbc", "aabbcc", "aaaabbc"]) {
    assertEquals(commandsOn(clusterOf(zones)), [
      "dkv database replicas d3 --replicas 5",
      "dkv database replicas d4 --replicas 5",
    ], zones);
  }
  for (
    const zones of [
      "----",
      "abcd",
      "aaabc",
      "aaaaabc",
      "aaabbb",
      "aaaaa",
      "ab---",
    ]
  ) {
    assertEquals(commandsOn(clusterOf(zones)), [], zones);
  }
  const shrinking = clusterOf("-----");
  shrinking.nodes.get("n0")!.isDraining = true;
  assertEquals(commandsOn(shrinking), []);
});

Deno.test("replica_advice: warns of a zone exactly if the balancer then gives it half of the replicas", () => {
  const layouts =
    "abc aab aabb aabc aaabc aabbc aaabbb aabbcc aaaabcd aaa-- -----";
  for (const zones of layouts.split(" ")) {
    for (const replicas of [3, 4, 5]) {
      const cluster = clusterOf(zones);
      const warnings = replicaWarningsOf(
        { name: "d", replicas },
        listOf(cluster),
      );
      cluster.addGroups(1, () => ({ replicasWanted: replicas }));
      cluster.settle();
      const { voters } = cluster.groups.get("g1")!;
      // A node without a zone counts as lost with each zone.
      const isFatal = (zone: string) =>
        2 *
          voters.filter((host) =>
            ![zone, null].includes(cluster.nodes.get(host)!.zone)
          )
            .length <= voters.length;
      assertEquals(
        warnings.some((line) => line.startsWith("zone")),
        [...zones.replaceAll("-", "")].some(isFatal),
        `${replicas} replicas on ${zones}`,
      );
    }
  }
});

Deno.test("replica_advice: warns of too few replicas, too few nodes, and names the zone", () => {
  const warningsOn = (zones: string, replicas: number) =>
    replicaWarningsOf({ name: "d", replicas }, listOf(clusterOf(zones))).join(
      "\n",
    );
  assertEquals(warningsOn("---", 3), "");
  assertMatch(warningsOn("---", 2), /won't survive the loss of a node$/);
  assertMatch(warningsOn("---", 5), /^only 3 nodes/);
  assertMatch(warningsOn("abbbc", 5), /^zone b would hold half/);
});
