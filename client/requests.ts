/**
 * The requests that all operations on keys are built on. Each request gets the prefix of its client, and
 * goes to the stores with its keys.
 *
 * @module
 */

import { assert, hasCode } from "../base/errors.ts";
import { fromLatin1, toLatin1 } from "../base/latin1.ts";
import { NO_BYTES } from "../base/protobuf.ts";
import { allWrites } from "../base/outcome.ts";
import { lockPrefix } from "../proto/formats/lock_key.ts";
import { shardKeyOf } from "../proto/formats/shard_key.ts";
import type * as api from "../proto/generated/kvstore_client.ts";
import {
  KEY_VALUE_COUNT,
  KEY_VALUE_LOCK,
  QUEUES_LIST_QUEUES,
} from "../proto/generated/kvstore_client.ts";
import { type CallOptions, checkBytes, sharingTimeout } from "./arguments.ts";
import { Deadline } from "./deadline.ts";
import type { Endpoints } from "./endpoints.ts";
import {
  compareBytes,
  type FullTarget,
  type Key,
  keyAfter,
  toBytes,
} from "./keys.ts";
import type { Leases, LeaseStatus } from "./lease.ts";
import {
  type CountOptions,
  list,
  listedKeys,
  type ListOptions,
} from "./list.ts";
import {
  type CheckedTransaction,
  definitionOf,
  type DeleteResult,
  type GetOptions,
  type Operation,
  type ResultOf,
  transactRequest,
  type TransactResult,
  transactResult,
} from "./operation.ts";
import type { PipelineResponse, Request, SubmitOptions } from "./pipeline.ts";
import { Prefix } from "./prefix.ts";
import type { Entry } from "./result.ts";
import {
  checkShardKeys,
  crossShard,
  merge,
  ShardedWatch,
  Shards,
} from "./sharded.ts";
import { Store } from "./store.ts";
import { Turns } from "./turns.ts";
import { splitToken, type Watch, type WatchOptions } from "./watch.ts";

/** One operation of {@linkcode Client.batch}. */
export type BatchOperation = Extract<
  Operation,
  { readonly type: "put" | "get" | "delete" }
>;

/** What the requests of a client share, whatever their prefix. */
interface Database {
  readonly stores: Store | Shards;
  /** The default timeout of the client. */
  readonly timeoutMs: number;
  /** The calls that the pipelines don't have yet. */
  readonly turns: Turns;
  /** The transactions that run again after a conflict. */
  readonly retries: Turns;
}

/** @internal */
export class Requests {
  readonly prefix: Prefix;
  /** The one store with all keys of this client, or the shards of its database. */
  readonly #stores: Store | Shards;
  readonly #database: Database;
  /** True for the requests of a call that has its turn, and so must not wait for another turn. */
  readonly hasTurn: boolean;

  private constructor(
    database: Database,
    { stores = database.stores, prefix = new Prefix(""), hasTurn = false }: {
      stores?: Store | Shards;
      prefix?: Prefix;
      hasTurn?: boolean;
    } = {},
  ) {
    this.#database = database;
    this.#stores = stores;
    this.prefix = prefix;
    this.hasTurn = hasTurn;
  }

  /** The timeout of calls that don't have their own. */
  get timeoutMs(): number {
    return this.#database.timeoutMs;
  }

  /** The requests for a whole database. */
  static over(endpoints: Endpoints): Requests {
    const stores = endpoints.shards > 0
      ? new Shards(endpoints)
      : new Store(endpoints);
    const { timeoutMs } = endpoints.connections;
    return new Requests({
      stores,
      timeoutMs,
      turns: new Turns(),
      retries: new Turns(),
    });
  }

