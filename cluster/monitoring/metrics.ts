/**
 * The metrics of a node. Metrics that etcd also has use etcd's names, so that alert rules and
 * dashboards for etcd work. docs/reference/metrics.md describes the others.
 *
 * @module
 */

import {
  type DatabaseFigures,
  type MetricsReader,
  writeDatabaseMetrics,
} from "./database_metrics.ts";
import { nodeOfMember } from "../peer/identity.ts";
import { membersOf } from "../../replicate/members.ts";
import type { DiskSpace } from "../resources/disk_space.ts";
import process from "node:process";
import {
  DISK_BOUNDS_S,
  Histogram,
  type LimitUsages,
  type MetricsText,
  REQUEST_BOUNDS_S,
  type Series,
} from "../../base/monitoring/metrics.ts";
import type { DiskTimes } from "../disk/data_directory.ts";
import { CLUSTER_VERSION_MAX, RELEASE } from "../../base/version.ts";
import type { ZoneLoss } from "../../proto/generated/kvstore.ts";
import {
  DEFAULT,
  type GroupId,
  type HostId,
} from "../../store/catalogue/catalogue.ts";
import { addContents } from "../../store/key_index/key_census.ts";
import type { NodeMemory } from "../resources/node_memory.ts";
import { writeQueueMetrics } from "./queue_metrics.ts";
import type { LedKeys } from "../replicas/replica_summary.ts";
import type { VerificationState } from "../verification/verification.ts";

const READY_HELP = "Whether the node is ready.";
const LEADER_HELP = "Whether the node knows a leader.";

/** The disk of a node. The sizes are about `default`. */
export interface DiskFigures extends DiskSpace {
  /** True if the node refuses writes for lack of space. */
  readonly isFull: boolean;
  readonly isSlow: boolean;
  /** The size of the SQLite file, and of the free pages in it. */
  readonly bytes: number;
  readonly freeBytes: number;
  readonly logBytes: number;
}

/**
 * The state of a node that has data, at the moment at which its metrics are read. The inherited
 * field `main` is the node's replica of `default`, and `others` has its other running replicas.
 */
export interface NodeFigures extends DatabaseFigures {
  readonly isReady: boolean;
  isConnected(nodeId: string): boolean;
  /** The keys and queues of each group that this node leads. */
  readonly ledKeys: readonly LedKeys[];
  /** For each replica, how far each kind of its background work is behind. */
  readonly lagsMs: readonly Readonly<Record<string, number>>[];
  readonly disk: DiskFigures;
  readonly verification: VerificationState;
  readonly memory: Pick<
    NodeMemory,
    "keyIndexes" | "headBytes" | "headBytesMax" | "refusal" | "messageRefusal"
  >;
  /** How many nodes may fail before any group loses its majority. */
  readonly failuresTolerated: number;
  /** The zone of each member whose zone is known. */
  readonly zones: ReadonlyMap<HostId, string>;
  readonly zoneLosses: readonly ZoneLoss[];
  /** True if a member is this node, or is connected to it. */
  isUp(host: HostId): boolean;
  /** How far this node's clock is ahead of the clocks of a majority; 0 if the clock is right. */
  readonly clockAheadMs: number;
  /** The groups whose replica belongs on this node, but doesn't vote. */
  readonly notVoting: ReadonlySet<GroupId>;
}

/** The connection to each other node, by node id. */
export type PeerFigures = ReadonlyMap<string, {
  /** In seconds. */
  readonly roundTrips: Histogram;
  /** The number of messages that could not be sent. */
  readonly dropped: number;
  readonly traffic: Readonly<Record<"sentBytes" | "receivedBytes", number>>;
}>;

export class NodeMetrics {
  readonly diskTimes: DiskTimes = {
    sync: new Histogram(DISK_BOUNDS_S),
    commit: new Histogram(DISK_BOUNDS_S),
  };
  readonly #loopDelays = new Histogram(REQUEST_BOUNDS_S);
  readonly #startedS = Date.now() / 1000;
  #leader: string | null = null;
  #leaderChanges = 0;

