/**
 * The end of a connection or the silence of a node starts an election, but only if the leader is
 * gone, or its disk hangs. A new group and a single voter don't wait for the election timeout
 * either.
 */

import { assert, assertEquals, assertMatch } from "@std/assert";
import type { Settings } from "../../base/config.ts";
import { TRUSTED } from "../../store/users/caller.ts";
import { DkvError } from "../../base/errors.ts";
import { nodeOfMember } from "../../cluster/peer/identity.ts";
import { NO_OP } from "../../store/command.ts";
import { Cluster } from "./cluster.ts";
import type { Machine, SyncKind } from "./machine.ts";
import { planOf } from "./plan.ts";

/** A cluster without clients and faults, whose nodes and operator have just started. */
function newCluster(
  seed: number,
  nodes: number,
  { noticeMs = 0, settings = {} as Partial<Settings> } = {},
) {
  const plan = planOf(seed, { only: [], groups: 4, clients: 0, watches: 0 });
  const cluster = new Cluster({
    ...plan,
    ...{ nodes, initialMembers: nodes, hostNames: nodes },
    ...{
      noticeMs,
      denoKvClients: 0,
      hasAdministrator: false,
      hasResizes: false,
    },
    databases: plan.databases.map((one) => ({ ...one, replicas: nodes })),
    balancer: { unevenMs: Infinity },
    settings,
  });
  const runFor = (ms: number) => {
    const endMs = cluster.clock.nowMs + ms;
    while (cluster.clock.step(endMs));
  };
  cluster.network.heal();
  for (const machine of cluster.machines) machine.start();
  cluster.operator.start();
  const leaders = () => cluster.liveGroups.map(({ leader }) => leader!);
  const stop = () => cluster.machines.forEach((node) => node.crash("the end"));
  return { cluster, runFor, leaders, [Symbol.dispose]: stop };
}

/** A cluster whose groups have leaders, and have quiesced except for `default`. */
function idleCluster(seed: number, nodes: number, { noticeMs = 0 } = {}) {
  const started = newCluster(seed, nodes, { noticeMs });
  const { runFor, leaders } = started;
  runFor(20_000);
  const quiescent = leaders().filter(({ group }) =>
    group!.quiescence.isQuiescent
  );
  assertEquals(quiescent.length, 3);
  return { ...started, victim: quiescent[0]!.machine };
}

function termsOf({ liveGroups }: Cluster, machine: Machine): number[] {
  return liveGroups.map((group) => group.on(machine).group!.core.term);
}

// With five nodes, about one seed in twenty leads to a split vote: two followers both win a
// pre-vote, and each follower then gets two votes. The group must wait for an election timeout
// after a split vote, so this test uses seeds without a split vote.
for (const [seed, nodes] of [[1, 3], [2, 3], [5, 5], [9, 5]] as const) {
  Deno.test(`failover: ${nodes} nodes replace a dead leader in one term, before any timeout (seed ${seed})`, () => {
    using idle = idleCluster(seed, nodes);
    const { cluster, victim } = idle;
    const survivor = cluster.machines.find((one) => one !== victim)!;
    const led = idle.leaders().map(({ machine }) => Number(machine === victim));
    const expected = termsOf(cluster, survivor).map((n, at) => n + led[at]!);
    victim.crash("killed", 60_000);
    const { tickMs, electionTicksMin } = cluster.config.settings;
    idle.runFor(tickMs * electionTicksMin / 2);
    assert(idle.leaders().every((one) => one && one.machine !== victim));
    assertEquals(termsOf(cluster, survivor), expected);
  });
}

Deno.test("failover: five nodes replace a dead leader after a split vote, too", () => {
  // With this seed, one group has a split vote.
  using idle = idleCluster(3, 5);
  const { cluster, victim } = idle;
  const { tickMs, electionTicksMin } = cluster.config.settings;
  victim.crash("killed", 60_000);
  // Allow the longest election timeout, which is twice the shortest, and time for the election.
  idle.runFor(tickMs * electionTicksMin * 2.5);
  assert(idle.leaders().every((leader) => leader && leader.machine !== victim));
});

/** As between real nodes, the connections to a frozen node stay open for 5 seconds. */
const REAL_TIMEOUT = { noticeMs: 5000 };

