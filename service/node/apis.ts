/**
 * The three APIs of a node: dkv's own, etcd's and Deno KV's. Each converts its requests, and passes
 * them to the same services (`../host_services.ts`).
 *
 * @module
 */

import type { LogFields } from "../../base/monitoring/log.ts";
import type { NodeCertificate } from "../../base/tls/node_certificate.ts";
import { statusOf } from "../../cluster/monitoring/status.ts";
import type { ProxyTarget } from "../database_router.ts";
import { KvConnect } from "../denokv/kv_connect.ts";
import { refuseLateUnlock, UNLOCK_PATH } from "../etcd/late_unlock.ts";
import { addEtcdServices, type EtcdServices } from "../etcd/services.ts";
import { relayBackup } from "../grpc/cluster.ts";
import { addGrpcServices, type GrpcServices } from "../grpc/services.ts";
import type { ProxiedCall } from "../server/proxy.ts";
import type { GrpcServer } from "../server/server.ts";
import { DEFAULT } from "../../store/catalogue/catalogue.ts";
import {
  databaseStatus,
  type HostParts,
  type HostServices,
  type HostServicesOptions,
  servicesOf,
} from "../host_services.ts";
import type { Monitor } from "./monitor.ts";

const LIST_DATABASES = "/kvstore.v1.Databases/ListDatabases";

export interface ApisOptions
  extends
    Pick<HostServicesOptions, "config" | "id" | "scheduler" | "timeZones"> {
  readonly server: GrpcServer;
  /** Null for connections without TLS. */
  readonly certificate: NodeCertificate | null;
  readonly monitor: Monitor;
  /** Ends the node. */
  readonly onFailure: (error: unknown) => void;
}

export class Apis {
  readonly services: HostServices;
  readonly grpc: GrpcServices;
  readonly etcd: EtcdServices;
  readonly denoKv: KvConnect;
  readonly #nodeId: string;

  /** Adds the methods of all APIs to the server. */
  constructor(host: HostParts, options: ApisOptions) {
    const { config, id, server, certificate, monitor, timeZones } = options;
    const { activity, audit, counts, logger, sampler } = monitor;
    const { proxy, resources } = server;
    const relay = relayBackup.bind(null, proxy);
    this.#nodeId = id;
    this.services = servicesOf(host, {
      ...options,
      audit,
      sampler,
      resources,
      relay,
    });
    const { admin, router, backups, space } = this.services;
    const context = {
      admin,
      router,
      proxy,
      nodeId: id,
      counts,
      backups,
      isSecure: certificate !== null,
      config,
      onFatalError: options.onFailure,
      log: (text: string, fields: LogFields) => logger.error(text, fields),
    };
    this.etcd = addEtcdServices(server, { ...context, space });
    this.grpc = addGrpcServices(server, {
      ...context,
      sampler,
      activity: (sinceMs) => activity.since(sinceMs),
      status: async (database = DEFAULT, { isConnecting }) => ({
        ...statusOf(host.statusFacts, config),
        databaseId: router.idOf(DEFAULT),
        uptimeMs: monitor.uptimeMs,
        timeZoneVersion: timeZones().version,
        certificateWarning: certificate?.warning ?? "",
        ...database !== DEFAULT &&
          await databaseStatus(database, {
            router,
            replicas: host.replicas,
            splitPauses: host.splitPauses,
            isConnecting,
          }),
      }),
    });
    this.denoKv = new KvConnect(context);
  }

  /**
   * The node to which a call must be passed on; null if this node handles the call itself. The
   * call's `hop` is null if it comes straight from its client, and not through another node.
   */
  proxyTo(call: ProxiedCall): ProxyTarget | null {
    const { path, credentials, database = DEFAULT, hop, nodeId } = call;
    const { admin, router } = this.services;
    // A call for another node is refused without a login. If it were passed on, the errors would
    // tell anyone which nodes exist. If it were served here, it would describe the wrong node.
    if (nodeId && nodeId !== this.#nodeId) {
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
    // An `Unlock` may have waited in the sockets of this node during a freeze, and the other node
    // can't know that. So this node refuses such a call (`../etcd/late_unlock.ts`).
    if (path === UNLOCK_PATH) {
      refuseLateUnlock({ receivedMs: call.receivedMs ?? performance.now() });
    }
    // A call of a user who seems to have no permission is passed on anyway, because this node may
    // not know a new user yet. The other node gets a renewed token, because it doesn't know when
    // the client last used the token, and could take the token for expired.
    const isUnverified = !admin.authentication.mayUse(credentials, database);
    const renewToken = () => admin.authentication.renew(credentials);
    return { ...target, isUnverified, renewToken };
  }
}
