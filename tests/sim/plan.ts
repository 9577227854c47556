/**
 * The plan of a run, drawn from its seed: the cluster, its clients, and a subset of the faults with
 * their rates. Many runs with a few faults each find more than runs with all faults at once (swarm
 * testing).
 *
 * @module
 */

import type { Settings } from "../../base/config.ts";
import type { LIMITS } from "../../base/limits.ts";
import type { BalancerOptions } from "../../cluster/placement/balancer.ts";
import type { ClientPlan } from "./clients.ts";
import type { LateCopyPlan } from "./late_copies.ts";
import type { NetworkPlan } from "./network.ts";
import { Random } from "./random.ts";

/** All faults except lost, delayed and duplicated messages, with the usual time between two. */
const MEAN_MS = {
  crash: 3000,
  crashSome: 8000,
  crashAll: 10_000,
  crashInWrite: 3000,
  failedWrite: 6000,
  /** A node stays down for so long that the balancer replaces it. */
  outage: 15_000,
  /** All nodes of a zone crash, or are cut off. Only runs with this fault have zones. */
  zoneOutage: 6000,
  pause: 3000,
  /** A leader pauses, and its connections stay broken for a while afterwards. */
  suspend: 5000,
  clockJump: 3000,
  partition: 4000,
  oneWay: 3000,
  clog: 2000,
  unreachable: 1000,
  slowDisk: 5000,
  /** Some or all syncs of a machine don't end for a while. */
  hungDisk: 3000,
  fullDisk: 6000,
  damage: 3000,
  /** A file is damaged while its node runs, in a place that no request reads. */
  rot: 3000,
  diverge: 5000,
  wipe: 7000,
  restore: 1000,
  membership: 2000,
  transfer: 2000,
  move: 1500,
  drain: 8000,
  deleteDatabase: 12_000,
  /** Any number of disks is lost, except one that has data. */
  disaster: 2000,
  /** See `operator.ts` for these two. */
  rollout: 100,
  wrongDirectory: 2000,
} as const;

export type Fault = keyof typeof MEAN_MS;
export const FAULTS = Object.keys(MEAN_MS) as readonly Fault[];

/** These faults destroy data only if the simulator knows that a majority is left. */
const CAREFUL: readonly Fault[] = [
  "damage",
  "diverge",
  "wipe",
  "restore",
  "membership",
];
/**
 * With these, only dkv protects the data. It can't know of a loss that has just happened, so a run
 * has at most one of them, and then none of the above.
 */
const RECKLESS: readonly Fault[] = ["disaster", "rollout", "wrongDirectory"];
/** Most runs are small, because they find more in the same time. */
const GROUPS = [2, 2, 2, 3, 3, 3, 4, 4, 4, 5, 6, 8, 8, 16, 32] as const;

/** Clusters with zones: each letter is the zone of a node. */
const ZONES = [
  "abc",
  "aabc",
  "aaabb",
  "aaabc",
  "aabbc",
  "aaabcd",
  "aabbcc",
  "aaaabbc",
  "aaabbbccc",
] as const;

/** The limits that a run may change. */
type Limits = { -readonly [Name in keyof typeof LIMITS]?: number };

const LIMIT_NAMES = [
  "appendBytesMax",
  "applyBytesMax",
  "batchBytesMax",
  "inflightMessagesMax",
  "inflightBytesMax",
  "uncommittedBytesMax",
  "watchSliceBytes",
] as const;

/** Periods in which all clients are idle, so that the groups can quiesce. */
export interface IdlePlan {
  /** The time from the start of a busy period to the next one. */
  readonly periodMs: number;
  /** The part of it in which clients send requests. */
  readonly busyMs: number;
}

export interface DatabasePlan {
  readonly name: string;
  /** Null for a database that isn't sharded. */
  readonly shards: number | null;
  readonly replicas: number;
}

/** The name of the database that the operator splits: see `splits/database.ts`. */
export const SPLIT_DATABASE = "split";

/** Most faults wake a group, so a run with idle periods has fewer. */
const IDLE_FAULTS_RARER = 3;
const TIMEOUT_MS_MIN = 500;