function freeze({ process }: Machine, untilMs: number): void {
  process!.pausedUntilMs = untilMs;
}

for (const [seed, nodes] of [[6, 3], [7, 5]] as const) {
  Deno.test(`failover: idle groups of ${nodes} nodes replace a frozen leader within the election timeout`, () => {
    using idle = idleCluster(seed, nodes, REAL_TIMEOUT);
    const { cluster, runFor } = idle;
    const { tickMs, electionTicksMin } = cluster.config.settings;
    const timeoutMs = tickMs * electionTicksMin;
    for (const victim of cluster.machines) {
      const others = cluster.machines.filter((other) => other !== victim);
      const groups = cluster.liveGroups.filter((group) =>
        group !== cluster.main
      );
      freeze(victim, cluster.clock.nowMs + 3 * timeoutMs);
      runFor(2 * timeoutMs);
      for (const group of groups) {
        const roles = others.map((other) => group.on(other).group!.core.role);
        assert(roles.includes("leader"), `without ${victim.name}: ${roles}`);
      }
      runFor(8000);
    }
  });
}

Deno.test("failover: a short freeze of any node neither wakes idle groups nor causes an election", () => {
  using idle = idleCluster(8, 3, REAL_TIMEOUT);
  const { cluster, runFor, victim } = idle;
  const { tickMs, electionTicksMin } = cluster.config.settings;
  const before = termsOf(cluster, victim);
  for (const machine of [...cluster.machines, ...cluster.machines]) {
    freeze(machine, cluster.clock.nowMs + 0.7 * tickMs * electionTicksMin);
    runFor(1530);
    const awake = idle.leaders().filter(({ group }) =>
      !group!.quiescence.isQuiescent
    );
    assertEquals(awake.map(({ group }) => group!.id), ["default"]);
  }
  assertEquals(termsOf(cluster, victim), before);
});

Deno.test("failover: leaders return to the place that an operator has chosen", () => {
  using idle = idleCluster(5, 3);
  const { cluster, runFor } = idle;
  const home = cluster.machines.find((one) =>
    one !== cluster.main.leader!.machine
  )!;
  for (const { name } of cluster.catalogue!.databases()) {
    cluster.operator.change({ type: "placeLeaders", name, place: home.name });
  }
  const places = () =>
    new Set(idle.leaders().map(({ machine }) => machine.name));
  runFor(15_000);
  assertEquals(places(), new Set([home.name]));
  home.crash("killed", 2000);
  runFor(1000);
  assert(!places().has(home.name));
  runFor(30_000);
  assertEquals(places(), new Set([home.name]));
});

Deno.test("failover: resets, a flapping link and restarts of a follower cause no election", () => {
  using idle = idleCluster(4, 3);
  const { cluster, runFor } = idle;
  const leading = [idle.victim, cluster.main.leader!.machine];
  const victim = cluster.machines.find((one) => !leading.includes(one))!;
  const followed = idle.leaders().filter(({ machine }) => machine !== victim);
  const terms = () => followed.map(({ group }) => group!.core.term);
  const before = terms();
  const others = cluster.machines.filter((one) => one !== victim);
  const routes = others.flatMap(({ name }) =>
    [[name, victim.name], [victim.name, name]] as const
  );
  for (const pauseMs of [30, 120, 400, 900, 5000]) {
    victim.host!.peers.reset();
    runFor(pauseMs);
    cluster.network.cut(routes, pauseMs);
    runFor(2 * pauseMs);
    victim.crash("restart", pauseMs);
    runFor(pauseMs + 5000);
  }
  assert(followed.length > 1);
  assertEquals(terms(), before);
});

/** Settings with an election timeout of at least 10 seconds. */
const LONG_TIMEOUT = {
  settings: { electionTicksMin: 200, requestTimeoutMs: 40_000 },
};

for (const nodes of [1, 3, 5]) {
  Deno.test(`failover: new groups of ${nodes} nodes elect their first leaders before any timeout`, () => {
    using started = newCluster(9, nodes, LONG_TIMEOUT);
    started.runFor(3000);
    const terms = started.leaders().map((leader) => leader?.group?.core.term);
    assertEquals(terms, [1, 1, 1, 1]);
  });
}

