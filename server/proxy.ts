/**
 * Passes calls of clients on to another node if this one can't serve them itself: because its full
 * disk takes no more log entries, or because it has no intact replica of the database.
 *
 * The messages are passed on without decoding them, so this works for all methods of gRPC, and for
 * Deno KV. All go to the other node's address for gRPC, the only one that every node may connect to.
 *
 * @module
 */

import * as grpc from "@grpc/grpc-js";
import type { Buffer } from "node:buffer";
import { Budget } from "../base/budget.ts";
import {
  DATABASE_HEADER,
  type DuplexStream,
  TOKEN_HEADER,
  toStatus,
} from "./call.ts";
import { LIMITS } from "../base/limits.ts";
import { DkvError } from "../base/errors.ts";
import { targetOf } from "../base/name_resolver.ts";
import type { Credentials } from "../service/authentication.ts";
import type { Hop, ProxyTarget } from "../service/database_router.ts";
import { type PeerCredentials, SERVER_NAME } from "../tls/peer_credentials.ts";
import { headerOf } from "../http2/headers.ts";
import type { CallInfo, ServerMethod } from "./server_call.ts";
import { type IncomingMessage, request as httpRequest } from "node:http";
import { request as httpsRequest } from "node:https";
import { joinBytes } from "../base/bytes.ts";
import type { BodySource, HttpRequest, HttpResponse } from "./http_routes.ts";

/**
 * Methods that need the current state of the store, and not that of this node. Logins stay here, where
 * the address of the client limits its attempts.
 */
const PATH_REGEXP =
  /^\/(kvstore\.v1\.(KeyValue|Databases)|etcdserverpb\.(KV|Watch|Lease|Auth)|v3(lock|election)pb\.\w+)\/(?!Authenticate$)/;

/** Which method is called, by whom, and for which database. */
export interface ProxiedCall {
  readonly path: string;
  readonly credentials: Credentials;
  /** Undefined for `default`. */
  readonly database: string | undefined;
  readonly hop: Hop | null;
}

/**
 * The node to which a call must be passed on; null if this one serves it. Throws a {@linkcode DkvError}
 * to refuse the call. `service/database_router.ts` decides.
 */
export type ProxyRoute = (call: ProxiedCall) => ProxyTarget | null;

/** {@linkcode Hop.via}, with commas. Older nodes send "1", and never pass such a request on again. */
export const PROXIED = "dkv-relayed";
/** {@linkcode Hop.epoch}. */
const EPOCH = "dkv-epoch";
/** The user in the certificate of the client. */
export const PROXIED_USER = "dkv-user";
/** The headers of Deno KV that the other node needs. */
const HTTP_HEADERS: readonly string[] = [
  "authorization",
  "x-denokv-version",
  "x-denokv-database-id",
  "x-transaction-domain-id",
];
/** Connections to one node. Further calls are refused. */
const CONNECTIONS_MAX = 16;
/** Calls of clients without permissions, which must not take the place of others. */
const UNVERIFIED_MAX = 100;
/** What all calls together may have waiting for other nodes. */
const QUEUED_BYTES_MAX = LIMITS.requestBytesMax / 2;
/** A message without its content, approximately. */
const MESSAGE_BYTES = 256;

/** To another node. */
interface Connection {
  readonly client: grpc.Client;
  calls: number;
}

interface CallProxyOptions {
  readonly route: ProxyRoute;
  readonly credentials: PeerCredentials;
  readonly isConnected: (nodeId: string) => boolean;
}

export class CallProxy {
  readonly #options: CallProxyOptions;
  /** For each request in flight: the function that ends it, and the node that has it. */
  readonly #inFlight = new Map<(error: DkvError) => void, string>();
  /** By address. */
  readonly #connections = new Map<string, Connection[]>();
  readonly #queuedBytes = new Budget(QUEUED_BYTES_MAX);
  readonly #unverified = new Budget(UNVERIFIED_MAX);

  constructor(options: CallProxyOptions) {
    this.#options = options;
  }

