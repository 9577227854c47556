/**
 * The plan of a run with many groups, drawn from its seed.
 *
 * @module
 */

import type { BalancerOptions } from "../../../placement/balancer.ts";
import type { ClientPlan } from "../clients.ts";
import type { NetworkPlan } from "../network.ts";
import type { IdlePlan } from "../plan.ts";
import { Random } from "../random.ts";

/** The mean time between two faults of a kind. */
const FAULTS = {
  crash: 4000,
  crashSome: 9000,
  crashAll: 15_000,
  crashInWrite: 3000,
  /** A node stays down for so long that the balancer replaces it. */
  outage: 15_000,
  pause: 4000,
  partition: 5000,
  oneWay: 5000,
  clog: 3000,
  slowDisk: 5000,
  wipe: 12_000,
  transfer: 3000,
  /** An operator moves a group. */
  move: 1500,
  drain: 8000,
  deleteDatabase: 12_000,
} as const;

export type GroupsFault = keyof typeof FAULTS;

export interface DatabasePlan {
  readonly name: string;
  /** Null for a database that isn't sharded. */
  readonly shards: number | null;
  readonly replicas: number;
}

export interface GroupsPlan {
  readonly seed: number;
  readonly nodes: number;
  /** The voters of `default` at first. */
  readonly founders: number;
  /** The computers that the nodes run on. */
  readonly machines: number;
  readonly databases: readonly DatabasePlan[];
  readonly safetyMs: number;
  readonly network: NetworkPlan;
  /** Per group. */
  readonly clients: number;
  readonly client: ClientPlan;
  readonly idle: IdlePlan;
  readonly balancer: Partial<BalancerOptions>;
  readonly catchUpEntries: number;
  readonly faults: ReadonlyMap<GroupsFault, number>;
}

/** Most runs are small, because they find more in the same time. */
const GROUPS_MAX = [2, 2, 3, 3, 3, 4, 4, 4, 5, 5, 6, 8, 8, 16, 32] as const;

export function groupsPlanOf(seed: number): GroupsPlan {
  const random = new Random(seed, "groups");
  const nodes = random.between(3, 9);
  const founders = Math.min(nodes, random.pick([3, 3, 5]));
  const machines = random.chance(300)
    ? random.between(Math.ceil(nodes / 2), nodes)
    : nodes;
  const databases = drawDatabases(random);
  const periodMs = random.between(8000, 15_000);
  const delayMsMax = random.pick([2, 5, 30]);
  return {
    seed,
    nodes,
    founders,
    machines,
    databases,
    safetyMs: random.pick([8000, 15_000, 25_000]),
    network: {
      delayMsMin: random.below(2),
      delayMsMax,
      losses: random.pick([0, 0, 10, 100]),
      duplicates: random.pick([0, 0, 100]),
      isReordering: random.chance(300),
    },
    clients: random.between(1, 2),
    client: {
      thinkMsMax: random.pick([100, 500, 1000]),
      keys: random.between(1, 4),
      lostResponses: random.pick([0, 20]),
      doubledWrites: random.pick([0, 50]),
      timeoutMs: random.pick([500, 2000]),
      moves: random.pick([0, 20, 300]),
      renewals: 0,
    },
    idle: {
      periodMs,
      busyMs: random.chance(500) ? periodMs : random.between(100, 2000),
      noticeMs: random.pick([0, 100, 1000, 5000]),
    },
    balancer: {
      replaceAfterMs: random.between(3000, 8000),
      unevenMs: random.pick([0, 2000]),
      restMs: random.pick([1000, 5000]),
    },
    catchUpEntries: random.pick([10, 50, 500]),
    faults: drawFaults(random),
  };
}

function drawDatabases(random: Random): DatabasePlan[] {
  const groupsMax = random.pick(GROUPS_MAX);
  const databases: DatabasePlan[] = [];
  for (let groups = 1; groups < groupsMax;) {
    const shards = random.chance(500)
      ? random.between(1, groupsMax - groups)
      : null;
    const name = `d${databases.length + 1}`;
    const replicas = random.pick([3, 3, 3, 1, 5]);
    databases.push({ name, shards, replicas });
    groups += shards ?? 1;
  }
  return databases;
}

function drawFaults(random: Random): Map<GroupsFault, number> {
  const share = random.pick([100, 300, 500, 700]);
  const faults = new Map<GroupsFault, number>();
  for (const fault of Object.keys(FAULTS) as GroupsFault[]) {
    const isOn = random.chance(fault === "move" ? 500 : share);
    const meanMs = Math.floor(FAULTS[fault] * random.between(5, 20) / 10);
    if (isOn) faults.set(fault, meanMs);
  }
  return faults;
}
