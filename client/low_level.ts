/**
 * The entry point `low-level`: the store's own calls, which follow etcd's API. Applications use
 * `transaction`, `atomic`, `lease` and collections instead.
 *
 * @module
 */

import { isInstanceOfAnyCopy } from "../base/error_classes.ts";
import { NO_BYTES } from "../base/encoding/protobuf.ts";
import { isError } from "../base/realms.ts";
import { KEY_VALUE_TIME_TO_LIVE } from "../proto/generated/kvstore_client.ts";
import { withoutEmptyRanges } from "./operations/empty_ranges.ts";
import {
  CALL_OPTIONS,
  type CallOptions,
  checkArgument,
  checkOptions,
} from "./calls/arguments.ts";
import { LeaseCalls } from "./keys/lease_calls.ts";
import type { GrantOptions, LeaseStatus } from "./keys/lease.ts";
import { type KeyReader, requestsOf } from "./key_reader.ts";
import {
  checkOperation,
  type OperationResult,
} from "./operations/operation.ts";
import {
  checkTransaction,
  type Transaction,
  type TransactResult,
} from "./operations/transact.ts";
import type { BatchOperation, Requests } from "./keys/requests.ts";
import type { Entry } from "./calls/result.ts";
import { IndexQueries } from "./collections/untyped_queries.ts";
import {
  checkKeyOperations,
  checkQueueOperations,
} from "./transactions/running_functions.ts";

export type {
  IndexFilter,
  QueryOperation,
  QueryResult,
} from "./operations/index_query.ts";
export type { GrantOptions, LeaseStatus } from "./keys/lease.ts";
export type {
  CancelOperation,
  DeleteOperation,
  EnqueueOperation,
  GetOperation,
  ListOperation,
  ModifyOperation,
  Operation,
  OperationResult,
  PutOperation,
} from "./operations/operation.ts";
export type { Transaction, TransactResult } from "./operations/transact.ts";
export type { BatchOperation } from "./keys/requests.ts";
export type {
  IndexQueries,
  QueryCountOptions,
  QueryOptions,
} from "./collections/untyped_queries.ts";

/**
 * Transactions as lists of operations, leases by their ids, and queries without types. The methods
 * throw like the methods of their client. `transact` and `batch` also keep its order of calls.
 */
export class LowLevel {
  readonly #requests: Requests;
  readonly #leases: LeaseCalls;

  /** Uses the connections and the prefix of `client`. */
  constructor(client: KeyReader) {
    this.#requests = requestsOf(client);
    this.#leases = new LeaseCalls(this.#requests);
  }

