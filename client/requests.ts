/**
 * The requests that all operations on keys are built on.
 *
 * @module
 */

import { decodeResponse } from "./messages.ts";
import { hasCode } from "../base/errors.ts";
import { nameOfKey } from "./call_order.ts";
import { closedError } from "./connections.ts";
import {
  type AtomicWrite,
  encodeAtomicWrite,
  encodeCount,
  encodeDelete,
  encodeGet,
  encodePut,
  encodeTransaction,
  toBytes,
} from "./encode.ts";
import type { Endpoints } from "./endpoints.ts";
import { Leases, type LeaseStatus } from "./lease.ts";
import { keyAfter, list, type ListOptions } from "./list.ts";
import {
  type CallOptions,
  type Key,
  type Keys,
  onlyReads,
  type PutOperation,
  type Target,
  targetsOf,
  type Transaction,
} from "./operation.ts";
import { Pipeline, type SubmitOptions } from "./pipeline.ts";
import type {
  Change,
  DeleteResult,
  Entry,
  PutResult,
  TransactResult,
} from "./result.ts";
import { StoreWatch, type Watch, type WatchOptions } from "./watch.ts";

/** The result of a get; the entry is null if the key doesn't exist. */
interface GetResult {
  readonly entry: Entry | null;
}

/**
 * Everything that a {@linkcode Keyspace} requests from the cluster. An operation that takes or returns
 * keys belongs here only if it can't be built on the others.
 *
 * @internal
 */
export interface Requests {
  /** Creates, renews and revokes leases. */
  readonly leases: Leases;
  /** The key in the whole store. */
  fullKey(key: Key): Key;
  /** The requests for keys with a prefix: only those of their shard, if the prefix determines it. */
  within(prefix: Key): Requests;
  /** Keys for which this is equal can be used in one transaction. */
  shardKeyOf(key: Key): string;
  put(put: Omit<PutOperation, "type"> & CallOptions): Promise<PutResult>;
  get(
    get: {
      readonly key: Key;
      readonly revision: number;
      readonly serializable: boolean;
    } & CallOptions,
  ): Promise<GetResult>;
  delete(
    remove: Target & { readonly returnPrevious: boolean } & CallOptions,
  ): Promise<DeleteResult>;
  transact(
    transaction: Transaction,
    options: CallOptions,
  ): Promise<TransactResult>;
  /** `convert` is applied to each entry. */
  list(
    options: ListOptions,
    convert: (entry: Entry) => Entry,
  ): AsyncGenerator<Entry, void, undefined>;
  count(
    count:
      & Keys
      & { readonly revision: number; readonly serializable: boolean }
      & CallOptions,
  ): Promise<number>;
  /** `convert` is applied to each change. */
  watch(
    options: Target & WatchOptions,
    convert: (change: Change) => Change,
  ): Watch;
  timeToLive(
    lease: bigint,
    options: CallOptions & { readonly withKeys?: boolean },
  ): Promise<LeaseStatus>;
  ttl(key: Key, options: CallOptions): Promise<number | null>;
}

/**
 * The requests of one client, for keys of the whole store.
 *
 * @internal
 */
export class StoreRequests implements Requests {
  readonly leases: Leases;
  readonly #endpoints: Endpoints;
  readonly #timeoutMs: number;
  readonly #pipeline: Pipeline;
  readonly #watches = new Set<StoreWatch>();
  #closed = false;

  /** `timeoutMs` applies to all requests that don't have their own. */
  constructor(endpoints: Endpoints, timeoutMs: number) {
    this.#endpoints = endpoints;
    this.#timeoutMs = timeoutMs;
    const id = crypto.getRandomValues(new Uint8Array(16));
    this.#pipeline = new Pipeline(endpoints, id);
    this.leases = new Leases(endpoints, timeoutMs);
  }

  fullKey(key: Key): Key {
    return key;
  }

  within(): Requests {
    return this;
  }

  shardKeyOf(): string {
    return "";
  }