  /** Records how late the node woke, and counts changes of the leader of `default`. */
  woke({ lateMs, leader }: { lateMs: number; leader: string | null }): void {
    this.#loopDelays.observe(Math.max(0, lateMs) / 1000);
    if (leader === null || leader === this.#leader) return;
    this.#leader = leader;
    this.#leaderChanges++;
  }

  writeCertificate(
    text: MetricsText,
    certificate: {
      readonly remainingSeconds: number;
      readonly hasUnusableFiles: boolean;
    } | null,
  ): void {
    text.add({
      dkv_certificate_expires_seconds: [
        "The time until the certificate of the node expires.",
        certificate?.remainingSeconds ?? Infinity,
      ],
      dkv_certificate_refused: [
        "Whether the node can't use the newest files of its certificate, and so couldn't start again.",
        Number(certificate?.hasUnusableFiles ?? false),
      ],
    });
  }

  writeTimeZones(text: MetricsText, { version }: { version: string }): void {
    text.add({
      dkv_time_zones_info: [
        "The release of tzdata that the node uses. The value is always 1.",
        [[{ version }, 1]],
      ],
    });
  }

  writeLog(
    text: MetricsText,
    { droppedLines }: { droppedLines: number },
  ): void {
    text.add({
      dkv_log_lines_dropped_total: [
        "Lines of the log that could not be written.",
        droppedLines,
      ],
    });
  }

  /** Writes the few metrics of a node that has no data yet, and is waiting for the other nodes. */
  writeWaiting(text: MetricsText): void {
    text.add({
      dkv_ready: [READY_HELP, 0],
      etcd_server_has_leader: [LEADER_HELP, 0],
    });
  }

  /**
   * Writes the metrics of a node that has data. `connections` is the number of open connections of
   * clients and other nodes. Metrics about the contents of a database are left out unless
   * `reader` may count its keys.
   */
  write(
    text: MetricsText,
    { node, peers, connections, limits, reader, requestRateOf }: {
      node: NodeFigures;
      peers: PeerFigures;
      connections: number;
      limits: LimitUsages;
      reader: MetricsReader;
      requestRateOf: (database: string) => number;
    },
  ): void {
    this.#writeRaft(text, node);
    this.#writeDisk(text, node);
    writePeers(text, peers, node);
    writeDatabaseMetrics(text, { node, reader, limits, requestRateOf });
    writeGroups(text, node);
    writeZones(text, node);
    writeLags(text, node);
    writeVerification(text, node.verification);
    writeStore(text, node, reader.mayCount(DEFAULT));
    const counted = node.ledKeys.filter(({ database }) =>
      reader.mayCount(database)
    );
    text.add({
      dkv_groups_hidden: [
        "The databases and shards that this node leads, but whose keys and queues the caller may not count.",
        node.ledKeys.length - counted.length,
      ],
    });
    writeQueueMetrics(text, counted);
    writeDatabaseContents(text, counted);
    this.#writeProcess(text, connections);
  }

  #writeRaft(
    text: MetricsText,
    { main, isReady, clockAheadMs }: NodeFigures,
  ): void {
    text.add({
      dkv_ready: [READY_HELP, Number(isReady)],
      dkv_cluster_info: [
        "The id of the cluster. The value is always 1.",
        main.clusterId === "" ? [] : [[{ cluster_id: main.clusterId }, 1]],
      ],
      dkv_cluster_version: [
        "The version of the formats and features that the cluster uses.",
        main.clusterVersion,
      ],
      dkv_clock_offset_seconds: [
        "How far the clock of this node is ahead of the clocks of a majority; 0 within two seconds.",
        Math.round(clockAheadMs / 1000) || 0,
      ],
      etcd_server_has_leader: [LEADER_HELP, Number(main.leader !== null)],
      etcd_server_is_leader: [
        "Whether the node is the leader.",
        Number(main.role === "leader"),
      ],
      etcd_server_is_learner: [
        "Whether the node is a learner.",
        Number(main.appliedConfiguration.learners.includes(main.member)),
      ],
      etcd_server_proposals_pending: [
        "Writes without a result.",
        main.pendingWrites,
      ],
      etcd_server_leader_changes_seen_total: [
        "Changes of the leader.",
        this.#leaderChanges,
      ],
      etcd_server_proposals_committed_total: [
        "Committed log entries.",
        main.commitIndex,
      ],
      etcd_server_proposals_applied_total: [
        "Applied log entries.",
        main.appliedIndex,
      ],
      etcd_server_proposals_failed_total: [
        "Writes that failed for other reasons than their content.",
        main.failedWrites,
      ],
    });
  }

