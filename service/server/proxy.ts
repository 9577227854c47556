/**
 * Passes calls of clients on to another node if this node can't serve them itself: because its full
 * disk takes no more log entries, or because it has no intact replica of the database.
 *
 * The messages are passed on without decoding them, so this works for all methods of gRPC, and for
 * Deno KV. All go to the other node's address for gRPC, the only one that every node may connect
 * to.
 *
 * @module
 */

import type { Buffer } from "node:buffer";
import { Budget } from "../../base/budget.ts";
import { WRITE_ID_HEADER } from "../../proto/formats/write_id.ts";
import {
  CLUSTER_HEADER,
  DATABASE_HEADER,
  grpcStatus,
  NODE_HEADER,
  REQUIRE_LEADER_HEADER,
  statusIn,
  TOKEN_HEADER,
  toStatus,
} from "./call.ts";
import { LIMITS } from "../../base/limits.ts";
import { DkvError, type ErrorCode, isErrorCode } from "../../base/errors.ts";
import type { Credentials } from "../authentication.ts";
import type { Hop, ProxyTarget } from "../database_router.ts";
import type { PeerCredentials } from "../../base/tls/peer_credentials.ts";
import { headerOf } from "../../base/http2/headers.ts";
import type { Headers } from "../../base/http2/hpack.ts";
import { MessageReader, prefixOf } from "../../base/http2/message_reader.ts";
import type { CallInfo, ServerCall } from "./server_call.ts";
import { Upstream, type UpstreamCall } from "./upstream.ts";
import { joinBytes, lengthOf } from "../../base/bytes.ts";
import type { HttpRequest, HttpResponse } from "./http_routes.ts";

/**
 * Methods that need the current state of the store, not this node's own state. Logins stay here,
 * where the address of the client limits its attempts.
 */
const PATH_REGEXP =
  /^\/(kvstore\.v1\.(KeyValue|Queues|History|Databases)|etcdserverpb\.(KV|Watch|Lease|Auth)|v3(lock|election)pb\.\w+)\/(?!Authenticate$)/;
/** Methods about the node itself. */
const NODE_PATH_REGEXP = /^\/kvstore\.v1\.Cluster\/(Status|Activity)$/;

/** Which method is called, by whom, and for which database. */
export interface ProxiedCall {
  readonly path: string;
  readonly credentials: Credentials;
  /** Undefined for `default`. */
  readonly database: string | undefined;
  readonly hop: Hop | null;
  /** The node that the client has asked for, if any. */
  readonly nodeId?: string | undefined;
}

/**
 * The node to which a call must be passed on; null if this node serves it. Throws a {@linkcode
 * DkvError} to refuse the call. `service/database_router.ts` decides.
 */
export type ProxyRoute = (call: ProxiedCall) => ProxyTarget | null;

/** A call that this node makes for a client. */
export interface OwnCall extends Pick<Credentials, "token" | "user"> {
  readonly nodeId: string;
  readonly address: string;
  /** The encoded request. */
  readonly message: Uint8Array;
}

/** {@linkcode Hop.via}, with commas. */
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
/** Calls of clients without permissions, which must not take the place of others. */
const UNVERIFIED_MAX = 100;
/** The most bytes that all calls together may have waiting for other nodes. */
const QUEUED_BYTES_MAX = LIMITS.requestBytesMax / 2;
/**
 * A response of Deno KV begins when it is complete or has this size, so the response to a write is
 * never cut off.
 */
const BUFFERED_BYTES_MAX = 256 * 1024;
/** Far below the size at which the other node closes the connection, which all clients share. */
const HEADER_CHARACTERS_MAX = LIMITS.headerBytesMax / 4;

interface CallProxyOptions {
  readonly route: ProxyRoute;
  readonly credentials: PeerCredentials;
  readonly isConnected: (nodeId: string) => boolean;
}

export class CallProxy {
  readonly #options: CallProxyOptions;
  /** All connections, and the connections that gRPC calls share. */
  readonly #upstreams = new Set<Upstream>();
  readonly #shared = new Set<Upstream>();
  readonly #queuedBytes = new Budget(QUEUED_BYTES_MAX);
  readonly #unverified = new Budget(UNVERIFIED_MAX);

