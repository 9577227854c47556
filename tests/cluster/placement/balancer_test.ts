import { assert, assertEquals } from "@std/assert";
import { MIB } from "../../../base/limits.ts";
import { Balancer } from "../../../cluster/placement/balancer.ts";
import {
  ModelCluster,
  type ModelOptions,
  spread,
} from "../../balance/cluster.ts";
import { Random } from "../../sim/random.ts";

/** A cluster with a sharded database on some of its nodes. */
function clusterOf(
  { nodes, groups, load = 0, ...options }:
    & { nodes: number; groups: number; load?: number }
    & Partial<ModelOptions>,
): ModelCluster {
  const cluster = new ModelCluster({ seed: 1, ...options });
  for (let n = 1; n <= nodes; n++) cluster.addNode({ host: `node${n}` });
  addDatabase(cluster, { groups, load });
  return cluster;
}

function addDatabase(
  cluster: ModelCluster,
  { groups, load = 0, bytes = 1_000_000 }: {
    groups: number;
    load?: number;
    bytes?: number;
  },
): void {
  const leaderLoad = load / groups;
  cluster.addGroups(
    groups,
    () => ({ leaderLoad, followerLoad: leaderLoad / 3, bytes }),
  );
}

/** Groups with the number of machines and zones that their replicas use. */
function uses(cluster: ModelCluster, what: "machine" | "zone"): number[] {
  return Array.from(
    cluster.groups.values(),
    ({ hosts }) =>
      new Set(hosts.map((host) => cluster.nodes.get(host)?.[what])).size,
  );
}

Deno.test("balancer: 64 new shards are spread evenly", () => {
  for (const nodes of [3, 6, 9, 10]) {
    const cluster = clusterOf({ nodes, groups: 64 });
    for (const counts of [cluster.replicas(), cluster.leaders()]) {
      const all = [...counts.values()];
      assert(Math.max(...all) - Math.min(...all) <= 1, all.join());
    }
    assertEquals(cluster.run(300_000), []);
  }
});

Deno.test("balancer: a new database prefers the nodes with the least to do", () => {
  const cluster = clusterOf({ nodes: 3, groups: 8, load: 1 });
  for (const host of ["node4", "node5", "node6"]) cluster.addNode({ host });
  addDatabase(cluster, { groups: 1 });
  assertEquals(cluster.groups.get("g9")?.hosts.toSorted(), [
    "node4",
    "node5",
    "node6",
  ]);
});

Deno.test("balancer: nodes on one machine each get a replica", () => {
  const cluster = new ModelCluster({ seed: 1 });
  for (const host of ["node1", "node2", "node3"]) {
    cluster.addNode({ host, machine: "laptop" });
  }
  addDatabase(cluster, { groups: 10 });
  assertEquals([...cluster.replicas().values()], [10, 10, 10]);
  assertEquals(cluster.run(300_000), []);
  // Once there are other machines, two of the replicas move there.
  cluster.addNode({ host: "node4", machine: "server1" });
  cluster.addNode({ host: "node5", machine: "server2" });
  cluster.settle();
  assertEquals(uses(cluster, "machine"), Array(10).fill(3));
});

Deno.test("balancer: groups get their missing replicas when nodes join", () => {
  const cluster = clusterOf({ nodes: 1, groups: 4 });
  assertEquals(cluster.replicas().get("node1"), 4);
  cluster.addNode({ host: "node2" });
  cluster.addNode({ host: "node3" });
  cluster.settle();
  assertEquals([...cluster.replicas().values()], [4, 4, 4]);
  // Five on request, and three again.
  cluster.addNode({ host: "node4" });
  cluster.addNode({ host: "node5" });
  for (const group of cluster.groups.values()) group.replicasWanted = 5;
  cluster.settle();
  assertEquals([...cluster.replicas().values()], [4, 4, 4, 4, 4]);
  for (const group of cluster.groups.values()) group.replicasWanted = 3;
  cluster.settle();
  const all = [...cluster.replicas().values()];
  assertEquals(all.reduce((a, b) => a + b), 12);
  assert(Math.max(...all) <= 3, all.join());
});

Deno.test("balancer: six nodes grow to nine, and the load is even within two minutes", () => {
  for (const seed of [0, 1, 2]) {
    const cluster = clusterOf({ nodes: 6, groups: 64, load: 4, seed });
    cluster.run(60_000);
    for (const host of ["node7", "node8", "node9"]) cluster.addNode({ host });
    cluster.run(120_000);
    const loads = [...cluster.loads().values()];
    assert(spread(loads) < 0.15, `seed ${seed}: ${loads}`);
    cluster.settle();
    assert(spread(cluster.loads().values()) < 0.15);
  }
});

