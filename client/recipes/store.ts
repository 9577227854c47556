/**
 * The methods of `Keyspace` that locks and elections are built on. `Keyspace` imports these recipes,
 * so they don't import `Keyspace`.
 *
 * @module
 */

import type { CallOptions } from "../arguments.ts";
import type { Key, Target } from "../keys.ts";
import type { Lease, LeaseOptions } from "../lease.ts";
import type { ListOptions } from "../list.ts";
import type { Transaction, TransactResult } from "../operation.ts";
import type { Entry } from "../result.ts";
import type { Watch, WatchOptions } from "../watch.ts";

/** For locks and elections. */
export interface CandidateStore {
  fullKey(key: Key): Key;
  get(key: Key, options?: CallOptions): Promise<Entry | null>;
  list(options: ListOptions): AsyncIterable<Entry>;
  transact(
    transaction: Transaction,
    options?: CallOptions,
  ): Promise<TransactResult>;
  watch(options: Target & WatchOptions): Watch;
  lease(options: LeaseOptions): Promise<Lease>;
}