Deno.test("failover: a single node leads its groups again after a restart, before any timeout", () => {
  using started = newCluster(10, 1, LONG_TIMEOUT);
  started.runFor(3000);
  started.cluster.machines[0]!.crash("killed", 100);
  started.runFor(3000);
  const terms = started.leaders().map((leader) => leader?.group?.core.term);
  assertEquals(terms, [2, 2, 2, 2]);
});

/** Holds back all messages to and from a node, while its pulses and their answers arrive. */
function slowDown(
  { machines, network }: Cluster,
  victim: Machine,
  ms: number,
): void {
  for (const other of machines.filter((one) => one !== victim)) {
    for (const [from, to] of [[victim, other], [other, victim]] as const) {
      network.clog(from.name, to.name, ms);
      to.host!.peers.hearPulses(from.name, ms);
    }
  }
}

Deno.test("failover: a slow node keeps its busy and idle groups, and loses them in time once it freezes", () => {
  using idle = idleCluster(6, 3, REAL_TIMEOUT);
  const { cluster, runFor } = idle;
  const allTerms = () => cluster.machines.map((one) => termsOf(cluster, one));
  const before = allTerms();
  for (const machine of cluster.machines) {
    slowDown(cluster, machine, 3000);
    runFor(5000);
  }
  assertEquals(allTerms(), before);

  const victim = cluster.main.leader!.machine;
  slowDown(cluster, victim, 2000);
  runFor(2000);
  freeze(victim, cluster.clock.nowMs + 60_000);
  const { tickMs, electionTicksMin } = cluster.config.settings;
  runFor(2.5 * tickMs * electionTicksMin);
  const others = cluster.machines.filter((other) => other !== victim);
  for (const group of cluster.liveGroups) {
    assert(others.some((one) => group.on(one).group!.core.role === "leader"));
  }
});

/** Writes through a node, or through its detour as the router does. Returns "ok" or the error. */
function writeThrough(
  { cluster, runFor }: ReturnType<typeof newCluster>,
  { machine, id }: { machine: Machine; id: string },
): string {
  const groupOn = (node: Machine) => cluster.groups.get(id)!.on(node).group!;
  const [detour] = groupOn(machine).detours.members;
  const server = detour ? cluster.machine(nodeOfMember(detour))! : machine;
  let outcome = "no result";
  server.process!.run(() =>
    groupOn(server).requests.proposeOwn(
      NO_OP,
      (result) => outcome = result instanceof Error ? result.message : "ok",
    )
  );
  runFor(500);
  return outcome;
}

Deno.test("failover: a follower sends no copies of a write into a slow link", () => {
  using idle = idleCluster(6, 3, REAL_TIMEOUT);
  const { cluster, runFor } = idle;
  const { main } = cluster;
  const machine = cluster.machines.find((one) => one !== main.leader!.machine)!;
  const group = main.on(machine).group!;
  const sent = main.sent.bind(main);
  let copies = 0;
  main.sent = (from, message) => {
    if (from === machine && message.type === "forward") copies++;
    sent(from, message);
  };
  slowDown(cluster, machine, 3000);
  writeThrough(idle, { machine, id: group.id });
  runFor(2000);
  assertEquals(copies, 1);
});

function detourCount({ liveGroups, machines }: Cluster): number {
  return liveGroups.flatMap((group) =>
    machines.filter((machine) => group.on(machine).group?.detours.isInUse)
  ).length;
}

for (const direction of ["to", "from", "to and from"]) {
  for (const state of ["busy", "idle"]) {
    Deno.test(`failover: a ready node serves a group that is ${state} without its link ${direction} the leader`, () => {
      using idle = idleCluster(4, 3);
      const { cluster, runFor } = idle;
      const hub = cluster.main.leader!.machine;
      const { machine: leader, group } = idle.leaders().find(({ machine }) =>
        machine !== hub
      )!;
      const follower = cluster.machines.find((one) =>
        one !== hub && one !== leader
      )!;
      const write = (machine: Machine) =>
        writeThrough(idle, { machine, id: group!.id });
      const passSeconds = (seconds: number) => {
        if (state === "idle") return runFor(1000 * seconds);
        for (let count = 0; count < 2 * seconds; count++) {
          assertEquals(write(hub), "ok");
        }
      };
      assertEquals(write(follower), "ok");
      const { term } = group!.core;
      if (direction !== "from") {
        cluster.network.block(follower.name, leader.name);
      }
      if (direction !== "to") cluster.network.block(leader.name, follower.name);
      for (const seconds of [6, 4, 5, 7, 20]) {
        passSeconds(seconds);
        assert(
          cluster.machines.every(({ host }) => host!.health.readiness.isReady),
        );
        assertEquals(cluster.machines.map(write), ["ok", "ok", "ok"]);
      }
      assertEquals(group!.core.term, term, "a broken link causes no election");
      cluster.network.heal();
      runFor(3000);
      assertEquals(detourCount(cluster), 0);
      assertEquals(write(follower), "ok");
    });
  }
}