  #writeDisk(
    text: MetricsText,
    { main, disk }: NodeFigures,
  ): void {
    const { bytes, freeBytes, availableBytes } = disk;
    text.add({
      etcd_disk_wal_fsync_duration_seconds: [
        "The time to write log entries and sync them.",
        this.diskTimes.sync,
      ],
      etcd_disk_backend_commit_duration_seconds: [
        "The time to commit changes of the database.",
        this.diskTimes.commit,
      ],
      etcd_mvcc_db_total_size_in_bytes: ["The size of the database.", bytes],
      etcd_mvcc_db_total_size_in_use_in_bytes: [
        "The size of the database without its free pages.",
        bytes - freeBytes,
      ],
      etcd_server_quota_backend_bytes: [
        "The size that the database can reach before the disk is full.",
        bytes + (availableBytes ?? Infinity),
      ],
      dkv_disk_full: [
        "Whether the node refuses writes for lack of space.",
        Number(disk.isFull),
      ],
      dkv_disk_slow: [
        "Whether syncs are too slow for a leader, or hang.",
        Number(disk.isSlow),
      ],
      dkv_log_size_bytes: ["The size of the log entries.", disk.logBytes],
      dkv_log_entries: [
        "The number of log entries.",
        main.lastIndex - main.firstIndex + 1,
      ],
      dkv_disk_available_bytes: [
        "Free space on the disk of the data directory, without the reserve for deletes.",
        availableBytes ?? [],
      ],
      dkv_disk_copy_lacks_bytes: [
        "How much more free space the node needs to copy its largest replica; 0 if it has the room.",
        disk.copyLacksBytes,
      ],
      dkv_disk_set_aside_bytes: [
        "The size of the damaged files that the node has set aside for a repair.",
        disk.setAsideBytes,
      ],
    });
  }

  #writeProcess(text: MetricsText, connections: number): void {
    const { user, system } = process.cpuUsage();
    const { rss, heapUsed } = Deno.memoryUsage();
    text.add({
      process_cpu_seconds_total: ["CPU time.", (user + system) / 1e6],
      process_resident_memory_bytes: ["Memory.", rss],
      process_start_time_seconds: [
        "When the node started, in Unix time.",
        this.#startedS,
      ],
      dkv_heap_used_bytes: ["Memory of JavaScript objects.", heapUsed],
      dkv_connections: [
        "Open connections of clients and other nodes.",
        connections,
      ],
      dkv_event_loop_delay_seconds: [
        "How late timers run. Requests have to wait at least as long.",
        this.#loopDelays,
      ],
      dkv_cluster_version_max: [
        "The newest cluster version that the node supports.",
        CLUSTER_VERSION_MAX,
      ],
      dkv_info: ["The version of dkv. The value is always 1.", [[{
        version: RELEASE,
      }, 1]]],
    });
  }
}

function writePeers(
  text: MetricsText,
  peers: PeerFigures,
  { isConnected, main }: NodeFigures,
): void {
  // A node that is only listed in the configuration file must raise no alert.
  const members = membersOf(main.latestConfiguration).map(nodeOfMember);
  const others = [...peers].filter(([peer]) => members.includes(peer));
  text.add({
    etcd_network_peer_round_trip_time_seconds: [
      "The time until another node has confirmed a message.",
      others.map(([To, { roundTrips }]) => [{ To }, roundTrips]),
    ],
    etcd_network_peer_sent_failures_total: [
      "Messages that could not be sent to another node.",
      others.map(([To, { dropped }]) => [{ To }, dropped]),
    ],
    etcd_network_peer_sent_bytes_total: [
      "The size of the messages and snapshots sent to another node.",
      others.map(([To, { traffic }]) => [{ To }, traffic.sentBytes]),
    ],
    etcd_network_peer_received_bytes_total: [
      "The size of the messages and snapshots received from another node.",
      others.map(([From, { traffic }]) => [{ From }, traffic.receivedBytes]),
    ],
    dkv_peer_connected: [
      "Whether this node is connected to another member.",
      others.map(([peer]) => [{ peer }, Number(isConnected(peer))]),
    ],
  });
}

function writeGroups(text: MetricsText, node: NodeFigures): void {
  const { main, others } = node;
  text.add({
    dkv_failures_tolerated: [
      "How many more nodes may fail, and be replaced, before a database or shard loses its majority.",
      node.failuresTolerated,
    ],
    dkv_replicas_not_voting: [
      "Replicas on this node that are opening, damaged, being copied, or have wrong data.",
      node.notVoting.difference(new Set([DEFAULT])).size,
    ],
    dkv_data_differs: [
      "Whether a replica on this node has other data than others, and no majority has the same.",
      Number([main, ...others].some(({ hasSameData }) => !hasSameData)),
    ],
    dkv_groups: ["Databases and shards on this node.", others.length],
    dkv_groups_led: [
      "The groups that the node leads.",
      others.filter(({ role }) => role === "leader").length,
    ],
    dkv_groups_without_leader: [
      "The groups without a leader, which serve no writes.",
      others.filter(({ leader }) => leader === null).length,
    ],
  });
}

/**
 * The label with the zone is `zone_name`. It isn't called `zone`, because many setups give each
 * target a label with that name. Prometheus would then rename dkv's label, and the alerts would
 * name the wrong zone.
 */
function writeZones(
  text: MetricsText,
  { zones, zoneLosses, isUp }: NodeFigures,
): void {
  // While a node is replaced, it has two members.
  const nodes = Map.groupBy(zones.keys(), nodeOfMember);
  text.add({
    dkv_zone_loss_survived: [
      "Whether every database and shard would keep its majority without the zone.",
      zoneLosses.map(({ zone, stoppedShard }) => [
        { zone_name: zone },
        Number(stoppedShard === ""),
      ]),
    ],
    dkv_zone_node_up: [
      "Whether a node of the zone is this node, or is connected to it.",
      [...nodes].map(([peer, hosts]) => [
        { zone_name: zones.get(hosts[0]!)!, peer },
        Number(hosts.some(isUp)),
      ]),
    ],
  });
}

