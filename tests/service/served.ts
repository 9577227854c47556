/**
 * All client APIs on a real server, in front of the single replica of `single.ts`. Unlike with a
 * whole node, the test decides when the replica ticks, and what time it is.
 *
 * grpc-js reads the environment when it is imported, so this module imports the server dynamically.
 *
 * @module
 */

import { parseConfig } from "../../base/config.ts";
import { NO_BYTES, Reader } from "../../base/encoding/protobuf.ts";
import { readStatusResponse } from "../../proto/generated/kvstore.ts";
import { BackupService } from "../../service/backup_service.ts";
import {
  DatabaseRouter,
  type Hop,
  type ProxyTarget,
} from "../../service/database_router.ts";
import { ReplicaReader } from "../../service/replica_reader.ts";
import { RequestSampler } from "../../service/top.ts";
import { DEFAULT } from "../../store/catalogue/catalogue.ts";
import type { servicesOf } from "./single.ts";

type Services = ReturnType<typeof servicesOf>;

export const CONFIG = parseConfig(
  JSON.stringify({
    cluster: "c",
    nodes: [{ id: "n1", address: "127.0.0.1:1", http: "127.0.0.1:2" }],
    kvConnect: {},
  }),
  "test",
);
const READY = { isReady: true, reason: "" };

/** For what only a whole node can do. */
function unsupported(): never {
  throw new Error("A single replica can't do this");
}

function onFatalError(error: unknown): never {
  throw error;
}

/** A router that passes the requests of clients on to an address, while it is given one. */
class Router extends DatabaseRouter {
  readonly #target: () => string | null;

  constructor({ service, admin }: Services, target: () => string | null) {
    super({
      nodeId: "n1",
      requestTimeoutMs: CONFIG.settings.requestTimeoutMs,
      catalogue: () => admin.catalogue,
      isConnected: () => true,
      addressOf: () => undefined,
      readiness: () => READY,
    });
    this.#target = target;
    this.add(DEFAULT, service);
  }

  override proxyTo(_name: string, hop: Hop | null): ProxyTarget | null {
    const address = hop === null ? this.#target() : null;
    return address === null
      ? null
      : { nodeId: "n2", address, epoch: 0, via: ["n1"] };
  }
}

function backupsOf({ service, admin }: Services): BackupService {
  return new BackupService({
    nodeId: "n1",
    admin,
    cluster: {
      id: unsupported,
      catalogue: unsupported,
      version: unsupported,
      wallMs: unsupported,
      isUp: unsupported,
      unavailableIn: unsupported,
      addressOf: unsupported,
    },
    reader: new ReplicaReader({
      replicaOf: unsupported,
      commandsApplied: unsupported,
      scheduler: service.readQueue.resources.scheduler,
    }),
    relay: unsupported,
  });
}

/** Listens on free ports. While `proxyTo` returns an address, Deno KV's requests go there. */
export async function serve(
  services: Services,
  proxyTo: () => string | null = () => null,
) {
  const { KvConnect } = await import("../../service/denokv/kv_connect.ts");
  const { addEtcdServices } = await import("../../service/etcd/services.ts");
  const { addGrpcServices } = await import("../../service/grpc/services.ts");
  const { NodeRoutes } = await import("../../service/server/node_routes.ts");
  const { GrpcServer } = await import("../../service/server/server.ts");
  const server = new GrpcServer({ clusterId: () => "c" });
  const shared = { config: CONFIG, isSecure: false, onFatalError };
  const options = {
    ...shared,
    admin: services.admin,
    router: new Router(services, proxyTo),
    nodeId: "n1",
    proxy: server.proxy,
    counts: server.counts,
    backups: backupsOf(services),
    log: () => {},
  };
  const space = {
    refusal: unsupported,
    nodesWithFullDisk: unsupported,
    raisedAlarms: unsupported,
    sizeOf: unsupported,
    defragment: unsupported,
  };
  addEtcdServices(server, { ...options, space });
  const sampler = new RequestSampler();
  const status = () =>
    Promise.resolve({
      ...readStatusResponse(new Reader(NO_BYTES)),
      role: "leader" as const,
      leader: "n1",
      clusterId: "c",
      memberCount: 1,
      revision: 0,
    });
  const node = { sampler, status, activity: unsupported };
  addGrpcServices(server, { ...options, ...node });
  const denoKv = new KvConnect(options);
  const routes = new NodeRoutes({
    ...shared,
    gateway: () => null,
    console: () => null,
    web: () => null,
    denoKv: (request) => denoKv.route(request),
    readiness: () => READY,
    writeMetrics: () => {},
  });
  const free = { address: "", host: "127.0.0.1", port: 0 };
  const clientPort = await server.listen(free, { routes: routes.clientPort });
  const httpPort = await server.listen(free, { routes: routes.httpPort });
  return {
    address: `127.0.0.1:${clientPort}`,
    url: `http://127.0.0.1:${httpPort}`,
    [Symbol.asyncDispose]: () => server.close(0),
  };
}
