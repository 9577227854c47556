/**
 * The metrics that a node has for each database: its troubles, its quotas and its limits. All
 * values of labels come from the catalogue, whose limits thus bound the number of series.
 *
 * @module
 */

import { LIMITS } from "../../base/limits.ts";
import type {
  Labels,
  LimitUsage,
  LimitUsages,
  MetricsText,
  Series,
} from "../../base/monitoring/metrics.ts";
import {
  type CatalogueReader,
  type Database,
  DEFAULT,
  type GroupId,
  type GroupPlacement,
} from "../../store/catalogue/catalogue.ts";
import { recentSplitError } from "../../store/catalogue/catalogue_splits.ts";
import { nodeOfMember } from "../peer/identity.ts";
import { extentOf } from "../replicas/replica_counts.ts";
import type { ReplicaFigures } from "../replicas/replica_summary.ts";

/** The databases, as one node knows them. */
export interface DatabaseFigures {
  /** The replica of `default`. */
  readonly main: ReplicaFigures;
  /** The running replicas of all other groups. */
  readonly others: readonly ReplicaFigures[];
  readonly catalogue: CatalogueReader;
  /** The names of the databases whose restore hasn't finished. */
  readonly restoring: readonly string[];
  /** The log time of `default`. */
  readonly logTimeMs: number;
  /** The number of a group's replicas that are down, damaged or far behind. */
  missingReplicasOf(group: GroupPlacement): number;
  /** True if a shard is too large or too busy. Only the leader of `default` knows that. */
  needsSplit(group: GroupId): boolean;
}

/** Decides how much the reader of the metrics learns about each database. */
export interface MetricsReader {
  /** True if the reader may know how much a database holds. */
  mayCount(database: string): boolean;
  /** The value of the label `database`. */
  labelOf(database: string): string;
}

/**
 * Strangers must not get a list of the databases. But a failure must raise its alert even if
 * Prometheus lacks a permission, so such a database appears under the id of its first group.
 */
export function readerOf(
  catalogue: CatalogueReader,
  mayCount: MetricsReader["mayCount"],
): MetricsReader {
  const labelOf = (name: string) =>
    name === DEFAULT || mayCount(name)
      ? name
      : `hidden:${catalogue.database(name)?.groups[0]}`;
  return { mayCount, labelOf };
}

/** A database with replicas on this node. */
interface HostedDatabase extends Pick<Database, "name" | "quota"> {
  readonly labels: Labels;
  readonly replicas: readonly ReplicaFigures[];
  /** The requests per second on this node that count towards the quota. */
  readonly requestRate: number;
}

/**
 * Adds the metrics of the databases to `text`. `limits` has the limits of the node's server. They
 * are written here because all limits appear in the same two metrics, `dkv_limit` and
 * `dkv_limit_used`.
 */
export function writeDatabaseMetrics(
  text: MetricsText,
  { node, reader, limits, requestRateOf }: {
    node: DatabaseFigures;
    reader: MetricsReader;
    limits: LimitUsages;
    requestRateOf: (database: string) => number;
  },
): void {
  const { main, others, catalogue } = node;
  const databases = catalogue.databases();
  const replicasOf = Map.groupBy([main, ...others], ({ database }) => database);
  const hosted = databases.flatMap(({ name, quota }) => {
    const replicas = replicasOf.get(name);
    if (replicas === undefined) return [];
    return {
      name,
      quota,
      replicas,
      requestRate: requestRateOf(name),
      labels: { database: reader.labelOf(name) },
    };
  });
  const counted = hosted.filter(({ name }) => reader.mayCount(name));
  writeReplicas(text, hosted);
  if (main.role === "leader") writeCatalogue(text, { node, reader });
  writeQuotas(text, counted);
  writeHistory(text, counted);
  writeLimits(text, {
    databases: counted,
    shared: {
      ...limits,
      databasesMax: { used: databases.length, limit: LIMITS.databasesMax },
      groupsMax: { used: catalogue.groups().length, limit: LIMITS.groupsMax },
    },
  });
}

function writeReplicas(
  text: MetricsText,
  databases: readonly HostedDatabase[],
): void {
  type ValueOf = (replica: ReplicaFigures) => number;
  // A counter needs a series for each group: a sum would fall whenever a shard leaves the node.
  const byGroup = (valueOf: ValueOf) =>
    databases.flatMap(({ labels, replicas }) =>
      replicas.map((
        replica,
      ): Series => [{ ...labels, group: replica.group }, valueOf(replica)])
    );
  const byDatabase = (valueOf: ValueOf) =>
    databases.map((
      { labels, replicas },
    ): Series => [labels, sum(replicas.map(valueOf))]);
  text.add({
    dkv_leader_changes_total: [
      "How often this node has become the leader, except in a first election, or by a handover for a restart or the balancer.",
      byGroup(({ takeovers }) => takeovers),
    ],
    dkv_writes_failed_total: [
      "Writes that failed for other reasons than their content.",
      byGroup(({ failedWrites }) => failedWrites),
    ],
    dkv_replicas_without_leader: [
      "The replicas on this node that know no leader.",
      byDatabase(({ leader }) => Number(leader === null)),
    ],
    dkv_copies_failing: [
      "The unfinished copies from this node that were refused or interrupted.",
      byDatabase(({ failingCopies }) => failingCopies),
    ],
    dkv_member_lag_entries: [
      "On the leader: how many log entries a member is behind, in its worst shard.",
      databases.flatMap(lagsOf),
    ],
  });
}