  /** Reads, counts and deletes records by the indexes of `client.indexes`. */
  get indexes(): IndexQueries {
    return new IndexQueries(this.#requests);
  }

  /**
   * Runs a transaction: `then` if all comparisons hold, otherwise `else`, atomically and in one
   * revision. {@linkcode Client.atomic} is shorter if you don't need `else`.
   *
   * ```ts
   * import { connect } from "@dkv/client";
   * import { LowLevel } from "@dkv/client/low-level";
   *
   * const kv = await connect("127.0.0.1:50051");
   * const { succeeded } = await new LowLevel(kv).transact({
   *   compares: [{ key: "seat/12A", version: 0 }],
   *   then: [{ type: "put", key: "seat/12A", value: "ann" }],
   *   else: [{ type: "get", key: "seat/12A" }],
   * });
   * console.log(succeeded ? "booked" : "taken");
   * await kv.close();
   * ```
   *
   * @throws {OutcomeUnknownError} if the transaction may or may not have been applied.
   * @throws {DkvError} DUPLICATE_KEY if it changes a key twice; TOO_MANY_OPERATIONS above 10,000 in
   *   one list; CROSS_SHARD if the keys have different shard keys.
   */
  async transact(
    transaction: Transaction,
    options: CallOptions = {},
  ): Promise<TransactResult> {
    checkTransaction(transaction);
    checkQueueOperations(this.#requests.shards, transaction);
    checkKeyOperations(this.#requests, [
      ...transaction.then ?? [],
      ...transaction.else ?? [],
    ]);
    checkOptions(options, CALL_OPTIONS);
    return await withoutEmptyRanges(
      transaction,
      (rest) => this.#requests.transact(rest, options),
    );
  }

  /**
   * Runs several independent operations at the same time, which is much faster than awaiting one
   * after the other. Returns their results in the order of the operations. They may be in any
   * shards. Operations on different keys are applied in any order, and some may fail; use
   * {@linkcode Client.atomic} if you need all or nothing.
   *
   * ```ts
   * import { connect } from "@dkv/client";
   * import { LowLevel } from "@dkv/client/low-level";
   *
   * const kv = await connect("127.0.0.1:50051");
   * const [put, got] = await new LowLevel(kv).batch([
   *   { type: "put", key: "user/ann", value: "Ann" },
   *   { type: "get", key: "user/bob" },
   * ]);
   * console.log(put, got);
   * await kv.close();
   * ```
   *
   * @throws {BatchError} if any operation failed, once all of them are done.
   */
  async batch(
    operations: readonly BatchOperation[],
    options: CallOptions = {},
  ): Promise<OperationResult[]> {
    checkArgument("operations", { kind: "array", value: operations });
    operations.forEach(checkOperation);
    checkOptions(options, CALL_OPTIONS);
    if (operations.some(({ type }) => !/^(put|get|delete)$/.test(type))) {
      throw new TypeError("A batch takes only the types put, get and delete");
    }
    checkKeyOperations(this.#requests, operations);
    const settled = await Promise.allSettled(
      operations.map(async (operation) => ({
        type: operation.type,
        ...await this.#requests.run({ ...operation, ...options }),
      })),
    );
    const results = settled.map((outcome) =>
      outcome.status === "fulfilled" ? outcome.value : outcome.reason as unknown
    );
    const failed = settled.filter(({ status }) => status === "rejected");
    if (failed.length > 0) throw new BatchError(results, failed.length);
    return results as OperationResult[];
  }

  /**
   * Creates a lease that is not renewed automatically: it expires `ttlMs` after this call or the
   * last `keepAlive`. {@linkcode Client.lease} returns a lease that renews itself.
   *
   * ```ts
   * import { connect } from "@dkv/client";
   * import { LowLevel } from "@dkv/client/low-level";
   *
   * const kv = await connect("127.0.0.1:50051");
   * const lowLevel = new LowLevel(kv);
   * const { lease } = await lowLevel.grant({ ttlMs: 60_000 });
   * await kv.put("session/7", "ann", { lease });
   * await lowLevel.keepAlive(lease);
   * const { remainingMs, keys } = await lowLevel.timeToLive(lease, { withKeys: true });
   * console.log(remainingMs, keys.length);
   * await lowLevel.revoke(lease);
   * await kv.close();
   * ```
   *
   * @throws {DkvError} LEASE_INVALID if `ttlMs` is out of range; LEASE_EXISTS if the id is taken.
   */
  async grant(
    options: GrantOptions,
  ): Promise<{ lease: bigint; ttlMs: number }> {
    checkOptions(options, { ...CALL_OPTIONS, ttlMs: "number", lease: "lease" });
    return await this.#leases.grant(options);
  }

  /**
   * Ends a lease and deletes its keys, in one revision if they fit into a transaction.
   *
   * @throws {DkvError} LEASE_NOT_FOUND if it has already ended.
   */
  async revoke(lease: bigint, options: CallOptions = {}): Promise<void> {
    checkArgument("lease", { kind: "lease", value: lease });
    checkOptions(options, CALL_OPTIONS);
    await this.#leases.revoke(lease, options);
  }

  /**
   * Renews a lease once, for its full TTL from now on. Returns that TTL.
   *
   * @throws {DkvError} LEASE_NOT_FOUND if it has ended.
   */
  async keepAlive(
    lease: bigint,
    options: CallOptions = {},
  ): Promise<{ ttlMs: number }> {
    checkArgument("lease", { kind: "lease", value: lease });
    checkOptions(options, CALL_OPTIONS);
    return await this.#leases.keepAlive(lease, options);
  }

  /**
   * Returns the remaining time of a lease, and with `withKeys` the keys that are attached to it.
   *
   * @throws {DkvError} LEASE_NOT_FOUND if it has ended.
   */
  async timeToLive(
    lease: bigint,
    options: CallOptions & { readonly withKeys?: boolean } = {},
  ): Promise<LeaseStatus> {
    checkArgument("lease", { kind: "lease", value: lease });
    checkOptions(options, { ...CALL_OPTIONS, withKeys: "boolean" });
    const { prefix } = this.#requests;
    const request = { lease, withKeys: !!options.withKeys, key: NO_BYTES };
    const { grantedTtlMs: ttlMs, remainingMs, keys: all } = await this
      .#leases.owner.call(KEY_VALUE_TIME_TO_LIVE, request, options);
    const keys = all.filter((key) => prefix.includes(key))
      .map((key) => prefix.strip(key));
    return { lease, ttlMs, remainingMs, keys };
  }

  /** The milliseconds that the lease of an entry has left, in whichever shard. @internal */
  async remainingMs(
    { keyBytes, lease }: Pick<Entry, "keyBytes" | "lease">,
    options: CallOptions,
  ): Promise<number> {
    const owner = this.#requests.ownerOf(this.#requests.prefix.key(keyBytes));
    const request = { lease, withKeys: false, key: NO_BYTES };
    return (await owner.call(KEY_VALUE_TIME_TO_LIVE, request, options))
      .remainingMs;
  }
}

/**
 * Thrown by `LowLevel.batch` if some of its operations failed. The other operations were applied.
 * `errors` contains only the errors, `results` the outcome of every operation.
 *
 * ```ts
 * import { connect } from "@dkv/client";
 * import { BatchError, LowLevel } from "@dkv/client/low-level";
 *
 * const kv = await connect("127.0.0.1:50051");
 * try {
 *   await new LowLevel(kv).batch([
 *     { type: "put", key: "user/ann", value: "Ann" },
 *     { type: "put", key: "", value: "nobody" },
 *   ]);
 * } catch (error) {
 *   if (!(error instanceof BatchError)) throw error;
 *   for (const result of error.results) {
 *     console.log(result instanceof Error ? result.message : "done");
 *   }
 * }
 * await kv.close();
 * ```
 */
export class BatchError extends AggregateError {
  /** @internal */
  static readonly dkvClass: string = "BatchError";
  /** @internal */
  static override [Symbol.hasInstance](value: unknown): boolean {
    return isInstanceOfAnyCopy(value, this);
  }

  /** The name of the class, as in stack traces. */
  override name = "BatchError";
  /** The result or the error of each operation, in order. */
  readonly results: readonly unknown[];

  /** Creates the error from the outcomes of all operations and the number of failures. */
  constructor(results: readonly unknown[], failed: number) {
    const errors = results.filter((result) => isError(result));
    super(errors, `${failed} of ${results.length} operations failed`);
    this.results = results;
  }
}
