/**
 * The client of dkv, a distributed key-value store.
 *
 * ```ts
 * import { connect } from "@dkv/dkv";
 *
 * await using kv = await connect("127.0.0.1:50051,127.0.0.1:50052,127.0.0.1:50053");
 * await kv.put("greeting", "hello");
 * const entry = await kv.get("greeting");
 * console.log(entry?.text());
 * ```
 *
 * The client sends writes to the leader and distributes reads over the other nodes. It batches the
 * operations that a program issues together, so use `Promise.all` or `batch` instead of awaiting
 * each one. Calls on the same key still take effect in the order in which they were made. If a node
 * fails, the client retries the operation on another node until the timeout; a write that it retries is
 * applied only once. Errors are {@linkcode DkvError}s with stable codes.
 *
 * @module
 */

import { decodeResponse, MESSAGES } from "./messages.ts";
import { assert, DkvError } from "../base/errors.ts";
import { defaultTarget, parseTarget } from "./connect_target.ts";
import {
  CALL_OPTIONS,
  checkArgument,
  checkOptions,
  COMPACT_OPTIONS,
  CONNECT_OPTIONS,
  TLS_OPTIONS,
} from "./arguments.ts";
import { type AtomicWrite, encodeCompact } from "./encode.ts";
import type { Method } from "./channel.ts";
import { Connections, type Identity } from "./connections.ts";
import { Databases } from "./databases.ts";
import { type Endpoint, Endpoints, type RetryOptions } from "./endpoints.ts";
import { Keyspace } from "./keyspace.ts";
import type {
  CallOptions,
  CompactOptions,
  ConnectOptions,
} from "./operation.ts";
import { type Requests, StoreRequests } from "./requests.ts";
import type { NodeStatus, TransactResult } from "./result.ts";
import { ShardedRequests } from "./sharded.ts";

export { Keyspace } from "./keyspace.ts";
export type {
  CreateDatabaseOptions,
  DatabaseInfo,
  DatabaseList,
  Databases,
  Quota,
  ShardPlace,
} from "./databases.ts";
export { BatchError, type BatchOperation } from "./batch.ts";
export type { Atomic, AtomicResult, Expected } from "./atomic.ts";
export type {
  GrantOptions,
  Lease,
  LeaseOptions,
  LeaseStatus,
} from "./lease.ts";
export type {
  CampaignOptions,
  Election,
  Leadership,
} from "./recipes/election.ts";
export type { Holding, WaitOptions } from "./recipes/candidate.ts";
export type { Lock, LockOptions } from "./recipes/lock.ts";
export type {
  JsonView,
  SchemaResult,
  StandardSchema,
} from "./recipes/json_view.ts";
export type { Queue, QueueStatus } from "./recipes/queue.ts";
export type {
  ListenOptions,
  MessageHandler,
  QueueListener,
} from "./recipes/queue_listener.ts";
export type { MessageOptions, QueueMessage } from "./recipes/queue_message.ts";
export {
  DkvError,
  type ErrorCode,
  OutcomeUnknownError,
} from "../base/errors.ts";
export type {
  Change,
  DeleteResult,
  Entry,
  MemberStatus,
  ModifyResult,
  NodeStatus,
  OperationResult,
  PutResult,
  TransactResult,
} from "./result.ts";
export type { ListOptions } from "./list.ts";
export type { CountOptions, Page, PageOptions } from "./list.ts";
export {
  type CallOptions,
  type CompactOptions,
  type Compare,
  type ConnectOptions,
  type DeleteOperation,
  type DeleteOptions,
  type GetOperation,
  type GetOptions,
  type Increment,
  type IncrementOptions,
  json,
  type Key,
  type KeyRange,
  type Keys,
  type ListOperation,
  type ModifyOperation,
  type Operation,
  type PutIfAbsentOptions,
  type PutOperation,
  type PutOptions,
  type Relation,
  type Target,
  type TlsOptions,
  type Transaction,
  type Value,
} from "./operation.ts";
export type { Watch, WatchOptions } from "./watch.ts";

const TIMEOUT_MS = 5000;