function lagsOf({ labels, replicas }: HostedDatabase): Series[] {
  const worst = new Map<string, number>();
  for (const { progress, lastIndex } of replicas) {
    for (const [id, { match }] of progress) {
      const member = nodeOfMember(id);
      worst.set(member, Math.max(lastIndex - match, worst.get(member) ?? 0));
    }
  }
  return [...worst].map(([member, lag]) => [{ ...labels, member }, lag]);
}

/** Reports the troubles of all databases, also of a database whose nodes are all down. */
function writeCatalogue(
  text: MetricsText,
  { node, reader }: { node: DatabaseFigures; reader: MetricsReader },
): void {
  const { catalogue, logTimeMs } = node;
  const restoring = new Set(node.restoring);
  const seriesOf = (valueOf: (database: Database) => number | boolean) =>
    catalogue.databases().map((
      database,
    ): Series => [
      { database: reader.labelOf(database.name) },
      Number(valueOf(database)),
    ]);
  const missingReplicasOf = ({ groups }: Database) =>
    sum(
      groups.flatMap((id) => catalogue.group(id) ?? []).map(
        node.missingReplicasOf,
      ),
    );
  text.add({
    dkv_database_replicas_missing: [
      "On the leader: the replicas of a database that are down, damaged or far behind.",
      seriesOf(missingReplicasOf),
    ],
    dkv_database_restoring: [
      "On the leader: whether a database is unavailable until its restore has finished.",
      seriesOf(({ name }) => restoring.has(name)),
    ],
    dkv_database_shards_to_split: [
      "On the leader: the shards of a database that are too large or too busy.",
      seriesOf(({ groups }) => groups.filter(node.needsSplit).length),
    ],
    dkv_database_split_refused: [
      "On the leader: whether the last split of a database was refused, within an hour.",
      seriesOf((database) => !!recentSplitError(database, logTimeMs)),
    ],
  });
}

function writeHistory(
  text: MetricsText,
  databases: readonly HostedDatabase[],
): void {
  const extents = databases.map(({ labels, replicas }) => ({
    labels,
    ...extentOf(replicas.map(({ history }) => history), replicas[0]!.wallMs),
  }));
  text.add({
    dkv_history_seconds: [
      "How far back all shards of a database on this node can be read and reverted.",
      extents.map(({ labels, reachMs }) => [labels, reachMs / 1000]),
    ],
    dkv_history_bytes: [
      "About how much the replaced and deleted versions of a database take on this node.",
      extents.map(({ labels, bytes }) => [labels, bytes]),
    ],
  });
}

function writeQuotas(
  text: MetricsText,
  databases: readonly HostedDatabase[],
): void {
  const used: Series[] = [];
  const limits: Series[] = [];
  for (const { labels, quota, replicas, requestRate } of databases) {
    const uses = [
      ["bytes", Math.max(...replicas.map(({ quotaBytes }) => quotaBytes))],
      ["keys", Math.max(...replicas.map(({ quotaKeys }) => quotaKeys))],
      ["requestsPerSecond", requestRate],
    ] as const;
    for (const [name, use] of uses) {
      if (quota[name] === 0) continue;
      used.push([{ ...labels, quota: name }, use]);
      limits.push([{ ...labels, quota: name }, quota[name]]);
    }
  }
  text.add({
    dkv_quota: ["The quotas of a database.", limits],
    dkv_quota_used: [
      "How much of a quota the largest shard on this node uses; for requests, all its shards together.",
      used,
    ],
  });
}

function writeLimits(
  text: MetricsText,
  { databases, shared }: {
    databases: readonly HostedDatabase[];
    shared: LimitUsages;
  },
): void {
  const usages = Object.entries(shared).map((
    [limit, usage],
  ): [Labels, LimitUsage] => [{ limit }, usage]);
  for (const { labels, replicas } of databases) {
    const fullest = new Map<string, LimitUsage>();
    for (
      const [limit, usage] of replicas.flatMap(({ limits }) =>
        Object.entries(limits)
      )
    ) {
      if (usage.used >= (fullest.get(limit)?.used ?? 0)) {
        fullest.set(limit, usage);
      }
    }
    for (const [limit, usage] of fullest) {
      usages.push([{ ...labels, limit }, usage]);
    }
  }
  text.add({
    dkv_limit: [
      "The limits of the cluster, this node or a database.",
      usages.map(([labels, { limit }]) => [labels, limit]),
    ],
    dkv_limit_used: [
      "How much of a limit is used.",
      usages.map(([labels, { used }]) => [labels, used]),
    ],
  });
}

function sum(numbers: readonly number[]): number {
  return numbers.reduce((total, number) => total + number, 0);
}
