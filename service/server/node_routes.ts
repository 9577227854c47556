/**
 * The plain HTTP that a node serves: monitoring and gRPC-Web on both of its ports, etcd's gateway
 * (its API in JSON) on the gRPC port, and Deno KV and the console on the HTTP port.
 *
 * @module
 */

import type { Readiness } from "../../base/monitoring/readiness.ts";
import { MetricsText } from "../../base/monitoring/metrics.ts";
import { type Config, hostNamesOf } from "../../base/config.ts";
import {
  type HttpResponse,
  HttpRoutes,
  isKnownHost,
  jsonResponse,
  type Route,
  textResponse,
} from "./http_routes.ts";
import type { Credentials } from "../authentication.ts";
import { isProxied } from "./proxy.ts";

/**
 * The etcd version that a node reports: the release that the tests compare dkv with. The patch
 * number matters: kube-apiserver 1.34 sends progress requests only from 3.5.13 on, and kubeadm 1.34
 * requires 3.5.24.
 */
export const ETCD_VERSION = "3.5.30";
/** As in etcd, the version of a cluster has no patch number. */
export const ETCD_CLUSTER_VERSION = "3.5.0";

/**
 * The monitoring routes accept and ignore a body up to this size, because Patroni 3.0.2 sends
 * `GET /version` with the body `{}`.
 */
const IGNORED_BODY_BYTES_MAX = 1024;

/** Who asks for the metrics. */
export interface Scraper {
  readonly credentials: Credentials;
  /** False if the request may come from a web page whose own host name points to this node. */
  readonly hasKnownHost: boolean;
}

export interface NodeRoutesOptions {
  readonly readiness: () => Readiness;
  /** The types of etcd's alarms that affect this node. Default: none. */
  readonly alarms?: () => readonly string[];
  writeMetrics(text: MetricsText, reader: Scraper): void;
  readonly config: Config;
  /** True if the ports have TLS. */
  readonly isSecure: boolean;
  readonly gateway: Route;
  readonly denoKv: Route;
  /** dkv's own API in gRPC-Web. */
  readonly web: Route;
  /** The console's files. */
  readonly console: Route;
  readonly onFatalError: (error: unknown) => void;
}

export class NodeRoutes {
  /** The routes on the port for gRPC clients. As in etcd, monitoring works under any host name. */
  readonly clientPort: HttpRoutes;
  readonly httpPort: HttpRoutes;

  constructor(options: NodeRoutesOptions) {
    const { config, isSecure, gateway, web, denoKv, onFatalError } = options;
    const shared = {
      hostNames: hostNamesOf(config),
      origins: config.httpOrigins,
      isSecure,
      onFatalError,
    };
    const monitoring = monitoringRoute({
      ...options,
      writeMetrics: (text, reader) => {
        options.writeMetrics(text, reader);
        this.httpPort.writeMetrics(text);
      },
    });
    this.clientPort = new HttpRoutes({
      ...shared,
      routes: [web, gateway],
      routesForAnyHost: [
        monitoring,
        // Other nodes pass requests of Deno KV on to this port (`proxy.ts`).
        (request) => isProxied(request) ? denoKv(request) : null,
      ],
      notFound:
        "Not found. This port is for gRPC, /v3/, /health, /metrics and /version",
    });
    this.httpPort = new HttpRoutes({
      ...shared,
      routes: [monitoring, options.console, web, denoKv],
      notFound: "Not found",
    });
  }
}

type Page = (query: string, reader: Scraper) => HttpResponse;

/** Responds like etcd to `/health`, `/livez`, `/readyz`, `/metrics` and `/version`. */
function monitoringRoute(options: NodeRoutesOptions): Route {
  const pages: Readonly<Record<string, Page>> = {
    "/health": (query) => {
      const { isReady, reason } = healthOf(options, new URLSearchParams(query));
      const health = String(isReady);
      return jsonResponse(isReady ? 200 : 503, { health, reason });
    },
    // A node that responds is always alive. A failed liveness probe causes a restart, which solves
    // none of the problems that a node can report, and after a fatal error, the node exits by
    // itself.
    "/livez": () => probe({ ...options.readiness(), isReady: true }),
    "/readyz": () => probe(options.readiness()),
    "/metrics": (_, reader) => {
      const text = new MetricsText();
      options.writeMetrics(text, reader);
      const body = new TextEncoder().encode(text.toString());
      return { status: 200, type: MetricsText.type, body };
    },
    "/version": () =>
      jsonResponse(200, {
        etcdserver: ETCD_VERSION,
        etcdcluster: ETCD_CLUSTER_VERSION,
      }),
  };
  const hostNames = hostNamesOf(options.config);
  return ({ method, path, authority, header, credentials }) => {
    const respond = Object.hasOwn(pages, path) ? pages[path] : undefined;
    if (respond === undefined || method !== "GET") return null;
    return {
      name: path.slice(1),
      bytesMax: IGNORED_BODY_BYTES_MAX,
      hasPriority: true,
      respond: () =>
        respond(header(":path")?.slice(path.length) ?? "", {
          credentials,
          hasKnownHost: isKnownHost(authority, hostNames),
        }),
    };
  };
}

/**
 * The result of `/health`, with the query parameters of etcd 3.5.30: `serializable=true` ignores
 * whether the node is ready, and `exclude=NOSPACE` ignores that alarm. Liveness probes use both.
 */
function healthOf(
  options: NodeRoutesOptions,
  query: URLSearchParams,
): Readiness {
  const readiness = options.readiness();
  if (!readiness.isReady && !query.has("serializable", "true")) {
    return readiness;
  }
  const alarm = options.alarms?.().find((type) => !query.has("exclude", type));
  return alarm === undefined
    ? { ...readiness, isReady: true }
    : { isReady: false, reason: `ALARM ${alarm}` };
}

/** `ok` or `not ready`, and the reason in a second line if there is one. */
function probe({ isReady, reason }: Readiness): HttpResponse {
  const text = `${isReady ? "ok" : "not ready"}${reason && `\n${reason}`}`;
  return textResponse(isReady ? 200 : 503, text);
}
