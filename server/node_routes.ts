/**
 * The plain HTTP that a node serves: monitoring on both of its ports, and Deno KV on the one for HTTP.
 *
 * @module
 */

import { type Config, hostNamesOf } from "../base/config.ts";
import { type HttpRequest, HttpRoutes, type Route } from "./http_routes.ts";
import { type MonitoringOptions, monitoringRoute } from "./monitoring.ts";

export interface NodeRoutesOptions extends MonitoringOptions {
  readonly config: Config;
  readonly denoKv: {
    readonly route: Route;
    /** True for a request that another node has passed on. */
    readonly isProxied: (request: HttpRequest) => boolean;
  };
  readonly onFatalError: (error: unknown) => void;
}

export class NodeRoutes {
  /**
   * On the port for gRPC clients. Like etcd, it accepts any host name, because web pages can't get
   * data from it.
   */
  readonly clientPort: HttpRoutes;
  readonly httpPort: HttpRoutes;

  constructor(options: NodeRoutesOptions) {
    const { config, denoKv, onFatalError } = options;
    const monitoring = monitoringRoute({
      health: options.health,
      writeMetrics: (text) => {
        options.writeMetrics(text);
        this.httpPort.writeMetrics(text);
      },
    });
    this.clientPort = new HttpRoutes({
      routes: [
        monitoring,
        (request) => denoKv.isProxied(request) ? denoKv.route(request) : null,
      ],
      hostNames: null,
      notFound:
        "Not found. This port is for gRPC, /health, /metrics and /version",
      onFatalError,
    });
    this.httpPort = new HttpRoutes({
      routes: [monitoring, denoKv.route],
      hostNames: hostNamesOf(config),
      notFound: "Not found",
      onFatalError,
    });
  }

  /** Refuses new requests and waits up to `timeoutMs` for the responses to the others. */
  async drain(timeoutMs: number): Promise<void> {
    const ports = [this.clientPort, this.httpPort];
    await Promise.all(ports.map((port) => port.drain(timeoutMs)));
  }
}