  /** The requests for the keys that start with `start`: in only one shard, if `start` determines the shard. */
  within(
    start: Key,
    prefix: Prefix = new Prefix(this.prefix.add(start)),
  ): Requests {
    const store = this.#storeWith(this.prefix.range({ prefix: start }));
    return new Requests(this.#database, {
      stores: store ?? this.#stores,
      prefix,
    });
  }

  #root: Requests | undefined;

  /** The same requests without the prefix. */
  get root(): Requests {
    return this.#root ??= new Requests(this.#database, {
      hasTurn: this.hasTurn,
    });
  }

  /** See {@linkcode Database}. */
  get shared(): Pick<Database, "turns" | "retries"> {
    return this.#database;
  }

  deadline(
    { timeoutMs, signal }: Partial<
      Pick<SubmitOptions<never, never>, keyof CallOptions>
    >,
  ): Deadline {
    return new Deadline(timeoutMs ?? this.#database.timeoutMs, signal);
  }

  /** @throws {DkvError} CROSS_SHARD in a sharded database, unless all keys have the same shard key. */
  checkShardKeys(targets: readonly FullTarget[]): void {
    if (this.#database.stores instanceof Shards) checkShardKeys(targets);
  }

  /** Runs a call of several steps after the earlier calls on a key. Later calls on the key wait for its end. */
  async inTurn<Result>(
    { key, ...options }: CallOptions & { key: Key },
    call: (requests: Requests, deadline: Deadline) => Promise<Result>,
  ): Promise<Result> {
    checkBytes("key", key);
    const { prefix } = this;
    const deadline = this.deadline(options);
    const turn = this.#database.turns.take([prefix.key(key)]);
    try {
      await deadline.wait(turn.ready);
      const requests = new Requests(this.#database, {
        stores: this.#stores,
        prefix,
        hasTurn: true,
      });
      return await call(requests, deadline);
    } finally {
      turn.end();
    }
  }

  /** Hands a request to the pipeline once `checked` has resolved, and after the calls that have turns on its keys. */
  #submit<Sent extends Request, Result>(
    { pipeline }: Store,
    request: Sent,
    options:
      & SubmitOptions<PipelineResponse<Sent["type"]>, Result>
      & Pick<CheckedTransaction, "checked">,
  ): Promise<Result> {
    const { turns } = this.#database;
    const mustWait = options.checked ||
      !this.hasTurn && turns.isTaken(options.targets);
    if (!mustWait) return pipeline.submit(request, options);
    const deadline = this.deadline(options);
    const turn = turns.take(options.targets);
    return deadline.wait(Promise.all([turn.ready, options.checked])).then(
      () => {
        const result = pipeline.submit(request, {
          ...options,
          ...deadline.left(),
        });
        turn.end();
        return result;
      },
    ).finally(turn.end);
  }

  /** The requests for the keys of the candidates for a lock or an election. */
  candidates(name: string): Requests {
    const path = toLatin1(toBytes(this.prefix.add(name)));
    return this.within(`${name}/`, new Prefix(fromLatin1(lockPrefix(path))));
  }

  /** Calls `Lock` of `kvstore.proto`. Only the first attempt has all of `timeoutMs`. */
  lock(
    request: api.LockRequest & { name: string },
    options: CallOptions,
  ): Promise<api.LockResponse> {
    const name = this.prefix.add(request.name);
    const { endpoints } = this.#storeWith(this.prefix.add(`${request.name}/`))!;
    return endpoints.call(KEY_VALUE_LOCK, { ...request, name }, {
      ...options,
      firstAttemptMs: options.timeoutMs,
    });
  }

  /** @throws {DkvError} CROSS_SHARD unless all keys of this client are in one store. */
  get leases(): Leases {
    if (this.#stores instanceof Store) return this.#stores.leases;
    throw crossShard(
      'A lease belongs to one shard. Create and use it with a client for a prefix, such as kv.prefix("ann/")',
    );
  }

  /** Keys for which this is equal can be used in one transaction. */
  shardKeyOf(key: Key): string {
    if (this.#stores instanceof Store) return "";
    return toLatin1(shardKeyOf(toBytes(this.prefix.add(key))));
  }

  /** Runs an operation that needs no transaction. */
  run<Single extends BatchOperation & GetOptions>(
    operation: Single,
  ): Promise<ResultOf<Single["type"]>>;
  run(operation: BatchOperation & GetOptions): Promise<unknown> {
    const definition = definitionOf(operation);
    const request = definition.request(operation, this.prefix);
    const targets = definition.targets(request);
    const options = {
      write: definition.writes,
      // No other call can change what an earlier revision has, and a serializable read may be stale anyway.
      targets: operation.revision || operation.serializable ? [] : targets,
      convert: this.#convert,
      timeoutMs: operation.timeoutMs,
      signal: operation.signal,
    };
    const store = this.#storeWith(targets[0]);
    if (store !== null) return this.#submit(store, request, options);
    // Only a delete can have a range.
    const deletes = this.storesWith(targets[0]).map(({ pipeline }) =>
      pipeline.submit(request, options)
    );
    return allDeleted(deletes as Promise<DeleteResult>[]);
  }

  /** One function for all single operations, so that a call doesn't need a closure. */
  readonly #convert = (response: PipelineResponse<BatchOperation["type"]>) =>
    definitionOf(response).result(response, this.prefix);

  /** @throws {DkvError} CROSS_SHARD, also for the guard of a lock in another shard. */
  transact(
    transaction: CheckedTransaction,
    { timeoutMs, signal }: CallOptions,
  ): Promise<TransactResult> {
    const request = transactRequest(transaction, this.prefix);
    const { targets, write } = footprintOf(request);
    this.checkShardKeys(targets);
    return this.#submit(this.#storeWith(targets[0] ?? NO_BYTES)!, request, {
      write,
      targets,
      checked: transaction.checked,
      convert: (response) => transactResult(response, this.prefix),
      timeoutMs,
      signal,
    });
  }

  /**
   * Changes a queue, together with a transaction of the program if there is one. Unlike an enqueue, the
   * completion of a message keeps no order with the other calls on its queue.
   */
  changeQueue(
    queue: Key,
    { change, transaction = {}, timeoutMs, signal }: CallOptions & {
      change: api.Operation;
      transaction?: CheckedTransaction;
    },
  ): Promise<TransactResult & api.QueueChangeResponse> {
    const request = transactRequest(transaction, this.prefix);
    const { targets } = footprintOf(request);
    this.checkShardKeys([queue, ...targets]);
    if (change.type !== "finish") targets.push(queue);
    const then = [change, ...request.then];
    return this.#submit(this.storeOf(queue), { ...request, then }, {
      write: true,
      targets,
      checked: transaction.checked,
      convert: ({ results: [first, ...results], ...response }) => ({
        ...first && "count" in first ? first : { count: 0 },
        ...transactResult({ ...response, results }, this.prefix),
      }),
      timeoutMs,
      signal,
    });
  }

  /** The paths of the queues that have the prefix of this client, sorted. */
  async queuePaths(options: CallOptions): Promise<Uint8Array[]> {
    const range = this.prefix.range({ prefix: "" });
    const paths: Uint8Array[] = [];
    await Promise.all(
      this.storesWith(range).map(async ({ endpoints }) => {
        let start = NO_BYTES;
        do {
          const request = { prefix: range.start, start };
          const page = await endpoints.call(
            QUEUES_LIST_QUEUES,
            request,
            options,
          );
          for (const { queue } of page.queues) paths.push(queue);
          start = page.next;
        } while (start.length > 0);
      }),
    );
    return paths.sort(compareBytes);
  }

  /** The store of a key that has the prefix of this client already. */
  storeOf(key: Key): Store {
    return this.#storeWith(key)!;
  }

  /** Runs an atomic write of Deno KV. Its keys are without the prefix of their database. */
  atomicWrite(
    write: api.AtomicWriteRequest,
    { timeoutMs, signal }: CallOptions,
  ): Promise<api.AtomicWriteResponse> {
    assert(this.#stores instanceof Store, "The database has shards");
    const prefix = new Prefix(`denokv/${write.database}/`);
    return this.#stores.pipeline.submit({ type: "atomicWrite", ...write }, {
      write: true,
      targets: [...write.checks, ...write.mutations].map(({ key }) =>
        prefix.key(key)
      ).concat(write.enqueues?.[0]?.queue ?? []),
      convert: (response) => response,
      timeoutMs,
      signal,
    });
  }

  list(options: ListOptions): AsyncGenerator<Entry, void, undefined> {
    const { prefix } = this;
    const range = prefix.range(listedKeys(options));
    const lists = this.storesWith(range, options.revision).map((
      { endpoints },
    ) => list(endpoints, { ...options, prefix, range }));
    return lists.length === 1 ? lists[0]! : merge(lists, options);
  }

  async count(options: CountOptions): Promise<number> {
    const { revision = 0, serializable = false } = options;
    const range = this.prefix.range(listedKeys(options));
    const request = { range, revision, serializable };
    const call = { ...options, read: { serializable } };
    const responses = await Promise.all(
      this.storesWith(range, revision).map(({ endpoints }) =>
        endpoints.call(KEY_VALUE_COUNT, request, call)
      ),
    );
    return responses.reduce((sum, { count }) => sum + count, 0);
  }

  watch(watched: WatchOptions & ListOptions & { key?: Key }): Watch {
    const { from = "", key } = watched;
    const options = { ...watched, prefix: this.prefix };
    const target = key === undefined
      ? this.prefix.range(listedKeys(watched))
      : this.prefix.key(key);
    const revision = typeof from === "number" ? from : 0;
    const stores = this.storesWith(target, revision);
    if (stores.length === 1) return stores[0]!.watch(target, options);
    const token = typeof from === "string" ? from : "";
    const tokens = splitToken(token, stores.length);
    return new ShardedWatch(
      stores.length,
      (at, take) =>
        stores[at]!.watch(target, { ...options, from: tokens[at]!, take }),
    );
  }

  async timeToLive(
    lease: bigint,
    options: CallOptions & { readonly withKeys?: boolean },
  ): Promise<LeaseStatus> {
    const status = await this.leases.timeToLive(lease, options);
    const keys = status.keys.filter((key) => this.prefix.includes(key))
      .map((key) => this.prefix.strip(key));
    return { ...status, keys };
  }

  async ttl(key: Key, options: CallOptions): Promise<number | null> {
    const range = { start: key, end: keyAfter(toBytes(key)) };
    const left = sharingTimeout(options, this);
    // The comparison orders this read with the other calls on the key.
    const { results: [result] } = await this.transact({
      compares: [{ key, version: 0, relation: "greater" }],
      then: [{ type: "list", range, keysOnly: true }],
    }, options);
    const lease = result?.type === "list"
      ? result.entries[0]?.lease
      : undefined;
    if (!lease) return lease === undefined ? null : Infinity;
    try {
      // The cluster's clock decides, not the clock of this program.
      const { leases } = this.#storeWith(this.prefix.key(key))!;
      return (await leases.timeToLive(lease, left())).remainingMs;
    } catch (error) {
      if (hasCode(error, "LEASE_NOT_FOUND")) return 0;
      throw error;
    }
  }

  /** Rejects everything that is pending. Only for the requests of a whole database. */
  close(): void {
    this.#stores.close();
  }

  /** Null if the keys can be in different shards. */
  #storeWith(target: FullTarget): Store | null {
    return this.#stores instanceof Store
      ? this.#stores
      : this.#stores.storeWith(target);
  }

  /**
   * The stores that can have some of these keys: one or all.
   *
   * @throws {DkvError} CROSS_SHARD for a revision of several shards.
   */
  storesWith(target: FullTarget, revision = 0): Store[] {
    if (this.#stores instanceof Store) return [this.#stores];
    const store = this.#stores.storeWith(target);
    if (store !== null) return [store];
    if (revision === 0) return this.#stores.all;
    throw crossShard(
      `Each shard has its own revisions, so revision ${revision} needs a key, or a prefix such as ann/`,
    );
  }
}

/** The keys and ranges of a transaction, and whether it may change any. */
function footprintOf(
  request: api.TransactRequest,
): { targets: FullTarget[]; write: boolean } {
  const targets: FullTarget[] = request.compares.map(({ key }) => key);
  let write = false;
  for (const one of [...request.then, ...request.else]) {
    targets.push(...definitionOf(one).targets(one));
    write ||= definitionOf(one).writes;
  }
  return { targets, write };
}

/**
 * Waits for all deletes, and adds them up. The revision is 0 unless there is exactly one delete.
 *
 * @throws {OutcomeUnknownError} if some have failed and others haven't.
 * @internal
 */
export async function allDeleted(
  deletes: readonly Promise<DeleteResult>[],
): Promise<DeleteResult> {
  if (deletes.length === 1) return await deletes[0]!;
  return sumOf(await allWrites(deletes));
}

/** @internal */
export function sumOf(results: readonly DeleteResult[]): DeleteResult {
  return {
    revision: 0,
    deleted: results.reduce((sum, { deleted }) => sum + deleted, 0),
    previous: results.flatMap(({ previous }) => previous),
  };
}
