/**
 * What etcd's `Maintenance` service needs to know about the free disk space and memory of the
 * nodes. `host_services.ts` implements it.
 *
 * @module
 */

import type { GroupId } from "../store/catalogue/catalogue.ts";

/** The disks and the memory of the nodes, for etcd's alarms, `Status` and `Defragment`. */
export interface Space {
  /** Why this node's disk or memory has no room for writes; null if both have room. */
  refusal(): string | null;
  /** The ids of the running nodes that have reported a full disk. */
  nodesWithFullDisk(): readonly string[];
  /** The NOSPACE alarms that administrators have raised. Each is a member id in decimal digits. */
  raisedAlarms(): Iterable<string>;
  /**
   * The size of the file of this node's replica of a group, and the size of its data. Both are 0 if
   * the node has no such replica.
   */
  sizeOf(
    group: GroupId,
  ): { readonly bytes: number; readonly usedBytes: number };
  /** Returns the unused space in the files of this node to the file system. */
  defragment(): Promise<void>;
}
