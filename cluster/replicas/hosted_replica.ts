/**
 * A running replica of one group: connects the group to its node's Ready cycles, network and
 * snapshots. `replicas.ts` opens and removes the replicas of a node.
 *
 * The replica itself handles the snapshots that it sends and receives.
 *
 * @module
 */

import { Budget } from "../../base/resources/budget.ts";
import type { Clock } from "../../base/time/clock.ts";
import type { Settings } from "../../base/config.ts";
import { KIB, LIMITS, MIB } from "../../base/limits.ts";
import type { Logger } from "../../base/monitoring/log.ts";
import type { Scheduler } from "../../base/resources/scheduler.ts";
import type { TokenBucket } from "../../base/resources/token_bucket.ts";
import type { Store } from "../../store.ts";
import type { ReplicaFiles } from "../disk/data_directory.ts";
import { runDiskSteps } from "../disk/disk_steps.ts";
import type {
  ReplicaStorage,
  ReplicaStorageOptions,
} from "../disk/replica_storage.ts";
import type { DormantState } from "./dormancy.ts";
import { RETURNED_BYTES_MIN } from "../resources/file_shrinker.ts";
import { Group } from "../group/group.ts";
import type { GroupOptions, GroupOutputs } from "../group/group_options.ts";
import { IncomingSnapshots } from "../snapshots/incoming.ts";
import { type CopyProgress, OutgoingSnapshot } from "../snapshots/outgoing.ts";
import type { SnapshotFiles } from "../snapshots/snapshot_files.ts";
import { ReplicaCounts } from "./replica_counts.ts";
import {
  type LedKeys,
  type ReplicaFigures,
  type ReplicaSummary,
  summaryOf,
} from "./replica_summary.ts";
import { nodeOfMember } from "../peer/identity.ts";
import { membersOf } from "../../replicate/members.ts";
import type {
  Configuration,
  Index,
  MemberId,
  Message,
  Term,
} from "../../replicate/message.ts";
import type { GroupId } from "../../store/catalogue/catalogue.ts";
import type { InitialShard } from "../../store/ownership.ts";
import type { StepLimits } from "../../store/budgets/step_budget.ts";
import type { Handover } from "../../store/rows.ts";

/**
 * How much memory, disk work and traffic a replica may use. More makes one group faster, and less
 * lets a node hold many groups. Correctness doesn't depend on these values.
 */
export interface Tuning extends Pick<GroupOptions, "raft"> {
  readonly storage: Pick<
    ReplicaStorageOptions,
    "cacheBytes" | "walBytes" | "commitBytes" | "commitCalls"
  >;
  /** True if the group may quiesce: while it is idle, it stops sending heartbeats. */
  readonly quiesces: boolean;
}

/** The tuning of `default`. A node has only one such replica, so it may use large caches. */
export const FAST: Tuning = {
  storage: { walBytes: 16 * MIB },
  quiesces: false,
};

/**
 * The tuning of all other groups, of which a node can have hundreds. `groups` is their number on
 * this node: the more there are, the smaller are the messages and the cache of each.
 *
 * Each commit of a SQLite file costs its own syncs. So a group with few writes commits only every
 * half minute: it asks for a commit twice a second, and every 60th request counts.
 */
export const frugal = (groups: number): Tuning => ({
  storage: {
    cacheBytes: cacheBytesAmong(groups),
    commitBytes: MIB,
    commitCalls: 60,
  },
  raft: {
    recentBytesMax: LIMITS.groupRecentBytesMax,
    appendBytesMax: Math.max(
      LIMITS.groupAppendBytesMax,
      Math.floor(LIMITS.appendBytesMax / 2 / Math.max(1, groups)),
    ),
    inflightMessagesMax: LIMITS.groupInflightMessagesMax,
  },
  quiesces: true,
});

/** The groups share `bytes` for SQLite's caches, but each keeps the upper pages of its tables. */
const SQLITE_CACHES = { bytes: 32 * MIB, groupBytesMin: 128 * KIB } as const;

function cacheBytesAmong(groups: number): number {
  const { bytes, groupBytesMin } = SQLITE_CACHES;
  const shareBytes = KIB * Math.floor(bytes / KIB / groups);
  return Math.min(LIMITS.groupCacheBytes, Math.max(groupBytesMin, shareBytes));
}

