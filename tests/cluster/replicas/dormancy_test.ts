/** Idle databases on simulated nodes: they cause no work, and still miss nothing. */

import { assert, assertEquals, assertGreater, assertLess } from "@std/assert";
import { MIB } from "../../../base/limits.ts";
import { TRUSTED } from "../../../store/users/caller.ts";
import { keyAccess } from "../../../cluster/group/read_gate.ts";
import { Cluster } from "../../sim/cluster.ts";
import type { SimGroup } from "../../sim/group.ts";
import type { Machine } from "../../sim/machine.ts";
import { planOf } from "../../sim/plan.ts";
import { put } from "../../store/requests.ts";

const DATABASES = 3;
/** After this time without requests, a replica is dormant. */
const SETTLE_MS = 12_000;

function hasStarted({ liveGroups, machines }: Cluster): boolean {
  return liveGroups.length === 1 + DATABASES &&
    liveGroups.every(({ leader }) => leader?.group?.core.hasCommittedInTerm) &&
    machines.every(({ isReady }) => isReady);
}

/** A cluster without clients and faults. Each database has the key `a`, and lies dormant. */
function dormantCluster(
  { nodes = 1, ttlMs = 3_600_000, historyMs = 3_600_000 },
) {
  const plan = planOf(1, {
    only: [],
    groups: 1 + DATABASES,
    clients: 0,
    watches: 0,
  });
  const cluster = new Cluster({
    ...plan,
    ...{ nodes, initialMembers: nodes, hostNames: nodes },
    ...{ denoKvClients: 0, hasAdministrator: false },
    databases: plan.databases.map((one) => ({ ...one, replicas: nodes })),
    balancer: { unevenMs: Infinity },
    settings: { historyMs, clockHoldMs: 0 },
  });
  const runFor = (ms: number) => cluster.runFor(ms);
  cluster.network.heal();
  for (const machine of cluster.machines) machine.start();
  cluster.operator.start();
  cluster.runWhile(10_000, () => !hasStarted(cluster));
  assert(hasStarted(cluster), "The databases have not started");
  // The simulated operator would visit all replicas, and wake them with an upgrade.
  cluster.operator.start = () => {};
  const leaders = cluster.liveGroups.filter((one) => one !== cluster.main).map((
    { leader },
  ) => leader!);
  const groups = leaders.map(({ group }) => group!);
  for (const { requests } of groups) {
    requests.proposeOwn({ ...put("a"), ttlMs });
  }
  runFor(SETTLE_MS);
  const hosts = cluster.machines.map(({ host }) => host!);
  const dormant = () =>
    hosts.map(({ replicas }) => replicas.dormancy.totals.count);
  assertEquals(dormant(), Array(nodes).fill(DATABASES));
  const stop = () => cluster.machines.forEach((node) => node.crash("the end"));
  /** Runs until a repair has ended, and has held for `SETTLE_MS`. Calls `check` every 100 ms. */
  const awaitRepair = (group: SimGroup, check = () => {}) => {
    const isRepaired = (machine: Machine) =>
      machine.host?.redundancy.failuresTolerated === 1 &&
      group.on(machine).isUp && !group.on(machine).disk.isRotten;
    for (let ms = 0, heldMs = 0; heldMs < SETTLE_MS; ms += 100) {
      runFor(100);
      check();
      if (cluster.machines.every(isRepaired)) heldMs += 100;
      else assert(heldMs === 0 && ms < 30_000, `Not repaired at ${ms} ms`);
    }
    assert(group.members.every(({ group }) => group!.store.keys.has("a")));
  };
  const keys = () => groups.filter(({ store }) => store.keys.has("a")).length;
  return {
    cluster,
    runFor,
    awaitRepair,
    leaders,
    groups,
    hosts,
    dormant,
    keys,
    [Symbol.dispose]: stop,
  };
}

Deno.test("dormancy: a verification wakes no replica, but repairs a rotten replica", () => {
  using idle = dormantCluster({ nodes: 3 });
  const { runFor, leaders: [replica] } = idle;
  const { verification, replicas: { dormancy } } = replica!.machine.host!;
  const { changes } = dormancy;
  const { verifiedAtMs } = verification.state;
  verification.request();
  runFor(15_000);
  assertGreater(verification.state.verifiedAtMs, verifiedAtMs);
  assertEquals(dormancy.changes, changes);

  replica!.disk.isRotten = true;
  const group = idle.cluster.groups.get(replica!.group!.id)!;
  group.damaged.add(replica!.member);
  verification.request();
  idle.awaitRepair(group);
});

Deno.test("dormancy: without room to copy a dormant replica, no failure is tolerated, and nothing is refused", () => {
  using idle = dormantCluster({ nodes: 3 });
  const { cluster: { machines }, hosts, runFor, leaders: [replica] } = idle;
  const { machine, disk, group } = replica!;
  for (const key of "bcdefgh") {
    group!.requests.proposeOwn(put(key, "x".repeat(50_000)));
  }
  runFor(SETTLE_MS);
  assertEquals(idle.dormant(), [DATABASES, DATABASES, DATABASES]);
  const { dormancy, main } = machine.host!.replicas;
  const { changes } = dormancy;
  const views = () =>
    hosts.map(({ figures, statusFacts }) => [
      figures.failuresTolerated,
      statusFacts.space.nodesWithoutCopyRoom,
    ]);
  assertGreater(disk.rows.file.bytes, main.disk.rows.file.bytes);
  machine.spareBytes = 64 * MIB + disk.rows.file.bytes - 1;
  runFor(1000);
  assertEquals(views(), hosts.map(() => [0, [machine.name]]));
  for (const { redundancy, health } of hosts) {
    assert(health.readiness.isReady && redundancy.mayStop);
    for (const { name } of machines) {
      assertEquals(redundancy.refusalToReplace(name), "");
    }
  }
  machine.spareBytes++;
  runFor(1000);
  assertEquals(views(), hosts.map(() => [1, []]));
  assertEquals(dormancy.changes, changes);
});

