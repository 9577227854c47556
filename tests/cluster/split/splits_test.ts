/**
 * Splits with faults at chosen moments, on simulated nodes. The simulator's clients write all the
 * time, and its checks watch every replica.
 */

import { assert, assertEquals, assertLess, assertMatch } from "@std/assert";
import { INITIAL_WIDTH } from "../../../proto/formats/shard_layout.ts";
import { type GroupId, UNLIMITED } from "../../../store/catalogue/catalogue.ts";
import { Cluster } from "../../sim/cluster.ts";
import type { Machine } from "../../sim/machine.ts";
import { planOf, SPLIT_DATABASE as NAME } from "../../sim/plan.ts";
import { enqueue, transact } from "../../store/requests.ts";

const NEVER_MS = 1e9;
const WAIT_MS_MAX = 30_000;
/** A command that only makes the log longer. */
const NOTHING = { type: "trimShard", shardsMin: 0 } as const;

/** Three nodes without random faults or splits, with one shard in the group g1. */
function shardedCluster(settings: Cluster["plan"]["settings"] = {}) {
  const changes = { only: [], groups: 1, watches: 0, isQuiet: true };
  const cluster = new Cluster({
    ...planOf(2, changes),
    ...{ nodes: 3, initialMembers: 3, hostNames: 3, noticeMs: 0 },
    ...{ clients: 1, denoKvClients: 0, hasAdministrator: false, idle: null },
    clockRates: [1000, 1000, 1000],
    settings: { catchUpEntries: 10, ...settings },
    balancer: { unevenMs: Infinity },
  });
  const { clock, machines, operator } = cluster;
  cluster.isHealed = true;
  cluster.network.heal();
  cluster.main.stopClients();
  const run = (ms: number) => {
    for (const endMs = clock.nowMs + ms; clock.step(endMs););
  };
  /** Stops right after the event that makes the condition true. */
  const until = (isDone: () => unknown) => {
    const endMs = clock.nowMs + WAIT_MS_MAX;
    while (!isDone()) assert(clock.step(endMs), `never: ${isDone}`);
  };
  for (const machine of machines) machine.start();
  until(() => machines.every(({ isReady }) => isReady));
  operator.change({
    type: "createDatabase",
    name: NAME,
    isSharded: true,
    replicas: 3,
    shards: [{ hosts: machines.map(({ name }) => name) }],
    quota: UNLIMITED,
  });
  until(() => cluster.groups.get("g1")?.leader);
  run(500);
  const database = () => cluster.catalogue!.database(NAME)!;
  let cut = INITIAL_WIDTH;
  /** Begins to split the group g1, and returns the new group. */
  const begin = (): GroupId => {
    until(() => cluster.main.leader);
    cut = Math.floor(cut * 3 / 4);
    operator.change({ type: "beginSplit", name: NAME, cut });
    until(() => database().splitting);
    return database().splitting!.split.group;
  };
  const awaitEnd = () => until(() => !database().splitting);
  /** Waits until all nodes have the same data, and each shard has only its own keys. */
  const settle = () => {
    for (const machine of machines) machine.start();
    awaitEnd();
    cluster.splitDatabase!.stopClients();
    until(() =>
      machines.every(({ isReady }) => isReady) &&
      cluster.splitDatabase!.unfinished === undefined &&
      cluster.liveGroups.every((group) =>
        group.members.length === 3 && group.isAlike
      )
    );
    cluster.splitDatabase!.checkContents();
  };
  const leader = cluster.groups.get("g1")!.leader!.machine;
  const [second, third] = machines.filter((machine) => machine !== leader) as [
    Machine,
    Machine,
  ];
  const stop = () => machines.forEach((machine) => machine.crash("the end"));
  return {
    ...{ cluster, machines, leader, second, third, database },
    ...{ run, until, begin, awaitEnd, settle, [Symbol.dispose]: stop },
  };
}