/**
 * Connects to a cluster. Pass the addresses of all its nodes, so that the client can switch to
 * another one when a node fails, or a URL that also has the user, the database and TLS:
 * `dkvs://ann:secret@node1:50051,node2:50051/shop?ca=ca.crt`. `dkv://` connects without TLS.
 *
 * Without addresses, it uses the environment variables of the command line, as far as the program may
 * read them: `DKV_ENDPOINTS`, `DKV_USER`, `DKV_PASSWORD`, `DKV_DATABASE`, and the paths in `DKV_CA`,
 * `DKV_CERT` and `DKV_KEY`. The default addresses are 127.0.0.1, ports 50051 to 50053. Options take
 * precedence over the URL and the variables.
 *
 * ```ts
 * import { connect } from "@dkv/dkv";
 *
 * await using kv = await connect(["127.0.0.1:50051", "127.0.0.1:50052"], { timeoutMs: 2000 });
 * console.log(kv.endpoints);
 * ```
 *
 * @param endpoints Addresses as `host:port`, in an array or separated by commas; or a URL.
 * @returns a client, which `await using` or `close` closes.
 * @throws {DkvError} CONFIG_INVALID if an address is invalid, or if the program has no permission to
 * connect; UNREACHABLE if no node responds within `timeoutMs`; DATABASE_NOT_FOUND; AUTH_FAILED.
 */
export async function connect(
  endpoints?: string | readonly string[],
  options: ConnectOptions = {},
): Promise<Client> {
  checkOptions(options, CONNECT_OPTIONS);
  const target = endpoints === undefined
    ? defaultTarget()
    : parseTarget(endpoints);
  const { timeoutMs = TIMEOUT_MS, signal, database = target.database } =
    options;
  const { tls = target.tls, user = target.user } = options;
  const { password = user === target.user ? target.password : undefined } =
    options;
  if (database !== undefined && !/^[!-~]+$/.test(database)) {
    // The name is part of the headers, which are ASCII.
    throw new DkvError("DATABASE_NOT_FOUND", `Database not found: ${database}`);
  }
  const connections = new Connections(target.addresses, {
    ...identityOf({ tls, user, password }),
    setupMsMax: timeoutMs,
  });
  const all = new Endpoints(connections, database);
  try {
    // An attempt that does nothing succeeds as soon as a node responds.
    await all.retry(() => Promise.resolve(), { timeoutMs, signal });
  } catch (error) {
    all.close();
    connections.close();
    throw error;
  }
  return Client.over(all, timeoutMs);
}

/** @throws {TypeError} if an option is missing or unknown. */
function identityOf(
  { tls = false, user, password }: {
    [Name in "tls" | "user" | "password"]: ConnectOptions[Name];
  },
): Identity {
  if ((user === undefined) !== (password === undefined)) {
    throw new TypeError("user and password must be passed together");
  }
  if (typeof tls === "object") checkOptions(tls, TLS_OPTIONS);
  return {
    tls: tls === true ? {} : tls || null,
    login: user === undefined || password === undefined
      ? null
      : { user, password },
  };
}

/**
 * A client of a cluster. {@linkcode connect} creates one. A program needs only one: it can have any
 * number of operations in flight.
 */
export class Client extends Keyspace implements AsyncDisposable {
  readonly #endpoints: Endpoints;
  readonly #timeoutMs: number;
  readonly #requests: Requests & { close(): void };
  #closed: Promise<void> | undefined;

  private constructor(endpoints: Endpoints, timeoutMs: number) {
    const requests = endpoints.shards === 0
      ? new StoreRequests(endpoints, timeoutMs)
      : new ShardedRequests(endpoints, timeoutMs);
    super(requests);
    this.#endpoints = endpoints;
    this.#timeoutMs = timeoutMs;
    this.#requests = requests;
  }

  /** @internal */
  static over(endpoints: Endpoints, timeoutMs: number): Client {
    return new Client(endpoints, timeoutMs);
  }

  /** The addresses that were passed to {@linkcode connect}. */
  get endpoints(): readonly string[] {
    return this.#endpoints.all.map(({ address }) => address);
  }

  /** The databases of the cluster, to create, list, limit and delete them. */
  get databases(): Databases {
    return new Databases(this.#endpoints, this.#timeoutMs);
  }

  /**
   * Deletes the history before a revision. Current values are kept; reads and watches at older
   * revisions fail with `REVISION_COMPACTED`. By default, the cluster does this after an hour, so a
   * program rarely needs to.
   *
   * ```ts
   * import { connect } from "@dkv/dkv";
   *
   * await using kv = await connect("127.0.0.1:50051");
   * const { revision } = await kv.put("user/ann", "Ann");
   * await kv.compact(revision);
   * ```
   *
   * @throws {DkvError} REVISION_COMPACTED if that has been done already; REVISION_FUTURE;
   * PERMISSION_DENIED unless the user has the role root. A sharded database needs a client for each shard.
   */
  async compact(revision: number, options: CompactOptions = {}): Promise<void> {
    checkArgument("revision", { kind: "integer", value: revision });
    checkOptions(options, COMPACT_OPTIONS);
    const { raise, ...call } = options;
    await this.#endpoints.write({
      method: "KeyValue/Compact",
      request: encodeCompact(revision, raise),
      alreadyDone: "REVISION_COMPACTED",
    }, this.#callOptions(call));
  }

