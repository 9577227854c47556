/**
 * The entry point `admin`: the calls that operators and test suites need, and applications don't.
 *
 * @module
 */

import { compareBytes } from "../base/encoding/byte_order.ts";
import { DkvError } from "../base/errors.ts";
import {
  KEY_VALUE_COMPACT,
  KEY_VALUE_LIST_LOCKS,
  type LockQueue,
} from "../proto/generated/kvstore_client.ts";
import {
  type BrowseOptions,
  browseShards,
  type TreePage,
} from "./admin/browse.ts";
import { ClusterAdmin } from "./admin/cluster.ts";
import { compactShards } from "./admin/revisions.ts";
import {
  CALL_OPTIONS,
  type CallOptions,
  checkArgument,
  checkOptions,
} from "./calls/arguments.ts";
import { clearDatabase } from "./admin/clear.ts";
import type { Client } from "./client.ts";
import { requestsOf } from "./key_reader.ts";
import { type Key, toRange } from "./calls/keys.ts";
import type { DeleteRangeOptions } from "./operations/options.ts";
import {
  checkKeyWrite,
  noteKeyRead,
} from "./transactions/running_functions.ts";
import type { PartialOption } from "./calls/keys.ts";
import { checkSeparator } from "./calls/separator.ts";
import type { Requests } from "./keys/requests.ts";
import type { Endpoints } from "./transport/endpoints.ts";

export type {
  ActivityEvent,
  ActivitySample,
  BusyClient,
  BusyKey,
  LockCandidate,
  LockQueue,
  SlowOperation,
  TreeNode,
} from "../proto/generated/kvstore_client.ts";
export type { BrowseOptions, TreePage } from "./admin/browse.ts";
export type {
  Activity,
  ClusterAdmin,
  JoinSettings,
  Top,
  TopOptions,
} from "./admin/cluster.ts";

/** Options of {@linkcode Admin.compact}. */
export interface CompactOptions extends CallOptions {
  /**
   * If the store's revision is lower than the given revision, raise it to that revision. Do this
   * before you import the data of another cluster, so that no revision or lock token of that
   * cluster is used a second time.
   */
  readonly raise?: boolean;
}

/** Maintains a client's database, and its cluster. */
export class Admin extends ClusterAdmin {
  readonly #requests: Requests;
  readonly #endpoints: Endpoints;

  /** @throws {TypeError} for a client with a prefix, because these calls aren't limited to one. */
  constructor(client: Client) {
    super(requestsOf(client).shards.endpoints);
    this.#requests = requestsOf(client);
    if (this.#requests.prefix.add("").length > 0) {
      throw new TypeError(
        "Admin needs the result of connect(), without a prefix",
      );
    }
    this.#endpoints = this.#requests.shards.endpoints;
  }

