/**
 * Chooses the _route_ that serves a plain HTTP request, which is any request but a call of gRPC
 * itself, and first refuses requests from the web pages of other servers, except gRPC-Web from
 * `httpOrigins`. `node_routes.ts` lists a node's routes: for JSON and Deno KV clients, monitoring
 * tools and load balancers. The same routes work over HTTP/1.1 and HTTP/2.
 *
 * @module
 */

import type protobuf from "protobufjs";
import type { ByteStream, Pieces } from "../../base/encoding/bytes.ts";
import { isIpAddress, normalHost } from "../../base/network/address.ts";
import type { ErrorCode } from "../../base/errors.ts";
import { parseHostPort } from "../../base/network/host_port.ts";
import {
  Histogram,
  type MetricsText,
  REQUEST_BOUNDS_S,
} from "../../base/monitoring/metrics.ts";
import type { CallHandle } from "../../base/call.ts";
import type { Credentials } from "../authentication.ts";

export interface HttpRequest {
  readonly method: string;
  /** Without the query, and not normalized. */
  readonly path: string;
  /** The host and port that the client has connected to, as far as it knows. */
  readonly authority: string;
  /** The address at the other end of the connection, with its port. */
  readonly peer: string;
  readonly credentials: Credentials;
  /** The value of a header; null if it is missing. The name must be in lowercase. */
  header(name: string): string | null;
}

/** A body that is created at the pace of the client. */
export interface BodySource extends Pick<ByteStream, "next" | "stop"> {
  /** The size, if it is known. If the body ends earlier, the response is aborted. */
  readonly bytes?: number | undefined;
}

export interface HttpResponse {
  readonly status: number;
  readonly type: string;
  readonly body: Uint8Array | Pieces | BodySource;
  /** Names and values of further headers. */
  readonly headers?: readonly string[];
}

/** What the server must know about a browser that calls gRPC-Web or loads the console's files. */
export interface Browser {
  readonly acceptsGzip: boolean;
  /**
   * True if the request comes from the node's own console. The node never asks its connections to
   * reconnect elsewhere.
   */
  readonly isConsole: boolean;
  /** The CORS headers, without which a page of another origin can't read the response. */
  readonly headers: readonly string[];
}

/**
 * A request that a route has accepted by its headers. The route responds once the body has arrived.
 */
export interface AcceptedRequest {
  /** A short name for metrics. */
  readonly name: string;
  /** The maximum size of the body. */
  readonly bytesMax: number;
  /** Set if the request is served even while the node has too many connections. */
  readonly hasPriority?: true;
  /** Set for the files of the console. */
  readonly browser?: Browser;
  /** True if the request has a valid token, so it needn't queue with unauthenticated requests. */
  readonly hasLogin?: boolean;
  /** Called instead of `respond` if the server refuses the body. */
  onRefused?(code: ErrorCode): void;
  /** Called with the whole body, and with the request's client. */
  respond(
    body: Uint8Array,
    client: CallHandle,
  ): Promise<HttpResponse> | HttpResponse;
}

/** A request that calls a gRPC method of the server with JSON: see `json_call.ts`. */
export interface JsonMethod {
  readonly method: protobuf.Method;
  /**
   * If set, the call uses gRPC-Web instead of JSON. Its errors have the status 200, which browsers
   * don't log.
   */
  readonly browser?: Browser;
  /** True if the bodies of a call in gRPC-Web are in base64: see `web_text.ts`. */
  readonly isWebText?: boolean;
}

type Decision = AcceptedRequest | JsonMethod | HttpResponse;

/** Decides by its head what to do with a request. Null if it isn't for this route. */
export type Route = (request: HttpRequest) => Decision | null;

export interface HttpRoutesOptions {
  /** Tried in this order. */
  readonly routes: readonly Route[];
  /**
   * Routes that are tried first, and whatever the header `Host` says. They must give a web page no
   * data, because they aren't protected against DNS rebinding. Default: none.
   */
  readonly routesForAnyHost?: readonly Route[];
  /**
   * The names under which clients may reach the other routes, besides IP addresses and localhost.
   */
  readonly hostNames: ReadonlySet<string>;
  /** The origins of other servers whose pages may use gRPC-Web. Default: none. */
  readonly origins?: readonly string[];
  /** True if the port has TLS, so that its own origin begins with `https`. Default: false. */
  readonly isSecure?: boolean;
  /** The response if no route takes the request. */
  readonly notFound: string;
  /** Called with errors that no route has handled: bugs in dkv. */
  readonly onFatalError: (error: unknown) => void;
}

interface RouteStatistics {
  readonly durations: Histogram;
  /** By status. */
  readonly responses: Map<number, number>;
}

export class HttpRoutes {
  readonly #options: HttpRoutesOptions;
  readonly #statistics = new Map<string, RouteStatistics>();

  constructor(options: HttpRoutesOptions) {
    this.#options = options;
  }