export interface HostedReplicaOptions extends
  Omit<
    GroupOptions,
    "settings" | "seed" | "origin" | "outputs" | "raft" | "largeEntries"
  > {
  readonly database: string;
  /** The members with which the group began. */
  readonly bootstrap: Configuration;
  readonly tuning: Tuning;
  readonly logger: Logger;
  /**
   * Called with any error of the group or its disk. It must stop this replica, or the whole node.
   */
  readonly onFailure: (error: unknown) => void;
  /** Called before the replica is used while it may be dormant (`dormancy.ts`). */
  readonly rouse: () => void;
}

/** The replica whose snapshots are sent and received. */
export type SnapshotOwner = Pick<
  HostedReplicaOptions,
  "id" | "member" | "disk" | "bootstrap"
>;

/** What a replica gets from the real or simulated process that it runs in. */
export interface ReplicaEnvironment {
  readonly clock: Clock;
  readonly scheduler: Scheduler;
  readonly files: Pick<ReplicaFiles, "largeEntries">;
  /** How much of a log entry is applied in one step. The simulator sets tiny limits. */
  readonly stepLimits?: StepLimits;
  /** Returns `bytes` random bytes, each as two hexadecimal digits. */
  randomHex(bytes: number): string;
  /** Called once for each replica. */
  snapshotFilesOf(replica: SnapshotOwner): SnapshotFiles;
}

/** The outputs that are the same for all groups of a node. */
export type SharedOutputs = Required<
  Pick<
    GroupOutputs,
    | "now"
    | "sinceTickMs"
    | "wallMsOf"
    | "clusterConfiguration"
    | "clusterVersion"
    | "timeZones"
    | "diskRoom"
    | "isDiskHung"
    | "unfitReason"
    | "headroomRefusal"
    | "refusalToRemove"
    | "zoneOf"
    | "usersChanged"
    | "catalogueChanged"
    | "roleChanged"
    | "isSplitFinished"
  >
>;

/** What connects a replica to its node. All replicas of a node get the same object. */
export interface ReplicaLinks {
  readonly settings: Settings;
  readonly environment: ReplicaEnvironment;
  readonly outputs: SharedOutputs;
  /** Runs the Ready cycles: `wake` includes a replica in the next cycle. */
  readonly cycles: { wake(replica: HostedReplica): void };
  /**
   * What makes new shards from the replicas of shards that split; see
   * `cluster/split/child_files.ts`.
   */
  readonly children: () => {
    /** False while a parent must wait at its split entry, until the child's file is made. */
    hasChild(parent: HostedReplica, handover: Handover): boolean;
    /**
     * The copies of the parent's file that are to become children need the log entries after this
     * index; Infinity without such copies.
     */
    standbyIndex(parent: HostedReplica): Index;
    /** True if a parent waits at its split entry, and the last copy of its file has failed. */
    isStuck(parent: HostedReplica): boolean;
  };
  /**
   * Tells whether the other replicas have passed the checks of their key indexes; see
   * `cluster/verification/key_checks.ts`.
   */
  readonly keyChecks: () => {
    /** True if another replica has passed its check since this node's replica failed. */
    hasPassedPeer(id: GroupId): boolean;
    /** True if all other running replicas, except the receiver's replica, have failed, too. */
    isBestSource(id: GroupId, receiverNode: string): boolean;
  };
  /** Sends a message to another node. It may get lost. */
  readonly send: (nodeId: string, group: GroupId, message: Message) => void;
  readonly isConnected: (nodeId: string) => boolean;
  /** Called when a node has sent a message that no correct replica sends. */
  readonly onImpossibleMessage: (nodeId: string, reason: string) => void;
  /** Limits the log lines about slow requests, so that an overloaded node doesn't flood its log. */
  readonly slowLines: TokenBucket;
  /** For each other node, the slot for the one snapshot that this node sends to it at a time. */
  readonly snapshotSlots: Map<string, Budget>;
  /** The free space of the disk, without the space that incoming snapshots will still take. */
  readonly roomBytes: () => number;
}

