/**
 * Creates, lists, limits and deletes databases. {@linkcode Client.databases} returns it.
 *
 * @module
 */

import type { Reader } from "../base/protobuf.ts";
import {
  CALL_OPTIONS,
  checkArgument,
  checkOptions,
  type OptionKinds,
} from "./arguments.ts";
import { responseReader } from "./decode.ts";
import { encodeCount, encodeFields, type Fields } from "./encode.ts";
import { Endpoints, type RetryOptions } from "./endpoints.ts";
import type { CallOptions } from "./operation.ts";

/** What the clients of a database may use together. A limit that is absent or 0 doesn't apply. */
export interface Quota {
  /** The size of all keys and values. */
  readonly bytes?: number;
  /** The number of keys. */
  readonly keys?: number;
  /** The number of requests per second. */
  readonly requestsPerSecond?: number;
}

/** Options of {@linkcode Databases.create}. */
export interface CreateDatabaseOptions extends CallOptions {
  /** The number of shards, for loads that exceed one leader. Default: the database isn't sharded. */
  readonly shards?: number;
  /** The number of nodes that have a copy of the data. Default: 3. */
  readonly replicas?: number;
  /** Default: no limits. */
  readonly quota?: Quota;
}

/** A shard of a database, or all of one that isn't sharded, and where it is. */
export interface ShardPlace {
  /** The id of its Raft group. */
  readonly group: string;
  /** The ids of the nodes that have the data. */
  readonly nodes: readonly string[];
  /** True while the data is being copied to other nodes. */
  readonly isMoving: boolean;
  /** The ids of the nodes that keep the data until it has been copied. */
  readonly leaving: readonly string[];
  /** The id of the node that leads the group; empty if there is none. */
  readonly leader: string;
  /** What the shard needs on its leader, in percent of a CPU core; an estimate. */
  readonly loadPercent: number;
  /** The size of one copy of the data. */
  readonly bytes: number;
}

/** A database, as {@linkcode Databases.list} returns it. */
export interface DatabaseInfo {
  /** The name to pass to `connect`. */
  readonly name: string;
  /** True if the first part of a key determines where it is stored. */
  readonly isSharded: boolean;
  /** Limits of 0 don't apply. */
  readonly quota: Required<Quota>;
  /** One if the database isn't sharded; none for `default`, which every node has. */
  readonly shards: readonly ShardPlace[];
}

/** All databases. */
export interface DatabaseList {
  /** Sorted by name. */
  readonly databases: readonly DatabaseInfo[];
  /** The ids of the nodes that are losing their data: see {@linkcode Databases.drain}. */
  readonly drainingNodes: readonly string[];
}

const QUOTA_OPTIONS = {
  bytes: "integer",
  keys: "integer",
  requestsPerSecond: "integer",
} as const satisfies OptionKinds<Quota>;

const CREATE_OPTIONS = {
  ...CALL_OPTIONS,
  shards: "count",
  replicas: "count",
  quota: "object",
} as const satisfies OptionKinds<CreateDatabaseOptions>;

/**
 * The databases of a cluster. Each has its own keys, revisions, leases and locks.
 *
 * ```ts
 * import { connect } from "@dkv/dkv";
 *
 * await using kv = await connect("127.0.0.1:50051");
 * await kv.databases.create("orders");
 * await using orders = await connect("127.0.0.1:50051", { database: "orders" });
 * await orders.put("17", "1 pear");
 * console.log(await kv.get("17")); // null
 * await kv.databases.delete("orders");
 * ```
 */
export class Databases {
  readonly #endpoints: Endpoints;
  readonly #timeoutMs: number;

  /**
   * Use {@linkcode Client.databases}.
   *
   * @internal
   */
  constructor(endpoints: Endpoints, timeoutMs: number) {
    this.#endpoints = endpoints;
    this.#timeoutMs = timeoutMs;
  }

  /** All databases, and where their data is. */
  async list(options: CallOptions = {}): Promise<DatabaseList> {
    const call = {
      method: "Databases/ListDatabases",
      request: new Uint8Array(0),
    } as const;
    return decodeList(
      await this.#endpoints.call(call, this.#retryOptions(options)),
    );
  }

  /**
   * Creates a database. Resolves when programs can write to it. The number of shards is constant.
   *
   * @throws {DkvError} DATABASE_EXISTS; DATABASE_INVALID if the name or an option is invalid.
   */
  async create(
    name: string,
    options: CreateDatabaseOptions = {},
  ): Promise<void> {
    checkOptions(options, CREATE_OPTIONS);
    checkArgument("name", { kind: "text", value: name });
    const { shards, replicas, quota = {}, ...call } = options;
    const create = { 1: name, 2: shards, 3: replicas, 4: quotaFields(quota) };
    const retry = this.#retryOptions(call);
    await this.#endpoints.write(
      { ...changeOf({ 1: create }), alreadyDone: "DATABASE_EXISTS" },
      retry,
    );
    const parts = shards === undefined
      ? [name]
      : Array.from({ length: shards }, (_, shard) => `${name}#${shard}`);
    await Promise.all(parts.map((part) => this.#awaitLeader(part, retry)));
  }

  /**
   * Deletes a database with all of its data.
   *
   * @throws {DkvError} DATABASE_NOT_FOUND
   */
  async delete(name: string, options: CallOptions = {}): Promise<void> {
    checkArgument("name", { kind: "text", value: name });
    await this.#endpoints.write(
      { ...changeOf({ 2: name }), alreadyDone: "DATABASE_NOT_FOUND" },
      this.#retryOptions(options),
    );
  }