  /** Returns the call that passes this one on, or the same one if this node can serve it. */
  route(info: CallInfo): CallInfo {
    const { path } = info.method.definition;
    const { credentials, database, headers } = info;
    const hop = hopOf((name) => headerOf(headers, name));
    try {
      const target = this.#options.route({ path, credentials, database, hop });
      if (target === null || !PATH_REGEXP.test(path)) return info;
      return withHandler(
        info,
        (call) => this.#passOn(call, { ...target, info }),
      );
    } catch (error) {
      if (!(error instanceof DkvError)) throw error;
      return withHandler(info, (call) => call.emit("error", toStatus(error)));
    }
  }

  /**
   * Passes a request of Deno KV on, and returns the response of the other node.
   *
   * @throws {DkvError} UNREACHABLE if the node didn't get the request, OUTCOME_UNKNOWN if it may have.
   */
  async forward(
    request: HttpRequest,
    { body, nodeId, address, ...hop }: ProxyTarget & { body: Uint8Array },
  ): Promise<HttpResponse> {
    const headers = Object.fromEntries([
      ...hopHeaders(hop),
      ...HTTP_HEADERS.map((name) => [name, request.header(name)]),
      ["content-length", body.length],
    ].filter(([, value]) => value !== null));
    // Without an agent: on a reused connection that breaks, the outcome of a write would be unknown.
    const options = { method: request.method, headers, agent: false };
    const tls = this.#options.credentials.tlsOptions(null);
    try {
      const call = tls === null
        ? httpRequest(`http://${address}${request.path}`, options)
        : httpsRequest(`https://${address}${request.path}`, {
          ...options,
          ...tls,
        });
      const abort = (error: DkvError) => void call.destroy(error);
      this.#inFlight.set(abort, nodeId);
      call.on("close", () => this.#inFlight.delete(abort));
      const response = await new Promise<IncomingMessage>((resolve, reject) =>
        call.on("response", resolve).on("error", reject).end(body)
      );
      const isStream = response.headers["content-length"] === undefined;
      return {
        status: response.statusCode ?? 502,
        type: response.headers["content-type"] ?? "application/octet-stream",
        body: isStream
          ? bodyOf(response)
          : joinBytes(await Array.fromAsync(response)),
      };
    } catch (cause) {
      const { code, message } = cause as Error & { code?: string };
      throw new DkvError(
        code === "ECONNREFUSED" ? "UNREACHABLE" : "OUTCOME_UNKNOWN",
        `The node at ${address} did not respond: ${message}`,
        { cause },
      );
    }
  }

  /** Call every second. Without it, a request to a node that has become silent would wait forever. */
  tick(): void {
    for (const [abort, nodeId] of this.#inFlight) {
      if (this.#options.isConnected(nodeId)) continue;
      abort(
        new DkvError(
          "UNREACHABLE",
          `This node has lost its connection to ${nodeId}`,
        ),
      );
    }
  }

  close(): void {
    for (const { client } of [...this.#connections.values()].flat()) {
      client.close(); // Calls in flight end normally.
    }
    this.#connections.clear();
  }

  /** A connection with room for another call: on a full one, the call would have to wait. */
  #connectionTo(address: string): Connection | null {
    let open = this.#connections.get(address);
    if (open === undefined) {
      if (this.#connections.size >= LIMITS.nodesMax) this.close();
      open = [];
      this.#connections.set(address, open);
    }
    const free = open.find(({ calls }) => calls < LIMITS.concurrentStreamsMax);
    if (free !== undefined) return free;
    if (open.length >= CONNECTIONS_MAX) return null;
    const credentials = this.#options.credentials.to(null);
    const client = new grpc.Client(targetOf(address), credentials, {
      ...SERVER_NAME,
      "grpc.use_local_subchannel_pool": 1, // Otherwise, all clients share one connection.
      "grpc.max_receive_message_length": 2 * LIMITS.rangeBytesMax,
      "grpc.max_send_message_length": LIMITS.pipelineInFlightBytesMax,
    });
    const connection = { client, calls: 0 };
    open.push(connection);
    return connection;
  }

  #passOn(
    call: DuplexStream,
    { nodeId, address, isUnverified, info, ...hop }: ProxyTarget & {
      info: CallInfo;
    },
  ): void {
    const refuse = (reason: string) => {
      const text = `The node at ${address} is overloaded: ${reason}`;
      call.emit("error", toStatus(new DkvError("OVERLOADED", text)));
    };
    const isFull = isUnverified && this.#unverified.lacking(1) !== null;
    const connection = isFull ? null : this.#connectionTo(address);
    if (connection === null) {
      return refuse("too many calls are passed on to it");
    }
    const other = connection.client.makeBidiStreamRequest(
      call.getPath(),
      itself,
      itself,
      metadataOf(info, hop),
      { deadline: call.getDeadline() },
    );
    const abort = (error: DkvError) => {
      call.emit("error", toStatus(error));
      other.cancel();
    };
    this.#inFlight.set(abort, nodeId);
    connection.calls++;
    if (isUnverified) this.#unverified.charge(1);
    const queued = this.#queuedBytes.child(Infinity);
    call.on("data", (message: Buffer) => {
      if (this.#queuedBytes.isExceeded) {
        other.cancel();
        return refuse(`${this.#queuedBytes.used} bytes wait for it`);
      }
      const bytes = MESSAGE_BYTES + message.length;
      queued.charge(bytes);
      other.write(message, () => queued.release(Math.min(bytes, queued.used)));
    });
    call.on("end", () => other.end());
    call.on("cancelled", () => other.cancel());
    call.on("drain", () => other.resume());
    other.on("data", (message: Buffer) => {
      if (!call.write(message)) other.pause();
    });
    other.on("error", () => {}); // "status" follows.
    other.on("status", (status: grpc.StatusObject) => {
      this.#inFlight.delete(abort);
      connection.calls--;
      if (isUnverified) this.#unverified.release(1);
      queued.release(queued.used);
      if (status.code !== grpc.status.OK) call.emit("error", status);
      // The status overtakes responses that wait for a slow client.
      else if (other.readableEnded) call.end();
      else other.once("end", () => call.end());
    });
  }
}

/** Null for a request that comes from its client. */
export function hopOf(
  header: (name: string) => string | null | undefined,
): Hop | null {
  const via = header(PROXIED)?.split(",", LIMITS.nodesMax);
  return via ? { via, epoch: Number(header(EPOCH) ?? 0) } : null;
}

function hopHeaders({ via, epoch }: Hop): [string, string][] {
  return [[PROXIED, via.join()], [EPOCH, String(epoch)]];
}

/** The same call, with a handler that gets its messages as bytes. */
function withHandler(
  info: CallInfo,
  handler: (call: DuplexStream) => void,
): CallInfo {
  const definition: ServerMethod["definition"] = {
    path: info.method.definition.path,
    requestStream: true,
    responseStream: true,
    requestSerialize: (bytes) => bytes as Buffer,
    requestDeserialize: itself,
    responseSerialize: (bytes) => bytes as Buffer,
    responseDeserialize: itself,
  };
  return {
    ...info,
    isProxied: true,
    method: { ...info.method, definition, handler },
  };
}

/**
 * What the other node needs to know. Other headers of the client could break the connection, which all
 * clients of this node share.
 */
function metadataOf(
  { database, credentials }: CallInfo,
  hop: Hop,
): grpc.Metadata {
  const { token, user } = credentials;
  const metadata = new grpc.Metadata();
  for (const [name, value] of hopHeaders(hop)) metadata.set(name, value);
  if (database !== undefined) metadata.set(DATABASE_HEADER, database);
  if (token !== undefined) metadata.set(TOKEN_HEADER, token);
  // The other node trusts it, because it comes from a node.
  if (user !== null) metadata.set(PROXIED_USER, encodeURIComponent(user));
  return metadata;
}

function itself(bytes: Buffer): Buffer {
  return bytes;
}

/** True for a request that another node has passed on. Browsers always send an origin with POST. */
export function isProxied(request: HttpRequest): boolean {
  return hopOf(request.header) !== null && request.header("origin") === null;
}

/** The response to a watch. It ends if the connection breaks, and the client opens another watch. */
function bodyOf(response: IncomingMessage): BodySource {
  const parts = response[Symbol.asyncIterator]();
  return {
    next: () => parts.next().then(({ value }) => value ?? null, () => null),
    stop: () => void response.destroy(),
  };
}