Deno.test("balancer: leadership is transferred rather than data copied", () => {
  const cluster = clusterOf({ nodes: 3, groups: 12, load: 1 });
  for (const group of cluster.groups.values()) group.leader = "node1";
  const decisions = cluster.run(600_000);
  assert(decisions.every(({ type }) => type === "transferLeadership"));
  assertEquals([...cluster.leaders().values()], [4, 4, 4]);
  assertEquals(decisions.length, 8);
});

Deno.test("balancer: a small or short change of the load moves nothing", () => {
  const cluster = clusterOf({ nodes: 6, groups: 60, load: 3 });
  const { random } = cluster;
  assertEquals(cluster.run(60_000), []);
  // Each group's load changes by up to 20 % all the time.
  const usual = 3 / 60;
  for (let second = 0; second < 600; second++) {
    for (const group of cluster.groups.values()) {
      group.leaderLoad = usual * random.between(80, 120) / 100;
    }
    assertEquals(cluster.step(), []);
  }
  // The groups of one node get ten times the load, for 15 seconds a minute.
  for (let minute = 0; minute < 10; minute++) {
    const host = random.pick([...cluster.nodes.keys()]);
    const busy = [...cluster.groups.values()].filter(({ leader }) =>
      leader === host
    );
    for (const group of busy) group.leaderLoad = usual * 10;
    assertEquals(cluster.run(15_000), []);
    for (const group of busy) group.leaderLoad = usual;
    assertEquals(cluster.run(45_000), []);
  }
});

Deno.test("balancer: a node that is down for long is replaced", () => {
  const cluster = clusterOf({ nodes: 5, groups: 20 });
  cluster.stopNode("node2");
  const isPlace = ({ type }: { type: string }) => type === "place";
  assertEquals(cluster.run(299_000).filter(isPlace), []);
  cluster.settle();
  assertEquals(cluster.replicas().get("node2"), 0);
  // It returns, and gets its share again.
  cluster.startNode("node2");
  cluster.settle();
  assert(spread(cluster.replicas().values()) < 0.2);
});

Deno.test("balancer: a node that has lost its disk is replaced at once", () => {
  const cluster = clusterOf({ nodes: 5, groups: 20 });
  const lost = cluster.replicas().get("node2");
  cluster.replaceDisk("node2");
  const others = [...cluster.replicas()].filter(([host]) =>
    !host.startsWith("node2")
  );
  cluster.run(60_000);
  // It gets the replicas that it had, and the other nodes keep theirs.
  const now = cluster.replicas();
  assertEquals(now.get("node2/7f3a"), lost);
  for (const [host, count] of others) assertEquals(now.get(host), count);
});

Deno.test("balancer: the new disk of a draining node gets only the replicas that no other node can take", () => {
  for (const [nodes, replicas] of [[3, 20], [4, 0]] as const) {
    const cluster = clusterOf({ nodes, groups: 20 });
    cluster.replaceDisk("node2").isDraining = true;
    cluster.settle();
    assertEquals(cluster.replicas().get("node2/7f3a"), replicas);
    for (const { voters } of cluster.groups.values()) {
      assertEquals(voters.filter((host) => cluster.isUp(host)).length, 3);
    }
  }
});

Deno.test("balancer: many small replicas are repaired at once, but only two large ones", () => {
  for (
    const [bytes, copies] of [
      [65_536, 64],
      [8 * MIB, 8],
      [900 * MIB, 2],
      [0, 2],
    ] as const
  ) {
    const cluster = clusterOf({ nodes: 3, groups: 0 });
    addDatabase(cluster, { groups: 64, bytes });
    cluster.replaceDisk("node2");
    assertEquals(cluster.step().length, copies, `${bytes} bytes`);
  }
});

Deno.test("balancer: lost replicas are replaced before a node is drained", () => {
  const cluster = clusterOf({
    ...{ nodes: 7, groups: 60 },
    balancer: { repairBytesMax: 2 * MIB },
  });
  cluster.nodes.get("node1")!.isDraining = true;
  cluster.replaceDisk("node2");
  const reasons = cluster.run(600_000).map((one) =>
    one.type === "place" ? one.reason : one.type
  );
  assert(reasons.includes("drain") && reasons.includes("lost"));
  assert(reasons.indexOf("drain") > reasons.lastIndexOf("lost"));
});

Deno.test("balancer: copies that balance leave room for repairs", () => {
  const cluster = clusterOf({
    ...{ nodes: 6, groups: 60, load: 3 },
    balancer: { copiesMax: 2 },
  });
  for (const host of ["node7", "node8", "node9"]) cluster.addNode({ host });
  let copiesMax = 0;
  while (cluster.timeMs < 300_000) {
    cluster.step();
    copiesMax = Math.max(copiesMax, cluster.copies);
  }
  assertEquals(copiesMax, 2);
});