  constructor(options: CallProxyOptions) {
    this.#options = options;
  }

  /**
   * Returns a call that passes `info` on to another node, or `info` itself if this node can serve
   * it.
   */
  route(info: CallInfo): CallInfo {
    const { path } = info.method.definition;
    const { credentials, database, headers } = info;
    const hop = hopOf((name) => headerOf(headers, name));
    const nodeId = NODE_PATH_REGEXP.test(path)
      ? headerOf(headers, NODE_HEADER)
      : undefined;
    try {
      const proxied = { path, credentials, database, hop, nodeId };
      const target = this.#options.route(proxied);
      if (target === null || !nodeId && !PATH_REGEXP.test(path)) return info;
      return withHandler(info, (call) => this.#passOn(call, info, target));
    } catch (error) {
      if (!(error instanceof DkvError)) throw error;
      return withHandler(info, (call) => call.emit("error", toStatus(error)));
    }
  }

  /**
   * Passes on a running call with a single request, which must be safe to repeat. Its handler must
   * not respond any more. False if this node is the one to serve it.
   *
   * @param login Replaces the token of the call, which may have expired while the call was waiting.
   */
  takeOver(
    call: ServerCall,
    login: Pick<Credentials, "token" | "user">,
  ): boolean {
    const credentials = { ...call.info.credentials, ...login };
    const { original, method } = this.route({ ...call.info, credentials });
    if (original === undefined) return false;
    method.handler(call, () => {});
    call.emit("data", call.message);
    call.emit("end");
    return true;
  }

  /**
   * Passes a request of Deno KV on, and returns the response of the other node.
   *
   * @throws {DkvError} UNREACHABLE if the node didn't get the request, OUTCOME_UNKNOWN if it may
   *   have.
   */
  forward(
    request: HttpRequest,
    { body, ...target }: ProxyTarget & { body: Uint8Array },
  ): Promise<HttpResponse> {
    const { promise, resolve, reject } = Promise.withResolvers<HttpResponse>();
    const headers = headersOf(target, [
      ...HTTP_HEADERS.map((name) => [name, request.header(name)] as const),
      ["content-length", String(body.length)],
    ]);
    let head: Headers = [];
    const pieces: Uint8Array[] = [];
    let isOver = false;
    let wake = () => {};
    const stop = () => {
      isOver = true;
      other.cancel();
      wake();
    };
    const next = async () => {
      if (pieces.length === 0 && !isOver) {
        other.resume();
        await new Promise<void>((resolve) => wake = resolve);
      }
      return pieces.length === 0 ? null : joinBytes(pieces.splice(0));
    };
    const respond = () => {
      const length = headerOf(head, "content-length");
      resolve({
        status: Number(headerOf(head, ":status")),
        type: headerOf(head, "content-type") ?? "application/octet-stream",
        body: { next, stop, bytes: length ? Number(length) : undefined },
      });
    };
    // A new connection: on a reused one that breaks, the outcome of a write would be unknown.
    const upstream = this.#connect(target);
    const other = upstream.call(request.path, headers, {
      onHeaders(headers) {
        head = headers;
        // A watch. It ends if the connection breaks, and the client opens another one.
        if (headerOf(head, "content-length") === undefined) respond();
      },
      onData(data) {
        pieces.push(data);
        wake();
        if (lengthOf(pieces) < BUFFERED_BYTES_MAX) return true;
        respond();
        return false;
      },
      onEnd() {
        respond();
        stop();
      },
      onError(reason) {
        const code = upstream.hasConnected ? "OUTCOME_UNKNOWN" : "UNREACHABLE";
        reject(noResponse(target, reason, code));
        stop();
      },
    });
    other.send(body);
    other.end();
    upstream.retire();
    return promise;
  }

  /**
   * Calls a gRPC method with a stream of responses, which arrive only as fast as they are read. The
   * stream fails with the other node's {@linkcode DkvError}, or with UNREACHABLE.
   */
  stream(path: string, call: OwnCall): ReadableStream<Uint8Array> {
    const target = { ...call, via: [], epoch: 0 };
    const upstream = this.#sharedTo(target);
    const reader = new MessageReader(2 * LIMITS.backupFrameBytesMax);
    const headers = grpcHeadersOf({ credentials: call }, target);
    let other: UpstreamCall;
    const start = (queue: ReadableStreamDefaultController<Uint8Array>) => {
      other = upstream.call(path, headers, {
        onData(data) {
          try {
            for (const message of reader.read(data)) queue.enqueue(message);
          } catch (error) {
            other.cancel();
            queue.error(error);
          }
          return (queue.desiredSize ?? 0) > 0;
        },
        onEnd(trailers) {
          if (queue.desiredSize === null) return; // The stream has failed.
          const { code, message, ownCode = "" } = statusIn(trailers);
          if (code === 0) return queue.close();
          const known = isErrorCode(ownCode) ? ownCode : "UNREACHABLE";
          queue.error(new DkvError(known, message));
        },
        onError: (reason) => queue.error(noResponse(target, reason)),
      });
      other.send(joinBytes([prefixOf(call.message.length), call.message]));
      other.end();
    };
    return new ReadableStream({
      start,
      pull: () => other.resume(),
      cancel: () => other.cancel(),
    });
  }

  /**
   * Call every second. Without it, a request to a node that has become silent would wait forever.
   */
  tick(): void {
    for (const upstream of this.#upstreams) {
      const { nodeId } = upstream.options;
      if (this.#options.isConnected(nodeId)) upstream.tick();
      else upstream.destroy(`this node has lost its connection to ${nodeId}`);
    }
  }

  /** Calls in flight end normally. */
  close(): void {
    for (const upstream of this.#upstreams) upstream.retire();
  }

  #connect({ nodeId, address }: ProxyTarget): Upstream {
    const upstream = new Upstream({
      nodeId,
      address,
      tls: this.#options.credentials.tlsOptions(null),
      queuedBytes: this.#queuedBytes.child(Infinity),
      onClose: () => {
        this.#upstreams.delete(upstream);
        this.#shared.delete(upstream);
      },
    });
    this.#upstreams.add(upstream);
    return upstream;
  }

  /** A connection with room for another call: on a full one, the call would have to wait. */
  #sharedTo(target: ProxyTarget): Upstream {
    for (const upstream of this.#shared) {
      if (upstream.options.address !== target.address) continue;
      if (upstream.isUsable) return upstream;
    }
    const upstream = this.#connect(target);
    this.#shared.add(upstream);
    return upstream;
  }

  /**
   * If the target takes no connection, for example because it is stopping, the call goes to another
   * replica: clients of etcd don't repeat a write themselves.
   */
  #passOn(call: ServerCall, info: CallInfo, first: ProxyTarget): void {
    const { path } = info.method.definition;
    let target = first;
    let upstream: Upstream | null = null;
    let other: UpstreamCall | undefined;
    /** The request so far, until a node has received it. Null is its end. */
    let unsent: (Uint8Array | null)[] = [];
    const send = (piece: Uint8Array | null) => {
      if (upstream?.hasConnected) unsent = [];
      else unsent.push(piece);
      if (piece === null) other?.end();
      else other?.send(piece);
    };
    const refuse = (reason: string) => {
      const text = `The node at ${target.address} is overloaded: ${reason}`;
      call.emit("error", toStatus(new DkvError("OVERLOADED", text)));
    };
    const onError = (reason: string) => {
      const next = upstream?.hasConnected ? null : this.#after(target, info);
      if (next === null) return call.fail(noResponse(target, reason));
      target = next;
      open();
    };
    const open = () => {
      upstream = this.#sharedTo(target);
      try {
        other = upstream.call(path, grpcHeadersOf(info, target), {
          onData: (data) => call.writeEncoded(data),
          onEnd: (trailers) => endWith(call, trailers),
          onError,
        });
      } catch (error) {
        if (!(error instanceof DkvError)) throw error;
        return void call.emit("error", toStatus(error));
      }
      unsent.splice(0).forEach(send);
    };
    if (first.isUnverified && !this.#unverified.tryAcquire(1)) {
      return refuse("too many calls are passed on to it");
    }
    call.on("data", (message: Buffer) => {
      target.renewToken?.();
      const { isExceeded, used } = this.#queuedBytes;
      if (isExceeded) return refuse(`${used} bytes wait for it`);
      send(joinBytes([prefixOf(message.length), message]));
    });
    call.on("end", () => send(null)).on("drain", () => other?.resume());
    call.on("close", () => {
      other?.cancel();
      if (first.isUnverified) this.#unverified.release(1);
    });
    open();
  }

