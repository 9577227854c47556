/**
 * The metrics of a node. Metrics that etcd also has use etcd's names, so that alert rules and
 * dashboards for etcd work. docs/monitoring.md describes the others.
 *
 * @module
 */

import { availableBytes } from "./disk/free_space.ts";
import process from "node:process";
import {
  DISK_BOUNDS_S,
  Histogram,
  type MetricsText,
  REQUEST_BOUNDS_S,
} from "../base/metrics.ts";
import type { DiskTimes } from "./disk/data_directory.ts";
import type { Peers } from "./peer/peers.ts";
import { nodeOfMember } from "./peer/identity.ts";
import { CLUSTER_VERSION_MAX, RELEASE } from "../base/version.ts";
import type { Group } from "./group/group.ts";
import { DEFAULT } from "../store/catalogue.ts";
import type { NodeHost } from "./host.ts";
import { writeQueueMetrics } from "./queue_metrics.ts";

const READY_HELP = "Whether the node is ready.";
const LEADER_HELP = "Whether the node knows a leader.";

export class NodeMetrics {
  readonly diskTimes: DiskTimes = {
    sync: new Histogram(DISK_BOUNDS_S),
    commit: new Histogram(DISK_BOUNDS_S),
  };
  readonly #loopDelays = new Histogram(REQUEST_BOUNDS_S);
  readonly #startedS = Date.now() / 1000;
  readonly #tickMs: number;
  #lastTickMs = 0;
  #leader: string | null = null;
  #leaderChanges = 0;

  constructor({ tickMs }: { tickMs: number }) {
    this.#tickMs = tickMs;
  }

  /** Call from a timer, every `tickMs`. */
  tick({ leader }: { leader: string | null }): void {
    const nowMs = performance.now();
    if (this.#lastTickMs > 0) {
      const lateMs = nowMs - this.#lastTickMs - this.#tickMs;
      this.#loopDelays.observe(Math.max(0, lateMs) / 1000);
    }
    this.#lastTickMs = nowMs;
    if (leader === null || leader === this.#leader) return;
    this.#leader = leader;
    this.#leaderChanges++;
  }

  writeCertificate(
    text: MetricsText,
    certificate: { readonly remainingSeconds: number } | null,
  ): void {
    text.gauge("dkv_certificate_expires_seconds", {
      help: "The time until the certificate of the node expires.",
      value: certificate?.remainingSeconds ?? Infinity,
    });
  }

  /** For a node that waits until it can take part in the cluster. */
  writeWaiting(text: MetricsText): void {
    text.gauges([
      ["dkv_ready", READY_HELP, 0],
      ["etcd_server_has_leader", LEADER_HELP, 0],
    ]);
  }

  /**
   * `connections` counts the open connections of clients and other nodes. Metrics about the contents of a
   * database are left out unless the reader `mayCount` its keys.
   */
  write(
    text: MetricsText,
    { host, directory, connections, mayCount }: {
      host: NodeHost<Peers>;
      directory: string;
      connections: number;
      mayCount(database: string): boolean;
    },
  ): void {
    this.#writeRaft(text, host);
    this.#writeDisk(text, { host, directory });
    writePeers(text, host);
    writeStore(text, host);
    writeGroups(text, host);
    if (mayCount(DEFAULT)) writeContents(text, host.group);
    writeQueueMetrics(
      text,
      host.replicas.all.filter(({ database }) => mayCount(database)),
    );
    this.#writeProcess(text, connections);
    writeVersions(text, host);
  }

  #writeRaft(text: MetricsText, { group, health }: NodeHost): void {
    const { core, member, configuration } = group;
    text.gauges([
      ["dkv_ready", READY_HELP, Number(health.readiness.isReady)],
      [
        "dkv_clock_offset_seconds",
        "How far the clock of this node is ahead of the clocks of a majority; 0 within two seconds.",
        Math.round((Date.now() - group.wallMs) / 1000) || 0,
      ],
      ["etcd_server_has_leader", LEADER_HELP, Number(core.leader !== null)],
      [
        "etcd_server_is_leader",
        "Whether the node is the leader.",
        Number(core.role === "leader"),
      ],
      [
        "etcd_server_is_learner",
        "Whether the node is a learner.",
        Number(configuration.learners.includes(member)),
      ],
      [
        "etcd_server_proposals_pending",
        "Writes without a result.",
        group.pending.proposals,
      ],
    ]);
    text.counters([
      [
        "etcd_server_leader_changes_seen_total",
        "Changes of the leader.",
        this.#leaderChanges,
      ],
      [
        "etcd_server_proposals_committed_total",
        "Committed log entries.",
        core.commit,
      ],
      [
        "etcd_server_proposals_applied_total",
        "Applied log entries.",
        group.store.state.appliedIndex,
      ],
      [
        "etcd_server_proposals_failed_total",
        "Writes that failed for other reasons than their content.",
        group.failedProposals,
      ],
    ]);
  }

