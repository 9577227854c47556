/**
 * The entry point `admin`: the calls that operators and test suites need, and applications don't.
 *
 * @module
 */

import {
  CLUSTER_TRANSFER_LEADERSHIP,
  KEY_VALUE_COMPACT,
} from "../proto/generated/kvstore_client.ts";
import {
  CALL_OPTIONS,
  type CallOptions,
  checkArgument,
  checkOptions,
} from "./arguments.ts";
import { clearDatabase } from "./clear.ts";
import type { Client } from "./client.ts";
import { requestsOf } from "./key_reader.ts";
import type { Requests } from "./requests.ts";
import type { Endpoints } from "./transport/endpoints.ts";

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
export class Admin {
  readonly #requests: Requests;
  readonly #endpoints: Endpoints;

  /** @throws {TypeError} for a client with a prefix, because these calls aren't limited to one. */
  constructor(client: Client) {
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
   * elections, indexes and names of migrations, and the messages, schedules and settings of all
   * queues. Users, quotas and the history stay. Clients, watches, caches and listeners go on
   * working.
   *
   * It takes several writes, each with the timeout of `options`. So what programs write meanwhile
   * may stay.
   *
   * ```ts
   * import { connect } from "@dkv/client";
   * import { Admin } from "@dkv/client/admin";
   *
   * await using root = await connect("127.0.0.1:50051");
   * await root.databases.create("scratch");
   * await using kv = await connect("127.0.0.1:50051", { database: "scratch" });
   * await kv.queue("mail").enqueue("to ann");
   * await new Admin(kv).clear();
   * console.log((await kv.queue("mail").status()).ready); // 0
   * ```
   *
   * @throws {DkvError} PERMISSION_DENIED, and changes nothing, unless the user may read and write
   *   all keys.
   * @throws {OutcomeUnknownError} if it fails after a part has been removed. Call it again then.
   */
  async clear(options: CallOptions = {}): Promise<void> {
    checkOptions(options, CALL_OPTIONS);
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
   * await using kv = await connect("127.0.0.1:50051");
   * const { revision } = await kv.put("user/ann", "Ann");
   * await new Admin(kv).compact(revision);
   * ```
   *
   * @throws {DkvError} REVISION_COMPACTED if that has been done already; REVISION_FUTURE;
   *   PERMISSION_DENIED unless the user has the role root. A sharded database needs a client for
   *   each shard.
   */
  async compact(revision: number, options: CompactOptions = {}): Promise<void> {
    checkArgument("revision", { kind: "integer", value: revision });
    checkOptions(options, { ...CALL_OPTIONS, raise: "boolean" });
    const request = { revision, raise: options.raise === true };
    await this.#endpoints.write(KEY_VALUE_COMPACT, request, options);
  }

  /**
   * Moves the leadership of the cluster to another node, for example before maintenance. Returns
   * the id of the new leader. Default: the follower with the most recent log.
   *
   * ```ts
   * import { connect } from "@dkv/client";
   * import { Admin } from "@dkv/client/admin";
   *
   * await using kv = await connect("127.0.0.1:50051");
   * console.log(`${await new Admin(kv).transferLeadership()} leads`);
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
    checkOptions(options, CALL_OPTIONS);
    const method = CLUSTER_TRANSFER_LEADERSHIP;
    return (await this.#endpoints.write(method, { nodeId }, options)).leader;
  }
}