Deno.test("balancer: a transfer that fails is not tried again at once", () => {
  const cluster = clusterOf({ nodes: 3, groups: 2, load: 1 });
  for (const group of cluster.groups.values()) group.leader = "node1";
  const balancer = new Balancer({ unevenMs: 10_000, restMs: 60_000 });
  const timesMs = new Map<string, number[]>([["g1", []], ["g2", []]]);
  for (let timeMs = 0; timeMs < 600_000; timeMs += 1000) {
    for (const { group } of balancer.decide({ ...cluster.state, timeMs })) {
      timesMs.get(group)!.push(timeMs);
    }
  }
  for (const times of timesMs.values()) {
    assert(times.length > 1);
    assert(times.every((ms, at) => at === 0 || ms - times[at - 1]! >= 60_000));
  }
});

Deno.test("balancer: repairs come before moves that balance", () => {
  const cluster = clusterOf({
    ...{ nodes: 6, groups: 60, load: 3 },
    balancer: { copiesMax: 2, repairBytesMax: 4 * MIB },
  });
  cluster.stopNode("node1");
  cluster.run(270_000);
  // The new node would get replicas to balance the load, but not before these have a new home.
  cluster.addNode({ host: "node7" });
  while (cluster.replicas().get("node1") !== 0) {
    for (const decision of cluster.step()) {
      if (decision.type !== "place" || cluster.timeMs < 301_000) continue;
      assertEquals(decision.reason, "lost");
    }
  }
});

/** A cluster whose only group has just begun an endless move away from a draining node. */
function moving(nodes: number) {
  const cluster = clusterOf({ nodes, groups: 1 });
  const group = cluster.groups.get("g1")!;
  group.bytes = 1e12;
  const before = group.hosts.toSorted();
  cluster.nodes.get(before[0]!)!.isDraining = true;
  cluster.run(10_000);
  const joining = group.hosts.find((host) => !before.includes(host))!;
  return { cluster, group, before, joining };
}

Deno.test("balancer: a move to a node that dies goes to another node", () => {
  const { cluster, group, before, joining } = moving(5);
  cluster.stopNode(joining);
  cluster.run(320_000);
  assert(!group.hosts.includes(joining) && !group.hosts.includes(before[0]!));
});

Deno.test("balancer: a move to the only possible node waits for its full disk, but is undone if it dies", () => {
  const { cluster, group, before, joining } = moving(4);
  cluster.nodes.get(joining)!.isDiskFull = true;
  assertEquals(cluster.run(600_000), []);
  cluster.stopNode(joining);
  cluster.settle();
  assertEquals(group.hosts.toSorted(), before);
});

Deno.test("balancer: a failed move doesn't return to a host that has left the cluster", () => {
  const { cluster, group, before, joining } = moving(4);
  for (const host of [before[0]!, joining]) cluster.nodes.delete(host);
  cluster.step();
  assertEquals(group.hosts.toSorted(), before.slice(1));
});

Deno.test("balancer: an additional replica that fails is dropped before another node gets one", () => {
  const cluster = clusterOf({ nodes: 2, groups: 1 });
  const group = cluster.groups.get("g1")!;
  for (const host of ["node3", "node4"]) cluster.addNode({ host });
  cluster.step();
  cluster.nodes.delete(group.hosts[2]!);
  const counts = cluster.run(5000).map((one) =>
    "hosts" in one && one.hosts.length
  );
  assertEquals(counts, [2, 3]);
});

Deno.test("balancer: without a majority, a group keeps its replicas", () => {
  const cluster = clusterOf({ nodes: 6, groups: 1 });
  const [first = "", second = ""] = cluster.groups.get("g1")!.hosts;
  cluster.stopNode(first);
  cluster.stopNode(second);
  assertEquals(cluster.run(900_000), []);
  cluster.startNode(second);
  cluster.settle();
  assert(!cluster.groups.get("g1")!.hosts.includes(first));
});

/** A cluster with machines in zones, and groups that are anywhere. */
function arbitraryCluster(seed: number): ModelCluster {
  const cluster = new ModelCluster({ seed, stepMs: 5000 });
  const random = new Random(seed, "cluster");
  const zones = random.between(0, 5);
  let nodes = 0;
  for (let m = random.between(1, 12); m > 0; m--) {
    const zone = zones === 0 ? null : `zone${random.below(zones)}`;
    for (let n = random.between(1, 3); n > 0; n--) {
      cluster.addNode({ host: `node${++nodes}`, machine: `machine${m}`, zone });
    }
  }
  const hosts = [...cluster.nodes.keys()];
  for (let g = random.between(1, 100); g > 0; g--) {
    const replicasWanted = random.chance(100) ? 5 : 3;
    const leaderLoad = random.below(100) ** 3 / 1e7;
    cluster.addGroup({
      ...{ id: `g${g}`, replicasWanted, leaderLoad },
      hosts: random.sample(hosts, replicasWanted),
      followerLoad: leaderLoad * random.below(100) / 100,
      bytes: random.below(1000) ** 3,
    });
  }
  return cluster;
}