/** The parameters of a run. */
export interface Plan {
  /** Null if no copies of writes are held back. */
  readonly lateCopies: LateCopyPlan | null;
  readonly seed: number;
  readonly nodes: number;
  /** How many of the nodes bootstrap the cluster. The others join it. */
  readonly initialMembers: number;
  /** Fewer than `nodes` if the balancer should assume that some share a machine. */
  readonly hostNames: number;
  /** The zone of each node; null in a run without zones. */
  readonly zones: readonly string[] | null;
  /** True if the operator keeps changing the databases' numbers of replicas. */
  readonly hasResizes: boolean;
  readonly databases: readonly DatabasePlan[];
  readonly balancer: Partial<BalancerOptions>;
  /** The nodes first start at random times up to this. */
  readonly startMsMax: number;
  /** How long a node doesn't notice that another one is down or cut off. */
  readonly noticeMs: number;
  /** Small, so that many segments of the journal are started, filled and reused. */
  readonly segmentBytes: number;
  /** Makes the key indexes merge all the time. Random runs do that, and scripted scenes don't. */
  readonly hasTinyKeyIndexes?: true;
  readonly safetyMs: number;
  readonly settings: Partial<Settings>;
  /** Smaller limits than the product's, so that the run reaches them. */
  readonly limits: Limits;
  /** The speed of each machine's clock; 1000 is exact. */
  readonly clockRates: readonly number[];
  /**
   * True if `clockJump` sets the time of day of all machines, instead of the clocks of one machine.
   */
  readonly setsAllClocks: boolean;
  readonly network: NetworkPlan;
  /** Like the next two, for each group. */
  readonly clients: number;
  /** The number of additional clients that use Deno KV. */
  readonly denoKvClients: number;
  readonly watches: number;
  /** True if the permissions of some clients keep changing. */
  readonly hasAdministrator: boolean;
  /** True if the clients use a queue, and nothing else. */
  readonly hasQueues: boolean;
  /** True if most requests of the clients are about indexes and their records. */
  readonly hasIndexes: boolean;
  readonly client: ClientPlan;
  readonly idle: IdlePlan | null;
  /** The mean time between two faults of a kind. Absent kinds don't occur. */
  readonly faults: ReadonlyMap<Fault, number>;
}

/** Changes of a plan, to make a run shorter, or to aim it at one part of dkv. */
export interface PlanChanges {
  /** Holds some copies of writes back until the cluster has been idle for this many hours. */
  readonly heldHours?: number | undefined;
  /** In place of the faults that the seed would choose. */
  readonly only?: readonly Fault[] | undefined;
  readonly without?: readonly Fault[] | undefined;
  readonly groups?: number | undefined;
  readonly clients?: number | undefined;
  readonly watches?: number | undefined;
  readonly safetyMs?: number | undefined;
  /** Default: for one seed in 16, unless `groups` is set. */
  readonly hasQueues?: boolean | undefined;
  /** Default: for one seed in 8, unless `groups` is set. Never together with queues. */
  readonly hasIndexes?: boolean | undefined;
  /** Default: for a third of the other seeds with databases, unless `groups` or `only` is set. */
  readonly hasSplits?: boolean | undefined;
  /** No lost, duplicated or reordered messages. */
  readonly isQuiet?: boolean;
}

/**
 * Draws the plan of a seed. Changes other than `only` and `groups` don't affect the other parts.
 */
