/**
 * The release of this code, and the cluster version, which says what a cluster may write and send.
 *
 * ```text
 *   release   cluster version   data directory, journal   SQLite files   peer protocol
 *   0.3.0     8                 8                         11             9
 * ```
 *
 * A node uses the formats of its cluster's version, not the formats of its release. So the previous
 * release can run next to it, and take over its data directory, until an operator finalizes the
 * upgrade.
 *
 * @module
 */

import manifest from "../deno.json" with { type: "json" };
import { DkvError } from "./errors.ts";

/** The version of dkv. */
export const RELEASE: string = manifest.version;

/** The oldest cluster version that this release supports. */
export const CLUSTER_VERSION_MIN = 8;
/** The newest cluster version that this release supports. New clusters start with it. */
export const CLUSTER_VERSION_MAX = 8;

/** The oldest cluster version whose backups this release reads. */
const BACKUP_CLUSTER_VERSION_MIN = 4;

/** The advice for data that is older than the backups that this release reads. */
export const COPY_KEYS_ADVICE =
  `Read the keys from a cluster of the version that wrote them, and write them to a new cluster of dkv ${RELEASE}`;

/** The advice for data and nodes with a cluster version below {@linkcode CLUSTER_VERSION_MIN}. */
export function restoreAdvice(clusterVersion: number): string {
  if (clusterVersion < BACKUP_CLUSTER_VERSION_MIN) return COPY_KEYS_ADVICE;
  return "Run dkv backup with the version of dkv that the cluster ran. " +
    `Then run dkv restore on a new cluster of dkv ${RELEASE}`;
}

/**
 * Refuses a data directory that an unsupported release has written. `format` is the field `format`
 * of the directory's `identity.json`. If it isn't a number, the file is damaged, which this
 * function leaves to the caller's own checks.
 *
 * @throws {DkvError} FORMAT_UNSUPPORTED
 */
export function checkDirectoryFormat(directory: string, format: unknown): void {
  if (typeof format !== "number") return;
  if (format >= CLUSTER_VERSION_MIN && format <= CLUSTER_VERSION_MAX) return;
  const advice = format < CLUSTER_VERSION_MIN
    ? restoreAdvice(format)
    : "Use the release that the node ran last";
  throw new DkvError(
    "FORMAT_UNSUPPORTED",
    `Cannot use data directory ${directory}: it has format ${format}, dkv ${RELEASE} reads at least ` +
      `${CLUSTER_VERSION_MIN} and at most ${CLUSTER_VERSION_MAX}. Nothing was changed. ${advice}`,
  );
}
