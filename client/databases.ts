/**
 * Creates, lists, limits and deletes databases. {@linkcode Client.databases} returns it.
 *
 * @module
 */

import { decodeResponse, MESSAGES } from "./messages.ts";
import {
  CALL_OPTIONS,
  checkArgument,
  checkOptions,
  type OptionKinds,
} from "./arguments.ts";
import { encodeCount } from "./encode.ts";
import { Endpoints, type RetryOptions } from "./endpoints.ts";
import type { CallOptions } from "./operation.ts";
import { afterChange } from "../base/outcome.ts";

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
  /** The ids of the nodes whose copy is down, lost, damaged or still opening. */
  readonly unavailable: readonly string[];
  /** True if too few copies are available to read and write. */
  readonly lacksMajority: boolean;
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
  /** The names of the databases that `dkv restore` hasn't finished, if there are any. */
  readonly restoring?: readonly string[];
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
    checkOptions(quota, QUOTA_OPTIONS);
    const create = { name, shards, replicas, quota };
    const retry = this.#retryOptions(call);
    await this.#endpoints.write(
      { ...changeOf({ create }), alreadyDone: "DATABASE_EXISTS" },
      retry,
    );
    const parts = shards === undefined
      ? [name]
      : Array.from({ length: shards }, (_, shard) => `${name}#${shard}`);
    await afterChange(
      Promise.all(parts.map((part) => this.#awaitLeader(part, retry))),
      `Database ${name} was created, but does not serve requests yet`,
    );
  }

  /**
   * Deletes a database with all of its data.
   *
   * @throws {DkvError} DATABASE_NOT_FOUND
   */
  async delete(name: string, options: CallOptions = {}): Promise<void> {
    checkArgument("name", { kind: "text", value: name });
    await this.#endpoints.write(
      { ...changeOf({ delete: name }), alreadyDone: "DATABASE_NOT_FOUND" },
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
    checkOptions(quota, QUOTA_OPTIONS);
    const change = changeOf({ setQuota: { name, quota } });
    await this.#endpoints.write(change, this.#retryOptions(options));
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
    checkArgument("isDraining", { kind: "boolean", value: isDraining });
    const change = changeOf({ drain: { node, isDraining } });
    await this.#endpoints.write(change, this.#retryOptions(options));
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
function changeOf(change: object) {
  const request = MESSAGES.encode("ChangeDatabasesRequest", change);
  return { method: "Databases/ChangeDatabases", request } as const;
}

/** A `Database` message. */
interface WireDatabase extends Pick<DatabaseInfo, "name" | "isSharded"> {
  readonly quota: Required<Quota> | null;
  readonly shards: (Omit<ShardPlace, "nodes"> & { replicas: string[] })[];
}

function decodeList(bytes: Uint8Array): DatabaseList {
  const list: {
    databases: WireDatabase[];
    drainingNodes: string[];
    restoring: string[];
  } = decodeResponse("ListDatabasesResponse", bytes);
  const databases = list.databases.map(({ quota, shards, ...database }) => ({
    ...database,
    quota: quota ?? { bytes: 0, keys: 0, requestsPerSecond: 0 },
    shards: shards.map(({ replicas, ...shard }) => ({
      ...shard,
      nodes: replicas,
    })),
  }));
  const { drainingNodes, restoring } = list;
  return { databases, drainingNodes, ...restoring.length > 0 && { restoring } };
}