export function planOf(seed: number, changes: PlanChanges = {}): Plan {
  const random = new Random(seed, "plan");
  // A run with disasters has only one group.
  const kinds = (changes.only ?? drawFaults(random))
    .filter((fault) => !changes.hasSplits || fault !== "disaster");
  const isPlaced = kinds.includes("rollout") ||
    kinds.includes("wrongDirectory");
  const groups = kinds.includes("disaster") ? 1 : changes.groups ??
    (changes.hasSplits
      ? 2
      : random.chance(isPlaced ? 900 : 350)
      ? random.pick(GROUPS)
      : 1);
  const { initialMembers, nodesMin } = drawSize(random, { groups, isPlaced });
  const zones = drawZones(seed, { nodesMin, changes });
  const nodes = zones?.length ?? nodesMin;
  const idle = groups > 1 && random.chance(400) ? drawIdle(random) : null;
  const firstMs = groups > 1 ? 15_000 : 4000;
  const safetyMs = random.pick([firstMs, 8000, 8000, 15_000, 30_000]);
  const rarity = random.pick([3, 10, 10, 20]) * (idle ? IDLE_FAULTS_RARER : 1);
  const meanMsOf = (fault: Fault) =>
    Math.floor(MEAN_MS[fault] * rarity * random.pick([3, 10, 30]) / 100);
  const faults = new Map(kinds.map((fault) => [fault, meanMsOf(fault)]));
  const hasRot = drawRot(seed, { kinds, changes });
  if (hasRot) faults.getOrInsert("rot", MEAN_MS.rot);
  if (drawsHangs(kinds, changes)) faults.set("hungDisk", MEAN_MS.hungDisk);
  if (zones !== null) faults.getOrInsert("zoneOutage", MEAN_MS.zoneOutage);
  for (const fault of changes.without ?? []) faults.delete(fault);
  const skew = random.pick([0, 0, 50]);
  const quiet = { losses: 0, duplicates: 0, isReordering: false };
  const load = drawLoad(random, { groups, kinds });
  // In these runs, clients also delete ranges in batches.
  if (seed % 5 === 2) load.limits.deleteBatchVisitsMax = 2 + seed % 3;
  return withWorkload(changes, {
    ...load,
    ...drawLateCopies(seed, { load, changes }),
    seed,
    nodes,
    initialMembers,
    zones,
    hasResizes: new Random(seed, "has resizes").chance(250),
    // A machine is in one zone.
    hostNames: random.chance(300) && zones === null
      ? random.between(Math.ceil(nodes / 2), nodes)
      : nodes,
    databases: drawDatabases(random, { groups, kinds }),
    balancer: {
      replaceAfterMs: random.between(3000, 8000),
      unevenMs: random.pick([0, 2000]),
      restMs: random.pick([1000, 5000]),
    },
    startMsMax: random.pick([50, 50, 50, 3000]),
    noticeMs: random.pick([0, 100, 1000, 5000, 5000]),
    segmentBytes: random.pick([2048, 16_384]),
    safetyMs: changes.safetyMs ?? (idle ? 3 * idle.periodMs : safetyMs),
    settings: drawSettings(random, { hasRot }),
    clockRates: Array.from(
      { length: nodes },
      () => 1000 + random.between(-skew, skew),
    ),
    setsAllClocks: faults.has("clockJump") && seed % 2 === 0,
    network: { ...drawNetwork(random), ...changes.isQuiet && quiet },
    clients: changes.clients ?? load.clients,
    watches: changes.watches ?? load.watches,
    idle,
    faults,
    hasQueues: false,
    hasIndexes: false,
  });
}

/** How many nodes bootstrap the cluster, and how many it has at least in the end. */
function drawSize(
  random: Random,
  { groups, isPlaced }: { groups: number; isPlaced: boolean },
) {
  const initialMembers = random.pick(
    groups > 1 || isPlaced
      ? [3, 3, 3, 5]
      : [1, 2, 3, 3, 3, 3, 3, 4, 5, 5, 5, 7],
  );
  const joining = groups > 1 ? [0, 0, 1, 1, 2, 4] : [0, 0, 0, 1, 2];
  return { initialMembers, nodesMin: initialMembers + random.pick(joining) };
}

/** Files rot in half of the runs with `damage`, unless the run is aimed at one part of dkv. */
function drawRot(
  seed: number,
  { kinds, changes }: { kinds: readonly Fault[]; changes: PlanChanges },
): boolean {
  if (changes.only !== undefined) return kinds.includes("rot");
  return kinds.includes("damage") && isWorkloadDrawn(changes) &&
    new Random(seed, "has rot").chance(500);
}

/**
 * A fifth of the runs has zones, unless the run is aimed at one part of dkv. The first nodes share
 * a zone, as in a cluster that has grown into the other zones.
 */
function drawZones(
  seed: number,
  { nodesMin, changes }: { nodesMin: number; changes: PlanChanges },
): string[] | null {
  const random = new Random(seed, "zones");
  const hasZones = changes.only?.includes("zoneOutage") ??
    (isWorkloadDrawn(changes) && random.chance(200));
  if (!hasZones) return null;
  const layout = random.pick(ZONES.filter(({ length }) => length >= nodesMin));
  return [...layout];
}

