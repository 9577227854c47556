/**
 * The release of this code, and the cluster version, which says what a cluster may write and send.
 *
 * ```text
 *   release   cluster version   data directory, journal   SQLite files   peer protocol
 *   0.1.0     1                 1                         4              2
 *   0.2.0     2                 2                         5              3
 * ```
 *
 * A node uses the formats of its cluster's version, not the formats of its release. So the previous release
 * can run next to it, and take over its data directory, until an operator finalizes the upgrade.
 *
 * @module
 */

import { DkvError } from "./errors.ts";

/** The version of dkv. A test checks that the manifests and the changelog agree. */
export const RELEASE = "0.2.0";

/** The oldest cluster version that this release supports. */
export const CLUSTER_VERSION_MIN = 1;
/** The newest one, with which new clusters start. */
export const CLUSTER_VERSION_MAX = 2;

/** The error of `dkv upgrade finalize`, with an obstacle for each node: "node3 is unreachable". */
export function cannotFinalize(obstacles: readonly string[]): DkvError {
  return new DkvError(
    "UPGRADE_REQUIRED",
    `Cannot finalize the upgrade: ${obstacles.join(", ")}. ` +
      `Start every member with dkv ${RELEASE}, or remove it`,
  );
}
