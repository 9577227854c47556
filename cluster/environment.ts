/**
 * Everything outside of a node's logic: time, random numbers, files and the network. This module
 * has the interface and the implementation for a real process; the simulator has the other one.
 *
 * @module
 */

import { getHeapStatistics, setFlagsFromString } from "node:v8";
import { runInNewContext } from "node:vm";
import type { ProcessMemory } from "./node_memory.ts";
import { isAddress } from "../base/address.ts";
import type { Budget } from "../base/budget.ts";
import type { Clock } from "../base/clock.ts";
import { randomHex } from "../base/random.ts";
import type { Scheduler } from "../base/scheduler.ts";
import {
  DataDirectory,
  type DataDirectoryOptions,
  type ReplicaFiles,
} from "./disk/data_directory.ts";
import { Snapshots } from "./snapshots.ts";
import { Peers, type PeersOptions } from "./peer/peers.ts";
import type { MemberId, SnapshotMeta, Term } from "../replicate/message.ts";
import type { IncomingSnapshot } from "../base/files.ts";
import type { KeyLoader } from "../store/index/key_loader.ts";
import type { StepLimits } from "../store/pace.ts";
import type { HostedReplica, HostedReplicaOptions } from "./hosted_replica.ts";

/** The connections to the other nodes. */
export type Network = Omit<Peers, "addTo" | "outbound" | "sendSnapshot">;

/** The snapshots of one replica, for members that need entries which the leader has dropped. */
export interface SnapshotTransfers {
  /**
   * Makes a snapshot, sends it with `Group.snapshotMessage`, and then calls `Group.snapshotSent`.
   */
  send(to: MemberId, term: Term): void;
  receive(meta: SnapshotMeta): IncomingSnapshot;
  /** Replaces the state on disk with the snapshot that was received for `meta`. */
  install(meta: SnapshotMeta): KeyLoader;
  /**
   * Removes the received snapshots that Raft will never install: the replica has their entries, or
   * has halted.
   */
  discardObsolete(): void;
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
      new Snapshots(replica, {
        bootstrap,
        logger,
        files,
        scheduler,
        slots,
        peers: () => peers,
      }),
  };
}

/** Whether this process has Deno's permission to connect to `host:port`. */
export function mayReach(address: string): boolean {
  if (!isAddress(address)) return false;
  const { state } = Deno.permissions.querySync({ name: "net", host: address });
  return state === "granted";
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