function replicaOn({ host }: Machine, id: GroupId) {
  return host?.replicas.get(id)?.group;
}

/** True if the node's replica of g1 has applied the split that creates a group. */
function hasSplit(machine: Machine, child: GroupId): boolean {
  const shard = replicaOn(machine, "g1")?.store.ownership.shard;
  return shard?.splits.some(({ group }) => group === child) ?? false;
}

/** True if the node's replica of a new shard began with data, and so not by a snapshot. */
function wasCopied(cluster: Cluster, machine: Machine, id: GroupId): boolean {
  return !cluster.groups.get(id)!.on(machine).disk.isNew;
}

Deno.test("splits: each node copies its own replica, and the leader leads both shards without waiting for a tick", () => {
  using world = shardedCluster();
  const { cluster, leader, until } = world;
  const { term } = replicaOn(leader, "g1")!.core;
  // Without clients, no later entry tells the followers that the split entry is committed.
  cluster.splitDatabase!.stopClients();
  const { tickMs } = cluster.config.settings;
  // A single split could be quick by chance, if a heartbeat happens to be due.
  const children = [0, 1, 2, 3].map((ticks) => {
    world.run(ticks * tickMs);
    const child = world.begin();
    until(() => hasSplit(leader, child));
    const splitMs = cluster.clock.nowMs;
    until(() => replicaOn(leader, child)?.core.hasCommittedInTerm);
    assertLess(cluster.clock.nowMs - splitMs, 0.75 * tickMs);
    assertEquals(replicaOn(leader, child)!.core.term, term + 1);
    world.awaitEnd();
    return child;
  });
  assertEquals(replicaOn(leader, "g1")!.core.term, term);
  world.settle();
  for (const child of children) {
    assert(world.machines.every((node) => wasCopied(cluster, node, child)));
  }
});

Deno.test("splits: a founder that opens the new shard late still votes in the first campaign", () => {
  using world = shardedCluster();
  const { cluster, leader, second, third, until } = world;
  const { network, clock } = cluster;
  const main = third.host!.replicas.defaultGroup;
  cluster.main.leader!.group!.leadership.request(main.member);
  until(() => main.isLeader);
  const child = world.begin();
  until(() => hasSplit(leader, child));
  // The second node learns late that the catalogue lists the shard, and its vote is needed.
  network.clog(third.name, second.name, 100);
  until(() => replicaOn(leader, child)?.core.role === "candidate");
  network.clog(third.name, leader.name, 300);
  assertEquals(replicaOn(second, child), undefined);
  until(() => replicaOn(second, child));
  const openedMs = clock.nowMs;
  until(() => replicaOn(leader, child)!.core.role === "leader");
  assertLess(clock.nowMs - openedMs, cluster.config.settings.tickMs);
});

Deno.test("splits: a node holds a client's question until the new shard has a leader, but not for long", async () => {
  using world = shardedCluster();
  const { leader, second, third, run, until } = world;
  const isHeld = async () => {
    const ended = leader.host!.splitPauses.ended(NAME).then(() => false);
    return await Promise.race([
      ended,
      Promise.resolve().then().then(() => true),
    ]);
  };
  const first = world.begin();
  run(1);
  assertEquals(await isHeld(), false, "the shard serves while it is copied");
  until(() => replicaOn(leader, first));
  assertEquals(await isHeld(), true);
  until(() => replicaOn(leader, first)!.core.hasCommittedInTerm);
  assertEquals(await isHeld(), false);

  world.awaitEnd();
  const leaderless = world.begin();
  until(() => hasSplit(leader, leaderless));
  for (const machine of [second, third]) machine.crash("no majority", NEVER_MS);
  run(200);
  assertEquals(await isHeld(), true);
  run(400);
  assertEquals(await isHeld(), false);
});