function drawSettings(
  random: Random,
  { hasRot }: { hasRot: boolean },
): Partial<Settings> {
  return {
    catchUpEntries: random.pick([10, 20, 50, 500]),
    historyRevisionsMax: random.pick([100, 500, 1_000_000]),
    historyMs: random.pick([2000, 3_600_000]),
    ...hasRot && { verifyIntervalMs: 4000 },
  };
}

function isWorkloadDrawn(
  { groups, hasQueues, hasIndexes, hasSplits }: PlanChanges,
): boolean {
  return (groups ?? hasQueues ?? hasIndexes ?? hasSplits) === undefined;
}

/** Disks also hang in the runs whose seed has chosen slow disks. */
function drawsHangs(kinds: readonly Fault[], { only }: PlanChanges): boolean {
  return only === undefined && kinds.includes("slowDisk");
}

/** Turns some plans into runs with queues, with indexes, or with splits. */
function withWorkload(changes: PlanChanges, plan: Plan): Plan {
  const { seed } = plan;
  const isDrawn = isWorkloadDrawn(changes);
  const {
    hasQueues = isDrawn && seed % 16 === 0,
    hasIndexes = isDrawn && seed % 8 === 4,
  } = changes;
  // The models of queues and indexes know no permissions.
  const hasAdministrator = false;
  if (hasQueues) {
    return {
      ...plan,
      hasQueues,
      hasAdministrator,
      denoKvClients: 0,
      watches: 0,
    };
  }
  if (!hasIndexes) {
    const random = new Random(seed, "splits");
    const isLucky = random.chance(333) && changes.only === undefined;
    return changes.hasSplits ?? (isDrawn && isLucky)
      ? withSplits(plan, random)
      : plan;
  }
  // With such small steps, many faults happen in the middle of a build or a drop.
  const random = new Random(seed, "indexes");
  const limits = {
    ...plan.limits,
    indexBuildStepRecords: random.pick([1, 1, 3]),
    indexDeleteStepEntries: random.pick([1, 4]),
  };
  return { ...plan, hasIndexes, hasAdministrator, limits };
}

/** Replaces the last database of a plan with the database that splits. */
function withSplits(plan: Plan, random: Random): Plan {
  const last = plan.databases.at(-1);
  if (last === undefined) return plan;
  const shards = random.pick([1, 1, 2]);
  const database = { ...last, name: SPLIT_DATABASE, shards };
  // A batch of the expiry has a few keys, a lease ends at once with up to 14, and an entry is
  // full after a few rows.
  const backlogs = plan.seed % 4 === 3 && {
    expiryBatchWork: random.pick([1, 4]),
    derivedBytesMax: 2000,
    entryWrittenBytesMax: random.pick([1, 500]),
  };
  // The clients of that database are no users, so authentication would lock them out.
  return {
    ...plan,
    databases: plan.databases.with(-1, database),
    hasAdministrator: false,
    limits: { ...plan.limits, ...backlogs },
  };
}

/**
 * True if keys expire, and leases end, in tiny batches. Only the database that splits then has
 * clients, because the model of the other groups predicts each revision.
 */
export function hasBacklogs({ limits }: Plan): boolean {
  return limits.expiryBatchWork !== undefined;
}

interface Outline {
  readonly groups: number;
  readonly kinds: readonly Fault[];
}

/** With many groups, each has less to do. */
function drawLoad(random: Random, { groups, kinds }: Outline) {
  const isLight = groups > 2;
  const clients = isLight ? random.between(1, 2) : random.between(2, 6);
  const client = {
    thinkMsMax: random.pick(isLight ? [100, 500, 1000] : [10, 50, 50, 200]),
    keys: random.between(1, 6),
    lostResponses: random.pick([0, 0, 20, 100]),
    doubledWrites: random.pick([0, 0, 50, 300]),
    timeoutMs: random.pick([TIMEOUT_MS_MIN, 2000, 5000]),
    moves: random.pick([0, 20, 300]),
    renewals: isLight ? 0 : random.pick([0, 10, 100]),
  };
  const isBrief = client.timeoutMs === TIMEOUT_MS_MIN &&
    !kinds.includes("pause") && !kinds.includes("suspend");
  const limits: Limits = { ...random.chance(500) && drawLimits(random) };
  // With few sessions and many new clients, a new client often has to wait for a session.
  if (isBrief && client.renewals > 0) {
    limits.sessionsMax = clients + random.pick([0, 2, 5]);
    limits.sessionIdleMsMin = 12_000;
  }
  const denoKvClients = random.pick([0, 0, 1, isLight ? 0 : 3]);
  const watches = isLight ? 1 : random.between(0, 4);
  const hasAdministrator = random.chance(300);
  // The administrator has a session, too.
  if (hasAdministrator && limits.sessionsMax) limits.sessionsMax++;
  return { client, clients, limits, denoKvClients, watches, hasAdministrator };
}

