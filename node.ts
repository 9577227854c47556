/**
 * One node of a cluster. It starts and stops its parts in order: the host of its replicas
 * (`cluster/host.ts`) and the services for clients.
 *
 * A stopping node hands over its groups, sends its clients away, and leaves Raft only when their
 * connections are closed. Open calls must get their answers, because clients of etcd never repeat a
 * write, and clients of Deno KV repeat it even if it was applied.
 *
 * @module
 */

import { readerOf } from "./cluster/database_metrics.ts";
import { OperationCounts } from "./service/server/operation_counts.ts";
import { RequestSampler } from "./service/top.ts";
import { ReadQueue } from "./service/read_queue.ts";
import { NodeResources } from "./base/resources.ts";
import { memoryLimitOf } from "./base/memory.ts";
import { checkPlatform } from "./base/platform.ts";
import { SYSTEM_CLOCK } from "./base/clock.ts";
import { allSteps, Scheduler, type Steps } from "./base/scheduler.ts";
import {
  type Config,
  hostNamesOf,
  initialMembersOf,
  isBehindProxy,
  isLocal,
  nodeOf,
} from "./base/config.ts";
import { AssertionError, DkvError, hasCode } from "./base/errors.ts";
import { watchFreezes } from "./base/freezes.ts";
import { LISTENING, type LogFields, type Logger } from "./base/log.ts";
import type { MetricsText } from "./base/metrics.ts";
import { KvConnect } from "./service/denokv/kv_connect.ts";
import { addEtcdServices, type EtcdServices } from "./service/etcd/services.ts";
import { refuseLateUnlock, UNLOCK_PATH } from "./service/etcd/late_unlock.ts";
import type { Space } from "./service/etcd/handler.ts";
import type { Credentials } from "./service/authentication.ts";
import { NodeRoutes } from "./service/server/node_routes.ts";
import { consoleFiles } from "./service/console/routes.ts";
import { Activity } from "./cluster/activity.ts";
import { type Route, textResponse } from "./service/server/http_routes.ts";
import type { ProxiedCall } from "./service/server/proxy.ts";
import { GrpcServer } from "./service/server/server.ts";
import { BackupService } from "./service/backup_service.ts";
import { ReplicaReader } from "./service/replica_reader.ts";
import type { StatusResponse } from "./proto/generated/kvstore.ts";
import { relayBackup } from "./service/grpc/cluster.ts";
import { addGrpcServices, type GrpcServices } from "./service/grpc/services.ts";
import { Bootstrap, type FinalDecision } from "./cluster/bootstrap.ts";
import { DatabaseRouter, type ProxyTarget } from "./service/database_router.ts";
import type { HostedReplica } from "./cluster/hosted_replica.ts";
import { mayReach, processEnvironment } from "./cluster/environment.ts";
import type { Peers } from "./cluster/peer/peers.ts";
import { NodeHost } from "./cluster/host.ts";
import { NodeMetrics } from "./cluster/metrics.ts";
import type { Replicas } from "./cluster/replicas.ts";
import { checkRuntime } from "./cluster/runtime_check.ts";
import { TimeZoneSource } from "./cluster/time_zone_source.ts";
import type { TimeZones } from "./base/time_zone.ts";
import { KeyValueService } from "./service/key_value_service.ts";
import { RequestBuckets } from "./service/request_buckets.ts";
import { replicaStatus, statusOf } from "./cluster/status.ts";
import {
  asMember,
  type Identity,
  KnownMembers,
  type MemberIdentity,
  openIdentity,
  retire,
  saveIdentity,
} from "./cluster/peer/identity.ts";
import { askWith, serveQuestions } from "./cluster/peer/questions.ts";
import { PEER_SERVICE, quietGrpc } from "./cluster/peer/rpc.ts";
import type { CertificatePaths } from "./base/tls/certificate_files.ts";
import { NodeCertificate } from "./base/tls/node_certificate.ts";
import { PeerCredentials } from "./base/tls/peer_credentials.ts";
import { DEFAULT } from "./store/catalogue.ts";
import {
  AdminService,
  type AdminServiceOptions,
} from "./service/admin_service.ts";
import { Audit } from "./service/audit.ts";

// `mod.ts` imports these functions from here, and only when a program starts a node. So a program
// that uses only the client never loads the packages that they need.
export { nodeOf, parseConfig, readConfig } from "./base/config.ts";

const UNPROTECTED =
  "With httpHosts, other machines can reach this node, so its HTTP APIs need a login. Run: dkv auth enable";
