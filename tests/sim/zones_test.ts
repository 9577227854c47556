/** The voters of `default` in scripted scenes. Each node is only told its own zone. */

import { assert, assertEquals } from "@std/assert";
import { findUnwritable } from "./checks/survival.ts";
import { Cluster } from "./cluster.ts";
import type { Machine } from "./machine.ts";
import { planOf } from "./plan.ts";

const FOREVER_MS = 1e9;
/** Enough for an election, a join and a change of the voters. */
const SETTLE_MS = 6000;

/** Three nodes have begun the cluster, and the others have joined. Each letter is a node's zone. */
function grownCluster(layout: string) {
  const zones = [...layout];
  const nodes = zones.length;
  const changes = { only: [], groups: 1, clients: 0, watches: 0 };
  const cluster = new Cluster({
    ...planOf(2, changes),
    ...{ nodes, initialMembers: 3, hostNames: nodes, zones },
    ...{ noticeMs: 0, denoKvClients: 0, hasAdministrator: false },
    clockRates: zones.map(() => 1000),
  });
  const { machines, main } = cluster;
  cluster.network.heal();
  for (const machine of machines) machine.start();
  const voters = () =>
    machines.filter(({ member }) =>
      main.configuration.voters.includes(member!)
    );
  /** Lets time pass, and returns the zones of the voters. */
  const settle = () => {
    cluster.runFor(SETTLE_MS);
    const unready = machines.filter((one) => one.process && !one.isReady);
    assertEquals(unready.map(({ name }) => name), []);
    return voters().map(({ zone }) => zone).sort().join("");
  };
  /** The numbers of voters in the committed configurations after a log index. */
  const countsSince = (index: number) =>
    main.oracle.committed.slice(index).flatMap((entry) =>
      entry.type === "configuration" ? entry.configuration.voters.length : []
    );
  const stop = () => machines.forEach((one) => one.crash("the end"));
  settle();
  return {
    cluster,
    zones,
    voters,
    settle,
    countsSince,
    [Symbol.dispose]: stop,
  };
}

const namesOf = (machines: Machine[]) => machines.map(({ name }) => name);

for (
  const [layout, count] of [["aaabc", 3], ["aabbc", 5], ["aabbcc", 5]] as const
) {
  Deno.test(`zones: ${layout} has ${count} voters, and loses each zone in turn`, () => {
    using scene = grownCluster(layout);
    const { cluster } = scene;
    for (const zone of "abc") {
      assertEquals(scene.settle().length, count);
      const lost = cluster.machines.filter((one) => one.zone === zone);
      for (const machine of lost) machine.crash("lost", FOREVER_MS);
      assert(!findUnwritable(cluster), `no write without ${zone}`);
      for (const machine of lost) machine.start();
    }
  });
}

Deno.test("zones: a learner takes the vote of a stopped voter, and keeps it", () => {
  using scene = grownCluster("aaabc");
  const [stopped] = scene.voters();
  stopped!.crash("stopped", FOREVER_MS);
  assertEquals(scene.settle(), "abc");
  const successors = namesOf(scene.voters());
  assert(!successors.includes(stopped!.name));
  stopped!.start();
  scene.settle();
  assertEquals(namesOf(scene.voters()), successors);
});

Deno.test("zones: the removal of the leader never leaves two voters", () => {
  using scene = grownCluster("aaabc");
  const { main } = scene.cluster;
  const { index } = main.oracle;
  const { machine, member } = main.leader!;
  assertEquals(machine.zone, "a");
  main.leader!.whenAvailable(({ membership }) =>
    membership.request({ remove: [member] })
  );
  scene.cluster.runFor(SETTLE_MS);
  assert(!main.has(member));
  assertEquals(new Set(scene.countsSince(index)), new Set([3]));
});

Deno.test("zones: each node gets its role back after the loss of its disk", () => {
  using scene = grownCluster("aabbc");
  for (const machine of scene.cluster.machines) {
    machine.replaceDirectory("wiped");
    scene.cluster.runFor(SETTLE_MS);
    assertEquals(scene.settle(), "aabbc");
  }
});

Deno.test("zones: a new leader that has never heard from a lost zone keeps the voters", () => {
  using scene = grownCluster("aaabc");
  const { machines, main } = scene.cluster;
  const { index } = main.oracle;
  for (const one of machines) {
    one.crash("restart", one.zone === "c" ? FOREVER_MS : 0);
  }
  assertEquals(scene.settle(), "abc");
  assertEquals(scene.countsSince(index), []);
});

Deno.test("zones: the voters follow a node that comes back in another zone", () => {
  using scene = grownCluster("aaabc");
  const { machines } = scene.cluster;
  const moveTo = (zone: string) => {
    scene.zones[2] = zone;
    machines[2]!.crash("it moves", 0);
    return scene.settle();
  };
  assertEquals(moveTo("b"), "aabbc");
  assertEquals(moveTo("a"), "abc");
});