/**
 * A replica has three states:
 *
 * ```text
 *   awake ── settle returns a state ─▶ dormant       awake or dormant ── halt ─▶ halted
 *     ▲                                   │
 *     └───────── rouse, skipTicks ────────┘
 * ```
 *
 * - An _awake_ replica gets ticks, even if its group is quiescent (`../group/quiescence.ts`).
 * - A _dormant_ replica gets no ticks (`dormancy.ts`). A use, a near deadline or a change of its
 *   surroundings, such as the node's connections, _rouses_ it. `skipTicks` then makes up for the
 *   missed ticks.
 * - A _halted_ replica writes and sends nothing, for good. `replicas.ts` halts a replica when the
 *   node stops or removes it, and after an error that was passed to `fail`. That error stops the
 *   whole node, unless it is damage to the own file of a replica other than `default`.
 *
 * A replica can go on running with two kinds of damage: `isDamaged` and `hasFailedCheck`. With
 * either, it reports itself as unfit to lead, and begins no snapshot for another replica. The
 * exception is a failed check that all other running replicas but the receiver share: the replica
 * then sends a snapshot, because there is no better source.
 */
export class HostedReplica {
  readonly group: Group;
  readonly disk: ReplicaStorage;
  readonly database: string;
  /** What the shard owned when its group was created; undefined in a database without shards. */
  readonly initialShard: InitialShard | undefined;
  readonly incoming: IncomingSnapshots;
  readonly counts: ReplicaCounts;
  /** Schedules a Ready cycle. To end the dormancy, use `rouse`. */
  readonly wake: () => void;
  /** Call with any error of the group or its disk. */
  readonly fail: (error: unknown) => void;
  /** True once nothing more may be written or sent. */
  isHalted = false;
  /** True while the replica runs although a verification has found damage in its file. */
  isDamaged = false;
  readonly #snapshotFiles: SnapshotFiles;
  /** The snapshots that this replica sends, by their receivers. */
  readonly #outgoing = new Map<MemberId, OutgoingSnapshot>();

