/**
 * The release of this code, and the cluster version, which says what a cluster may write and send.
 *
 * ```text
 *   release   cluster version   data directory, journal   SQLite files   peer protocol
 *   0.3.0     3                 3                         6              4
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
export const CLUSTER_VERSION_MIN = 3;
/** The newest cluster version that this release supports. New clusters start with it. */
export const CLUSTER_VERSION_MAX = 3;

/** The advice for data and nodes below {@linkcode CLUSTER_VERSION_MIN}. */
export const RESTORE_ADVICE =
  "Run dkv backup with dkv 0.2.0, and then dkv restore " +
  `on a new cluster of dkv ${RELEASE}`;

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
    ? RESTORE_ADVICE
    : "Use the release that the node ran last";
  throw new DkvError(
    "FORMAT_UNSUPPORTED",
    `Cannot use data directory ${directory}: it has format ${format}, dkv ${RELEASE} reads at least ` +
      `${CLUSTER_VERSION_MIN} and at most ${CLUSTER_VERSION_MAX}. Nothing was changed. ${advice}`,
  );
}
