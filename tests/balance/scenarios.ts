/**
 * What can happen to a large cluster, one thing after the other, and how the balancer copes with
 * it.
 *
 * @module
 */

import { ModelCluster, type ModelNode, spread } from "./cluster.ts";

export interface Row {
  /**
   * From the event until no node had more than 1.15 times the mean load any more; null if the load
   * changes all the time.
   */
  readonly evenMs: number | null;
  /** From the event until the last change was complete; null if the load changes all the time. */
  readonly settledMs: number | null;
  readonly transfers: number;
  /** Replicas that were copied, and their bytes. */
  readonly copies: number;
  readonly copiedBytes: number;
  /** The load of the busiest node, divided by the mean. */
  readonly spreadBefore: number;
  readonly spreadAfter: number;
  /** CPU time of one call of the balancer. */
  readonly callMs: { readonly median: number; readonly max: number };
}

export interface Scenario {
  readonly name: string;
  readonly run: (cluster: ModelCluster) => Row;
}

const STEP_MS = 2000;
/** Half of what the nodes could do. */
const NODE_LOAD = 0.5;
/** No group can use more than this share of a node's CPU core. */
const GROUP_LOAD_MAX = 0.2;
const NODES_PER_MACHINE = 2;
const ZONES = 5;

/** A cluster with idle groups. Two nodes share a machine, and the machines are in five zones. */
export function largeCluster(
  { seed, nodes, groups }: { seed: number; nodes: number; groups: number },
): ModelCluster {
  const cluster = new ModelCluster({ seed, stepMs: STEP_MS });
  for (let n = 0; n < nodes; n++) addNode(cluster);
  // Most groups are small: a tenth of them has more than half of the data.
  cluster.addGroups(
    groups,
    () => ({ bytes: 4e8 / (1 + cluster.random.below(1000) / 20) }),
  );
  return cluster;
}

function addNode(cluster: ModelCluster): void {
  const at = cluster.nodes.size;
  const machine = Math.floor(at / NODES_PER_MACHINE);
  cluster.addNode({
    host: `node${at + 1}`,
    machine: `machine${machine + 1}`,
    zone: `zone${machine % ZONES + 1}`,
  });
}

/** Gives some of the groups a new load. A few are very busy, most are nearly idle. */
function changeLoads(cluster: ModelCluster, share: number): void {
  const { random, groups, nodes } = cluster;
  const changed = random.sample(
    [...groups.values()],
    Math.round(groups.size * share),
  );
  const sum = changed.reduce((all, _, at) => all + 1 / (at + 10), 0);
  // A follower does a third of the leader's work.
  const total = nodes.size * NODE_LOAD * share / (1 + 2 / 3);
  for (const [at, group] of changed.entries()) {
    const load = total / (at + 10) / sum;
    group.leaderLoad = Math.min(load, GROUP_LOAD_MAX);
    group.followerLoad = group.leaderLoad / 3;
  }
}

function someNodes(cluster: ModelCluster, count: number): ModelNode[] {
  const up = [...cluster.nodes.values()].filter((node) =>
    node.downSinceMs === null && !node.isDraining
  );
  return cluster.random.sample(up, count);
}

function tenth({ nodes }: ModelCluster): number {
  return Math.ceil(nodes.size / 10);
}

/** Load of the busiest node that is up, divided by the mean. */
function loadSpread(cluster: ModelCluster): number {
  const loads = [...cluster.loads()].filter(([host]) => {
    const node = cluster.nodes.get(host);
    return node?.downSinceMs === null && !node.isDraining;
  });
  return 1 + spread(loads.map(([, load]) => load));
}

/** A scenario that begins with an event and ends when the balancer has nothing left to do. */
function scenario(
  name: string,
  event: (cluster: ModelCluster) => void,
  { quietMs = 60_000 } = {},
): Scenario {
  return {
    name,
    run: (cluster) => {
      event(cluster);
      return measured(cluster, (onStep) => cluster.settle({ quietMs, onStep }));
    },
  };
}

function measured(
  cluster: ModelCluster,
  run: (onStep: () => void) => number,
): Row {
  const before = { ...cluster.totals };
  const spreadBefore = loadSpread(cluster);
  cluster.callMs.length = 0;
  const startMs = cluster.timeMs;
  let evenMs = 0;
  const settledMs = run(() => {
    if (loadSpread(cluster) >= 1.15) evenMs = cluster.timeMs - startMs;
  });
  const calls = cluster.callMs.toSorted((a, b) => a - b);
  return {
    evenMs,
    settledMs,
    transfers: cluster.totals.transfers - before.transfers,
    copies: cluster.totals.places - before.places,
    copiedBytes: cluster.totals.copiedBytes - before.copiedBytes,
    spreadBefore,
    spreadAfter: loadSpread(cluster),
    callMs: {
      median: calls[calls.length >> 1] ?? 0,
      max: calls.at(-1) ?? 0,
    },
  };
}

/** Longer than it takes until the replicas of a dead node are replaced. */
const DEATH_QUIET_MS = 330_000;

export const SCENARIOS: readonly Scenario[] = [
  scenario("all groups get load", (cluster) => changeLoads(cluster, 1)),
  scenario("a tenth of the load moves", (cluster) => changeLoads(cluster, 0.1)),
  scenario("a tenth more nodes join", (cluster) => {
    for (let n = tenth(cluster); n > 0; n--) addNode(cluster);
  }),
  scenario("a machine dies", (cluster) => {
    const [node] = someNodes(cluster, 1);
    for (const { host, machine } of cluster.nodes.values()) {
      if (machine === node?.machine) cluster.stopNode(host);
    }
  }, { quietMs: DEATH_QUIET_MS }),
  scenario("a node loses its disk", (cluster) => {
    for (const { host } of someNodes(cluster, 1)) cluster.replaceDisk(host);
  }),
  scenario("a tenth of the nodes drains", (cluster) => {
    for (const node of someNodes(cluster, tenth(cluster))) {
      node.isDraining = true;
    }
  }),
  {
    name: "an hour of noise, ±20 %",
    run: (cluster) => {
      const usual = Array.from(
        cluster.groups.values(),
        (group) => ({ group, load: group.leaderLoad }),
      );
      const row = measured(cluster, () => {
        const hourMs = 3_600_000;
        for (let ms = 0; ms < hourMs; ms += STEP_MS) {
          for (const { group, load } of usual) {
            group.leaderLoad = load * cluster.random.between(80, 120) / 100;
          }
          cluster.step();
        }
        return hourMs;
      });
      return { ...row, evenMs: null, settledMs: null };
    },
  },
];
