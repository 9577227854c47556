/**
 * The routes for monitoring tools and load balancers. They respond like etcd.
 *
 * @module
 */

import { MetricsText } from "../base/metrics.ts";
import type { Readiness } from "../base/readiness.ts";
import type { HttpResponse, Route } from "./http_routes.ts";

export interface MonitoringOptions {
  readonly health: { readonly readiness: Readiness };
  writeMetrics(text: MetricsText): void;
}

/** The version of etcd whose API dkv serves. */
const ETCD_VERSION = "3.5.0";

/** Serves `/health`, `/livez`, `/readyz`, `/metrics` and `/version`. */
export function monitoringRoute(options: MonitoringOptions): Route {
  const pages: Readonly<Record<string, () => HttpResponse>> = {
    "/health": () => {
      const { isReady, reason } = options.health.readiness;
      return json(isReady ? 200 : 503, { health: String(isReady), reason });
    },
    // A restart helps with nothing that a node can report: after a fatal error, it exits by itself.
    "/livez": () => probe({ ...options.health.readiness, isReady: true }),
    "/readyz": () => probe(options.health.readiness),
    "/metrics": () => {
      const text = new MetricsText();
      options.writeMetrics(text);
      return page(200, { type: MetricsText.type, text: text.toString() });
    },
    "/version": () =>
      json(200, { etcdserver: ETCD_VERSION, etcdcluster: ETCD_VERSION }),
  };
  return ({ method, path }) => {
    const respond = Object.hasOwn(pages, path) ? pages[path] : undefined;
    if (respond === undefined || method !== "GET") return null;
    return { name: path.slice(1), bytesMax: 0, hasPriority: true, respond };
  };
}

/** `ok` or `not ready`, and the reason in a second line if there is one. */
function probe({ isReady, reason }: Readiness): HttpResponse {
  const text = `${isReady ? "ok" : "not ready"}\n${reason && `${reason}\n`}`;
  return page(isReady ? 200 : 503, { type: "text/plain; charset=utf-8", text });
}

function json(status: number, value: Record<string, string>): HttpResponse {
  return page(status, {
    type: "application/json",
    text: JSON.stringify(value),
  });
}

function page(
  status: number,
  { type, text }: { type: string; text: string },
): HttpResponse {
  return { status, type, body: new TextEncoder().encode(text) };
}
