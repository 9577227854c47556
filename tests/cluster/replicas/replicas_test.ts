/**
 * Several faults of one group at once, on simulated nodes. Random runs always leave a group its
 * majority.
 */

import { assert, assertEquals } from "@std/assert";
import type { CatalogueChange } from "../../../proto/generated/entry.ts";
import { UNLIMITED } from "../../../store/catalogue/catalogue.ts";
import { Cluster } from "../../sim/cluster.ts";
import { SimFiles } from "../../sim/directory.ts";
import { withOtherHash } from "../../sim/disk.ts";
import type { Machine } from "../../sim/machine.ts";
import { planOf } from "../../sim/plan.ts";

const NEVER_MS = 1e9;

/** A cluster without random faults. */
function quietCluster(nodes: number): Cluster {
  const changes = {
    only: [],
    groups: 1,
    clients: 1,
    watches: 0,
    isQuiet: true,
  };
  return new Cluster({
    ...planOf(1, changes),
    nodes,
    initialMembers: nodes,
    hostNames: nodes,
    clockRates: Array(nodes).fill(1000),
    client: { ...planOf(1, changes).client, thinkMsMax: 200 },
    denoKvClients: 0,
    hasAdministrator: false,
    network: { ...planOf(1, changes).network, delayMsMin: 30, delayMsMax: 30 },
    noticeMs: 0,
    segmentBytes: 2048,
    settings: { catchUpEntries: 10 },
    balancer: {},
  });
}

function creation(
  name: string,
  hosts: string[],
): CatalogueChange & { type: "createDatabase" } {
  const layout = {
    isSharded: false,
    replicas: hosts.length,
    shards: [{ hosts }],
  };
  return { type: "createDatabase", name, ...layout, quota: UNLIMITED };
}

/** A running cluster whose first nodes have the replicas of the group g1. */
function clusterOf(nodes: number, replicas = nodes) {
  const cluster = quietCluster(nodes);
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
  const hosts = machines.slice(0, replicas).map(({ name }) => name);
  operator.change(creation("orders", hosts));
  run(3000);
  const group = cluster.groups.get("g1")!;
  /** Stops a node and takes its file of g1 away. */
  const takeFile = (machine: Machine) => {
    machine.crash("its file is taken", NEVER_MS);
    const file = machine.directory.files.get("g1")!;
    machine.directory.files.delete("g1");
    return file;
  };
  const [a, b, c, d, e, f] = machines as
    & Machine[]
    & Record<0 | 1 | 2 | 3 | 4 | 5, Machine>;
  /** Stops a node, and removes it from the cluster. */
  const remove = (machine: Machine) => {
    machine.crash("it is removed", NEVER_MS);
    until(() => {
      for (const { host } of machines) {
        host?.replicas.main.group.membership.request({
          remove: [machine.name],
        });
      }
      return !cluster.main.has(machine.name);
    });
  };
  /** Moves g1, as the balancer would. */
  const place = (...to: Machine[]) => {
    const hosts = to.map(({ name }) => name);
    until(() => {
      const { epoch } = cluster.catalogue!;
      operator.change({ type: "placeGroup", group: "g1", hosts, epoch });
      run(500);
      return placement().replicas.map(({ host }) => host).join() ===
        hosts.join();
    });
  };
  const placement = () => cluster.catalogue!.group("g1")!;
  return {
    ...{ cluster, machines, group, a, b, c, d, e, f },
    ...{ run, until, takeFile, remove, place, placement },
  };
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

Deno.test("replicas: a replica that needs a copy counts on no node, under any leader, until it has the copy", () => {
  const { machines, group, a, b, c, run, until } = clusterOf(3);
  const tolerated = () =>
    machines.map(({ host }) => host!.redundancy.failuresTolerated);
  c.space = "exhausted";
  c.takesCopies = false;
  until(() =>
    (group.leader?.group?.core.firstIndex ?? 0) >
    group.on(c).group!.core.lastIndex + 20
  );
  c.space = "enough";
  group.leader!.whenAvailable((leader) => leader.leadership.request(null));
  for (let ms = 0; ms < 3000; ms += 50) {
    run(50);
    assertEquals(tolerated(), [0, 0, 0]);
  }
  assert(a.host!.redundancy.refusalToRemove([b.name]) !== null);
  c.takesCopies = true;
  until(() => tolerated().every((count) => count === 1));
});

Deno.test("replicas: a draining node gets a damaged replica back, but no replica that it never had", () => {
  const { cluster, group, a, b, c, run, until, takeFile, placement } =
    clusterOf(3);
  cluster.operator.change({
    type: "drainNode",
    node: c.name,
    isDraining: true,
  });
  cluster.operator.change({
    ...creation("later", [a.name, b.name]),
    replicas: 3,
  });
  run(3000);
  const { member } = group.on(c);
  takeFile(c);
  group.damaged.add(member);
  c.start();
  until(() => placement().replicas.every(({ id }) => id !== member));
  until(() => c.host!.replicas.votesIn("g1"));
  assertEquals(cluster.catalogue!.group("g2")!.replicas.length, 2);
});

Deno.test("replicas: the leaders stay while all disks are full by turns", () => {
  const { machines, a, run } = clusterOf(3);
  const fillByTurns = () => {
    for (const machine of machines) {
      machine.space = "full";
      run(1000);
      machine.space = "enough";
    }
  };
  const terms = () => a.host!.replicas.all.map(({ group }) => group.core.term);
  fillByTurns();
  const before = terms();
  for (let round = 0; round < 4; round++) fillByTurns();
  assertEquals(terms(), before);
});

Deno.test("replicas: a new disk gets its replica although another lost one has no node to go to", () => {
  const { a, b, until, remove } = clusterOf(5);
  remove(a);
  b.replaceDirectory("its disk is replaced");
  until(() => b.isReady);
  assert(b.host!.replicas.votesIn("g1"));
});

Deno.test("replicas: replicas of removed nodes no longer count toward the majority", () => {
  const { a, d, e, until, remove, placement } = clusterOf(5);
  remove(d);
  remove(e);
  until(() => a.host!.redundancy.failuresTolerated === 1);
  assertEquals(placement().replicas.length, 3);
});

Deno.test("replicas: a node that crashes right after deleting a replica doesn't create it again", () => {
  const { cluster, machines, a, run } = clusterOf(3);
  cluster.operator.change({ type: "deleteDatabase", name: "orders" });
  const endMs = cluster.clock.nowMs + 5000;
  while (a.directory.list!.has("g1")) assert(cluster.clock.step(endMs));
  // No other node can tell the restarted node of the deletion.
  for (const machine of machines) machine.crash("the power fails", NEVER_MS);
  a.start();
  run(5000);
  assertEquals(
    a.process!.host!.replicas.defaultGroup.catalogue.group("g1"),
    null,
  );
  assertEquals(a.directory.list!.has("g1"), false);
});

Deno.test("replicas: a move that fails is undone if it can't go to another node", () => {
  const { cluster, a, b, c, d, until, remove, place, placement } = clusterOf(
    4,
    3,
  );
  d.crash("it dies", NEVER_MS);
  place(a, b, d);
  cluster.operator.change({
    type: "drainNode",
    node: c.name,
    isDraining: true,
  });
  until(() => cluster.catalogue!.isDraining(c.name));
  remove(d);
  until(() => placement().former.length === 0);
  until(() => a.host!.redundancy.failuresTolerated === 1);
  c.replaceDirectory("its disk is replaced");
  until(() => c.isReady);
  assert(c.host!.replicas.votesIn("g1"));
});

Deno.test("replicas: a move that has failed twice goes to a third node", () => {
  const { a, b, c, d, e, f, until, remove, place } = clusterOf(6, 3);
  for (const target of [d, e]) {
    target.crash("it dies", NEVER_MS);
    place(a, b, target);
  }
  for (const machine of [d, c, e]) remove(machine);
  until(() => f.host!.replicas.votesIn("g1"));
});

for (const first of ["creation", "removal"]) {
  Deno.test(`replicas: a new database never has its only replica on a removed node (${first} first)`, () => {
    const { cluster, machines, run } = clusterOf(4, 3);
    const { main, operator } = cluster;
    const { name } = machines.findLast((one) => one !== main.leader!.machine)!;
    const steps = [
      () => operator.change(creation("events", [name])),
      () => main.leader!.group!.membership.request({ remove: [name] }),
    ];
    for (const step of first === "creation" ? steps : steps.toReversed()) {
      step();
      // The entry is in the leader's log, but not committed.
      const { core } = main.leader!.group!;
      const { lastIndex } = core;
      for (let ms = 0; ms < 20 && core.lastIndex === lastIndex; ms++) run(1);
    }
    run(3000);
    assertEquals(
      [cluster.catalogue!.database("events") !== null, main.has(name)],
      [first === "creation", first === "creation"],
    );
  });
}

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
    a.host!.replicas.main.disk.commitBlocking();
  }
  a.crash("its file is restored", 0);
  a.directory.files.set("g1", file);
  until(() => a.isReady);
  assertEquals(a.host!.replicas.unavailable.damaged, ["g1"]);
});