  put(put: Parameters<Requests["put"]>[0]): Promise<PutResult> {
    const options = this.#submitOptions(put, {
      write: true,
      keys: [nameOfKey(put.key)],
    });
    return this.#pipeline.submit(encodePut, options) as Promise<PutResult>;
  }

  get(get: Parameters<Requests["get"]>[0]): Promise<GetResult> {
    const keys = get.revision === 0 ? [nameOfKey(get.key)] : [];
    const options = this.#submitOptions(get, { write: false, keys });
    return this.#pipeline.submit(encodeGet, options) as Promise<GetResult>;
  }

  delete(remove: Parameters<Requests["delete"]>[0]): Promise<DeleteResult> {
    const options = this.#submitOptions(remove, {
      write: true,
      keys: namesOf([remove]),
    });
    const result = this.#pipeline.submit(encodeDelete, options);
    return result as Promise<DeleteResult>;
  }

  transact(
    transaction: Transaction,
    options: CallOptions,
  ): Promise<TransactResult> {
    const write = !onlyReads(transaction);
    const keys = namesOf(targetsOf(transaction));
    const result = this.#pipeline.submit(encodeTransaction, {
      ...this.#submitOptions(options, { write, keys }),
      operation: transaction,
    });
    return result as Promise<TransactResult>;
  }

  /** The result has no `results`. */
  atomicWrite(
    write: AtomicWrite,
    options: CallOptions,
  ): Promise<TransactResult> {
    const keys = [...write.checks, ...write.mutations].map(({ key }) =>
      `denokv/${write.database}/${nameOfKey(key)}`
    );
    const result = this.#pipeline.submit(encodeAtomicWrite, {
      ...this.#submitOptions(options, { write: true, keys }),
      operation: write,
    });
    return result as Promise<TransactResult>;
  }

  list(
    options: ListOptions,
    convert: (entry: Entry) => Entry,
  ): AsyncGenerator<Entry, void, undefined> {
    const { timeoutMs = this.#timeoutMs } = options;
    return list(this.#endpoints, { ...options, timeoutMs, convert });
  }

  async count(count: Parameters<Requests["count"]>[0]): Promise<number> {
    const { timeoutMs = this.#timeoutMs, signal } = count;
    const response = await this.#endpoints.call(
      { method: "KeyValue/Count", request: encodeCount(count) },
      { timeoutMs, signal, spread: !count.serializable },
    );
    return decodeResponse<{ count: number }>("CountResponse", response).count;
  }

  watch(
    options: Target & WatchOptions,
    convert: (change: Change) => Change,
  ): StoreWatch {
    if (this.#closed) throw closedError();
    const watch = new StoreWatch(options, {
      ...options,
      convert,
      endpoints: this.#endpoints,
      read: (revision) =>
        this.list(
          { ...options, ...toKeys(options), revision },
          (entry) => entry,
        ),
      onEnd: () => this.#watches.delete(watch),
    });
    this.#watches.add(watch);
    return watch;
  }

  async timeToLive(
    lease: bigint,
    options: CallOptions & { readonly withKeys?: boolean },
  ): Promise<LeaseStatus> {
    return await this.leases.timeToLive(lease, options);
  }

  async ttl(key: Key, options: CallOptions): Promise<number | null> {
    // The comparison orders this read with the other calls on the key.
    const { results: [result] } = await this.transact({
      compares: [{ key, version: 0, relation: "greater" }],
      then: [{ type: "list", ...toKeys({ key }), keysOnly: true }],
    }, options);
    const lease = result?.type === "list"
      ? result.entries[0]?.lease
      : undefined;
    if (!lease) return lease === undefined ? null : Infinity;
    try {
      // The cluster's clock decides, not that of this program.
      return (await this.leases.timeToLive(lease, options)).remainingMs;
    } catch (error) {
      if (hasCode(error, "LEASE_NOT_FOUND")) return 0;
      throw error;
    }
  }

  /** Rejects everything that is pending. */
  close(): void {
    if (this.#closed) return;
    this.#closed = true;
    this.#pipeline.close();
    for (const watch of [...this.#watches]) watch.fail(closedError());
    this.leases.close();
    this.#endpoints.close();
  }

  #submitOptions<Operation extends CallOptions>(
    operation: Operation,
    { write, keys }: { write: boolean; keys: readonly string[] },
  ): SubmitOptions<Operation> {
    const { timeoutMs = this.#timeoutMs, signal } = operation;
    return { operation, timeoutMs, signal, write, keys };
  }
}

/** The names of the single keys. Ranges have no order with other calls. */
function namesOf(targets: readonly Target[]): string[] {
  return targets.flatMap((one) => "key" in one ? nameOfKey(one.key) : []);
}

/** The range that contains only this key, if the target is a key. */
function toKeys(target: Target): Keys {
  if (!("key" in target)) return target;
  const start = toBytes(target.key);
  return { range: { start, end: keyAfter(start) } };
}