const LOADING = "loading the database default";
const LIST_DATABASES = "/kvstore.v1.Databases/ListDatabases";
/** How long a stopping node waits for open requests. */
const STOP_GRACE_MS = 5000;
/** After that, the remaining requests fail. Their clients have this long to read the errors. */
const CLOSE_GRACE_MS = 1000;
const FROZEN =
  "this process was frozen: it was stopped, its machine was paused, or it got no CPU time";
const LISTEN_RETRY_MS = 500;
/**
 * A node opens its ports when it has loaded `default`, or after this time. Without open
 * ports, a node with many messages would fail its liveness probe, and be restarted again and again.
 */
const BRIEF_LOAD_MS = 1000;
/** How often the node looks for a new certificate, and for new rules of time zones. */
const FILES_CHECK_MS = 5000;

/** Options of {@linkcode Node.start}. */
export interface NodeOptions {
  config: Config;
  /** The id of this node in the configuration. */
  id: string;
  /** The data directory; created if it does not exist. */
  directory: string;
  /**
   * The folder or the files with the certificate of this node; null for connections without TLS.
   */
  certificates?: string | CertificatePaths | null;
  /**
   * Bootstrap a new cluster without these nodes, which are down. If one of them has data of this
   * cluster, that data is lost.
   */
  without?: readonly string[];
  logger: Logger;
  /** Stops the node, also if it is aborted before or during {@linkcode Node.start}. */
  signal?: AbortSignal;
  /** Ends the node at once, with the reason of the signal: nothing more is written or sent. */
  crashed?: AbortSignal;
}

/** The services for clients. */
interface Services {
  readonly admin: AdminService;
  readonly router: DatabaseRouter;
  readonly requestBuckets: RequestBuckets;
  readonly grpc: GrpcServices;
  readonly etcd: EtcdServices;
  readonly denoKv: KvConnect;
  readonly backups: BackupService;
}