/** Restarts nodes whose verifications don't end until the result is called. */
function restartWithLargeFiles(
  machines: readonly Machine[],
  run: (ms: number) => void,
): () => void {
  const { verify } = SimFiles.prototype;
  const ends: (() => void)[] = [];
  SimFiles.prototype.verify = (_disk, done) => ends.push(() => done(null));
  try {
    for (const machine of machines) machine.crash("it is killed", 0);
    run(10_000);
  } finally {
    SimFiles.prototype.verify = verify;
  }
  return () => ends.forEach((end) => end());
}

Deno.test("replicas: in a rolling restart, a node is ready only after its verification", () => {
  const { a, b, run, until } = clusterOf(3);
  until(() => b.host!.redundancy.failuresTolerated === 1);
  const endVerifications = restartWithLargeFiles([a], run);
  assertEquals([a.isReady, b.isReady], [false, true]);
  b.crash("it fails", NEVER_MS);
  run(5000);
  assertEquals(a.isReady, false);
  endVerifications();
  until(() => a.isReady);
});

for (const nodes of [1, 3]) {
  Deno.test(`replicas: after a restart of all ${nodes} nodes, they are ready while they verify, but no node may go`, () => {
    const { cluster: { machines }, run, until } = clusterOf(nodes);
    const endVerifications = restartWithLargeFiles(machines, run);
    for (const { host, name } of machines) {
      const { health, redundancy, verification } = host!;
      assertEquals(health.readiness, { isReady: true, reason: "" });
      assertEquals(redundancy.shortfallOf(name), "verifying files");
      assertEquals(redundancy.failuresTolerated, 0);
      assertEquals(redundancy.isReplicated, false);
      assert(redundancy.refusalToReplace(name) !== "");
      assertEquals(verification.state.verifiedAtMs, 0);
    }
    endVerifications();
    until(() => machines.every(({ host }) => host!.redundancy.isReplicated));
  });
}
