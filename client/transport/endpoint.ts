/**
 * One node as the client of one database sees it, and single attempts of calls to that node.
 * `node_choice.ts` chooses among these endpoints, and `endpoints.ts` repeats failed attempts. After
 * a failure such as silence or a missing leader, the client _avoids_ a node: it prefers other nodes
 * until that node's status names a leader again.
 *
 * @module
 */

import { type ClientMethod, encode } from "../../base/encoding/protobuf.ts";
import { performance } from "../../base/time/timer.ts";
import {
  type NodeStatus,
  nodeStatusOf,
} from "../../proto/formats/node_status.ts";
import {
  CLUSTER_STATUS,
  USERS_LOG_IN,
} from "../../proto/generated/kvstore_client.ts";
import {
  type CallHandlers,
  type CallLimits,
  cannotReach,
  type ClientCall,
  type Method,
} from "./channel.ts";
import type { NodeConnection } from "./connections.ts";
import type { LogInCall } from "./login.ts";
import { responseReader } from "./messages.ts";
import { shouldAvoidNode } from "./retry.ts";

/**
 * Timeout of a status query, which includes connecting; doubled while a node doesn't respond in
 * time.
 */
export const PROBE_MS = 1000;
export const PROBE_MS_MAX = 4000;
/**
 * A method and its encoded request, for a call that expects one response. If the method has
 * streams, the call uses only the first message in each direction.
 */
export interface Call<Response> {
  readonly method: Omit<ClientMethod<never, Response>, "writeRequest">;
  readonly request: Uint8Array;
}

/** Encodes the request at once, so that the program can reuse its buffers. */
export function callOf<Request, Response>(
  method: ClientMethod<Request, Response>,
  request: NoInfer<Request>,
): Call<Response> {
  return { method, request: encode(method.writeRequest, request) };
}

export function logInCallOf(endpoint: Endpoint, timeoutMs: number): LogInCall {
  return (login) => endpoint.call(callOf(USERS_LOG_IN, login), { timeoutMs });
}

/**
 * The database that a client belongs to, shared by the endpoints of all its shards. The first node
 * that the client uses tells the id, and every later call carries it. So if the database is created
 * again or restored, calls fail with DATABASE_REPLACED instead of silently using other data.
 */
export interface DatabasePin {
  id: string;
}

/** One node, as a client of one database sees it. */
export class Endpoint {
  /** `host:port`. */
  readonly address: string;
  /** The node's id; empty until its first status. */
  nodeId = "";
  /** True if its last status named a leader and it hasn't been avoided since. */
  serving = false;
  /**
   * True if the connection to this node may be dead, because another node has gone silent. It lasts
   * until this node has answered a status query.
   */
  isInDoubt = false;
  /** True if the node has no replica of the database, and would pass reads on to another node. */
  proxies = false;
  /**
   * True if the node's last response said that it can be the witness of a parallel get
   * (`parallel_get.ts`): a follower that confirms the leader while the client is
   * reading from that leader.
   */
  isWitness = false;
  /** When it was last avoided, by `performance.now()`. */
  avoidedMs = -Infinity;
  /** The result of its last status query; null until the first. */
  lastStatus: NodeStatus | null = null;
  /** The number of its status queries in flight. */
  probes = 0;
  readonly connection: NodeConnection;
  readonly #database: string;
  readonly #pin: DatabasePin;
  #probeMs = PROBE_MS;

  /** Without a database, calls are for `default`. */
  constructor(
    connection: NodeConnection,
    database = "",
    { pin = { id: "" } }: { pin?: DatabasePin } = {},
  ) {
    this.address = connection.address;
    this.connection = connection;
    this.#database = database;
    this.#pin = pin;
  }

  /** True if the node is serving, and reads from a replica of its own. */
  get hasData(): boolean {
    return this.serving && !this.proxies && !this.isInDoubt;
  }

  /** True if the node isn't serving, and not merely because its first status is still to come. */
  get hasFailed(): boolean {
    return !this.serving &&
      (this.lastStatus !== null || this.avoidedMs > -Infinity);
  }

  /** Starts a call, which can take any number of messages in both directions. */
  open(
    method: Method,
    handlers: CallHandlers,
    limits: CallLimits = {},
  ): ClientCall {
    const options = {
      ...limits,
      database: this.#database,
      databaseId: this.#pin.id,
    };
    const { connection } = this;
    return connection.channel.call(method, {
      ...handlers,
      onMessage(bytes) {
        connection.answeredMs = performance.now();
        handlers.onMessage(bytes);
      },
    }, options);
  }

  /**
   * Makes a call, without retries.
   *
   * @throws {DkvError} the node's error; UNREACHABLE if no response arrives in time.
   */
  async call<Response>(
    { method, request }: Call<Response>,
    limits: CallLimits,
  ): Promise<Response> {
    const isStream = method.kind === "duplex";
    const { promise, resolve, reject } = Promise.withResolvers<Uint8Array>();
    const { address } = this;
    let response: Uint8Array | null = null;
    const call = this.open(method, {
      onMessage(bytes) {
        response = bytes;
        if (!isStream) return;
        resolve(bytes);
        call.end();
      },
      onEnd(error) {
        if (error === null && response !== null) return resolve(response);
        // After these errors, the next call gets a new connection. A load balancer may give that
        // connection to another node, and after AUTH_REQUIRED, it may present a renewed
        // certificate.
        const isAvoided = error !== null &&
          (shouldAvoidNode(error) || error.code === "AUTH_REQUIRED");
        if (isAvoided && !limits.signal?.aborted) call.channel.retire();
        reject(error ?? cannotReach(address, "the response is empty"));
      },
    }, limits);
    call.send(request);
    if (!isStream) call.end();
    return method.readResponse(responseReader(await promise));
  }

  /** Queries the status of the node, without retries. */
  async status(limits: CallLimits): Promise<NodeStatus> {
    return nodeStatusOf(await this.call(callOf(CLUSTER_STATUS, {}), limits));
  }

  /**
   * Queries the status, and measures the round trip. The timeout is twice the duration of the last
   * query, within bounds, so that a slow network or node still gets through.
   */
  async probe(): Promise<NodeStatus> {
    const startMs = performance.now();
    this.probes++;
    try {
      const status = await this.status({ timeoutMs: this.#probeMs });
      const { connection } = this, tookMs = performance.now() - startMs;
      connection.roundTripMs = Math.min(connection.roundTripMs, tookMs);
      return status;
    } finally {
      this.probes--;
      const twiceMs = 2 * (performance.now() - startMs);
      this.#probeMs = Math.min(Math.max(twiceMs, PROBE_MS), PROBE_MS_MAX);
    }
  }
}