  /** The node to try after one that took no connection; null if there is none. */
  #after(
    failed: ProxyTarget,
    { method, credentials, database }: CallInfo,
  ): ProxyTarget | null {
    const hop = { epoch: 0, via: [...failed.via, failed.nodeId] };
    const { path } = method.definition;
    if (NODE_PATH_REGEXP.test(path)) return null;
    const next = this.#options.route({ path, credentials, database, hop });
    return next === null || hop.via.includes(next.nodeId) ? null : next;
  }
}

function noResponse(
  { address }: ProxyTarget,
  reason: string,
  code: ErrorCode = "UNREACHABLE",
): DkvError {
  const text = `The node at ${address} did not respond: ${reason}`;
  return new DkvError(code, text);
}

/** Ends a call with the status from another node. */
function endWith(call: ServerCall, trailers: Headers): void {
  const { code, message, ownCode } = statusIn(trailers);
  if (code === 0) call.end();
  else call.emit("error", grpcStatus({ code, message }, ownCode));
}

/** Null for a request that comes from its client. */
export function hopOf(
  header: (name: string) => string | null | undefined,
): Hop | null {
  const via = header(PROXIED)?.split(",", LIMITS.nodesMax);
  return via ? { via, epoch: Number(header(EPOCH) ?? 0) } : null;
}