/** The number of machines or zones that the replicas of a group can have. */
function possible(cluster: ModelCluster, what: "machine" | "zone"): number {
  const nodes = [...cluster.nodes.values()].filter((node) =>
    node.downSinceMs === null && !node.isDraining
  );
  return new Set(nodes.map((node) => node[what])).size;
}

function checkPlacement(cluster: ModelCluster, message: string): void {
  for (const what of ["machine", "zone"] as const) {
    const used = uses(cluster, what);
    for (const [at, { hosts }] of [...cluster.groups.values()].entries()) {
      const wanted = Math.min(hosts.length, possible(cluster, what));
      assertEquals(used[at], wanted, `${message}: ${what}s of ${hosts}`);
    }
  }
}

Deno.test("balancer: any cluster settles with the replicas apart, also after a node dies and another drains", () => {
  for (let seed = 0; seed < 6; seed++) {
    const cluster = arbitraryCluster(seed);
    cluster.settle();
    checkPlacement(cluster, `seed ${seed}`);
    assertEquals(cluster.run(600_000), [], `seed ${seed}`);
    const { random, nodes } = cluster;
    if (nodes.size < 7) continue;
    const [dead = "", draining = ""] = random.sample([...nodes.keys()], 2);
    cluster.stopNode(dead);
    nodes.get(draining)!.isDraining = true;
    cluster.settle({ quietMs: 400_000 });
    const replicas = cluster.replicas();
    assertEquals([replicas.get(dead), replicas.get(draining)], [0, 0]);
    checkPlacement(cluster, `seed ${seed}`);
  }
});

Deno.test("balancer: leaders go to their place and stay there, and replicas stay in three zones", () => {
  for (
    const [leaderPlace, leaders] of [
      ["b", ["b1", "b2"]],
      ["c2", [
        "c2",
      ]],
    ] as const
  ) {
    const cluster = new ModelCluster({ seed: 1 });
    for (const host of ["a1", "a2", "b1", "b2", "c1", "c2"]) {
      cluster.addNode({ host, zone: host[0]! });
    }
    cluster.addGroups(
      12,
      () => ({ leaderPlace, leaderLoad: 0.05, bytes: MIB }),
    );
    cluster.run(600_000);
    assertEquals(cluster.run(300_000), []);
    const found = cluster.groups.values().map(({ leader }) => leader);
    assertEquals(new Set(found), new Set(leaders));
    assertEquals(new Set(uses(cluster, "zone")), new Set([3]));
  }
});

/** Six nodes, two in each zone, with 12 groups that have `from` replicas and should have `to`. */
function resized({ from, to }: { from: number; to: number }): ModelCluster {
  const cluster = new ModelCluster({ seed: 1 });
  for (const host of ["a1", "a2", "b1", "b2", "c1", "c2"]) {
    cluster.addNode({ host, zone: host[0]! });
  }
  cluster.addGroups(12, () => ({ replicasWanted: from, bytes: MIB }));
  cluster.settle();
  for (const group of cluster.groups.values()) group.replicasWanted = to;
  return cluster;
}

Deno.test("balancer: groups reach a new number of replicas, and stay spread over the zones", () => {
  for (const from of [1, 2, 3, 4, 5]) {
    for (const to of [1, 2, 3, 4, 5]) {
      const cluster = resized({ from, to });
      cluster.settle();
      for (const { voters } of cluster.groups.values()) {
        assertEquals(voters.length, to);
      }
      assertEquals(new Set(uses(cluster, "zone")), new Set([Math.min(to, 3)]));
    }
  }
});

Deno.test("balancer: a group drops no running replica while another replica is down", () => {
  const cluster = resized({ from: 5, to: 3 });
  const group = cluster.groups.get("g1")!;
  const [running, down] = [group.hosts.slice(0, 3), group.hosts.slice(3)];
  for (const host of down) cluster.stopNode(host);
  cluster.run(299_000);
  assertEquals(group.hosts.length, 5);
  // The replicas that are down for long are the first to go.
  cluster.run(4000);
  assertEquals(group.hosts, running);
});

Deno.test("balancer: a failed move costs a group with too many replicas no running replica", () => {
  const cluster = clusterOf({ nodes: 5, groups: 0 });
  const voters = ["node1", "node2", "node3", "node4", "node5"];
  const hosts = [...voters.slice(0, 4), "removed"];
  cluster.addGroup({ id: "g1", hosts, voters, hasFormer: true });
  cluster.stopNode("node4");
  assertEquals(new Balancer().decide(cluster.state), [
    { type: "place", group: "g1", hosts: voters, reason: "lost" },
  ]);
});
