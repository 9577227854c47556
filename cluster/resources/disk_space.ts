/**
 * The disk space of a node, as its status and its metrics report it.
 *
 * To replace a lost replica, the leader first copies its own file, and any node may be the leader
 * then. So a cluster only survives the loss of a disk while each node has room for a copy of its
 * largest replica.
 *
 * @module
 */

import { LIMITS } from "../../base/limits.ts";
import type { ReplicaFiles } from "../disk/data_directory.ts";
import type { CopyProgress } from "../snapshots/outgoing.ts";

/**
 * The free space that a node needs besides the copy itself. A copy must leave `diskHeadroomBytes`
 * free, and as much again is for the writes during the copy. So the warning comes before a copy is
 * refused.
 */
const COPY_MARGIN_BYTES = 2 * LIMITS.diskHeadroomBytes;
/** The states of an outgoing snapshot in which its file takes space on this node. */
const STATES_WITH_FILE: readonly CopyProgress["state"][] = [
  "preparing",
  "sending",
  "loading",
];

/** The fields of the same names in the message StatusResponse. */
export interface DiskSpace {
  /** The free space without the reserve; 0 on a full disk; undefined if the node may not ask. */
  readonly availableBytes: number | undefined;
  readonly copyLacksBytes: number;
  /** The size of the damaged files that the node keeps until an operator deletes them. */
  readonly setAsideBytes: number;
}

interface SizedReplica {
  readonly disk: {
    readonly rows: { readonly file: { readonly bytes: number } };
  };
  readonly copies: readonly CopyProgress[];
  /** Runs a function that reads the file, and deals with its errors. */
  guard(read: () => void): void;
}

interface SizedReplicas {
  readonly awake: readonly SizedReplica[];
  /** The largest file of the dormant replicas. They are idle, and send no copies. */
  readonly largestFileBytes: number;
}

/** The disk of a node. */
export interface Disk {
  readonly files: Pick<ReplicaFiles, "availableBytes" | "setAsideBytes">;
  readonly isFull: boolean;
}

export function diskSpaceOf(replicas: SizedReplicas, disk: Disk): DiskSpace {
  const availableBytes = availableBytesOf(disk);
  return {
    availableBytes: availableBytes === Infinity ? undefined : availableBytes,
    copyLacksBytes: copyLacksBytesOf(replicas, disk),
    setAsideBytes: disk.files.setAsideBytes,
  };
}

/**
 * How many more free bytes the node needs to copy its largest replica; 0 if it has the room. Visits
 * no dormant replica, because the node's reports need the result several times a second.
 */
export function copyLacksBytesOf(
  { awake, largestFileBytes }: SizedReplicas,
  disk: Disk,
): number {
  let largestBytes = largestFileBytes;
  for (const replica of awake) {
    replica.guard(() => {
      largestBytes = Math.max(largestBytes, replica.disk.rows.file.bytes);
    });
  }
  // A copy that is under way uses the room as intended, and gives the room back.
  const copiedBytes = awake.flatMap(({ copies }) => copies)
    .filter(({ state }) => STATES_WITH_FILE.includes(state))
    .reduce((sum, { bytes }) => sum + bytes, 0);
  const roomBytes = availableBytesOf(disk) + copiedBytes;
  return Math.max(0, largestBytes + COPY_MARGIN_BYTES - roomBytes);
}

function availableBytesOf({ files, isFull }: Disk): number {
  return isFull ? 0 : files.availableBytes;
}
