/**
 * The limits of the store under each cluster version. They decide the results of commands, so a replica
 * must apply an entry with the same limits as the replicas of the previous release.
 *
 * @module
 */

import { KIB } from "../base/limits.ts";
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
  /** Keys and values in the ranges that one transaction compares. */
  readonly comparedKeysMax: number;
  readonly comparedValuesMax: number;
}

/** The limits of dkv 0.1.0 that have been raised since. */
const VERSION_1_LIMITS: Partial<StoreLimits> = {
  valueBytesMax: 1528 * KIB,
  comparedValuesMax: 10_000,
  leasesMax: 100_000,
  usersMax: 10_000,
  userNameBytesMax: 256,
  userBytesMax: 16 * KIB,
};

/** The limits under a cluster version, given those of the newest one. */
export function limitsAt(
  clusterVersion: number,
  newest: StoreLimits,
): StoreLimits {
  if (clusterVersion > 1) return { ...newest };
  const limits = { ...newest, comparedKeysMax: Infinity };
  for (const name of Object.keys(VERSION_1_LIMITS) as (keyof StoreLimits)[]) {
    limits[name] = Math.min(newest[name], VERSION_1_LIMITS[name]!);
  }
  return limits;
}
