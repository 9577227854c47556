/**
 * The parts of a store, as its operations see them.
 *
 * @module
 */

import type { Mutable } from "../base/protobuf.ts";
import type { Catalogue } from "./catalogue.ts";
import type { Compactor } from "./compactor.ts";
import type { Digest } from "./digest.ts";
import type { Keys } from "./keys.ts";
import type { Leases } from "./leases.ts";
import type { Mvcc } from "./mvcc.ts";
import type { Queues } from "./queues/queues.ts";
import type { Restore } from "./restore.ts";
import type { Rows, StoreState } from "./rows.ts";
import type { Sessions } from "./sessions.ts";
import type { Users } from "./users.ts";
import type { StoreLimits } from "./limits.ts";

/** What all parts of a store share. */
export interface StoreBase {
  readonly rows: Rows;
  readonly limits: StoreLimits;
  readonly digest: Digest;
  /**
   * Each part changes its own fields. Between two steps of an entry, it includes the hidden
   * changes.
   */
  readonly state: Mutable<StoreState>;
}

export interface StoreParts extends StoreBase {
  /** Reads keys. */
  readonly mvcc: Mvcc;
  /** Changes keys. */
  readonly keys: Keys;
  readonly compactor: Compactor;
  readonly leases: Leases;
  readonly queues: Queues;
  readonly sessions: Sessions;
  readonly users: Users;
  readonly catalogue: Catalogue;
  readonly restore: Restore;
}