  #writeDisk(
    text: MetricsText,
    { host, directory }: { host: NodeHost; directory: string },
  ): void {
    const { group, storage: disk, slowDisk } = host;
    const isDiskFull = host.writeRefusal !== null;
    const { sync, commit } = this.diskTimes;
    text.histogram("etcd_disk_wal_fsync_duration_seconds", {
      help: "The time to write log entries and sync them.",
      samples: [{ labels: {}, histogram: sync }],
    });
    text.histogram("etcd_disk_backend_commit_duration_seconds", {
      help: "The time to commit changes of the database.",
      samples: [{ labels: {}, histogram: commit }],
    });
    const { bytes, freeBytes } = disk.rows;
    const spaceBytes = isDiskFull ? 0 : availableBytes(directory);
    text.gauges([
      ["etcd_mvcc_db_total_size_in_bytes", "The size of the database.", bytes],
      [
        "etcd_mvcc_db_total_size_in_use_in_bytes",
        "The size of the database without its free pages.",
        bytes - freeBytes,
      ],
      [
        "etcd_server_quota_backend_bytes",
        "The size that the database can reach before the disk is full.",
        bytes + spaceBytes,
      ],
      [
        "dkv_disk_full",
        "Whether the node refuses writes for lack of space.",
        Number(isDiskFull),
      ],
      [
        "dkv_disk_slow",
        "Whether syncs are too slow for a leader.",
        Number(slowDisk.isSlow),
      ],
      ["dkv_log_size_bytes", "The size of the log entries.", disk.logBytes],
      [
        "dkv_log_entries",
        "The number of log entries.",
        group.core.lastIndex - group.core.firstIndex + 1,
      ],
    ]);
    if (spaceBytes === Infinity) return;
    text.gauge("dkv_disk_available_bytes", {
      help: "Free space on the disk of the data directory.",
      value: spaceBytes,
    });
  }

  #writeProcess(text: MetricsText, connections: number): void {
    const { user, system } = process.cpuUsage();
    text.counter("process_cpu_seconds_total", {
      help: "CPU time.",
      value: (user + system) / 1e6,
    });
    const { rss, heapUsed } = Deno.memoryUsage();
    text.gauges([
      ["process_resident_memory_bytes", "Memory.", rss],
      [
        "process_start_time_seconds",
        "When the node started, in Unix time.",
        this.#startedS,
      ],
      ["dkv_heap_used_bytes", "Memory of JavaScript objects.", heapUsed],
      [
        "dkv_connections",
        "Open connections of clients and other nodes.",
        connections,
      ],
    ]);
    text.histogram("dkv_event_loop_delay_seconds", {
      help: "How late timers run. Requests have to wait just as long.",
      samples: [{ labels: {}, histogram: this.#loopDelays }],
    });
  }
}

function writeVersions(text: MetricsText, { group }: NodeHost): void {
  text.gauge("dkv_cluster_version", {
    help: "The version of the formats and features that the cluster uses.",
    value: group.clusterVersion,
  });
  text.gauge("dkv_cluster_version_max", {
    help: "The newest cluster version that the node supports.",
    value: CLUSTER_VERSION_MAX,
  });
  text.gauge("dkv_info", {
    help: "The version of dkv. The value is always 1.",
    samples: [{ labels: { version: RELEASE }, value: 1 }],
  });
}

function writePeers(
  text: MetricsText,
  { peers, group }: NodeHost<Peers>,
): void {
  const others = [...peers.outbound];
  text.histogram("etcd_network_peer_round_trip_time_seconds", {
    help: "The time until another node has confirmed a message.",
    samples: others.map(([To, { roundTrips }]) => ({
      labels: { To },
      histogram: roundTrips,
    })),
  });
  text.counter("etcd_network_peer_sent_failures_total", {
    help: "Messages that could not be sent to another node.",
    samples: others.map(([To, { dropped }]) => ({
      labels: { To },
      value: dropped,
    })),
  });
  const { core } = group;
  text.gauge("dkv_member_lag_entries", {
    help: "On the leader: how many log entries a member is behind.",
    samples: [...core.progress()].map(([id, { match }]) => ({
      labels: { member: nodeOfMember(id) },
      value: core.lastIndex - match,
    })),
  });
}

function writeGroups(
  text: MetricsText,
  { replicas, redundancy }: NodeHost,
): void {
  const groups = replicas.all.map(({ group }) => group);
  const all = groups.filter(({ id }) => id !== DEFAULT);
  const count = (isCounted: (core: Group["core"]) => boolean) =>
    all.filter(({ core }) => isCounted(core)).length;
  text.gauges([
    [
      "dkv_failures_tolerated",
      "How many more nodes may fail before a database or shard loses its majority.",
      redundancy.failuresTolerated,
    ],
    [
      "dkv_replicas_not_voting",
      "Replicas on this node that are opening, damaged, being copied, or have wrong data.",
      redundancy.ownReport.notVoting.difference(new Set([DEFAULT])).size,
    ],
    [
      "dkv_data_differs",
      "Whether a replica on this node has other data than others, and no majority has the same.",
      Number(groups.some(({ stateCheck }) => stateCheck.verdict !== "same")),
    ],
    ["dkv_groups", "Databases and shards on this node.", all.length],
    [
      "dkv_groups_led",
      "The groups that the node leads.",
      count(({ role }) => role === "leader"),
    ],
    [
      "dkv_groups_without_leader",
      "The groups without a leader, which serve no writes.",
      count(({ leader }) => leader === null),
    ],
  ]);
}

function writeContents(text: MetricsText, { store }: Group): void {
  text.gauges([
    ["dkv_keys", "Keys.", store.metrics.keys],
    ["dkv_revision", "The current revision.", store.revision],
    ["dkv_leases", "Leases.", store.metrics.leases],
  ]);
}

function writeStore(text: MetricsText, { group, memory }: NodeHost): void {
  const { store, watchers } = group;
  const { sessions } = store.metrics;
  text.gauges([
    [
      "dkv_index_bytes",
      "Memory for the keys of all databases and their history.",
      memory.indexBytes,
    ],
    [
      "dkv_index_limit_bytes",
      "At this size, the node refuses writes.",
      memory.indexBytesMax,
    ],
    ["dkv_sessions", "Clients whose writes are recognized.", sessions],
    ["dkv_watchers", "Watches on this node.", watchers.size],
  ]);
}
