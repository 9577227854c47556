/**
 * The disk space of a node, as its status and its metrics report it.
 *
 * To replace a lost replica, the leader first copies its own file, and any node may be the leader
 * then. So a cluster only survives the loss of a disk while each node has room for a copy of its
 * largest replica.
 *
 * @module
 */

import { LIMITS } from "../base/limits.ts";
import type { ReplicaFiles } from "./disk/data_directory.ts";
import type { CopyProgress } from "./outgoing_snapshot.ts";

/**
 * A copy leaves the headroom free, and as much again is for the writes during the copy. So the
 * warning comes before a copy is refused.
 */
const COPY_MARGIN_BYTES = 2 * LIMITS.diskHeadroomBytes;
const STATES_WITH_FILE: readonly CopyProgress["state"][] = [
  "preparing",
  "sending",
  "loading",
];

/** See the fields of the same names in the message StatusResponse. */
export interface DiskSpace {
  readonly availableBytes: number | undefined;
  readonly copyLacksBytes: number;
  readonly setAsideBytes: number;
}

interface SizedReplica {
  readonly disk: { readonly rows: { readonly bytes: number } };
  readonly copies: readonly CopyProgress[];
}

export function diskSpaceOf(
  replicas: readonly SizedReplica[],
  { files, isFull }: {
    files: Pick<ReplicaFiles, "availableBytes" | "setAsideBytes">;
    isFull: boolean;
  },
): DiskSpace {
  const availableBytes = isFull ? 0 : files.availableBytes;
  const largestBytes = Math.max(...replicas.map(({ disk }) => disk.rows.bytes));
  // A copy that is under way uses the room as intended, and gives the room back.
  const copiedBytes = replicas.flatMap(({ copies }) => copies)
    .filter(({ state }) => STATES_WITH_FILE.includes(state))
    .reduce((sum, { bytes }) => sum + bytes, 0);
  const roomBytes = availableBytes + copiedBytes;
  return {
    availableBytes: availableBytes === Infinity ? undefined : availableBytes,
    copyLacksBytes: Math.max(0, largestBytes + COPY_MARGIN_BYTES - roomBytes),
    setAsideBytes: files.setAsideBytes,
  };
}
