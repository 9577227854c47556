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
 * each one. If a node fails, the client retries the operation on another node until the timeout; a
 * write that it retries is applied only once. Errors are {@linkcode DkvError}s with stable codes.
 *
 * @module
 */

import { decodeResponse, MESSAGES } from "./messages.ts";
import { DkvError } from "../base/errors.ts";
import { defaultEndpoints, parseAddresses } from "./addresses.ts";
import {
  CALL_OPTIONS,
  checkArgument,
  checkOptions,
  COMPACT_OPTIONS,
  CONNECT_OPTIONS,
  TLS_OPTIONS,
} from "./arguments.ts";
import { encodeCompact } from "./encode.ts";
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
import type { NodeStatus } from "./result.ts";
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
export type { CampaignOptions, Election, Leadership } from "./election.ts";
export type { Holding, WaitOptions } from "./candidate.ts";
export type { Lock, LockOptions } from "./lock.ts";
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
 * another one when a node fails. Without addresses, it uses those in the environment variable
 * `DKV_ENDPOINTS`, if the program may read it, and otherwise three nodes on this machine:
 * 127.0.0.1, ports 50051 to 50053.
 *
 * ```ts
 * import { connect } from "@dkv/dkv";
 *
 * await using kv = await connect(["127.0.0.1:50051", "127.0.0.1:50052"], { timeoutMs: 2000 });
 * console.log(kv.endpoints);
 * ```
 *
 * @param endpoints Addresses as `host:port`, in an array or separated by commas.
 * @returns a client, which `await using` or `close` closes.
 * @throws {DkvError} CONFIG_INVALID if an address is invalid, or if the program has no permission to
 * connect; UNREACHABLE if no node responds within `timeoutMs`; DATABASE_NOT_FOUND.
 */
export async function connect(
  endpoints: string | readonly string[] = defaultEndpoints(),
  options: ConnectOptions = {},
): Promise<Client> {
  checkOptions(options, CONNECT_OPTIONS);
  const { timeoutMs = TIMEOUT_MS, signal, database } = options;
  if (database !== undefined && !/^[!-~]+$/.test(database)) {
    // The name is part of the headers, which are ASCII.
    throw new DkvError("DATABASE_NOT_FOUND", `Database not found: ${database}`);
  }
  const connections = new Connections(
    parseAddresses(endpoints),
    identityOf(options),
  );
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
function identityOf({ tls = false, user, password }: ConnectOptions): Identity {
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
   * Closes the client. Pending operations reject with CANCELLED, or OUTCOME_UNKNOWN for writes that
   * were already sent. Leases and locks that were not released expire after their TTL.
   */
  close(): Promise<void> {
    this.#requests.close();
    this.#endpoints.close();
    this.#endpoints.connections.close();
    return Promise.resolve();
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