/** Leaves out the headers without a value. @throws {DkvError} REQUEST_TOO_LARGE */
function headersOf(
  { via, epoch }: Hop,
  others: readonly (readonly [string, string | null | undefined])[],
): Headers {
  const headers = [PROXIED, via.join(), EPOCH, String(epoch)];
  for (const [name, value] of others) {
    if (typeof value === "string") headers.push(name, value);
  }
  const { length } = headers.join("");
  if (length <= HEADER_CHARACTERS_MAX) return headers;
  const text =
    `The headers have ${length} characters, at most ${HEADER_CHARACTERS_MAX}`;
  throw new DkvError("REQUEST_TOO_LARGE", text);
}

/** The same call, with a handler that gets its messages as bytes. */
function withHandler(
  info: CallInfo,
  handler: (call: ServerCall) => void,
): CallInfo {
  // The handler writes only encoded data, so the codec of responses doesn't matter.
  const definition = {
    ...info.method.definition,
    requestStream: true,
    requestDeserialize: (bytes: Buffer) => bytes,
  };
  return {
    ...info,
    original: info.method,
    method: { ...info.method, definition, handler },
  };
}

/**
 * What the other node needs to know. Other headers of the client could break the connection, which
 * all clients of this node share.
 */
function grpcHeadersOf(
  info: Partial<Omit<CallInfo, "credentials">> & {
    credentials: Pick<Credentials, "token" | "user">;
  },
  target: ProxyTarget,
): Headers {
  const { token, user } = info.credentials;
  return headersOf(target, [
    ["content-type", "application/grpc"],
    ["grpc-timeout", info.timeout],
    [DATABASE_HEADER, info.database],
    [TOKEN_HEADER, target.renewToken?.() ?? token],
    ...[CLUSTER_HEADER, REQUIRE_LEADER_HEADER, WRITE_ID_HEADER].map((name) =>
      [name, headerOf(info.headers ?? [], name)] as const
    ),
    // The other node trusts it, because it comes from a node.
    [PROXIED_USER, user && encodeURIComponent(user)],
  ]);
}

/** True for a request that another node has passed on. Browsers always send an origin with POST. */
export function isProxied(request: HttpRequest): boolean {
  return hopOf(request.header) !== null && request.header("origin") === null;
}