  constructor(options: HostedReplicaOptions, links: ReplicaLinks) {
    const { environment, settings } = links;
    this.disk = options.disk;
    this.database = options.database;
    this.initialShard = options.initialShard;
    this.wake = () => links.cycles.wake(this);
    this.fail = options.onFailure;
    this.group = new Group({
      ...options,
      ...options.tuning,
      settings,
      largeEntries: environment.files.largeEntries,
      stepLimits: environment.stepLimits,
      seed: Number.parseInt(environment.randomHex(4), 16),
      origin: Number.parseInt(environment.randomHex(6), 16),
      outputs: this.#outputs(options, links),
    });
    const { id, member, disk, bootstrap } = options;
    this.#snapshotFiles = environment.snapshotFilesOf({
      id,
      member,
      disk,
      bootstrap,
    });
    this.counts = new ReplicaCounts({
      quotaBytes: () => this.quotaBytes,
      jobBytes: () =>
        disk.rows.messages.logBytes + this.group.store.usage.exemptBytes,
      oldestHold: () => this.group.holds.oldest,
      store: () => this.group.store,
      rows: disk.rows,
      isHalted: () => this.isHalted,
      rouse: options.rouse,
    });
    this.incoming = new IncomingSnapshots({
      group: this.group,
      files: this.#snapshotFiles,
      roomBytes: links.roomBytes,
      logger: options.logger,
      send: (message) => links.send(nodeOfMember(message.to), id, message),
    });
  }

  /** Call every `settings.tickMs`. */
  tick(): void {
    this.group.tick();
    this.incoming.tick();
    for (const snapshot of this.#outgoing.values()) snapshot.tick();
  }

  get isQuiescent(): boolean {
    return this.group.quiescence.isQuiescent;
  }

  skipTicks(count: number): void {
    this.group.skipTicks(count);
  }

  /** Finishes the work of an idle replica. Returns null until the replica may lie dormant. */
  settle(): DormantState | null {
    const { group, disk, disk: { rows } } = this;
    const isHealthy = group.stateCheck.verdict === "same" &&
      (rows.file.damage ?? rows.file.failure) === null;
    const isCopying = this.incoming.isBusy || this.#outgoing.size > 0;
    if (!isHealthy || isCopying || !group.settle()) return null;
    disk.requestCommit();
    // The replica stays awake while its file has work left. Only a tick notices a failed sync, and
    // any work on SQLite's write-ahead log may lead to a sync.
    if (
      disk.isCommitDue || rows.file.wal.isAtWork || disk.full ||
      rows.file.unusedBytes >= RETURNED_BYTES_MIN
    ) return null;
    return {
      headBytes: this.headBytes,
      fileBytes: rows.file.bytes,
      pendingBytes: rows.commits.pendingBytes,
      dueWallMs: group.store.timers.dueWallMs,
      leaderNode: nodeOfMember(group.core.leader!),
      followerNodes: this.quiescentFollowerNodes,
    };
  }

  /** The nodes of the other replicas, if this replica leads a quiescent group; otherwise empty. */
  get quiescentFollowerNodes(): string[] {
    if (!this.isLeader || !this.isQuiescent) return [];
    const { core, member: own } = this.group;
    return membersOf(core.configuration).filter((member) => member !== own).map(
      nodeOfMember,
    );
  }

  /** Takes a message that another replica has sent to this replica. */
  receive(message: Message): void {
    if (message.type === "snapshotOffer") {
      this.group.quiescence.noteUse();
      this.guard(() => this.incoming.offered(message));
    } else if (message.type === "snapshotAnswer") {
      this.guard(() => this.#outgoing.get(message.from)?.answered(message));
    } else this.group.receive(message);
  }

  /** The snapshots that this replica sends, each with the node of its receiver. */
  get copies(): (CopyProgress & { readonly nodeId: string })[] {
    return [...this.#outgoing].flatMap(([to, { progress }]) =>
      progress === null ? [] : { ...progress, nodeId: nodeOfMember(to) }
    );
  }

  /** The current term of the group. */
  get term(): Term {
    return this.group.core.term;
  }

  /**
   * The size of the data, as a quota of bytes counts it: the rows, without the results of jobs that
   * are exempt from the quota, and with the entries of indexes (`entryBytes`), which have no rows.
   */
  get quotaBytes(): number {
    const { entryBytes, exemptBytes } = this.group.store.usage;
    return Math.max(0, this.disk.rows.usedBytes - exemptBytes) + entryBytes;
  }

  /** True while the replica runs although its key index has failed its last check. */
  get hasFailedCheck(): boolean {
    return !this.isHalted && this.group.store.keyCheck.fault !== null;
  }

  get isLeader(): boolean {
    return this.group.core.role === "leader";
  }

  get summary(): ReplicaSummary {
    return summaryOf(this.group, this.counts.contents);
  }

  get figures(): ReplicaFigures {
    const { summary, database, quotaBytes, copies } = this;
    const failingCopies = copies.filter(({ lastError }) => lastError).length;
    const { history } = this.counts;
    return { ...summary, database, history, quotaBytes, failingCopies };
  }

  /** The keys of the group; null unless this replica leads, and while a restore loads the keys. */
  get ledKeys(): LedKeys | null {
    const { store } = this.group;
    if (!this.isLeader || store.restore.isLoading) return null;
    return {
      database: this.database,
      group: this.group.id,
      queues: store.queues,
      contents: this.counts.contents,
      wallMs: this.group.clock.wallMs,
    };
  }

  /** About how much memory the heads of queues' messages take: their parts that stay in memory. */
  get headBytes(): number {
    return this.group.store.usage.headBytes;
  }

  /** True while the replica has a backlog of keys that its leader deletes in batches. */
  get isDeleting(): boolean {
    const { expiry, indexWork, ownership: { shard } } = this.group.store;
    return expiry.isBehind || indexWork.hasDiscarded ||
      (shard !== null && shard.trimCursor !== null);
  }

  get merges(): Store["merges"] {
    return this.group.store.merges;
  }

  /**
   * Tells the group about a broken connection: "unreachable" if messages to the node may have been
   * lost, "disconnected" if the node's connection to this node has ended, "silent" if that
   * connection is open but the node has stopped responding.
   */
  lost(nodeId: string, how: "unreachable" | "disconnected" | "silent"): void {
    for (const member of membersOf(this.group.core.configuration)) {
      if (nodeOfMember(member) !== nodeId) continue;
      if (how === "unreachable") this.group.unreachable(member);
      else this.group.disconnected(member, { isSilent: how === "silent" });
    }
  }

  /** Call before a tick if a node is running, but the messages to or from it are late. */
  delayed(nodeId: string): void {
    if (this.isHalted || this.group.quiescence.isQuiescent) return;
    for (const member of membersOf(this.group.core.configuration)) {
      if (nodeOfMember(member) === nodeId) this.group.delayed(member);
    }
  }

  /**
   * Deletes some rows of compacted versions now, although they aren't due yet. Returns true if more
   * such rows are left.
   */
  removeCompactedRows(): boolean {
    const { rowRemoval, store } = this.group;
    this.group.quiescence.noteUse();
    rowRemoval.force();
    const hasMore = rowRemoval.step(store);
    this.disk.saveStoreState(store.state);
    return hasMore;
  }

  /**
   * If this replica leads, offers the leadership to another connected voter. Returns false if it
   * doesn't lead, or if no voter can take over.
   */
  resign(isConnected: (member: MemberId) => boolean): boolean {
    const { leadership, quiescence } = this.group;
    if (!this.isLeader || !leadership.resign(isConnected)) return false;
    quiescence.disturb();
    return true;
  }

  /** From now on, the replica writes and sends nothing. */
  halt(): void {
    this.isHalted = true;
    this.incoming.discard();
    for (const snapshot of this.#outgoing.values()) snapshot.close();
    this.#outgoing.clear();
  }

  /**
   * Runs a function that uses the group or its disk, unless the replica has halted. An error goes
   * to {@linkcode fail}, so that one damaged replica needn't stop the node.
   */
  guard(run: () => void): void {
    try {
      if (!this.isHalted) run();
    } catch (error) {
      this.fail(error);
    }
  }

  #sendSnapshot(
    to: MemberId,
    { links, logger }: { links: ReplicaLinks; logger: Logger },
  ): void {
    if (this.#outgoing.has(to)) return;
    const nodeId = nodeOfMember(to);
    const snapshot = new OutgoingSnapshot(to, {
      group: this.group,
      disk: this.disk,
      isDiskFull: () => links.outputs.diskRoom().is("full"),
      isDamaged: () =>
        this.isDamaged || (this.hasFailedCheck &&
          !links.keyChecks().isBestSource(this.group.id, nodeId)),
      files: this.#snapshotFiles,
      slot: links.snapshotSlots.getOrInsert(nodeId, new Budget(1)),
      randomId: () => links.environment.randomHex(8),
      send: (message) => links.send(nodeId, this.group.id, message),
      fail: (error) => {
        if (!this.isHalted) this.fail(error);
      },
      onEnd: () => this.#outgoing.delete(to),
      logger,
    });
    this.#outgoing.set(to, snapshot);
  }

  /** Why this replica shouldn't lead, although its node could; null if it is fit. */
  #unfitReason({ children }: ReplicaLinks): string | null {
    if (this.isDamaged || this.hasFailedCheck) return "its file is damaged";
    return children().isStuck(this)
      ? "it can't copy a shard that splits"
      : null;
  }

  #outputs(options: HostedReplicaOptions, links: ReplicaLinks): GroupOutputs {
    const { id, database, logger } = options;
    const { children, environment, settings, send } = links;
    return {
      ...links.outputs,
      send: (message) => send(nodeOfMember(message.to), id, message),
      runJob: (step, priority) =>
        environment.scheduler.run(() => !this.isHalted && step(), {
          priority,
          onError: this.fail,
        }) === null,
      wake: this.wake,
      rouse: options.rouse,
      hasChild: (handover) => children().hasChild(this, handover),
      hasPassedPeer: () => links.keyChecks().hasPassedPeer(id),
      standbyIndex: () => children().standbyIndex(this),
      unfitReason: (role) =>
        links.outputs.unfitReason(role) ?? this.#unfitReason(links),
      isReachable: (member) => links.isConnected(nodeOfMember(member)),
      sendSnapshot: (to) => this.#sendSnapshot(to, { links, logger }),
      installSnapshot: (meta, onInstalled) =>
        runDiskSteps(this.incoming.install(meta, onInstalled), {
          scheduler: environment.scheduler,
          isWanted: () => !this.isHalted,
          onError: this.fail,
        }),
      refused: ({ from }, reason) =>
        links.onImpossibleMessage(nodeOfMember(from), reason),
      timed: (request, times) => {
        if (times.totalMs < settings.slowRequestMs) return;
        if (!links.slowLines.tryTake(1)) return;
        logger.warn("slow request", { request, database, ...times });
      },
      log: (level, text, fields) => logger[level](text, fields),
    };
  }
}