/**
 * In every third run, copies of writes wait on their way, and the stores forget their clients much
 * sooner than that. With `heldHours`, the copies wait so long that the real limits are enough.
 */
function drawLateCopies(
  seed: number,
  { load, changes }: {
    load: ReturnType<typeof drawLoad>;
    changes: PlanChanges;
  },
): Pick<Plan, "lateCopies" | "limits"> & { client?: ClientPlan } {
  const random = new Random(seed, "late copies");
  const { heldHours } = changes;
  if (heldHours !== undefined) {
    const lateCopies = { perMille: 100, quietMs: heldHours * 3_600_000 };
    return { lateCopies, limits: load.limits };
  }
  if (seed % 3 !== 0) return { lateCopies: null, limits: load.limits };
  const sessionIdleMsMin = random.pick([0, 100, 1000]);
  const limits = {
    ...load.limits,
    sessionsMax: Math.max(
      1,
      (changes.clients ?? load.clients) + random.pick([-1, 0, 3]),
    ),
    endedSessionsMax: random.pick([1, 3, 100]),
    ...seed % 2 === 0 && { idleSessionsMax: 2, sessionCacheBytes: 2500 },
    sessionIdleMsMin,
    sessionTtlMs: sessionIdleMsMin + random.pick([200, 2000]),
  };
  // Clients that never pause would keep all sessions, and lock the other clients out for good.
  if (sessionIdleMsMin > 0) limits.sessionsMax += 2;
  const perMille = random.pick([30, 200]);
  const client = { ...load.client, renewals: random.pick([10, 50]) };
  return { lateCopies: { perMille, quietMs: 3000 }, limits, client };
}

function drawIdle(random: Random): IdlePlan {
  const periodMs = random.between(8000, 15_000);
  return { periodMs, busyMs: random.between(100, 2000) };
}

function drawDatabases(random: Random, { groups, kinds }: Outline) {
  const databases: DatabasePlan[] = [];
  for (let left = groups - 1; left > 0;) {
    const shards = random.chance(500) ? random.between(1, left) : null;
    // dkv would rightly refuse the new disk of a node with an only replica, and the rollout would
    // end.
    const fewest = kinds.includes("rollout") ? 3 : 1;
    const replicas = random.pick([3, 3, 3, 5, fewest]);
    databases.push({ name: `d${databases.length + 1}`, shards, replicas });
    left -= shards ?? 1;
  }
  return databases;
}

function drawLimits(random: Random): Limits {
  const limits: Limits = {};
  for (const name of LIMIT_NAMES) {
    if (!random.chance(400)) continue;
    limits[name] = name === "inflightMessagesMax"
      ? random.pick([1, 2, 8])
      : random.pick([1, 100, 1000]);
  }
  return limits;
}

function drawNetwork(random: Random): NetworkPlan {
  const delayMsMax = random.pick([2, 5, 30, 100, 200]);
  return {
    delayMsMin: random.below(Math.min(delayMsMax, 10)),
    delayMsMax,
    losses: random.pick([0, 0, 0, 10, 100, 300]),
    duplicates: random.pick([0, 0, 20, 200, 500]),
    isReordering: random.chance(500),
  };
}

function drawFaults(random: Random): Fault[] {
  const share = random.pick([100, 200, 300, 500]);
  const drawnElsewhere: readonly Fault[] = ["rot", "zoneOutage", "hungDisk"];
  const faults = FAULTS.filter((fault) =>
    !drawnElsewhere.includes(fault) && !RECKLESS.includes(fault) &&
    random.chance(fault === "move" ? 500 : share)
  );
  if (random.chance(750)) return faults;
  return [
    ...faults.filter((one) => !CAREFUL.includes(one)),
    random.pick(RECKLESS),
  ];
}
