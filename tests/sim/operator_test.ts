/** A database that is created while the disk for its only replica is lost. */

import { assert, assertEquals } from "@std/assert";
import { UNLIMITED } from "../../store/catalogue.ts";
import { Cluster } from "./cluster.ts";
import { planOf } from "./plan.ts";

Deno.test("operator: a database that was created on a lost disk blocks the new disk until it is deleted", () => {
  const changes = { only: [], groups: 1, clients: 0, watches: 0 };
  const cluster = new Cluster({
    ...planOf(2, changes),
    ...{ nodes: 3, initialMembers: 3, hostNames: 3, denoKvClients: 0 },
    clockRates: [1000, 1000, 1000],
  });
  const { clock, machines, main, operator } = cluster;
  const until = (isDone: () => unknown) => {
    const endMs = clock.nowMs + 30_000;
    while (!isDone()) assert(clock.step(endMs), `never: ${isDone}`);
  };
  cluster.network.heal();
  for (const machine of machines) machine.start();
  until(() => machines.every(({ isReady }) => isReady));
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