function writeVerification(
  text: MetricsText,
  { verifiedAtMs, isOverdue, damaged }: VerificationState,
): void {
  text.add({
    dkv_verified_timestamp_seconds: [
      "When the last complete verification of the node's files began, in Unix time; 0 before the first.",
      verifiedAtMs / 1000,
    ],
    dkv_verification_overdue: [
      "Whether the last complete verification began more than two intervals ago.",
      Number(isOverdue),
    ],
    dkv_damaged_files: [
      "Damaged files that the node still uses, because the other nodes cannot repair them yet.",
      damaged.length,
    ],
  });
}

function writeLags(text: MetricsText, { lagsMs }: NodeFigures): void {
  const worstMs = new Map<string, number>();
  for (const [work, ms] of lagsMs.flatMap((lags) => Object.entries(lags))) {
    worstMs.set(work, Math.max(ms, worstMs.get(work) ?? 0));
  }
  text.add({
    dkv_background_lag_seconds: [
      "How far a kind of background work is behind, in the replica on this node that is furthest behind.",
      [...worstMs].map(([work, ms]) => [{ work }, ms / 1000]),
    ],
  });
}

/** Only leaders report, so that the sum over all nodes counts each shard once. */
function writeDatabaseContents(
  text: MetricsText,
  groups: readonly LedKeys[],
): void {
  const keys: Series[] = [];
  const indexes: Series[] = [];
  const byDatabase = Map.groupBy(groups, ({ database }) => database);
  for (const [database, shards] of byDatabase) {
    const total = shards.map(({ contents }) => contents).reduce(addContents);
    keys.push([{ database }, total.keys]);
    for (const state of ["ready", "building", "failed"] as const) {
      indexes.push([{ database, state }, total.indexes?.[state] ?? 0]);
    }
  }
  text.add({
    dkv_database_keys: [
      "The keys in the databases and shards that this node leads. Add up all nodes.",
      keys,
    ],
    dkv_database_indexes: [
      "The secondary indexes that are ready, building or failed, in the databases and shards that this node leads. A declaration for all tenants counts once in each shard.",
      indexes,
    ],
  });
}

function writeStore(
  text: MetricsText,
  { main, others, memory, catalogue }: NodeFigures,
  mayCount: boolean,
): void {
  const { sessions, keys, leases } = main.counts;
  const { layers, unmergedBytes } = memory.keyIndexes.figures;
  const watchers = [main, ...others]
    .reduce((sum, { counts }) => sum + counts.watchers, 0);
  text.add({
    dkv_key_cache_bytes: [
      "Memory for the recent changes and cached pages of all key indexes.",
      memory.keyIndexes.bytes,
    ],
    dkv_key_cache_limit_bytes: [
      "The budget for that memory. A full cache refuses nothing.",
      memory.keyIndexes.bytesMax,
    ],
    dkv_key_cache_misses_total: [
      "Pages of key indexes that calls have read from the disk, because the cache lacked them.",
      memory.keyIndexes.cacheMisses,
    ],
    dkv_key_index_layers: [
      "The most layers that a lookup in one key index may have to search.",
      layers,
    ],
    dkv_key_index_merge_debt_bytes: [
      "About how much the running merges of all key indexes have yet to read, before compression.",
      unmergedBytes,
    ],
    dkv_key_index_merged_bytes_total: [
      "The size of the pages that merges of key indexes have written.",
      memory.keyIndexes.mergedBytes,
    ],
    dkv_message_memory_bytes: [
      "Memory for the messages of all queues.",
      memory.headBytes,
    ],
    dkv_message_memory_limit_bytes: [
      "At this size, the node refuses new messages.",
      memory.headBytesMax,
    ],
    dkv_memory_full: [
      "Whether the node refuses writes or messages for lack of memory.",
      Number((memory.refusal ?? memory.messageRefusal) !== null),
    ],
    dkv_alarm_raised: [
      "Whether an administrator has raised the alarm NOSPACE.",
      Number(catalogue.alarms().length > 0),
    ],
    dkv_sessions: ["Clients whose writes are recognized.", sessions],
    dkv_watchers: ["Watches on this node, in all databases.", watchers],
    ...mayCount && {
      dkv_keys: [
        "The keys of the database default, without the bookkeeping of queues, locks and indexes.",
        keys,
      ],
      dkv_revision: ["The current revision.", main.revision],
      dkv_leases: ["Leases.", leases],
    },
  });
}
