/**
 * Everything outside of a node's logic: time, random numbers, files and the network. This module has the
 * interface and the implementation for a real process; the simulator has the other one.
 *
 * @module
 */

import { setTimeout as delay } from "node:timers/promises";
import { getHeapStatistics, setFlagsFromString } from "node:v8";
import { runInNewContext } from "node:vm";
import type { ProcessMemory } from "./node_memory.ts";
import { Budget } from "../base/budget.ts";
import type { Clock } from "../base/clock.ts";
import { hasCode } from "../base/errors.ts";
import { readPieces } from "../base/files.ts";
import { LIMITS } from "../base/limits.ts";
import { randomHex } from "../base/random.ts";
import type { Scheduler } from "../base/scheduler.ts";
import {
  DataDirectory,
  type DataDirectoryOptions,
  type ReplicaFiles,
} from "./disk/data_directory.ts";
import {
  removeSnapshot,
  Snapshots,
  type SnapshotWorkers,
} from "./disk/snapshots.ts";
import { nodeOfMember } from "./peer/identity.ts";
import { Peers, type PeersOptions } from "./peer/peers.ts";
import type {
  Index,
  MemberId,
  SnapshotMeta,
  Term,
} from "../replicate/message.ts";
import type { IncomingSnapshot } from "../base/files.ts";
import type { KeyLoader } from "../store/index/key_loader.ts";
import type { StepLimits } from "../store/pace.ts";
import type { Logger } from "../base/log.ts";
import type { HostedReplica, HostedReplicaOptions } from "./hosted_replica.ts";
import { mayReach } from "./peer_addresses.ts";

/** The pause after a snapshot that had no space. */
const SPACE_RETRY_MS = 5000;

/** The connections to the other nodes. */
export type Network = Omit<Peers, "addTo" | "outbound" | "sendSnapshot">;

/** The snapshots of one replica, for members that need entries which the leader has dropped. */
export interface SnapshotTransfers {
  /** Makes a snapshot, sends it with `Group.snapshotMessage`, and then calls `Group.snapshotSent`. */
  send(to: MemberId, term: Term): void;
  receive(meta: SnapshotMeta): IncomingSnapshot;
  /** Replaces the state on disk with the snapshot that was received for `meta`. */
  install(meta: SnapshotMeta): KeyLoader;
}

export interface Environment<N extends Network = Network> {
  readonly clock: Clock;
  readonly scheduler: Scheduler;
  readonly files: ReplicaFiles;
  /** The simulator has tiny steps. */
  readonly stepLimits?: StepLimits;
  /** Default: no limits. */
  readonly memory?: ProcessMemory;
  /** Twice as many hexadecimal digits as `bytes`. */
  randomHex(bytes: number): string;
  /** Whether the process is permitted to connect to an address. */
  readonly mayReach: (address: string) => boolean;
  /** Called once. */
  connect(options: PeersOptions): N;
  snapshotsOf(
    replica: HostedReplica,
    options: HostedReplicaOptions,
  ): SnapshotTransfers;
}

/**
 * Opens a data directory.
 *
 * @throws {DkvError} as {@linkcode DataDirectory}
 */
export function processEnvironment(
  directory: string,
  options: DataDirectoryOptions & {
    readonly scheduler: Scheduler;
    readonly memoryBytesMax?: number;
  },
): Environment<Peers> {
  const { scheduler } = options;
  const files = new DataDirectory(directory, options);
  const slots = new Map<string, Budget>();
  let peers: Peers;
  return {
    clock: scheduler.clock,
    scheduler,
    files,
    memory: processMemory(options.memoryBytesMax),
    randomHex,
    mayReach,
    connect: (options) => peers = new Peers(options),
    snapshotsOf: (replica, { bootstrap, logger }) =>
      new FileTransfers(replica, {
        snapshots: new Snapshots(directory, {
          bootstrap,
          scheduler,
          workers: files.workers,
        }),
        workers: files.workers,
        peers: () => peers,
        slots,
        logger,
      }),
  };
}

function processMemory(bytesMax = Infinity): ProcessMemory {
  let collect: (() => void) | undefined;
  return {
    bytesMax,
    heapBytesMax: getHeapStatistics().heap_size_limit,
    usage: () => Deno.memoryUsage(),
    collectGarbage() {
      // Of V8's flags for the heap, a running process can only change this flag, for new contexts.
      if (collect === undefined) setFlagsFromString("--expose-gc");
      (collect ??= runInNewContext("gc") as () => void)();
    },
  };
}

interface FileTransfersOptions {
  readonly logger: Logger;
  readonly snapshots: Snapshots;
  readonly workers: SnapshotWorkers;
  readonly peers: () => Peers;
  /** By node, for all groups: another node accepts one snapshot at a time. */
  readonly slots: Map<string, Budget>;
}

class FileTransfers implements SnapshotTransfers {
  readonly #replica: HostedReplica;
  readonly #options: FileTransfersOptions;
  /** Members whose snapshot waits for its slot, or is being sent. */
  readonly #sending = new Set<MemberId>();

  constructor(replica: HostedReplica, options: FileTransfersOptions) {
    this.#replica = replica;
    this.#options = options;
  }

  receive(meta: SnapshotMeta): IncomingSnapshot {
    return this.#options.snapshots.receive(meta);
  }

  install(meta: SnapshotMeta): KeyLoader {
    return this.#options.snapshots.install(this.#replica.disk, meta);
  }

  send(to: MemberId, term: Term): void {
    if (this.#sending.has(to)) return;
    this.#sending.add(to);
    const { slots } = this.#options;
    const slot = slots.getOrInsert(nodeOfMember(to), new Budget(1));
    slot.acquire(1, async () => {
      const index = await this.#send(to, term)
        .finally(() => slot.release(1))
        .catch((error) => this.#report(to, error));
      // First, because the core may request the next snapshot immediately.
      this.#sending.delete(to);
      this.#replica.group.snapshotSent(to, {
        ok: index !== null,
        index: index ?? 0,
      });
    });
  }

  /** Returns the index of the snapshot; null if this node no longer leads in `term`. */
  async #send(to: MemberId, term: Term): Promise<Index | null> {
    const { peers, logger, snapshots, workers } = this.#options;
    const { group, disk, isHalted } = this.#replica;
    if (isHalted || group.core.term !== term) return null;
    const { path, meta, bytes } = await snapshots.make(disk.path);
    try {
      const message = group.snapshotMessage(to, { term, meta });
      if (message === null) return null;
      logger.info("sending a snapshot", { to, index: meta.index, bytes });
      const source = readPieces(path, LIMITS.snapshotChunkBytes);
      const snapshot = { group: group.id, message, bytes, source };
      await peers().sendSnapshot(nodeOfMember(to), snapshot)
        .catch(async (cause) => {
          // The receiver has refused the copy, so its source may be damaged.
          if (hasCode(cause, "MALFORMED")) await workers.verify(disk.path);
          // Whatever its code, the receiver's error says nothing about this node's disk.
          throw new Error(cause.message, { cause });
        });
      return meta.index;
    } finally {
      await removeSnapshot(path);
    }
  }

  async #report(to: MemberId, error: Error): Promise<null> {
    if (this.#replica.isHalted) return null; // Its file may have been deleted during the copy.
    const { message: reason, cause } = error;
    this.#options.logger.warn("cannot send a snapshot", { to, reason });
    if (hasCode(error, "DATA_CORRUPT")) this.#replica.fail(error);
    else if (hasCode(cause ?? error, "DISK_FULL")) {
      await delay(SPACE_RETRY_MS, undefined, { ref: false });
    }
    return null;
  }
}