/** A running node. */
export class Node {
  readonly #options: NodeOptions;
  readonly #scheduler = new Scheduler(SYSTEM_CLOCK);
  readonly #activity = new Activity();
  readonly #sampler = new RequestSampler();
  readonly #audit = new Audit((text, fields) =>
    this.#options.logger.info(text, fields)
  );
  readonly #counts = new OperationCounts((name) =>
    !!this.#host?.replicas.defaultGroup.catalogue.database(name)
  );
  readonly #known: KnownMembers;
  readonly #server: GrpcServer;
  readonly #http: NodeRoutes;
  readonly #metrics: NodeMetrics;
  readonly #certificate: NodeCertificate | null;
  readonly #credentials: PeerCredentials;
  #certificateTimer: ReturnType<typeof setInterval> | undefined;
  readonly #timeZones: TimeZoneSource;
  #timeZonesTimer: ReturnType<typeof setInterval> | undefined;
  readonly #bootstrap: Bootstrap;
  readonly #startedMs = performance.now();
  readonly #ended = Promise.withResolvers<unknown>();
  #identity: Identity;
  /**
   * The id of the cluster; empty until it is known. It is cached here because every call needs it,
   * and it never changes.
   */
  #clusterId = "";
  /** Settles when the data directory that the node has started with is open, or is given up. */
  readonly #opened: Promise<void>;
  /** Null while the data directory is empty, and while `default` is being loaded. */
  #host: NodeHost<Peers> | null = null;
  /** Null until the node takes part in the cluster. */
  #services: Services | null = null;
  #stopWatchingFreezes = () => {};
  #state: "starting" | "running" | "stopping" | "stopped" = "starting";

  /**
   * Opens the data directory and starts to listen. Resolves when the node takes part in the
   * cluster, or has to wait for other nodes.
   *
   * @throws {DkvError} CONFIG_INVALID, IDENTITY_MISMATCH, DATA_CORRUPT, MEMBERSHIP_REFUSED,
   * RUNTIME_UNSUPPORTED
   */
  static async start(options: NodeOptions): Promise<Node> {
    checkPlatform();
    checkRuntime();
    quietGrpc();
    const waiting = Promise.withResolvers<void>();
    const node = new Node(options, waiting.resolve);
    const stop = () => void node.stop();
    if (options.signal?.aborted) stop();
    else options.signal?.addEventListener("abort", stop);
    const { crashed } = options;
    crashed?.addEventListener("abort", () => node.#fail(crashed.reason));
    await node.#awaitBriefLoad();
    try {
      const entering = Promise.all([
        node.#opened,
        node.#listen(waiting.resolve),
      ]).then(() => node.#enter());
      await Promise.race([entering, waiting.promise]);
      entering.catch((error) => node.#fail(error));
    } catch (error) {
      node.#retireAfter(error);
      await node.stop();
      throw error;
    }
    return node;
  }

  private constructor(options: NodeOptions, onWaiting: () => void) {
    const { config, id, directory, without: absent = [] } = options;
    const logger = options.logger.observedBy((event) =>
      this.#activity.addEvent(event)
    );
    const { certificates = null } = options;
    checkAbsent(config, absent);
    this.#options = { ...options, logger };
    this.#certificate = certificates === null
      ? null
      : new NodeCertificate(certificates, id);
    this.#credentials = new PeerCredentials(this.#certificate);
    if (this.#certificate === null) checkSecurity(config, id);
    this.#identity = openIdentity({
      directory,
      cluster: config.cluster,
      founders: initialMembersOf(config),
      nodeId: id,
    });
    this.#known = new KnownMembers(directory);
    this.#timeZones = new TimeZoneSource(config.zoneinfo, logger);
    this.#server = new GrpcServer({
      resources: new NodeResources(
        this.#scheduler,
        memoryLimitOf(config.settings),
      ),
      counts: this.#counts,
      priority: PEER_SERVICE,
      readable: directory,
      tls: this.#certificate,
      proxyTo: (call) => this.#proxyTo(call),
      clusterId: () =>
        this.#clusterId ||= this.#host?.replicas.defaultGroup.clusterId ?? "",
      onTick: () => {
        this.#runSideTask("the audit log", () => this.#audit.tick());
        this.#runSideTask(
          "sampling the activity",
          () => this.#sampleActivity(),
        );
      },
      isConnected: (nodeId) => this.#host?.peers.connected(nodeId) ?? false,
      isCutOff: () => this.#host?.health.isCutOff ?? false,
      databaseOf: (credentials) =>
        this.#services?.admin.authentication.databaseOf(credentials),
      refusalOfLogin: (credentials) =>
        this.#services === null
          ? new DkvError("NO_LEADER", `${id} is starting`)
          : this.#services.admin.refusalOfLogin(credentials),
    });
    this.#server.setNotReady(`${id} is starting`, { isBrief: true });
    this.#metrics = new NodeMetrics();
    this.#http = this.#makeRoutes();
    this.#bootstrap = new Bootstrap({
      config,
      identity: () => this.#identity,
      absent,
      known: this.#known,
      clock: SYSTEM_CLOCK,
      ask: askWith(this.#credentials),
      data: () => this.#host?.data ?? null,
      onData: () => {
        this.#identity = { ...this.#identity, hasSeenData: true };
        saveIdentity(directory, this.#identity);
      },
      onWaiting: (reason) => {
        this.#server.setNotReady(`${id} is ${reason}`);
        onWaiting();
      },
      log: (reason) => logger.info(reason),
    });
    this.#opened = this.#scheduler.complete(this.#openExisting(), {
      priority: "bulk",
    });
  }

  /** Resolves when the node has ended: with undefined after `stop`, otherwise with the error. */
  get ended(): Promise<unknown> {
    return this.#ended.promise;
  }

  /** Transfers leadership, finishes open requests and makes everything durable. */
  async stop(): Promise<void> {
    if (this.#state === "stopping" || this.#state === "stopped") return;
    const wasRunning = this.#state === "running";
    this.#state = "stopping";
    clearInterval(this.#certificateTimer);
    clearInterval(this.#timeZonesTimer);
    this.#bootstrap.stop();
    this.#host?.health.stop();
    // `start` reports an error of the data directory.
    if (!wasRunning) await this.#opened.catch(() => {});
    if (wasRunning) await this.#host?.transferLeadership();
    this.#services?.etcd.stop();
    await this.#server.drain(STOP_GRACE_MS);
    await this.#host?.disconnect();
    if (wasRunning) {
      // The last responses are sent in the next iterations of the event loop. Wait for them before
      // the connections are closed.
      const { tickMs } = this.#options.config.settings;
      await new Promise((resolve) => setTimeout(resolve, tickMs));
    }
    await this.#server.close(CLOSE_GRACE_MS);
    try {
      this.#host?.close();
    } catch (error) {
      // The next start continues from what was durable before.
      this.#host?.abandon();
      this.#logFailure(error);
      this.#retireAfter(error);
      return this.#end(error);
    }
    if (wasRunning) this.#options.logger.info("stopped");
    this.#end(undefined);
  }

  #writeMetrics(text: MetricsText, credentials: Credentials): void {
    const host = this.#host;
    if (host === null) this.#metrics.writeWaiting(text);
    else {
      const { connections, limits } = this.#server;
      const admin = this.#isHttpUnprotected ? null : this.#services?.admin;
      const caller = admin?.authentication.validCallerOf(credentials) ?? null;
      const mayCount = (name: string) => admin?.mayCount(caller, name) ?? false;
      const reader = readerOf(host.replicas.defaultGroup.catalogue, mayCount);
      this.#counts.write(text, reader.labelOf);
      this.#metrics.write(text, {
        node: host.figures,
        peers: host.peers.outbound,
        connections,
        limits,
        reader,
        requestRateOf: (name) =>
          this.#services?.requestBuckets.rateOf(name) ?? 0,
      });
    }
    this.#metrics.writeCertificate(text, this.#certificate);
    this.#metrics.writeTimeZones(text, this.#timeZones.current);
    this.#metrics.writeLog(text, this.#options.logger);
    this.#server.writeMetrics(text);
    this.#services?.grpc.operations.write(text);
    this.#services?.backups.writeMetrics(text);
  }

  /** Runs work that no data depends on. If the work fails, the node logs that and goes on. */
  #runSideTask(name: string, task: () => void): void {
    try {
      task();
    } catch (error) {
      // These two errors are about the replicas, whichever task has come across them.
      if (error instanceof AssertionError || hasCode(error, "DATA_CORRUPT")) {
        return this.#fail(error);
      }
      this.#options.logger.error(`${name} has failed`, { error });
    }
  }

  #sampleActivity(): void {
    this.#sampler.tick();
    this.#activity.addSample(Date.now(), [
      ...this.#server.durations,
      ...this.#services?.grpc.operations.durations ?? [],
      ...this.#http.httpPort.durationsOf(["snapshot_read", "atomic_write"]),
    ]);
  }

  /** The node to which a call must be passed on; null if this node handles the call itself. */
  #proxyTo(
    call: ProxiedCall,
  ): ProxyTarget | null {
    const { path, credentials, database = DEFAULT, hop, nodeId } = call;
    if (this.#services === null) return null;
    const { admin, router } = this.#services;
    // A call for another node is refused without a login. If it were passed on, the errors would
    // tell anyone which nodes exist. If it were served here, it would describe the wrong node.
    if (nodeId && nodeId !== this.#identity.nodeId) {
      const caller = admin.authentication.callerOf(credentials);
      const refusal = admin.admission.refusalOfUnauthenticated(caller);
      if (refusal !== null) throw refusal;
    }
    // A list of the databases goes to the leader of `default`, because only that node knows how
    // busy the databases are.
    const target = nodeId
      ? router.proxyToNode(nodeId, hop)
      : path === LIST_DATABASES
      ? hop === null ? router.proxyToLeader(DEFAULT) : null
      : router.proxyTo(database, hop);
    // This node refuses a call without a login itself. Passed on, such calls would use up the
    // limited room for proxied calls, which other clients need.
    if (target === null || admin.isUnauthenticated(credentials)) return null;
    // The other node can't know that a call has waited in this node.
    if (path === UNLOCK_PATH) {
      refuseLateUnlock({ receivedMs: call.receivedMs ?? performance.now() });
    }
    const isUnverified = !admin.authentication.mayUse(credentials, database);
    const renewToken = () => admin.authentication.renew(credentials);
    return { ...target, isUnverified, renewToken };
  }

  // ---------------------------------------------------------------- start

  /** Opens the data directory if it has data, and then begins to answer nodes that start. */
  *#openExisting(): Steps<void> {
    if (isMember(this.#identity)) yield* this.#open(this.#identity);
    // An earlier answer would lack the members and the journal positions that this node knows.
    serveQuestions(this.#server, this.#bootstrap, this.#credentials);
  }

  /** Waits until the data directory is open, but no longer than `BRIEF_LOAD_MS`. */
  async #awaitBriefLoad(): Promise<void> {
    const { promise, resolve } = Promise.withResolvers<"slow">();
    const timer = setTimeout(resolve, BRIEF_LOAD_MS, "slow");
    const outcome = await Promise.race([this.#opened, promise])
      .finally(() => clearTimeout(timer));
    if (outcome !== "slow") return;
    const { id, logger } = this.#options;
    logger.info(LOADING);
    this.#server.setNotReady(`${id} is ${LOADING}`);
  }

  /**
   * Opens the node's ports. While its host name doesn't resolve to this machine, it calls
   * `onWaiting` and tries again, because DNS often lags behind the start of a container.
   */
  async #listen(onWaiting: () => void): Promise<void> {
    if (this.#state !== "starting") return;
    const { config, id, logger } = this.#options;
    const { address: grpcAddress, listen, listenHttp } = nodeOf(config, id);
    this.#watchCertificate();
    this.#timeZonesTimer = setInterval(
      () =>
        this.#runSideTask(
          "reading the time zones",
          () => this.#timeZones.refresh(),
        ),
      FILES_CHECK_MS,
    );
    const ports = [
      [listen, { routes: this.#http.clientPort }],
      [listenHttp, { routes: this.#http.httpPort, grpcAddress }],
    ] as const;
    let logged = "";
    for (const [address, options] of ports) {
      while (address !== null && this.#state === "starting") {
        try {
          await this.#server.listen(address, options);
          break;
        } catch (error) {
          if (!hasCode(error, "UNREACHABLE")) throw error;
          if (error.message !== logged) {
            logger.warn(`waiting: ${error.message}`);
          }
          logged = error.message;
          this.#server.setNotReady(`${id} is starting`);
          onWaiting();
          await new Promise((resolve) => setTimeout(resolve, LISTEN_RETRY_MS));
        }
      }
    }
    // The node was stopped while it opened a port.
    if (this.#state !== "starting") this.#server.destroy();
  }

  /** Replaces the certificate when its files have changed, and warns before it expires. */
  #watchCertificate(): void {
    const certificate = this.#certificate;
    if (certificate === null) return;
    const { config, logger } = this.#options;
    let logged: string[] = [];
    const check = () => {
      if (certificate.refresh(hostNamesOf(config))) {
        this.#server.renewCertificate();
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
    this.#certificateTimer = setInterval(
      () => this.#runSideTask("renewing the certificate", check),
      FILES_CHECK_MS,
    );
  }

  /** What the node serves over plain HTTP, also before it takes part in the cluster. */
  #makeRoutes(): NodeRoutes {
    const { config } = this.#options;
    const readiness = () =>
      this.#host?.health.readiness ??
        { isReady: false, reason: this.#server.notReady ?? "" };
    // Until the services exist, their routes respond with 503. Clients try again after that status,
    // but would give up after 404.
    const whenServing =
      (routeOf: (services: Services) => Route): Route => (request) =>
        this.#services === null
          ? textResponse(503, readiness().reason)
          : routeOf(this.#services)(request);
    const guarded = (route: Route): Route => (request) => {
      const decision = route(request);
      const isCall = decision !== null && "method" in decision;
      return isCall && this.#isHttpUnprotected
        ? textResponse(403, UNPROTECTED)
        : decision;
    };
    return new NodeRoutes({
      config,
      isSecure: this.#credentials.isSecure,
      gateway: whenServing(({ etcd }) => guarded(etcd.gateway)),
      denoKv: whenServing(({ denoKv }) => (request) => denoKv.route(request)),
      web: whenServing(({ grpc }) => guarded(grpc.web)),
      console: consoleFiles(),
      readiness,
      alarms: () =>
        this.#state === "running" ? this.#services?.etcd.alarms() ?? [] : [],
      writeMetrics: (text, reader) =>
        this.#runSideTask(
          "collecting the metrics",
          () => this.#writeMetrics(text, reader),
        ),
      onFatalError: (error) => this.#fail(error),
    });
  }

  /**
   * True if an HTTP proxy lets other machines reach this node, and authentication is disabled. The
   * node then refuses calls over HTTP. It still serves gRPC, so that its operator can enable
   * authentication.
   */
  get #isHttpUnprotected(): boolean {
    const { config, id } = this.#options;
    return isBehindProxy(config) && !config.isInsecure &&
      isLocal(nodeOf(config, id)) &&
      !this.#services?.admin.authentication.isEnabled;
  }

  /**
   * Waits until the bootstrap has decided how this node starts, and then starts the services. An
   * empty data directory first gets its member id.
   */
  async #enter(): Promise<void> {
    if (this.#state !== "starting") return;
    const decided = Promise.withResolvers<FinalDecision | null>();
    this.#bootstrap.decide(decided);
    const decision = await decided.promise;
    if (decision === null) return;
    const { directory } = this.#options;
    if (this.#host === null) {
      const isInitialMember = decision.type === "bootstrap";
      // The data directories of the initial members are saved before this node's first vote. So the
      // node recognizes an initial member that comes back with another disk, and could vote twice.
      if (isInitialMember) this.#known.bootstrap(decision.founders);
      const identity = asMember(this.#identity, {
        isInitialMember,
        clusterVersion: this.#bootstrap.clusterVersion,
      });
      saveIdentity(directory, identity);
      this.#identity = identity;
      this.#bootstrap.announce();
      allSteps(this.#open(identity)); // An empty directory has no keys to load.
      this.#logEntry(decision);
    }
    this.#serve(this.#host!);
  }

  #logEntry(decision: FinalDecision): void {
    const { config, directory, id, logger } = this.#options;
    if (decision.type !== "join") {
      const text = "bootstrapping the cluster with the other nodes";
      if (config.nodes.length > 1) logger.info(text);
    } else if (decision.replaces) {
      logger.warn(
        `${directory} has no data of ${id}, so the node joins as a new member and copies the data ` +
          "from the other nodes. If this is the wrong directory, or its disk isn't mounted: keep both " +
          'directories, and see "A node has the wrong directory" in docs/operations.md',
      );
    } else logger.info("joining the cluster as a new member");
  }

  /**
   * Loads the journal and the store of `default` in steps, and creates the host, unless the node is
   * stopped meanwhile. The replicas don't run until the host is started.
   */
  *#open(identity: MemberIdentity): Steps<void> {
    const { config, directory, logger } = this.#options;
    const environment = processEnvironment(directory, {
      scheduler: this.#scheduler,
      logger,
      times: this.#metrics.diskTimes,
      memoryBytesMax: memoryLimitOf(config.settings),
      timeZones: () => this.#timeZones.current,
    });
    const isWanted = () => this.#state === "starting";
    const defaultLoader = yield* environment.files.load(isWanted);
    if (defaultLoader === null) return;
    this.#host = new NodeHost({
      config,
      directory,
      identity,
      defaultLoader,
      saveIdentity: (next) => saveIdentity(directory, next),
      known: this.#known,
      ask: askWith(this.#credentials),
      logger,
      metrics: this.#metrics,
      credentials: this.#credentials,
      problem: () => this.#bootstrap.problem(),
      onReady: (isReady) => this.#services?.grpc.setServing(isReady),
      onFailure: (error) => this.#fail(error),
    }, environment);
  }

  /** Starts the host, and begins to serve other nodes and clients. */
  #serve(host: NodeHost<Peers>): void {
    const { config, id, logger } = this.#options;
    const { address, listen, listenHttp: http } = nodeOf(config, id);
    this.#stopWatchingFreezes = watchFreezes((frozenMs) =>
      logger.warn(FROZEN, { frozenMs })
    );
    host.start();
    this.#services = this.#makeServices(host);
    host.peers.addTo(this.#server);
    this.#state = "running";
    this.#server.setNotReady(null);
    for (const notice of config.notices) logger.info(notice);
    this.#timeZones.logRelease();
    const { memberId, cluster } = this.#identity;
    logger.info(`${LISTENING} ${listen.address}`, {
      cluster,
      member: memberId,
      ...listen.address !== address && { advertised: address },
    });
    if (http !== null) logger.info(`serving HTTP on ${http.address}`);
  }

  #makeServices(host: NodeHost<Peers>): Services {
    const { config, id, logger } = this.#options;
    const { proxy, resources } = this.#server;
    const { admin, router, requestBuckets } = openServices(host, {
      ...this.#options,
      audit: this.#audit,
      resources,
      sampler: this.#sampler,
      timeZones: () => this.#timeZones.current,
    });
    const routing = { admin, router, proxy, nodeId: id };
    const context = {
      ...routing,
      counts: this.#counts,
      backups: backupsOf(host, { ...routing, scheduler: this.#scheduler }),
      isSecure: this.#credentials.isSecure,
      config,
      onFatalError: (error: unknown) => this.#fail(error),
      log: (text: string, fields: LogFields) => logger.error(text, fields),
    };
    const space = spaceOf(host);
    const etcd = addEtcdServices(this.#server, { ...context, space });
    const grpc = addGrpcServices(this.#server, {
      ...context,
      sampler: this.#sampler,
      activity: (sinceMs) => this.#activity.since(sinceMs),
      status: async (database = DEFAULT, { isConnecting }) => ({
        ...statusOf(host.statusFacts, config),
        databaseId: router.idOf(DEFAULT),
        uptimeMs: Math.round(performance.now() - this.#startedMs),
        timeZoneVersion: this.#timeZones.current.version,
        certificateWarning: this.#certificate?.warning ?? "",
        ...database !== DEFAULT &&
          await databaseStatus(database, {
            router,
            replicas: host.replicas,
            splitPauses: host.splitPauses,
            isConnecting,
          }),
      }),
    });
    const denoKv = new KvConnect(context);
    return { ...context, grpc, etcd, denoKv, requestBuckets };
  }

  // ---------------------------------------------------------------- end

  /** Ends the node after a failed assertion or disk: nothing more is written or sent. */
  #fail(error: unknown): void {
    if (this.#state === "stopping" || this.#state === "stopped") return;
    if (this.#host?.replicas.isDamage(error)) return;
    this.#logFailure(error);
    this.#retireAfter(error);
    clearInterval(this.#certificateTimer);
    clearInterval(this.#timeZonesTimer);
    this.#bootstrap.stop();
    this.#host?.abandon();
    this.#server.destroy();
    this.#end(error);
  }

  #logFailure(error: unknown): void {
    const text = error instanceof DkvError
      ? error.message
      : error instanceof AssertionError
      ? `broken invariant: ${error.message}`
      : `defect: ${(error as Error).stack ?? error}`;
    this.#options.logger.error(`node stops: ${text}`);
  }

  /** Marks the data directory as unusable, if the error means that it is. */
  #retireAfter(error: unknown): void {
    if (!hasCode(error, "DATA_CORRUPT", "MEMBERSHIP_REFUSED")) return;
    try {
      retire(this.#options.directory, error);
    } catch (reason) {
      // The node must end even if the disk takes no more writes.
      const text = "the data directory could not be marked as unusable";
      this.#options.logger.error(text, { reason: String(reason) });
    }
  }

  #end(error: unknown): void {
    this.#audit.flush();
    this.#state = "stopped";
    this.#scheduler.stop();
    this.#stopWatchingFreezes();
    this.#ended.resolve(error);
  }
}

/** Creates the administration service, and a key-value service for each open replica. */
function openServices(
  host: NodeHost,
  { config, id, audit, resources, sampler, timeZones }: NodeOptions & {
    audit: Audit;
    resources: NodeResources;
    sampler: RequestSampler;
    timeZones: () => TimeZones;
  },
): Pick<Services, "admin" | "router" | "requestBuckets"> {
  const catalogue = () => host.replicas.defaultGroup.catalogue;
  const shared = {
    settings: config.settings,
    isExposed: !config.isInsecure && !isLocal(nodeOf(config, id)),
    audit,
  };
  const admin = adminOf(host, { ...shared, nodes: config.nodes });
  const readQueue = new ReadQueue(resources);
  const requestBuckets = new RequestBuckets({ nowMs: () => performance.now() });
  const router = new DatabaseRouter({
    nodeId: id,
    requestTimeoutMs: config.settings.requestTimeoutMs,
    catalogue,
    isConnected: (hostId) => host.addresses.isUp(hostId),
    addressOf: (nodeId) => host.addresses.of(nodeId),
    readiness: () => host.health.readiness,
  });
  const opened = (replica: HostedReplica) => {
    const { group, disk: storage, database } = replica;
    const service = new KeyValueService(group, {
      ...shared,
      catalogue,
      database,
      users: group.id === DEFAULT ? null : host.users,
      bytes: () => replica.quotaBytes,
      memory: host.memory,
      isDiskExhausted: () => storage.exhausted,
      readQueue,
      requestBuckets,
      sample: sampler.of(database),
      timeZones,
    });
    router.add(group.id, service);
  };
  host.replicas.observe({
    opened,
    closed({ id }) {
      const database = router.remove(id);
      sampler.forget(database);
      const isDeleted = catalogue().database(database) === null;
      if (isDeleted) requestBuckets.forget(database);
    },
    readsOf: ({ id }) => router.readsOf(id),
    hotShardKeyOf({ database, group }) {
      const range = group.store.ownership.shard?.range;
      return range && sampler.hotShardKey(database, range);
    },
  });
  return { admin, router, requestBuckets };
}

/** Connects the administration service to the parts of a node. */
function adminOf(
  host: NodeHost,
  options: Pick<
    AdminServiceOptions,
    "settings" | "isExposed" | "audit" | "nodes"
  >,
): AdminService {
  return new AdminService(host.replicas.main.group, {
    ...options,
    mayReach,
    healthOf: (group) => host.redundancy.healthOf(group),
    // A voting replica on this node is more up to date than the last report of its leader.
    contentsOf: (id) =>
      host.replicas.votesIn(id)
        ? host.replicas.get(id)!.counts.contents
        : host.balancing.contentsOf(id),
    quotaKeysOf: (id) =>
      host.replicas.votesIn(id)
        ? host.replicas.get(id)!.group.store.quotaKeys
        : host.balancing.quotaKeysOf(id),
    historyOf: (id) =>
      host.replicas.votesIn(id)
        ? host.replicas.get(id)!.counts.history
        : host.balancing.historyOf(id),
    defaultBytes: () => host.replicas.main.quotaBytes,
    state: () => host.balancing.state,
    hasDiskHeadroom: () => host.maintenance.hasHeadroom(),
    splitAdviceOn: (id) => host.balancing.splitAdviceOn(id),
    finalize: () => host.version.finalize(),
    verify: () => host.verification.request(),
  });
}

/** Connects the service for backups to the parts of a node. */
function backupsOf(
  host: NodeHost,
  { nodeId, admin, router, proxy, scheduler }:
    & Pick<Services, "admin" | "router">
    & { nodeId: string; proxy: GrpcServer["proxy"]; scheduler: Scheduler },
): BackupService {
  const { replicas } = host;
  const main = replicas.defaultGroup;
  return new BackupService({
    nodeId,
    cluster: {
      id: () => main.clusterId,
      catalogue: () => main.catalogue,
      wallMs: () => main.wallMs,
      isUp: (member) => host.addresses.isUp(member),
      unavailableIn: (group) => host.redundancy.healthOf(group).unavailable,
      addressOf: (nodeId) => host.addresses.of(nodeId),
    },
    admin,
    reader: new ReplicaReader({
      replicaOf(group) {
        const [service, hosted] = [router.find(group), replicas.get(group)];
        return service && hosted &&
          { gate: service.gate, hasLeader: service.leader !== "", hosted };
      },
      commandsApplied: () =>
        replicas.all.reduce(
          (sum, { group }) => sum + group.commandsApplied,
          0,
        ),
      scheduler,
    }),
    relay: relayBackup.bind(null, proxy),
  });
}

/** Connects etcd's alarms and its `Maintenance` service to the parts of a node. */
function spaceOf(host: NodeHost): Space {
  return {
    refusal: () =>
      host.maintenance.writeRefusal ?? host.memory.refusal?.text ?? null,
    nodesWithFullDisk: () => host.balancing.nodesWithFullDisk,
    raisedAlarms: () => host.replicas.defaultGroup.catalogue.alarms(),
    sizeOf: (group) => {
      const replica = host.replicas.get(group);
      return {
        bytes: replica?.disk.rows.file.bytes ?? 0,
        usedBytes: replica?.quotaBytes ?? 0,
      };
    },
    defragment: () => host.maintenance.defragment(),
  };
}

function isMember(identity: Identity): identity is MemberIdentity {
  return identity.memberId !== null;
}

/** @throws {DkvError} CONFIG_INVALID if other machines can reach the node without TLS. */
function checkSecurity(config: Config, id: string): void {
  if (config.isInsecure || isLocal(nodeOf(config, id))) return;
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

/**
 * Checks the nodes without which the operator wants to bootstrap a cluster.
 *
 * @throws {DkvError} CONFIG_INVALID if a node is unknown, or the other nodes don't form a majority.
 */
function checkAbsent(config: Config, absent: readonly string[]): void {
  const { nodes } = config;
  const unknown = absent.find((id) => !nodes.some((node) => node.id === id));
  if (unknown !== undefined) {
    const text = `The configuration file has no node ${unknown}`;
    throw new DkvError("CONFIG_INVALID", text);
  }
  const initial = initialMembersOf(config);
  const missing = initial.filter((id) => absent.includes(id));
  if (2 * missing.length < initial.length) return;
  throw new DkvError(
    "CONFIG_INVALID",
    `Cannot bootstrap a cluster without ${missing.length} of its ${initial.length} initial members: a majority ` +
      "must be running",
  );
}

/** The fields of the status that differ if a client uses another database than `default`. */
async function databaseStatus(
  name: string,
  { router, replicas, splitPauses, isConnecting }: {
    router: DatabaseRouter;
    replicas: Pick<Replicas, "get">;
    splitPauses: NodeHost["splitPauses"];
    isConnecting: boolean;
  },
): Promise<Partial<Omit<StatusResponse, "header">>> {
  await router.learnOf(name, { isConnecting });
  await splitPauses.ended(name);
  const shards = router.shardsOf(name), databaseId = router.idOf(name);
  // A sharded database has no single log or leader. The client asks about each shard separately.
  if (shards > 0) {
    return { shards, cuts: router.cutsOf(name), database: name, databaseId };
  }
  return {
    ...replicaStatus(replicas.get(router.groupOf(name))?.summary),
    ...router.leadership(name),
    database: name,
    databaseId,
  };
}
