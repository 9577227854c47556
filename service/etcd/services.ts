/**
 * The services of the etcd v3 API (`proto/etcd/`), on the same port and the same data as dkv's own
 * API. docs/etcd.md lists the supported services and the differences from etcd.
 *
 * @module
 */

import type * as grpc from "@grpc/grpc-js";
import type { PackageDefinition } from "@grpc/proto-loader";
import { DkvError } from "../../base/errors.ts";
import { ownAlarmsOf } from "./alarms.ts";
import { withFastCodecs } from "./codec.ts";
import { loadProtos } from "../grpc/proto.ts";
import type { Route } from "../server/http_routes.ts";
import { withSizeLimits } from "./request_size.ts";
import { asLockStatus } from "./errors.ts";
import type protobuf from "protobufjs";
import { gatewayRoute } from "./gateway.ts";
import {
  type EtcdContext,
  type EtcdOptions,
  makeEtcdContext,
} from "./handler.ts";
import { kvHandlers } from "./kv.ts";
import { leaseHandlers } from "./lease.ts";
import { watchHandlers } from "./watch.ts";
import { authHandlers } from "./auth.ts";
import { maintenanceHandlers } from "./maintenance.ts";
import { electionHandlers, lockHandlers } from "./lock_election.ts";
import { clusterHandlers } from "./cluster.ts";
import AUTH_PROTO from "../../proto/etcd/auth.proto" with { type: "text" };
import ELECTION_PROTO from "../../proto/etcd/election.proto" with {
  type: "text",
};
import KV_PROTO from "../../proto/etcd/kv.proto" with { type: "text" };
import LOCK_PROTO from "../../proto/etcd/lock.proto" with { type: "text" };
import RPC_PROTO from "../../proto/etcd/rpc.proto" with { type: "text" };

const PROTOS: readonly string[] = [
  RPC_PROTO,
  AUTH_PROTO,
  KV_PROTO,
  LOCK_PROTO,
  ELECTION_PROTO,
];

/** The handlers of each service. */
const SERVICES: Readonly<
  Record<string, (context: EtcdContext) => grpc.UntypedServiceImplementation>
> = {
  "etcdserverpb.KV": kvHandlers,
  "etcdserverpb.Watch": watchHandlers,
  "etcdserverpb.Lease": leaseHandlers,
  "etcdserverpb.Cluster": clusterHandlers,
  "etcdserverpb.Maintenance": maintenanceHandlers,
  "etcdserverpb.Auth": authHandlers,
  "v3lockpb.Lock": (context) => lockHandlers(lockContext(context)),
  "v3electionpb.Election": (context) => electionHandlers(lockContext(context)),
};

function lockContext(context: EtcdContext): EtcdContext {
  const toStatus = (error: unknown) => asLockStatus(context.toStatus(error));
  return { ...context, toStatus };
}

/** etcd's services on one node. */
export class EtcdServices {
  readonly #context: EtcdContext;
  readonly #stopping = new AbortController();
  readonly #protos = loadProtos(PROTOS, {
    keepCase: true,
    longs: String,
    enums: String,
    defaults: true,
    oneofs: true,
  });
  /** All message and service definitions; also used for gRPC reflection. */
  readonly definition: PackageDefinition = this.#protos.definitions;
  /** The parsed `.proto` files. */
  readonly root: protobuf.Root = this.#protos.root;
  /** The same services with JSON over HTTP. */
  readonly gateway: Route = gatewayRoute(
    Object.keys(SERVICES).map((name) => this.#protos.root.lookupService(name)),
  );

  constructor(options: EtcdOptions) {
    this.#context = makeEtcdContext(options, this.#stopping.signal);
  }

  /** The types of the alarms that affect `default` on this node. */
  get alarms(): string[] {
    return ownAlarmsOf(this.#context).map(({ alarm }) => alarm);
  }

  /** Makes the calls that wait for a lock or an election leave their queues, and then fail. */
  stop(): void {
    this.#stopping.abort(
      new DkvError("SHUTTING_DOWN", "The node is shutting down"),
    );
  }

  addTo(server: Pick<grpc.Server, "addService">): void {
    const { requestBytesMax } = this.#context.config.settings;
    for (const [name, handlers] of Object.entries(SERVICES)) {
      const definition = this.definition[name] as grpc.ServiceDefinition;
      server.addService(
        withSizeLimits(withFastCodecs(definition), requestBytesMax),
        handlers(this.#context),
      );
    }
  }
}