for (const intact of [0, 1, 2]) {
  Deno.test(`dormancy: if all replicas but number ${intact} rot, they are repaired in turn`, () => {
    using idle = dormantCluster({ nodes: 3 });
    const { cluster, hosts, groups } = idle;
    const group = cluster.groups.get(groups[0]!.id)!;
    const replicas = () => cluster.machines.map((one) => group.on(one));
    for (const { disk, member } of replicas().toSpliced(intact, 1)) {
      disk.isRotten = true;
      group.damaged.add(member);
    }
    for (const { verification } of hosts) verification.request();
    idle.awaitRepair(group, () => {
      assertGreater(replicas().filter(({ isUp }) => isUp).length, 1);
    });
  });
}

Deno.test("dormancy: a rotten leader that a majority needs hands over to an intact replica", () => {
  using idle = dormantCluster({ nodes: 3 });
  const { cluster, runFor, leaders: [rotten] } = idle;
  const group = cluster.groups.get(rotten!.group!.id)!;
  const [intact, lost] = cluster.machines.filter((one) =>
    one !== rotten!.machine
  );
  for (const { disk, member } of [rotten!, group.on(lost!)]) {
    disk.isRotten = true;
    group.damaged.add(member);
  }
  lost!.crash("killed", 20_000);
  runFor(8000);
  rotten!.machine.host!.verification.request();
  runFor(10_000);
  assertEquals(group.leader!.machine.name, intact!.name);
  idle.awaitRepair(group);
});

Deno.test("dormancy: no node looks at an idle database, but all still count it", () => {
  using idle = dormantCluster({ nodes: 3 });
  const { cluster, hosts, runFor } = idle;
  runFor(4000);
  let visits = 0;
  for (const { replicas } of hosts) {
    for (const replica of replicas.all.filter((one) => one !== replicas.main)) {
      for (const part of ["group", "disk"] as const) {
        const value = replica[part];
        Object.defineProperty(replica, part, {
          get() {
            visits++;
            return value;
          },
        });
      }
    }
  }
  runFor(15_000);
  assertEquals(visits, 0);
  for (const { memory, replicas, redundancy } of hosts) {
    assertEquals(
      memory.headBytes,
      replicas.all.reduce((sum, one) => sum + one.headBytes, 0),
    );
    assertEquals(redundancy.failuresTolerated, 1);
  }
  const led = () =>
    cluster.main.leader!.machine.host!.balancing.state.groups.filter((
      { leader },
    ) => leader !== null).length;
  assertEquals(led(), DATABASES);
  const { machine } = cluster.main.leader!;
  machine.host!.replicas.main.resign(() => true);
  runFor(5000);
  assert(cluster.main.leader!.machine !== machine);
  assertEquals(led(), DATABASES, "a new balancer learns the dormant leaders");
});

Deno.test("dormancy: keys expire on time", () => {
  using idle = dormantCluster({ ttlMs: 30_000 });
  idle.runFor(30_000 - SETTLE_MS - 500);
  assertEquals(idle.keys(), DATABASES);
  idle.runFor(1000);
  assertEquals(idle.keys(), 0);
});

Deno.test("dormancy: a jump of the clocks is recorded at once", () => {
  using idle = dormantCluster({});
  const eras = () => idle.groups.map(({ store }) => store.state.era);
  const before = eras();
  idle.cluster.wallErrorMs -= 60_000;
  idle.runFor(3000);
  assertEquals(eras(), before.map((era) => era + 1));
});

Deno.test("dormancy: the history grows old without log entries, and is then removed", () => {
  using idle = dormantCluster({ historyMs: 60_000 });
  const { store } = idle.groups[0]!;
  const { appliedIndex } = store;
  idle.runFor(45_000);
  assertEquals(store.appliedIndex, appliedIndex);
  idle.runFor(12_000);
  assertEquals(store.state.physicalRevision, store.revision);
});

Deno.test("dormancy: a stale read rouses only its replica, with the right log time", () => {
  using idle = dormantCluster({});
  const { gate, group } = idle.leaders[0]!;
  const beforeMs = group!.logTimeMs;
  idle.runFor(10_000);
  gate!.open(keyAccess("a"), { caller: TRUSTED, allowStale: true }).close();
  assertEquals(idle.dormant(), [DATABASES - 1]);
  assertGreater(group!.logTimeMs - beforeMs, 10_000);
  assertLess(group!.logTimeMs - beforeMs, 15_000);
});

Deno.test("dormancy: a leader that has lost its followers steps down", () => {
  using idle = dormantCluster({ nodes: 3 });
  const { machine, group } = idle.leaders[0]!;
  for (const other of idle.cluster.machines) {
    if (other !== machine) other.crash("killed", 60_000);
  }
  idle.runFor(8000);
  assertEquals(group!.core.leader, null);
});