  /**
   * Empties the client's database, for example between tests. It removes all keys, leases, locks,
   * elections and indexes, and the messages, schedules and settings of all queues. Users, quotas
   * and the history stay. Clients, watches, caches and listeners go on working.
   *
   * It takes several writes, each with the timeout of `options`. So what programs write meanwhile
   * may stay or go: await the call before you write again.
   *
   * ```ts
   * import { connect } from "@dkv/client";
   * import { Admin } from "@dkv/client/admin";
   *
   * const root = await connect("127.0.0.1:50051");
   * await root.databases.create("scratch");
   * const kv = await connect("127.0.0.1:50051", { database: "scratch" });
   * await kv.queue("mail").enqueue("to ann");
   * await new Admin(kv).clear();
   * console.log((await kv.queue("mail").status()).ready); // 0
   * await kv.close();
   * await root.close();
   * ```
   *
   * Keys that this client creates meanwhile stay, unless a queue's handler commits them, or they
   * have a lease from before the call. Its new messages may go.
   *
   * Watches, caches and mirrors see ordinary deletes. This client's collections create their
   * indexes again with their next call. The collections of other clients react as to any dropped
   * index.
   *
   * @throws {DkvError} PERMISSION_DENIED, and changes nothing, unless the user may read and write
   *   all keys.
   * @throws {OutcomeUnknownError} if it fails after a part has been removed. Call it again then.
   */
  async clear(
    options: Omit<DeleteRangeOptions, "returnPrevious"> = {},
  ): Promise<void> {
    checkOptions(options, { ...CALL_OPTIONS, onProgress: "callback" });
    checkKeyWrite(this.#requests);
    await clearDatabase(this.#requests, options);
  }

  /**
   * Deletes the history before a revision. Current values are kept; reads and watches at older
   * revisions fail with `REVISION_COMPACTED`. By default, the cluster does this after an hour, so a
   * program rarely needs to.
   *
   * ```ts
   * import { connect } from "@dkv/client";
   * import { Admin } from "@dkv/client/admin";
   *
   * const kv = await connect("127.0.0.1:50051");
   * const { revision } = await kv.put("user/ann", "Ann");
   * await new Admin(kv).compact(revision);
   * await kv.close();
   * ```
   *
   * @throws {DkvError} REVISION_COMPACTED if that has been done already; REVISION_FUTURE;
   *   PERMISSION_DENIED unless the user has the role root; CROSS_SHARD for a sharded database,
   *   which needs `compactAll`.
   */
  async compact(revision: number, options: CompactOptions = {}): Promise<void> {
    checkArgument("revision", { kind: "integer", value: revision });
    checkOptions(options, { ...CALL_OPTIONS, raise: "boolean" });
    if (this.#requests.shards.isSharded) {
      throw new DkvError("CROSS_SHARD", "Each shard has its own revisions", {
        advice: "use `compactAll`",
      });
    }
    const request = { revision, raise: options.raise === true };
    await this.#endpoints.write(KEY_VALUE_COMPACT, request, options);
  }

  /**
   * Deletes the whole history, one shard after the other. Returns the revision up to which each
   * shard was compacted.
   *
   * @throws {DkvError} PERMISSION_DENIED unless the user has the role root.
   * @throws {OutcomeUnknownError} if it fails after a part has been deleted. Call it again then.
   */
  async compactAll(options: CallOptions = {}): Promise<number[]> {
    checkOptions(options, CALL_OPTIONS);
    return await compactShards(this.#requests, options);
  }

  /**
   * Iterates over the keys and folders directly below a prefix, page by page. A folder is a prefix
   * that ends in `/` or `:`. This is fast with any number of keys.
   *
   * With `search`, the cost grows with the keys below the prefix, because any of them may match.
   *
   * ```ts
   * import { connect } from "@dkv/client";
   * import { Admin } from "@dkv/client/admin";
   *
   * const kv = await connect("127.0.0.1:50051");
   * for await (const { nodes } of new Admin(kv).browse({ prefix: "user/" })) {
   *   for (const { key, keys } of nodes) console.log(new TextDecoder().decode(key), keys);
   * }
   * await kv.close();
   * ```
   *
   * @throws {DkvError} PERMISSION_DENIED unless the user may read the prefix.
   */
  browse(
    options: BrowseOptions = {},
  ): AsyncGenerator<TreePage, void, undefined> {
    checkOptions(options, {
      ...CALL_OPTIONS,
      prefix: "bytes",
      partial: "boolean",
      search: "bytes",
      start: "bytes",
      allowStale: "boolean",
    });
    checkSeparator(options);
    noteKeyRead(this.#requests);
    return browseShards(this.#requests, options);
  }

  /**
   * Returns the locks and elections whose names begin with a prefix, sorted by name, each with its
   * holder and then its waiters. If there are too many, `isComplete` is false.
   *
   * The cost grows with all keys that have a lease, because a lock of etcd's API is such a key.
   *
   * @throws {DkvError} PERMISSION_DENIED unless the user may read the prefix.
   */
  async locks(
    options: CallOptions & PartialOption & { readonly prefix?: Key } = {},
  ): Promise<{ locks: LockQueue[]; isComplete: boolean }> {
    checkOptions(options, {
      ...CALL_OPTIONS,
      prefix: "bytes",
      partial: "boolean",
    });
    checkSeparator(options);
    const { prefix = "" } = options;
    const lists = await this.#requests.across(
      toRange({ prefix }),
      options,
      ({ endpoints }, left) =>
        endpoints.call(KEY_VALUE_LIST_LOCKS, { prefix }, left),
    );
    return {
      locks: lists.flatMap(({ locks }) => locks).sort((a, b) =>
        compareBytes(a.name, b.name)
      ),
      isComplete: !lists.some(({ more }) => more),
    };
  }
}
