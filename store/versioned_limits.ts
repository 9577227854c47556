/**
 * The limits of the store under each cluster version. They decide the results of commands, so a replica
 * must apply an entry with the same limits as the replicas of the previous release.
 *
 * @module
 */

import type { CatalogueLimits } from "./catalogue.ts";
import type { SessionLimits } from "./sessions.ts";
import type { UserLimits } from "./users.ts";

/** `apply` depends on these limits: they must be the same on all replicas. */
export interface StoreLimits
  extends SessionLimits, UserLimits, CatalogueLimits {
  readonly leasesMax: number;
  /** For values that atomic operations compute; the service checks those that clients send. */
  readonly valueBytesMax: number;
  /** Maximum size of the entries in the result of one command. */
  readonly responseBytesMax: number;
}

/** The limits of dkv 0.1.0 that have changed since. */
const VERSION_1_LIMITS: Partial<StoreLimits> = {};

/** The limits under a cluster version, given those of the newest one. */
export function limitsAt(
  clusterVersion: number,
  newest: StoreLimits,
): StoreLimits {
  return { ...newest, ...clusterVersion === 1 && VERSION_1_LIMITS };
}
