/**
 * A running replica of one group: connects the group to its node's Ready cycles, network and
 * snapshots.
 *
 * @module
 */

import type { Cancel } from "../base/clock.ts";
import { DkvError } from "../base/errors.ts";
import { LIMITS, MIB } from "../base/limits.ts";
import type { Logger } from "../base/log.ts";
import type {
  ReplicaStorage,
  ReplicaStorageOptions,
} from "./disk/replica_storage.ts";
import { Group } from "./group/group.ts";
import type { GroupOptions, GroupOutputs } from "./group/group_options.ts";
import { nodeOfMember } from "./peer/identity.ts";
import { membersOf } from "../replicate/members.ts";
import type { Configuration, MemberId } from "../replicate/message.ts";
import type { SnapshotTransfers } from "./environment.ts";
import type { NodeHost } from "./host.ts";

/** Trades the speed of one group for the cost of many. No guarantee depends on it. */
export interface Tuning
  extends Pick<GroupOptions, "raft" | "announcesCommits"> {
  readonly storage: Pick<
    ReplicaStorageOptions,
    "cacheBytes" | "walBytes" | "commitBytes" | "commitCalls"
  >;
  /** See {@linkcode GroupOutputs.isReachable}. */
  readonly quiesces: boolean;
}

/** For `default`, of which a node has only one replica. */
export const FAST: Tuning = {
  storage: { walBytes: 16 * MIB },
  quiesces: false,
};

/**
 * For groups of which a node can have hundreds. Each commit costs syncs of its own, so a quiet
 * group commits after half a minute: it calls `commitSoon` twice a second.
 */
export const frugal = (groups: number): Tuning => ({
  storage: {
    cacheBytes: LIMITS.groupCacheBytes,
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
  announcesCommits: false,
});

export interface HostedReplicaOptions
  extends
    Omit<GroupOptions, "settings" | "seed" | "origin" | "outputs" | "raft"> {
  readonly database: string;
  /** The members with which the group began. */
  readonly bootstrap: Configuration;
  readonly tuning: Tuning;
  readonly logger: Logger;
  /** Must stop this replica, or the whole node. */
  readonly onFailure: (error: unknown) => void;
}

export class HostedReplica {
  readonly group: Group;
  readonly disk: ReplicaStorage;
  readonly database: string;
  readonly snapshots: SnapshotTransfers;
  /** Call with any error of the group or its disk. */
  readonly fail: (error: unknown) => void;
  /** True once nothing more may be written or sent. */
  isHalted = false;
  readonly #host: NodeHost;
  #cancelTimer: Cancel = () => {};

  constructor(options: HostedReplicaOptions, host: NodeHost) {
    const { environment, settings } = host;
    this.#host = host;
    this.disk = options.disk;
    this.database = options.database;
    this.fail = options.onFailure;
    this.group = new Group({
      ...options,
      ...options.tuning,
      settings,
      stepLimits: environment.stepLimits,
      seed: Number.parseInt(environment.randomHex(4), 16),
      origin: Number.parseInt(environment.randomHex(6), 16),
      outputs: this.#outputs(options),
    });
    this.snapshots = environment.snapshotsOf(this, options);
  }

  /** Call when messages to a node may be lost, or its connection to this node has ended. */
  lost(nodeId: string, how: "unreachable" | "disconnected"): void {
    for (const member of membersOf(this.group.core.configuration)) {
      if (nodeOfMember(member) === nodeId) this.group[how](member);
    }
  }

  /**
   * Deletes some rows of compacted versions now, although they aren't due yet. Returns true if more
   * such rows are left.
   */
  removeCompactedRows(): boolean {
    const { rowRemoval, store } = this.group;
    rowRemoval.force();
    const hasMore = rowRemoval.step(store);
    this.disk.saveStoreState(store.state);
    return hasMore;
  }

  halt(): void {
    this.isHalted = true;
    this.#cancelTimer();
    this.snapshots.discardObsolete();
  }

  /** Runs a function that uses the group or its disk, unless the replica has halted. */
  guard(run: () => void): void {
    try {
      if (!this.isHalted) run();
    } catch (error) {
      this.fail(error);
    }
  }

  #outputs(options: HostedReplicaOptions): GroupOutputs {
    const { disk, database, tuning, logger } = options;
    const host = this.#host;
    const { cycles, environment, settings } = host;
    const { sync, commit } = host.options.metrics.diskTimes;
    return {
      now: () => ({
        nowMs: environment.clock.nowMs(),
        diskMs: 1000 * (sync.sum + commit.sum),
      }),
      sinceTickMs: () => host.ticker.sinceTickMs,
      wallMsOf: (member, isAlone) => host.clocks.wallMsOf(member, isAlone),
      clusterConfiguration: () => host.group.core.configuration,
      clusterVersion: () => host.version.current,
      writeRefusal: () => host.writeRefusal,
      isUnfit: () =>
        host.slowDisk.isSlow || host.maintenance.isFilling || host.isStopping,
      refusalToRemove: (hosts) => host.redundancy.refusalToRemove(hosts),
      usersChanged: () => host.replicas.checkPermissions(),
      send: (message) =>
        host.peers.send(nodeOfMember(message.to), options.id, message),
      runJob: (step, priority) =>
        environment.scheduler.run(() => !this.isHalted && step(), {
          priority,
          onError: this.fail,
        }) === null,
      wake: () => cycles.wake(this),
      ...tuning.quiesces && {
        isReachable: (member: MemberId) =>
          host.peers.connected(nodeOfMember(member)),
      },
      after: (delayMs, run) => {
        this.#cancelTimer = environment.clock.after(delayMs, run);
      },
      sendSnapshot: (to, term) => this.snapshots.send(to, term),
      installSnapshot: (meta) => this.snapshots.install(meta),
      refused: ({ from }, reason) => {
        host.health.conflict = reason;
        const text = `Impossible message: ${reason}`;
        host.peers.refuse(nodeOfMember(from), new DkvError("MALFORMED", text));
      },
      timed: (request, times) => {
        if (times.totalMs < settings.slowRequestMs) return;
        if (!host.slowLines.tryTake(1)) return;
        logger.warn("slow request", { request, database, ...times });
      },
      diskExhausted: () => disk.exhausted,
      log: (level, text, fields) => logger[level](text, fields),
    };
  }
}