Deno.test("failover: no replica takes a detour in an election, without a majority, or afterwards", () => {
  using idle = idleCluster(5, 5, REAL_TIMEOUT);
  const { cluster, runFor, victim } = idle;
  const expectNoDetour = () => {
    for (let ms = 0; ms < 12_000; ms += 50) {
      runFor(50);
      assertEquals(detourCount(cluster), 0);
    }
  };
  freeze(victim, cluster.clock.nowMs + 8000);
  expectNoDetour();
  for (const count of [1, 3]) {
    for (const machine of cluster.machines.slice(0, count)) {
      machine.crash("killed", 8000);
    }
    expectNoDetour();
  }
});

/** Proposes a write to `default` on a machine. Its outcome, "ok" or a code, goes to `outcomes`. */
function startWrite(machine: Machine, outcomes: string[]): void {
  const { requests } = machine.cluster.main.on(machine).group!;
  machine.process!.run(() =>
    requests.proposeOwn(
      NO_OP,
      (result) =>
        outcomes.push(result instanceof DkvError ? result.code : "ok"),
    )
  );
}

/** Writes through each of the machines ten times a second, and returns the outcomes so far. */
function writeFor(ms: number, machines: readonly Machine[]): string[] {
  const outcomes: string[] = [];
  for (; ms > 0; ms -= 100) {
    for (const machine of machines) startWrite(machine, outcomes);
    machines[0]!.cluster.runFor(100);
  }
  return outcomes;
}

function ledBy({ cluster, name }: Machine): string[] {
  return cluster.liveGroups
    .filter(({ leader }) => (leader?.machine.name ?? name) === name)
    .map(({ id }) => id);
}

Deno.test("failover: a leader whose log isn't synced hands over within the longest election timeout", () => {
  using idle = idleCluster(6, 3, REAL_TIMEOUT);
  const { cluster } = idle;
  const victim = cluster.main.leader!.machine;
  const others = cluster.machines.filter((one) => one !== victim);
  const { tickMs, electionTicksMin } = cluster.config.settings;
  victim.hungSyncs = ["frames"];
  const outcomes = writeFor(2 * tickMs * electionTicksMin, others);
  assert(!ledBy(victim).includes(cluster.main.id));
  idle.runFor(500);
  assertEquals(outcomes, Array(20).fill("ok"));
});

const HANGS: SyncKind[][] = [["frames", "files"], ["frames"], ["files"]];

for (const kinds of HANGS) {
  for (const role of ["leader", "follower"]) {
    Deno.test(`failover: a ${role} stays out of the cluster while its syncs of ${kinds} hang`, () => {
      using idle = idleCluster(6, 3, REAL_TIMEOUT);
      const { cluster, cluster: { main, machines } } = idle;
      const victim = machines.find((one) =>
        main.on(one).group!.core.role === role
      )!;
      const others = machines.filter((one) => one !== victim);
      const { core } = main.on(victim).group!;
      victim.hungSyncs = kinds;
      // A node saves a small file at least every ten seconds.
      const outcomes = writeFor(
        kinds.includes("frames") ? 6000 : 16_000,
        others,
      );
      assertEquals(ledBy(victim), []);
      assertMatch(victim.host!.health.readiness.reason, /disk hangs/);
      const { lastIndex } = core;
      const refused = writeFor(100, [victim]);
      const later = writeFor(20_000, others);
      idle.runFor(500);
      assertEquals(refused, ["NO_LEADER"]);
      assertEquals(new Set([...outcomes, ...later]), new Set(["ok"]));
      assertEquals(core.lastIndex, lastIndex, "no entries pile up");
      assertEquals(others.map(({ isReady }) => isReady), [true, true]);
      assertEquals(others[0]!.host!.figures.failuresTolerated, 0);

      const { term } = main.leader!.group!.core;
      victim.hungSyncs = [];
      idle.runFor(5000);
      assert(victim.isReady);
      assertEquals(writeThrough(idle, { machine: victim, id: main.id }), "ok");
      assertEquals(core.term, term, "its return causes no election");
      assertEquals(victim.host!.statusFacts.clockWarning, "");
      assertEquals(detourCount(cluster), 0);
    });
  }
}