  /**
   * Replaces the limits of a database.
   *
   * @throws {DkvError} DATABASE_NOT_FOUND
   */
  async setQuota(
    name: string,
    quota: Quota,
    options: CallOptions = {},
  ): Promise<void> {
    checkArgument("name", { kind: "text", value: name });
    const change = changeOf({ 3: { 1: name, 2: quotaFields(quota) } });
    await this.#endpoints.call(change, this.#retryOptions(options));
  }

  /**
   * Moves the data of all databases except `default` from a node to others, for example before you
   * remove the node. With `false`, the node can get data again.
   */
  async drain(
    node: string,
    isDraining = true,
    options: CallOptions = {},
  ): Promise<void> {
    checkArgument("node", { kind: "text", value: node });
    const change = changeOf({ 4: { 1: node, 2: Number(isDraining) } });
    await this.#endpoints.call(change, this.#retryOptions(options));
  }

  /** Reads from a new database or shard, which only succeeds when it has a leader. */
  async #awaitLeader(database: string, options: RetryOptions): Promise<void> {
    const endpoints = new Endpoints(this.#endpoints.connections, database);
    const all = { prefix: "", revision: 0, serializable: false };
    const call = {
      method: "KeyValue/Count",
      request: encodeCount(all),
    } as const;
    try {
      await endpoints.call(call, options);
    } finally {
      endpoints.close();
    }
  }

  #retryOptions(options: CallOptions): RetryOptions {
    checkOptions(options, CALL_OPTIONS);
    const { timeoutMs = this.#timeoutMs, signal } = options;
    return { timeoutMs, signal };
  }
}

/** A call with a `ChangeDatabasesRequest`. */
function changeOf(change: Fields) {
  const request = encodeFields(change);
  return { method: "Databases/ChangeDatabases", request } as const;
}

function quotaFields(quota: Quota): Fields {
  checkOptions(quota, QUOTA_OPTIONS);
  return { 1: quota.bytes, 2: quota.keys, 3: quota.requestsPerSecond };
}

// ------------------------------------------------------------------ decoding

function decodeList(bytes: Uint8Array): DatabaseList {
  const reader = responseReader(bytes);
  const databases: DatabaseInfo[] = [];
  const drainingNodes: string[] = [];
  for (let tag = reader.tag(); tag !== 0; tag = reader.tag()) {
    if (tag === (2 << 3 | 2)) databases.push(reader.message(readDatabase));
    else if (tag === (3 << 3 | 2)) drainingNodes.push(reader.string());
    else reader.skip(tag);
  }
  return { databases, drainingNodes };
}

function readDatabase(reader: Reader): DatabaseInfo {
  let name = "";
  let isSharded = false;
  let quota = { bytes: 0, keys: 0, requestsPerSecond: 0 };
  const shards: ShardPlace[] = [];
  for (let tag = reader.tag(); tag !== 0; tag = reader.tag()) {
    if (tag === (1 << 3 | 2)) name = reader.string();
    else if (tag === 2 << 3) isSharded = reader.int64() !== 0;
    else if (tag === (3 << 3 | 2)) quota = reader.message(readQuota);
    else if (tag === (4 << 3 | 2)) shards.push(reader.message(readShard));
    else reader.skip(tag);
  }
  return { name, isSharded, quota, shards };
}

function readQuota(reader: Reader): Required<Quota> {
  const [bytes, keys, requestsPerSecond] = [0, 0, 0];
  const quota = { bytes, keys, requestsPerSecond };
  for (let tag = reader.tag(); tag !== 0; tag = reader.tag()) {
    if (tag === 1 << 3) quota.bytes = reader.int64();
    else if (tag === 2 << 3) quota.keys = reader.int64();
    else if (tag === 3 << 3) quota.requestsPerSecond = reader.int64();
    else reader.skip(tag);
  }
  return quota;
}

function readShard(reader: Reader): ShardPlace {
  let group = "";
  const nodes: string[] = [];
  const leaving: string[] = [];
  let isMoving = false;
  let leader = "";
  let loadPercent = 0;
  let bytes = 0;
  for (let tag = reader.tag(); tag !== 0; tag = reader.tag()) {
    if (tag === (1 << 3 | 2)) group = reader.string();
    else if (tag === (2 << 3 | 2)) nodes.push(reader.string());
    else if (tag === 3 << 3) isMoving = reader.int64() !== 0;
    else if (tag === (4 << 3 | 2)) leader = reader.string();
    else if (tag === 5 << 3) loadPercent = reader.int64();
    else if (tag === 6 << 3) bytes = reader.int64();
    else if (tag === (7 << 3 | 2)) leaving.push(reader.string());
    else reader.skip(tag);
  }
  return { group, nodes, leaving, isMoving, leader, loadPercent, bytes };
}
