/**
 * The ports of a node, with its certificate: the gRPC port, which also answers some plain HTTP, and
 * an optional HTTP port (`../server/node_routes.ts`). They open before the node has joined its
 * cluster, and during a slow load of its data, because health checks, metrics and starting peers
 * need answers meanwhile. `node.ts` takes them through these stages:
 *
 * 1. `listen` opens the ports. The gRPC calls of clients wait for the APIs. If the start takes
 *    long, `listen` or `node.ts` calls `setNotReady` without `isBrief`, and the server then refuses
 *    these calls with NO_LEADER. Until stage 3, the HTTP APIs respond with 503.
 * 2. The node has loaded its data, so `host()` is no longer null. The readiness and the figures of
 *    the databases now come from that object (`cluster/host.ts`), which has the replicas and the
 *    peers. `node.ts` waits briefly for the load, so a quick load ends before stage 1.
 * 3. `openApis` sets `apis`, and `node.ts` ends the start with `setNotReady(null)`. The waiting
 *    calls are served, and the HTTP APIs work.
 *
 * The server and the routes are made once, in the constructor. So their callbacks look up `host()`
 * and `apis` on each use, and have an answer for the time when these are null.
 *
 * @module
 */

import { isLoopback } from "../../base/network/address.ts";
import {
  type Address,
  type Config,
  hostNamesOf,
  isBehindProxy,
  isLocal,
  nodeOf,
} from "../../base/config.ts";
import { DkvError, hasCode } from "../../base/errors.ts";
import { memoryLimitOf } from "../../base/resources/memory.ts";
import type { MetricsText } from "../../base/monitoring/metrics.ts";
import { NodeResources } from "../../base/resources/resources.ts";
import type { CertificatePaths } from "../../base/tls/certificate_files.ts";
import { NodeCertificate } from "../../base/tls/node_certificate.ts";
import { readerOf } from "../../cluster/monitoring/database_metrics.ts";
import type { NodeFigures } from "../../cluster/monitoring/metrics.ts";
import type { Peers } from "../../cluster/peer/peers.ts";
import { PEER_SERVICE } from "../../cluster/peer/rpc.ts";
import type { Replicas } from "../../cluster/replicas/replicas.ts";
import { consoleFiles } from "../console/routes.ts";
import { type Route, textResponse } from "../server/http_routes.ts";
import { NodeRoutes, type Scraper } from "../server/node_routes.ts";
import { GrpcServer } from "../server/server.ts";
import { Apis, type ApisOptions } from "./apis.ts";
import type { HostParts } from "../host_services.ts";
import type { NodeHealth } from "../../cluster/monitoring/health.ts";

const UNPROTECTED =
  "With httpHosts, other machines can reach this node, so its HTTP APIs need a login. Run: dkv auth enable";
const LISTEN_RETRY_MS = 500;

/** What the ports report about `cluster/host.ts`. */
interface ReportedHost {
  readonly replicas: Pick<Replicas, "defaultGroup">;
  readonly peers: Pick<Peers, "connected" | "outbound">;
  readonly health: Pick<NodeHealth, "readiness" | "isCutOff">;
  readonly figures: NodeFigures;
}

export interface PortsOptions extends Omit<ApisOptions, "server"> {
  readonly directory: string;
  /** Null until the node has loaded its data. */
  readonly host: () => ReportedHost | null;
  readonly isStarting: () => boolean;
  readonly isRunning: () => boolean;
}

export class Ports {
  readonly server: GrpcServer;
  /** Null until the node takes part in the cluster. */
  apis: Apis | null = null;
  readonly #options: PortsOptions;
  readonly #certificate: NodeCertificate | null;
  readonly #http: NodeRoutes;
  /**
   * The id of the cluster; empty until it is known. It is cached here because every call needs it,
   * and it never changes.
   */
  #clusterId = "";

  constructor(options: PortsOptions) {
    this.#options = options;
    this.#certificate = options.certificate;
    this.server = this.#makeServer();
    this.server.setNotReady(`${options.id} is starting`, { isBrief: true });
    this.#http = this.#makeRoutes();
  }

