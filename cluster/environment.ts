/**
 * Everything outside of a node's logic: time, random numbers, files and the network. This module
 * has the interface and the implementation for a real process; the simulator has a second
 * implementation.
 *
 * So the simulator (`tests/sim/`) runs the node's real code. A simulator that only imitated the
 * node would never run the node's readiness checks or its admission of peers, and so would miss
 * faults that lose databases. The price: the node's code uses callbacks instead of promises, and
 * the simulator tries far fewer random seeds in a minute than it could with an abstract model.
 *
 * @module
 */

import { getHeapStatistics } from "node:v8";
import { IndexMemory } from "../store/lsm/memory.ts";
import {
  keyIndexBytesMax,
  type ProcessMemory,
} from "./resources/node_memory.ts";
import { isAddress } from "../base/network/address.ts";
import { collectGarbage } from "../base/resources/garbage.ts";
import {
  type PendingSyncs,
  PROCESS_SYNCS,
} from "../base/files/pending_syncs.ts";
import { randomHex } from "../base/random.ts";
import type { Scheduler } from "../base/resources/scheduler.ts";
import type { TimeZones } from "../base/time/time_zone.ts";
import {
  DataDirectory,
  type DataDirectoryOptions,
  type ReplicaFiles,
} from "./disk/data_directory.ts";
import { snapshotFilesOf } from "./snapshots/snapshots.ts";
import { Peers, type PeersOptions } from "./peer/peers.ts";
import type { ReplicaEnvironment } from "./replicas/hosted_replica.ts";

/**
 * The connections to the other nodes: the members of `Peers` that the simulator implements, too.
 */
export type Network = Omit<Peers, "addTo" | "outbound" | "sendSnapshot">;

/** What a node gets from the process that it runs in, beyond what each replica gets. */
export interface Environment<N extends Network = Network>
  extends ReplicaEnvironment {
  readonly files: ReplicaFiles;
  /** The syncs that run in the background. */
  readonly pendingSyncs: PendingSyncs;
  /** The memory of the process. Without it, the node refuses nothing for lack of memory. */
  readonly memory?: ProcessMemory;
  /** Whether the process is permitted to connect to an address. */
  readonly mayReach: (address: string) => boolean;
  /** The rules of time zones that the node has now. */
  readonly timeZones: () => TimeZones;
  /** Creates the connections to the other nodes. A node calls it once. */
  connect(options: PeersOptions): N;
}

/**
 * Opens a data directory, and returns the environment of a node in a real process. Complete
 * `files.load` before a node uses the environment.
 *
 * @throws {DkvError} as the constructor of {@linkcode DataDirectory} does
 */
export function processEnvironment(
  directory: string,
  options: DataDirectoryOptions & {
    readonly scheduler: Scheduler;
    readonly memoryBytesMax?: number;
    readonly timeZones: () => TimeZones;
  },
): Environment<Peers> & { readonly files: DataDirectory } {
  const { scheduler } = options;
  const memory = processMemory(options.memoryBytesMax);
  const indexMemory = new IndexMemory(keyIndexBytesMax(memory));
  const files = new DataDirectory(directory, {
    ...options,
    indexMemory,
    timer: scheduler.timer,
  });
  let peers: Peers;
  return {
    clock: scheduler.clock,
    scheduler,
    files,
    pendingSyncs: PROCESS_SYNCS,
    memory,
    randomHex,
    mayReach,
    timeZones: options.timeZones,
    connect: (options) => peers = new Peers(options),
    snapshotFilesOf: ({ disk, bootstrap }) =>
      snapshotFilesOf({
        disk,
        bootstrap,
        files,
        scheduler,
        sendSnapshot: (nodeId, snapshot) =>
          peers.sendSnapshot(nodeId, snapshot),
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
  return {
    bytesMax,
    heapBytesMax: getHeapStatistics().heap_size_limit,
    usage: () => Deno.memoryUsage(),
    collectGarbage,
  };
}
