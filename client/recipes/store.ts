/**
 * The methods of `Keyspace` that locks, elections and queues are built on. `Keyspace` imports these recipes,
 * so they don't import `Keyspace`.
 *
 * @module
 */

import type { CallOptions } from "../arguments.ts";
import type { Key, Keys, Target, Value } from "../keys.ts";
import type { Lease, LeaseOptions } from "../lease.ts";
import type { CountOptions, ListOptions, Page, PageOptions } from "../list.ts";
import type {
  Atomic,
  DeleteResult,
  PutOptions,
  Transaction,
  TransactResult,
} from "../operation.ts";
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

/** For queues of messages. */
export interface QueueStore extends CandidateStore {
  put(key: Key, value: Value, options?: PutOptions): Promise<unknown>;
  delete(target: Key | Keys, options?: CallOptions): Promise<DeleteResult>;
  atomic(): Atomic<CallOptions>;
  page(options: PageOptions): Promise<Page>;
  count(options: CountOptions): Promise<number>;
}