  /**
   * Opens the node's ports. While its host name doesn't resolve to this machine, it calls
   * `onWaiting` and tries again, because DNS often lags behind the start of a container.
   */
  async listen(onWaiting: () => void): Promise<void> {
    const { config, id, monitor: { logger }, isStarting } = this.#options;
    const { address: grpcAddress, listen, listenHttp } = nodeOf(config, id);
    this.#watchCertificate();
    const ports = [
      [listen, { routes: this.#http.clientPort }],
      [listenHttp, { routes: this.#http.httpPort, grpcAddress }],
    ] as const;
    let logged = "";
    for (const [address, options] of ports) {
      while (address !== null && isStarting()) {
        try {
          await this.server.listen(address, options);
          break;
        } catch (error) {
          if (!hasCode(error, "UNREACHABLE")) throw error;
          if (error.message !== logged) {
            logger.warn(`waiting: ${error.message}`);
          }
          logged = error.message;
          // This wait may be long, so calls are refused from now on.
          this.server.setNotReady(`${id} is starting`);
          onWaiting();
          await new Promise((resolve) => setTimeout(resolve, LISTEN_RETRY_MS));
        }
      }
    }
    this.#warnOfLoopback(listen, { field: "listen", flag: "--listen" });
    this.#warnOfLoopback(listenHttp, {
      field: "listenHttp",
      flag: "--listen-http",
    });
    // The node was stopped while it opened a port.
    if (!isStarting()) this.server.destroy();
  }

  /**
   * Debian and Ubuntu resolve a machine's own name to 127.0.1.1. Nodes that are listed by such
   * names would wait for each other without saying why.
   */
  #warnOfLoopback(
    address: Address | null,
    { field, flag }: { field: string; flag: string },
  ): void {
    if (address === null || isLoopback(address.host)) return;
    const { host, port } = address;
    const ipAddress = this.server.ipAddressOf(port);
    if (ipAddress === undefined || !isLoopback(ipAddress)) return;
    this.#options.monitor.logger.warn(
      `other machines cannot reach port ${port}: ${host} resolves to the loopback address ` +
        `${ipAddress} here. Correct /etc/hosts. If you cannot, name this machine's address with ` +
        `${flag} ADDRESS:${port}, or with "${field}" in the configuration file`,
    );
  }

  /**
   * Adds the APIs to the server. Until this call, the server tells clients that the node starts.
   */
  openApis(host: HostParts): void {
    this.apis = new Apis(host, { ...this.#options, server: this.server });
  }

  #makeServer(): GrpcServer {
    const { config, directory, host, id, monitor, scheduler } = this.#options;
    return new GrpcServer({
      resources: new NodeResources(scheduler, memoryLimitOf(config.settings)),
      counts: monitor.counts,
      // The calls of other nodes are served even if there are too many connections.
      priority: PEER_SERVICE,
      // The server opens this path to find out how many file descriptors are free.
      readable: directory,
      tls: this.#certificate,
      proxyTo: (call) => this.apis?.proxyTo(call) ?? null,
      clusterId: () =>
        this.#clusterId ||= host()?.replicas.defaultGroup.clusterId ?? "",
      onTick: () =>
        monitor.tick(() => [
          ...this.server.durations,
          ...this.apis?.grpc.operations.durations ?? [],
          ...this.#http.httpPort.durationsOf(["snapshot_read", "atomic_write"]),
        ]),
      isConnected: (nodeId) => host()?.peers.connected(nodeId) ?? false,
      isCutOff: () => host()?.health.isCutOff ?? false,
      databaseOf: (credentials) =>
        this.apis?.services.admin.authentication.databaseOf(credentials),
      refusalOfLogin: (credentials) =>
        this.apis === null
          ? new DkvError("NO_LEADER", `${id} is starting`)
          : this.apis.services.admin.refusalOfLogin(credentials),
    });
  }

  /** What the node serves over plain HTTP, also before it takes part in the cluster. */
  #makeRoutes(): NodeRoutes {
    const { config, host, monitor, isRunning, onFailure } = this.#options;
    const readiness = () =>
      host()?.health.readiness ??
        { isReady: false, reason: this.server.notReady ?? "" };
    // Until the APIs exist, their routes respond with 503. Clients try again after that status,
    // but would give up after 404.
    const whenServing = (routeOf: (apis: Apis) => Route): Route => (request) =>
      this.apis === null
        ? textResponse(503, readiness().reason)
        : routeOf(this.apis)(request);
    const guarded = (route: Route): Route => (request) => {
      const decision = route(request);
      const isCall = decision !== null && "method" in decision;
      return isCall && this.#isHttpUnprotected
        ? textResponse(403, UNPROTECTED)
        : decision;
    };
    return new NodeRoutes({
      config,
      isSecure: this.#certificate !== null,
      gateway: whenServing(({ etcd }) => guarded(etcd.gateway)),
      // Deno KV isn't `guarded`: its requests always need a token, and the public token for
      // development isn't valid behind a proxy.
      denoKv: whenServing(({ denoKv }) => (request) => denoKv.route(request)),
      web: whenServing(({ grpc }) => guarded(grpc.web)),
      console: consoleFiles(),
      readiness,
      alarms: () => isRunning() ? this.apis?.etcd.alarms() ?? [] : [],
      writeMetrics: (text, reader) =>
        monitor.runSideTask(
          "collecting the metrics",
          () => this.#writeMetrics(text, reader),
        ),
      onFatalError: onFailure,
    });
  }

