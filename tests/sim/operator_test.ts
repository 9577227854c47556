/** Databases that are created on lost or nearly full disks. */

import { assert, assertEquals } from "@std/assert";
import { MIB } from "../../base/limits.ts";
import { placeNewGroups } from "../../cluster/placement/placement.ts";
import { UNLIMITED } from "../../store/catalogue/catalogue.ts";
import { Cluster } from "./cluster.ts";
import { planOf } from "./plan.ts";

/** Three nodes that are ready, without clients and faults. */
function readyCluster() {
  const changes = { only: [], groups: 1, clients: 0, watches: 0 };
  const cluster = new Cluster({
    ...planOf(2, changes),
    ...{ nodes: 3, initialMembers: 3, hostNames: 3, denoKvClients: 0 },
    clockRates: [1000, 1000, 1000],
  });
  const { clock, machines } = cluster;
  const until = (isDone: () => unknown) => {
    const endMs = clock.nowMs + 30_000;
    while (!isDone()) assert(clock.step(endMs), `never: ${isDone}`);
  };
  cluster.network.heal();
  for (const machine of machines) machine.start();
  until(() => machines.every(({ isReady }) => isReady));
  return { cluster, until };
}

Deno.test("operator: a database that was created on a lost disk blocks the new disk until it is deleted", () => {
  const { cluster, until } = readyCluster();
  const { machines, main, operator } = cluster;
  const victim = machines.find((other) => other !== main.leader!.machine)!;
  const host = victim.member!;
  victim.replaceDirectory("wiped");
  operator.change({
    type: "createDatabase",
    name: "late",
    isSharded: false,
    replicas: 1,
    shards: [{ hosts: [host] }],
    quota: UNLIMITED,
  });
  until(() => cluster.trace.last(1)[0]!.includes("`dkv database del late`"));
  assertEquals([victim.member, main.has(host)], [null, true]);
  operator.start();
  until(() => victim.isReady);
  assertEquals(cluster.catalogue!.database("late"), null);
  for (const machine of machines) machine.crash("the end");
});

Deno.test("operator: a new database without room waits, and its nodes go on taking writes", () => {
  const { cluster, until } = readyCluster();
  const { clock, machines, operator } = cluster;
  const hosts = machines.map(({ host }) => host!);
  for (const machine of machines) machine.spareBytes = 20 * MIB;
  operator.change({
    type: "createDatabase",
    name: "late",
    isSharded: false,
    replicas: 3,
    shards: [{ hosts: machines.map(({ member }) => member!) }],
    quota: UNLIMITED,
  });
  const endMs = clock.nowMs + 10_000;
  until(() => clock.nowMs > endMs);
  for (const { maintenance, replicas, balancing } of hosts) {
    assertEquals([maintenance.writeRefusal, replicas.all.length], [null, 1]);
    const next = placeNewGroups(balancing.state, { groups: 1, replicas: 3 });
    assertEquals(next, [[]], "further databases are refused");
  }
  for (const machine of machines) machine.spareBytes = Infinity;
  until(() => hosts.every(({ replicas }) => replicas.all.length === 2));
  for (const machine of machines) machine.crash("the end");
});
