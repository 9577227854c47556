/**
 * The client for a web page that one node serves, such as the console.
 *
 * A page must show an outage at once, and loads again by itself. So a read gets one attempt, unless
 * it has a `timeoutMs`. The exception is `get`, which goes through the pipeline and is retried
 * there: list the key instead. Writes have the usual retries and write ids, and all calls follow
 * splits.
 *
 * @module
 */

import type { NodeStatus } from "../../proto/formats/node_status.ts";
import {
  USERS_LOG_IN,
  USERS_LOG_OUT,
} from "../../proto/generated/kvstore_client.ts";
import type { Client } from "../client.ts";
import { Databases } from "../databases/databases.ts";
import type { CallLimits } from "../transport/channel.ts";
import { Connections } from "../transport/connections.ts";
import { Endpoints } from "../transport/endpoints.ts";
import { callOf, Endpoint } from "../transport/endpoint.ts";
import { ClusterAdmin } from "./cluster.ts";

/** The timeout of a write, with all retries. */
const TIMEOUT_MS = 10_000;
/**
 * A browser opens only six HTTP/1.1 connections to a server. Without this limit, the reads of many
 * shards could take them all, and block the polls of the status.
 */
const CONCURRENT_READS = 4;

/** Options of {@linkcode SingleNode.status}. `nodeId` asks another node through this node. */
export interface StatusOptions extends Omit<CallLimits, "writeId"> {
  /** Default: the user's own database. */
  readonly database?: string;
}

/** Calls one node, in whichever cluster it is now. Its own reads need no majority. @internal */
export class SingleNode {
  readonly cluster: Pick<ClusterAdmin, "activity" | "top">;
  readonly databases: Pick<Databases, "list">;
  readonly #url: string;
  readonly #token: string;
  readonly #connections: Connections;
  /** The keys of this map and of `#connecting` are database names. */
  readonly #clients = new Map<
    string,
    { client: Client; endpoints: Endpoints }
  >();
  readonly #connecting = new Map<string, Promise<Client>>();
  /** The last read in each lane. All clients share the lanes, and each runs one read at a time. */
  readonly #lanes: Promise<unknown>[] = Array(CONCURRENT_READS).fill(
    Promise.resolve(),
  );

  /** `token` is from {@linkcode logIn}, or empty. */
  constructor(url: string, token: string) {
    this.#url = url;
    this.#token = token;
    this.#connections = new Connections([url], { token, followMembers: false });
    // If `readOnce` is set, it runs the only attempt of each read without a `timeoutMs`.
    this.#connections.readOnce = (attempt) => attempt();
    // Calls that name no database go to the user's own, which may have been deleted.
    const endpoints = new Endpoints(this.#connections, "default");
    this.cluster = new ClusterAdmin(endpoints);
    this.databases = new Databases(endpoints);
  }

  async status({ database, ...limits }: StatusOptions): Promise<NodeStatus> {
    limits.signal?.throwIfAborted();
    return await this.#endpoint(database).status(limits);
  }

  /** Returns a token, so that the page needn't keep the password. */
  async logIn(user: string, password: string): Promise<string> {
    const call = callOf(USERS_LOG_IN, { user, password });
    return (await this.#endpoint().call(call, {})).token;
  }

  /** Makes all nodes refuse the token from now on. It has one attempt, and can be repeated. */
  async logOut(): Promise<void> {
    const call = callOf(USERS_LOG_OUT, {});
    await this.#endpoint("default").call(call, { timeoutMs: TIMEOUT_MS });
  }

  /**
   * The client for a database. Ask for it before each use: a client never changes its cluster or
   * database, but a page stays open while they are restored or created again. So this asks the node
   * for both ids, and replaces a client that has other ids.
   */
  client(database = "default"): Promise<Client> {
    const connecting = this.#connecting.get(database) ??
      this.#connect(database).finally(() => this.#connecting.delete(database));
    this.#connecting.set(database, connecting);
    return connecting;
  }

  async #connect(database: string): Promise<Client> {
    // A static import would make a page about the cluster download the code for keys and queues.
    const library = await import("../client.ts");
    const status = await this.status({ database, timeoutMs: TIMEOUT_MS });
    const { clusterId, databaseId: id } = status;
    // The `pin` of a client has the id of its database, which each of its calls carries.
    let known = this.#clients.get(database);
    if (
      known?.endpoints.pin.id !== id || known.client.clusterId !== clusterId
    ) {
      known?.endpoints.connections.close();
      const connections = new Connections([this.#url], {
        token: this.#token,
        clusterId,
        timeoutMs: TIMEOUT_MS,
        followMembers: false,
      });
      connections.readOnce = (attempt) => this.#inNextLane(attempt);
      const endpoints = new Endpoints(connections, database, { pin: { id } });
      endpoints.sharding.learn(status);
      known = { client: new library.Client(endpoints), endpoints };
      this.#clients.set(database, known);
    }
    // A write must state a recent index of the log. The status saves the client from asking for it.
    known.endpoints.positions.learn(status);
    return known.client;
  }

  #inNextLane<Result>(read: () => Promise<Result>): Promise<Result> {
    const result = this.#lanes.shift()!.then(read);
    this.#lanes.push(result.then(() => {}, () => {}));
    return result;
  }

  #endpoint(database = ""): Endpoint {
    return new Endpoint(this.#connections.all[0]!, database);
  }
}
