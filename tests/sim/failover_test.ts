/** The end of a connection starts an election at once, but only if the leader is gone. */

import { assert, assertEquals } from "@std/assert";
import { Cluster } from "./cluster.ts";
import type { Machine } from "./machine.ts";
import { planOf } from "./plan.ts";

/** A cluster whose groups have leaders, and have quiesced except for `default`. */
function idleCluster(seed: number, nodes: number) {
  const plan = planOf(seed, { only: [], groups: 4, clients: 0, watches: 0 });
  const cluster = new Cluster({
    ...plan,
    ...{ nodes, initialMembers: nodes, hostNames: nodes },
    ...{ noticeMs: 0, denoKvClients: 0, hasAdministrator: false },
    databases: plan.databases.map((one) => ({ ...one, replicas: nodes })),
    balancer: { unevenMs: Infinity },
    settings: {},
  });
  const runFor = (ms: number) => {
    const endMs = cluster.clock.nowMs + ms;
    while (cluster.clock.step(endMs));
  };
  cluster.network.heal();
  for (const machine of cluster.machines) machine.start();
  cluster.operator.start();
  runFor(20_000);
  const leaders = () => cluster.liveGroups.map(({ leader }) => leader!);
  const quiescent = leaders().filter(({ group }) =>
    group!.quiescence.isQuiescent
  );
  assertEquals(quiescent.length, 3);
  const stop = () => cluster.machines.forEach((one) => one.crash("the end"));
  const victim = quiescent[0]!.machine;
  return { cluster, runFor, leaders, victim, [Symbol.dispose]: stop };
}

function termsOf({ liveGroups }: Cluster, machine: Machine): number[] {
  return liveGroups.map((group) => group.on(machine).group!.core.term);
}

for (const [seed, nodes] of [[1, 3], [2, 3], [3, 5]] as const) {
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
