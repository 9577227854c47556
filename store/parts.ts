/**
 * The parts of a store, as its operations see them.
 *
 * @module
 */

import type { Catalogue, CatalogueLimits } from "./catalogue.ts";
import type { Digest } from "./digest.ts";
import type { ExecutionLimits } from "./execution.ts";
import type { Keys } from "./keys.ts";
import type { Leases } from "./leases.ts";
import type { Mvcc } from "./mvcc.ts";
import type { Queues } from "./queues.ts";
import type { Restore } from "./restore.ts";
import type { SessionLimits, Sessions } from "./sessions.ts";
import type { UserLimits, Users } from "./users.ts";

/** The results of commands depend on these limits, so all replicas must have the same limits. */
export interface StoreLimits
  extends SessionLimits, UserLimits, CatalogueLimits, ExecutionLimits {
  readonly leasesMax: number;
}

export interface StoreParts {
  readonly limits: StoreLimits;
  /** Reads keys. */
  readonly mvcc: Mvcc;
  /** Changes keys. */
  readonly keys: Keys;
  readonly leases: Leases;
  readonly queues: Queues;
  readonly sessions: Sessions;
  readonly users: Users;
  readonly catalogue: Catalogue;
  readonly restore: Restore;
  readonly digest: Digest;
  /** Empty until the first leader has chosen it. */
  clusterId: string;
}