Deno.test("splits: a node that crashes at any write after the split entry still makes its copy", () => {
  using world = shardedCluster();
  const { cluster, leader, second, third, until } = world;
  // With this node down, no split could finish without the copy of the node that crashes.
  third.crash("it is down", NEVER_MS);
  for (const count of [0, 1, 2, 3]) {
    for (const phase of ["before", "after"] as const) {
      const victim = phase === "before" ? leader : second;
      const child = world.begin();
      until(() => hasSplit(victim, child));
      const { process } = victim;
      process!.writesUntilCrash = { count, phase };
      until(() => victim.process !== process);
      victim.start();
      world.awaitEnd();
      assert(wasCopied(cluster, victim, child));
    }
  }
  world.settle();
});

Deno.test("splits: a restart that replays the split entry keeps the new shard's later writes", () => {
  using world = shardedCluster({ catchUpEntries: 10_000 });
  const { cluster, machines, until } = world;
  const child = world.begin();
  until(() =>
    cluster.groups.get(child)?.leader?.group?.core.hasCommittedInTerm
  );
  const { splitIndex } = cluster.catalogue!.group(child)!;
  assert(
    machines.some((machine) =>
      cluster.groups.get("g1")!.on(machine).disk.durable.applied <= splitIndex!
    ),
  );
  for (const machine of machines) machine.crash("the power fails", 10);
  world.settle();
});

Deno.test("splits: a node that was down for three splits catches up", () => {
  for (const catchUpEntries of [10, 10_000]) {
    using world = shardedCluster({ catchUpEntries });
    world.third.crash("it is down", NEVER_MS);
    for (let count = 0; count < 3; count++) {
      world.begin();
      world.awaitEnd();
    }
    world.run(1000);
    world.settle();
  }
});

Deno.test("splits: replicas without the data elect no leader", () => {
  using world = shardedCluster();
  const { cluster, leader, second, third, until } = world;
  const child = world.begin();
  until(() => hasSplit(leader, child));
  const others = [second, third];
  // The followers lose their files before they can copy them.
  for (const machine of others) {
    machine.crash("its file is lost", 10);
    const parent = cluster.groups.get("g1")!;
    parent.damaged.add(parent.on(machine).member);
    machine.directory.files.delete("g1");
  }
  until(() => cluster.catalogue!.group(child));
  leader.crash("it has the only copy", NEVER_MS);
  until(() => others.every((machine) => replicaOn(machine, child)));
  world.run(5000);
  assertEquals(others.map((node) => replicaOn(node, child)!.core.term), [0, 0]);
  leader.start();
  until(() => others.every((node) => replicaOn(node, child)!.isFilled));
  world.awaitEnd();
});

Deno.test("splits: the parent deletes nothing, and keeps its log, until a majority has the new shard", () => {
  using world = shardedCluster();
  const { cluster, machines, leader, until } = world;
  const child = world.begin();
  until(() => machines.some((machine) => replicaOn(machine, child)));
  // The new shard can elect no leader while its replicas get no messages.
  const deafen = () =>
    machines.forEach((machine) => {
      const group = replicaOn(machine, child);
      if (group !== undefined) group.receive = () => {};
    });
  const { splitIndex } = cluster.catalogue!.group(child)!;
  const parent = replicaOn(leader, "g1")!;
  const endMs = cluster.clock.nowMs + 3000;
  do {
    deafen();
    if (parent.pending.proposals === 0) {
      parent.requests.proposeOwn(NOTHING, () => {});
    }
  } while (
    cluster.clock.step(endMs) && parent.core.applied < splitIndex! + 300
  );
  assertEquals(parent.store.ownership.shard!.handover?.group, child);
  assert(parent.core.firstIndex <= splitIndex! + 1);
  for (const machine of machines) machine.crash("it is restarted", 10);
  world.settle();
});

