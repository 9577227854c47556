/** Several faults of one group at once, on simulated nodes. Random runs always leave a group its majority. */

import { assert, assertEquals } from "@std/assert";
import { UNLIMITED } from "../../store/catalogue_change.ts";
import { Cluster } from "../sim/cluster.ts";
import { withOtherHash } from "../sim/disk.ts";
import type { Machine } from "../sim/machine.ts";
import { planOf } from "../sim/plan.ts";

const NEVER_MS = 1e9;

/** A cluster without random faults. Every node has a replica of the group g1. */
function clusterOf(nodes: number) {
  const cluster = new Cluster({
    ...planOf(1, {
      only: [],
      groups: 1,
      clients: 1,
      watches: 0,
      isQuiet: true,
    }),
    nodes,
    initialMembers: nodes,
    hostNames: nodes,
    clockRates: Array(nodes).fill(1000),
    denoKvClients: 0,
    noticeMs: 0,
    segmentBytes: 2048,
    settings: { catchUpEntries: 10 },
    balancer: {},
  });
  const { clock, machines, operator } = cluster;
  const run = (ms: number) => {
    for (const endMs = clock.nowMs + ms; clock.step(endMs););
  };
  const until = (isDone: () => unknown) => {
    for (let ms = 0; ms < 30_000 && !isDone(); ms += 100) run(100);
    assert(
      isDone(),
      `${isDone}: ${machines.map(({ host }) => host?.health.readiness.reason)}`,
    );
  };
  for (const machine of machines) machine.start();
  until(() => machines.every(({ isReady }) => isReady));
  operator.change({
    type: "createDatabase",
    name: "orders",
    isSharded: false,
    replicas: nodes,
    hosts: [machines.map(({ name }) => name)],
    quota: UNLIMITED,
  });
  run(3000);
  const group = cluster.groups.get("g1")!;
  /** Stops a node and takes its file of g1 away. */
  const takeFile = (machine: Machine) => {
    machine.crash("its file is taken", NEVER_MS);
    const file = machine.directory.files.get("g1")!;
    machine.directory.files.delete("g1");
    return file;
  };
  const [a, b, c] = machines as [Machine, Machine, Machine];
  return { cluster, group, a, b, c, run, until, takeFile };
}

Deno.test("replicas: a group that has lost two files recovers once either is restored", () => {
  const { group, a, b, c, run, until, takeFile } = clusterOf(3);
  const file = takeFile(a);
  takeFile(b);
  for (const machine of [a, b]) {
    group.damaged.add(group.on(machine).member);
    machine.start();
    run(5000);
  }
  takeFile(a);
  group.damaged.delete(group.on(a).member);
  a.directory.files.set("g1", file);
  a.start();
  until(() => c.host!.redundancy.failuresTolerated === 1);
});

Deno.test("replicas: a new disk gets its replica although another lost one has no node to go to", () => {
  const { cluster, a, b, c, until } = clusterOf(5);
  a.crash("it is removed", NEVER_MS);
  until(() => {
    c.host!.group.configure({ remove: [a.name] });
    return !cluster.main.has(a.name);
  });
  b.replaceDirectory("its disk is replaced");
  until(() => b.isReady);
  assert(b.host!.replicas.votesIn("g1"));
});

Deno.test("replicas: wrong data in one database doesn't keep a starting node from serving the others", () => {
  const { group, a, until, takeFile } = clusterOf(3);
  const file = takeFile(a);
  a.directory.files.set("g1", { ...file, rows: withOtherHash(file.rows) });
  group.states.diverge(group.on(a).member);
  a.start();
  // The file is so large that the replicas compare their hashes before it is verified.
  a.process!.files!.verify = (_disk, done) =>
    a.process!.after(8000, () => done(null));
  until(() => a.isReady);
  assertEquals(
    a.host!.replicas.get("g1")!.group.stateCheck.verdict,
    "minority",
  );
});

Deno.test("replicas: a restored file never runs without its part of the journal", () => {
  const { group, a, b, run, until, takeFile } = clusterOf(3);
  const file = takeFile(a);
  takeFile(b);
  for (const machine of [a, b]) {
    group.damaged.add(group.on(machine).member);
    machine.start();
  }
  until(() => a.isReady);
  a.host!.replicas.releaseJournal(["g1"]);
  for (let count = 0; count < 20; count++) {
    run(1000);
    a.host!.storage.commit();
  }
  a.crash("its file is restored", 0);
  a.directory.files.set("g1", file);
  until(() => a.isReady);
  assertEquals(a.host!.replicas.unavailable.get("g1")?.state, "damaged");
});
