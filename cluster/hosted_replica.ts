/**
 * A running replica of one group: connects the group to its node's Ready cycles, network and snapshots.
 *
 * @module
 */

import type { Cancel } from "../base/clock.ts";
import type { Settings } from "../base/config.ts";
import { DkvError } from "../base/errors.ts";
import { LIMITS, MIB } from "../base/limits.ts";
import type { TokenBucket } from "../base/token_bucket.ts";
import type { Logger } from "../base/log.ts";
import type {
  ReplicaStorage,
  ReplicaStorageOptions,
} from "./disk/replica_storage.ts";
import { Group } from "./group/group.ts";
import type { GroupOptions, GroupOutputs } from "./group/group_options.ts";
import { nodeOfMember } from "./peer/identity.ts";
import { membersOf } from "../replicate/members.ts";
import type { Configuration, MemberId, Message } from "../replicate/message.ts";
import type { Environment, Network, SnapshotTransfers } from "./environment.ts";
import type { ReadyCycles } from "./ready_cycles.ts";

/** Trades the speed of one group for the cost of many. No guarantee depends on it. */
export interface Tuning {
  readonly storage: Pick<
    ReplicaStorageOptions,
    "cacheBytes" | "walBytes" | "commitBytes" | "commitCalls"
  >;
  readonly raft: GroupOptions["raft"];
  /** See {@linkcode GroupOutputs.isReachable}. */
  readonly quiesces: boolean;
  /** See {@linkcode GroupOptions.announcesCommits}. */
  readonly announcesCommits: boolean;
}

/** For `default`, of which a node has only one replica. */
export const FAST: Tuning = {
  storage: { walBytes: 16 * MIB },
  raft: {},
  quiesces: false,
  announcesCommits: true,
};

/**
 * For groups of which a node can have hundreds. Each commit costs syncs of its own, so a quiet group
 * commits after half a minute: it calls `commitSoon` twice a second.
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

/** What the replicas of a node share. */
export interface ReplicaContext {
  readonly environment: Environment;
  readonly settings: Settings;
  readonly cycles: ReadyCycles<HostedReplica>;
  readonly network: () => Network;
  readonly logger: Logger;
  /** Limits the log lines about slow requests. */
  readonly slowLines: TokenBucket;
  /** The outputs that are the same for all groups. */
  readonly outputs: Pick<GroupOutputs, "writeRefusal"> & Partial<GroupOutputs>;
  /** Called for a message that no correct replica sends. */
  readonly onImpossible: (reason: string) => void;
}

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
  readonly #context: ReplicaContext;
  #cancelTimer: Cancel = () => {};

  constructor(options: HostedReplicaOptions, context: ReplicaContext) {
    const { environment, settings } = context;
    this.#context = context;
    this.disk = options.disk;
    this.database = options.database;
    this.fail = options.onFailure;
    this.group = new Group({
      ...options,
      settings,
      raft: options.tuning.raft,
      stepLimits: environment.stepLimits,
      announcesCommits: options.tuning.announcesCommits,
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

  halt(): void {
    this.isHalted = true;
    this.#cancelTimer();
  }

  /** Runs a function that uses the group or its disk, unless the replica has halted. */
  guard(run: () => void): void {
    try {
      if (!this.isHalted) run();
    } catch (error) {
      this.fail(error);
    }
  }

  #outputs({ disk, tuning, logger }: HostedReplicaOptions): GroupOutputs {
    const { cycles, network, outputs, onImpossible, environment } =
      this.#context;
    return {
      ...outputs,
      send: (message) => this.#send(message),
      runJob: (step, priority) =>
        environment.scheduler.run(() => !this.isHalted && step(), {
          priority,
          onError: this.fail,
        }) === null,
      wake: () => cycles.wake(this),
      ...tuning.quiesces && {
        isReachable: (member: MemberId) =>
          network().connected(nodeOfMember(member)),
      },
      after: (delayMs, run) => {
        this.#cancelTimer = environment.clock.after(delayMs, run);
      },
      sendSnapshot: (to, term) => this.snapshots.send(to, term),
      installSnapshot: (meta) => this.snapshots.install(meta),
      refused: ({ from }, reason) => {
        onImpossible(reason);
        const error = new DkvError(
          "MALFORMED",
          `Impossible message: ${reason}`,
        );
        network().refuse(nodeOfMember(from), error);
      },
      timed: (request, times) => {
        const { settings, slowLines } = this.#context;
        if (times.totalMs < settings.slowRequestMs || !slowLines.tryTake(1)) {
          return;
        }
        logger.warn("slow request", {
          request,
          database: this.database,
          ...times,
        });
      },
      diskExhausted: () => disk.exhausted,
      log: (level, text, fields) => logger[level](text, fields),
    };
  }

  #send(message: Message): void {
    const nodeId = nodeOfMember(message.to);
    const network = this.#context.network();
    // Some members have no connection: members with an unknown address, and this node's former member,
    // which stays in the configuration until the new member has replaced it.
    if (network.has(nodeId)) network.send(nodeId, this.group.id, message);
  }
}