Deno.test("failover: the writes that wait on a node end if its disk hangs for ever", () => {
  using idle = idleCluster(6, 3, REAL_TIMEOUT);
  const victim = idle.cluster.main.leader!.machine;
  victim.hungSyncs = ["frames"];
  const outcomes = writeFor(2000, [victim]);
  idle.runFor(2 * idle.cluster.config.settings.requestTimeoutMs);
  assertEquals(outcomes.length, 20);
});

/** The nodes whose disks stall, out of the leader and its two followers. */
const STALLS: Record<string, (machines: Machine[]) => Machine[]> = {
  "all disks stall": (machines) => machines,
  "the leader's disk stalls": (machines) => machines.slice(0, 1),
  "both followers' disks stall": (machines) => machines.slice(1),
};

for (const [name, choose] of Object.entries(STALLS)) {
  Deno.test(`failover: no write fails if ${name} for three seconds`, () => {
    using idle = idleCluster(6, 3, REAL_TIMEOUT);
    const { main, machines } = idle.cluster;
    const leader = main.leader!.machine;
    const followers = machines.filter((one) => one !== leader);
    const victims = choose([leader, ...followers]);
    for (const victim of victims) victim.hungSyncs = ["frames", "files"];
    const outcomes = writeFor(3000, machines);
    for (const victim of victims) victim.hungSyncs = [];
    idle.runFor(2000);
    assertEquals(outcomes, Array(90).fill("ok"));
  });
}

Deno.test("failover: a write with a late deadline outlasts a long hang of all disks", () => {
  using idle = idleCluster(6, 3, REAL_TIMEOUT);
  const { main, machines } = idle.cluster;
  const outcomes: string[] = [];
  for (const machine of machines) {
    machine.hungSyncs = ["frames", "files"];
    machine.process!.run(() =>
      main.on(machine).group!.requests.propose(NO_OP, {
        caller: TRUSTED,
        writeId: null,
        timeoutMs: 60_000,
        settle: (result) =>
          outcomes.push(result instanceof DkvError ? result.code : "ok"),
      })
    );
  }
  idle.runFor(30_000);
  for (const machine of machines) machine.hungSyncs = [];
  idle.runFor(5000);
  assertEquals(outcomes, ["ok", "ok", "ok"]);
});

Deno.test("failover: on a single node, writes wait for a disk that hangs, outside the log", () => {
  using started = newCluster(10, 1);
  started.runFor(3000);
  const { machines, main } = started.cluster;
  const { core } = main.leader!.group!;
  machines[0]!.hungSyncs = ["frames"];
  writeFor(100, machines); // Its sync hangs, and the write times out.
  started.runFor(3000);
  const early = writeFor(2500, machines);
  const { lastIndex } = core;
  const late = writeFor(1000, machines);
  assertEquals([core.lastIndex, machines[0]!.isReady], [lastIndex, false]);
  machines[0]!.hungSyncs = [];
  started.runFor(500);
  assertEquals([...early, ...late], Array(35).fill("ok"));
});

for (const seed of [1, 2, 3, 4]) {
  Deno.test(`failover: if all syncs take a second, no write fails, and no term begins (seed ${seed})`, () => {
    using idle = idleCluster(seed, 3, REAL_TIMEOUT);
    const { cluster, cluster: { machines }, victim } = idle;
    const before = termsOf(cluster, victim);
    for (const machine of machines) machine.syncMs = 1000;
    idle.runFor(seed % 2 === 0 ? 0 : 12_000);
    const outcomes = writeFor(20_000, machines);
    idle.runFor(10_000);
    assertEquals(outcomes, Array(600).fill("ok"));
    assertEquals(termsOf(cluster, victim), before);
  });
}