Deno.test("splits: a node without disk space or memory refuses a split, which changes nothing", () => {
  for (const lack of ["space", "memory"]) {
    using world = shardedCluster();
    const { third, database, machines } = world;
    const { memory } = third.host!;
    if (lack === "space") third.space = "full";
    else {
      Object.assign(memory, { headBytesMax: memory.headBytes + 1 });
      third.host!.replicas.get("g1")!.group.requests.proposeOwn(
        transact(enqueue("queue:a/")),
      );
      world.run(1000);
    }
    const child = world.begin();
    world.awaitEnd();
    const { code, message } = database().splitError!;
    assertEquals(code, lack === "space" ? "DISK_FULL" : "OVERLOADED");
    assertMatch(message, new RegExp(`${third.name} .* needs \\d+ .* has \\d+`));
    world.run(1000);
    assertEquals(database().groups, ["g1"]);
    for (const machine of machines) {
      assert(!hasSplit(machine, child));
      assert(!machine.process!.files!.exists(child));
    }
  }
});

Deno.test("splits: a replica whose disk fills up after the decision waits at the split entry", () => {
  using world = shardedCluster({ catchUpEntries: 10_000 });
  const { cluster, leader, second, third, until } = world;
  third.crash("it is down", NEVER_MS);
  const child = world.begin();
  until(() => world.database().splitting!.isDecided);
  second.crash("its copy is lost", 10);
  second.space = "full";
  until(() => hasSplit(second, child) && cluster.catalogue!.group(child));
  const { splitIndex } = cluster.catalogue!.group(child)!;
  const parent = replicaOn(second, "g1")!;
  cluster.splitDatabase!.stopClients();
  replicaOn(leader, "g1")!.requests.proposeOwn(NOTHING, () => {});
  world.run(3000);
  assertEquals(parent.store.appliedIndex, splitIndex);
  assert(parent.core.commit > splitIndex!);
  second.space = "enough";
  world.awaitEnd();
  assert(wasCopied(cluster, second, child));
  world.settle();
});

Deno.test("splits: a node whose catalogue still lists a split that was given up goes on leading", () => {
  using world = shardedCluster();
  const { cluster, machines, until, database } = world;
  const main = cluster.main.leader!.machine;
  const [lagging, other] = machines.filter((machine) => machine !== main) as [
    Machine,
    Machine,
  ];
  replicaOn(world.leader, "g1")!.leadership.request(
    replicaOn(lagging, "g1")!.member,
  );
  until(() => replicaOn(lagging, "g1")!.core.hasCommittedInTerm);
  const { group } = lagging.host!.replicas.main;
  const first = world.begin();
  until(() => group.store.catalogue.splittingOf(first));
  group.receive = () => {};
  const step = { type: "advanceSplit", database: NAME, group: first } as const;
  cluster.operator.change({ ...step, step: "abort" });
  world.awaitEnd();
  const second = world.begin();
  until(() => database().splitting!.ready.includes(other.name));
  until(() => database().splitting!.ready.includes(main.name));
  cluster.operator.change({ ...step, group: second, step: "decide" });
  until(() => database().splitting!.isDecided);
  // An earlier leader has proposed the split entry.
  const { split } = database().splitting!;
  replicaOn(main, "g1")!.requests.proposeOwn(
    { type: "split", ...split },
    () => {},
  );
  until(() => hasSplit(lagging, second));
  world.run(200);
  lagging.crash("it is restarted", 10);
  world.settle();
});

Deno.test("splits: a database that is deleted during its split leaves no files", () => {
  for (const moment of ["begun", "copied"]) {
    using world = shardedCluster();
    const { cluster, machines, second, until } = world;
    const child = world.begin();
    if (moment === "copied") until(() => second.directory.files.has(child));
    cluster.operator.change({ type: "deleteDatabase", name: NAME });
    world.run(2000);
    for (const { directory, process } of machines) {
      assertEquals([...directory.list!.keys()], []);
      assert(!process!.files!.exists("g1") && !process!.files!.exists(child));
    }
  }
});