  /**
   * Returns the status of a node: its role, revision, size and members. `address` is one of
   * `endpoints`. Default: the node that this client sends its writes to.
   *
   * ```ts
   * import { connect } from "@dkv/dkv";
   *
   * await using kv = await connect("127.0.0.1:50051");
   * for (const address of kv.endpoints) {
   *   const { nodeId, role, revision } = await kv.status(address);
   *   console.log(nodeId, role, revision);
   * }
   * ```
   *
   * @throws {DkvError} UNREACHABLE if the node doesn't respond.
   */
  async status(
    address?: string,
    options: CallOptions = {},
  ): Promise<NodeStatus> {
    const { timeoutMs, signal } = this.#callOptions(options);
    if (address === undefined) {
      return await this.#endpoints.retry(
        (endpoint, { attemptMs }) =>
          endpoint.status({ timeoutMs: attemptMs, signal }),
        { timeoutMs, signal },
      );
    }
    const endpoint = this.#endpoints.all.find((one) => one.address === address);
    if (endpoint === undefined) {
      const known = this.endpoints.join(", ");
      const text = `${address} isn't an endpoint of this client: ${known}`;
      throw new DkvError("UNREACHABLE", text);
    }
    try {
      signal?.throwIfAborted();
      return await endpoint.status({ timeoutMs, signal });
    } catch (error) {
      throw signal?.aborted ? signal.reason : error;
    }
  }

  /**
   * Moves the leadership of the cluster to another node, for example before maintenance. Returns the
   * id of the new leader. Default: the follower with the most recent log.
   *
   * ```ts
   * import { connect } from "@dkv/dkv";
   *
   * await using kv = await connect("127.0.0.1:50051");
   * console.log(`${await kv.transferLeadership()} leads`);
   * ```
   *
   * @throws {DkvError} MEMBERSHIP_REFUSED if the node isn't a voter of the cluster;
   * OUTCOME_UNKNOWN if the leadership didn't move in time, but still may.
   */
  async transferLeadership(
    nodeId = "",
    options: CallOptions = {},
  ): Promise<string> {
    checkArgument("nodeId", { kind: "text", value: nodeId });
    const request = MESSAGES.encode("TransferLeadershipRequest", { nodeId });
    const response = await this.request("Cluster/TransferLeadership", {
      ...options,
      request,
      write: true,
    });
    return decodeResponse<{ leader: string }>(
      "TransferLeadershipResponse",
      response,
    ).leader;
  }

  /**
   * Makes any other call, with retries. With `write`, an error says if the call may have had an
   * effect.
   *
   * @internal
   */
  request(
    method: Method,
    { request, write = false, firstAttemptMs, ...options }: CallOptions & {
      readonly request: Uint8Array;
      readonly write?: boolean;
      readonly firstAttemptMs?: number;
    },
  ): Promise<Uint8Array> {
    return this.#endpoints.call(
      { method, request },
      { ...this.#callOptions(options), write, firstAttemptMs },
    );
  }

  /**
   * Makes a call with a stream, on one node after the other until it succeeds.
   *
   * @internal
   */
  retry<Result>(
    attempt: (endpoint: Endpoint) => Promise<Result>,
    options: Omit<RetryOptions, "timeoutMs">,
  ): Promise<Result> {
    return this.#endpoints.retry(attempt, {
      ...options,
      timeoutMs: this.#timeoutMs,
    });
  }

  /**
   * Runs an atomic write of Deno KV, in a database without shards.
   *
   * @internal
   */
  atomicWrite(
    write: AtomicWrite,
    options: CallOptions = {},
  ): Promise<TransactResult> {
    assert(this.#requests instanceof StoreRequests, "The database has shards");
    return this.#requests.atomicWrite(write, options);
  }

  /**
   * Closes the client once its pending writes have completed or timed out. New operations, and reads that
   * are still pending then, reject with CANCELLED. Leases and locks that were not released expire after
   * their TTL. It never rejects.
   */
  close(): Promise<void> {
    return this.#closed ??= this.#close();
  }

  async #close(): Promise<void> {
    const { connections } = this.#endpoints;
    const writes = connections.finish();
    if (writes !== null) await writes;
    this.#requests.close();
    this.#endpoints.close();
    connections.close();
  }

  /** Calls {@linkcode Client.close}, for `await using`. */
  async [Symbol.asyncDispose](): Promise<void> {
    await this.close();
  }

  #callOptions(
    options: CallOptions,
  ): { timeoutMs: number; signal: AbortSignal | undefined } {
    checkOptions(options, CALL_OPTIONS);
    const { timeoutMs = this.#timeoutMs, signal } = options;
    return { timeoutMs, signal };
  }
}