  /**
   * Decides by its head what to do with a request. `isSpare` is true if the server has accepted the
   * request's connection although it has too many, so that health checks still get a response.
   */
  accept(
    request: HttpRequest,
    { isSpare }: { isSpare: boolean },
  ): Decision {
    const { routes, routesForAnyHost = [] } = this.#options;
    const accepted = this.#checkOrigin(request) ??
      decide(request, routesForAnyHost) ?? this.#checkHost(request) ??
      decide(request, routes);
    if (accepted !== null && "hasPriority" in accepted) return accepted;
    if (isSpare) return textResponse(503, "The node has too many connections");
    return accepted ?? textResponse(404, this.#options.notFound);
  }

  /** Responds to a complete request. */
  async respond(
    { name, respond }: AcceptedRequest,
    { body, client }: { body: Uint8Array; client: CallHandle },
  ): Promise<HttpResponse> {
    const startedMs = performance.now();
    let response: HttpResponse;
    try {
      response = await respond(body, client);
    } catch (error) {
      this.#options.onFatalError(error);
      // Not 5xx: clients would retry a request that may have taken effect.
      const text = "Internal error: the request may have taken effect";
      response = textResponse(409, text);
    }
    this.#count(name, response.status, performance.now() - startedMs);
    return response;
  }

  /** The durations of the routes with these names. Routes that were never used are left out. */
  durationsOf(names: readonly string[]): Histogram[] {
    return names.flatMap((name) => this.#statistics.get(name)?.durations ?? []);
  }

  writeMetrics(text: MetricsText): void {
    const all = [...this.#statistics];
    text.add({
      dkv_http_requests_total: [
        "HTTP requests, by route and status.",
        all.flatMap(([route, { responses }]) =>
          [...responses].map(([code, n]) =>
            [{ route, code: `${code}` }, n] as const
          )
        ),
      ],
      dkv_http_request_duration_seconds: [
        "The time from a complete HTTP request to the start of its response.",
        all.map(([route, { durations }]) => [{ route }, durations]),
      ],
    });
  }

  #count(name: string, status: number, ms: number): void {
    const known = this.#statistics.getOrInsertComputed(name, () => ({
      durations: new Histogram(REQUEST_BOUNDS_S),
      responses: new Map(),
    }));
    known.durations.observe(ms / 1000);
    known.responses.set(status, (known.responses.get(status) ?? 0) + 1);
  }

  /** Refuses a request that a web page of another server has made its visitor's browser send. */
  #checkOrigin({ header, authority, path }: HttpRequest): HttpResponse | null {
    const own = `${this.#options.isSecure ? "https" : "http"}://${authority}`;
    const origin = header("origin") ?? own;
    if (origin.toLowerCase() === own.toLowerCase()) return null;
    const isListed = this.#options.origins?.includes(origin);
    if (isListed && path.startsWith("/kvstore.v1.")) return null;
    const text =
      "Requests from web pages of other servers are refused. For gRPC-Web, list their origins in httpOrigins";
    return textResponse(403, text);
  }

  /**
   * Refuses a request whose header `Host` has an unknown name, to prevent DNS rebinding. A web page
   * can make its own name resolve to this node, but the browser then sends that name as the host.
   */
  #checkHost({ authority }: HttpRequest): HttpResponse | null {
    if (isKnownHost(authority, this.#options.hostNames)) return null;
    const host = hostOf(authority);
    // The host comes from the client, so the response repeats it only if it has harmless
    // characters.
    const shown = /^[\w.:-]{1,253}$/.test(host) ? host : "in the request";
    return textResponse(
      403,
      `This node doesn't expect requests for the host ${shown}. ` +
        "If it is right, add it to httpHosts in the configuration file",
    );
  }
}

/** False for a host name that may belong to a web page: see `HttpRoutesOptions.hostNames`. */
export function isKnownHost(
  authority: string,
  hostNames: ReadonlySet<string>,
): boolean {
  const host = hostOf(authority);
  return authority === "" || isIpAddress(host) || host === "localhost" ||
    hostNames.has(host);
}

/** Empty if the authority is malformed. */
function hostOf(authority: string): string {
  const parsed = parseHostPort(authority.replace(/:$/, ""), 80);
  return typeof parsed === "string" ? "" : normalHost(parsed.host);
}

function decide(request: HttpRequest, routes: readonly Route[]) {
  for (const route of routes) {
    const decision = route(request);
    if (decision !== null) return decision;
  }
  return null;
}

export function textResponse(status: number, text: string): HttpResponse {
  const body = new TextEncoder().encode(`${text}\n`);
  return { status, type: "text/plain; charset=utf-8", body };
}

export function jsonResponse(status: number, value: object): HttpResponse {
  const body = new TextEncoder().encode(JSON.stringify(value));
  return { status, type: "application/json", body };
}

/**
 * Describes the browser that has sent a request. The result allows the request's origin to read the
 * response, so the caller must have checked that origin.
 */
export function browserOf({ header, method, authority }: HttpRequest): Browser {
  const encodings = header("accept-encoding") ?? "";
  const origin = header("origin");
  return {
    acceptsGzip: /\bgzip\b(?!;q=0(\.0*)?(,|$))/.test(encodings),
    // A GET loads a file of the console. A call of gRPC-Web is a POST, and its origin decides.
    isConsole: method === "GET" || !!origin?.endsWith(`//${authority}`),
    headers: origin
      ? ["access-control-allow-origin", origin, "vary", "origin"]
      : [],
  };
}