  /**
   * True if an HTTP proxy lets other machines reach this node, and authentication is disabled. The
   * node then refuses calls over HTTP. It still serves gRPC, so that its operator can enable
   * authentication. A node that other machines reach directly needs no such guard, because
   * `isExposed` in `../admission.ts` protects such a node.
   */
  get #isHttpUnprotected(): boolean {
    const { config, id } = this.#options;
    return isBehindProxy(config) && !config.isInsecure &&
      isLocal(nodeOf(config, id)) &&
      !this.apis?.services.admin.authentication.isEnabled;
  }

  #writeMetrics(
    text: MetricsText,
    { credentials, hasKnownHost }: Scraper,
  ): void {
    const { counts, logger, metrics } = this.#options.monitor;
    const host = this.#options.host();
    if (host === null) metrics.writeWaiting(text);
    else {
      const { connections, limits } = this.server;
      // Without authentication, anybody may see how much data the databases have. That must not
      // include a web page that has pointed its own host name at this node.
      const mayBePage = !hasKnownHost && credentials.user === null &&
        !this.apis?.services.admin.authentication.isEnabled;
      const admin = this.#isHttpUnprotected || mayBePage
        ? null
        : this.apis?.services.admin;
      const caller = admin?.authentication.validCallerOf(credentials) ?? null;
      const mayCount = (name: string) => admin?.mayCount(caller, name) ?? false;
      const reader = readerOf(host.replicas.defaultGroup.catalogue, mayCount);
      counts.write(text, reader.labelOf);
      metrics.write(text, {
        node: host.figures,
        peers: host.peers.outbound,
        connections,
        limits,
        reader,
        requestRateOf: (name) =>
          this.apis?.services.requestBuckets.rateOf(name) ?? 0,
      });
    }
    metrics.writeCertificate(text, this.#certificate);
    metrics.writeTimeZones(text, this.#options.timeZones());
    metrics.writeLog(text, logger);
    this.server.writeMetrics(text);
    this.apis?.grpc.operations.write(text);
    this.apis?.services.backups.writeMetrics(text);
  }

  /** Replaces the certificate when its files have changed, and warns before it expires. */
  #watchCertificate(): void {
    const certificate = this.#certificate;
    if (certificate === null) return;
    const { config, monitor } = this.#options;
    const { logger } = monitor;
    let logged: string[] = [];
    const check = () => {
      if (certificate.refresh(hostNamesOf(config))) {
        this.server.renewCertificate();
        logger.info("using a new certificate");
      }
      // Each warning is logged once. The warning about the expiry names the remaining days, so it
      // is logged again every day.
      const warnings = [certificate.warning, certificate.trustWarning];
      for (const text of warnings) {
        if (text !== "" && !logged.includes(text)) logger.warn(text);
      }
      logged = warnings;
    };
    check();
    monitor.poll("renewing the certificate", check);
  }
}

/**
 * Reads the certificate of a node; null if it has none.
 *
 * @throws {DkvError} CONFIG_INVALID if other machines can reach the node without TLS.
 */
export function certificateOf(
  { config, id, certificates = null }: {
    config: Config;
    id: string;
    certificates?: string | CertificatePaths | null;
  },
): NodeCertificate | null {
  if (certificates !== null) return new NodeCertificate(certificates, id);
  if (config.isInsecure || isLocal(nodeOf(config, id))) return null;
  throw new DkvError(
    "CONFIG_INVALID",
    `${id} has no certificate, so anyone on its network could read and change the data. Create one ` +
      `with: dkv certs init. If the network is trusted, ${
        config.path === ""
          ? "add --insecure"
          : `add "insecure": true to ${config.path}`
      }`,
  );
}
