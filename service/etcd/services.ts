/**
 * The services of the etcd v3 API (`proto/etcd/`), on the same port and the same data as dkv's own
 * API. docs/etcd.md lists the supported services and the differences from etcd.
 *
 * @module
 */

import type * as grpc from "@grpc/grpc-js";
import type { PackageDefinition } from "@grpc/proto-loader";
import { DkvError } from "../../base/errors.ts";
import * as etcd from "../../proto/generated/etcd.ts";
import { addService, type Decode, loadProtos } from "../grpc/proto.ts";
import { serve, type Served } from "../server/handler.ts";
import type { Route } from "../server/http_routes.ts";
import { ownAlarmsOf } from "./alarms.ts";
import { serveAuth } from "./auth.ts";
import { CLUSTER } from "./cluster.ts";
import { asLockStatus } from "./errors.ts";
import { gatewayRoute } from "./gateway.ts";
import {
  type EtcdContext,
  type EtcdOptions,
  makeEtcdContext,
  memberContext,
} from "./handler.ts";
import { KV } from "./kv.ts";
import { LEASE } from "./lease.ts";
import { ELECTION, LOCK } from "./lock_election.ts";
import { serveMaintenance } from "./maintenance.ts";
import { withSizeLimits } from "./request_size.ts";
import { serveWatch } from "./watch.ts";
import AUTH_PROTO from "../../proto/etcd/auth.proto" with { type: "text" };
import ELECTION_PROTO from "../../proto/etcd/election.proto" with {
  type: "text",
};
import KV_PROTO from "../../proto/etcd/kv.proto" with { type: "text" };
import LOCK_PROTO from "../../proto/etcd/lock.proto" with { type: "text" };
import RPC_PROTO from "../../proto/etcd/rpc.proto" with { type: "text" };

const PROTOS = [RPC_PROTO, AUTH_PROTO, KV_PROTO, LOCK_PROTO, ELECTION_PROTO];

/** The handlers of each service. */
const SERVICES: Readonly<
  Record<string, (context: EtcdContext) => Record<string, Served>>
> = {
  "etcdserverpb.KV": (context) => serve(etcd.KV_METHODS, context, KV),
  "etcdserverpb.Watch": serveWatch,
  "etcdserverpb.Lease": (context) => serve(etcd.LEASE_METHODS, context, LEASE),
  // As in etcd, the headers of this service have no revision.
  "etcdserverpb.Cluster": (context) =>
    serve(etcd.CLUSTER_METHODS, memberContext(context, 0), CLUSTER),
  "etcdserverpb.Maintenance": serveMaintenance,
  "etcdserverpb.Auth": serveAuth,
  "v3lockpb.Lock": (context) =>
    serve(etcd.LOCK_METHODS, lockContext(context), LOCK),
  "v3electionpb.Election": (context) =>
    serve(etcd.ELECTION_METHODS, lockContext(context), ELECTION),
};

function lockContext(context: EtcdContext): EtcdContext {
  const toStatus = (error: unknown) => asLockStatus(context.toStatus(error));
  return { ...context, toStatus };
}

/** etcd's services on one node. */
export class EtcdServices {
  readonly #context: EtcdContext;
  readonly #stopping = new AbortController();
  readonly #protos = loadProtos(PROTOS, { keepCase: true });
  /** All message and service definitions; also used for gRPC reflection. */
  readonly definition: PackageDefinition = this.#protos.definitions;
  /** The same services with JSON over HTTP. */
  readonly gateway: Route = gatewayRoute(
    Object.keys(SERVICES).map((name) => this.#protos.root.lookupService(name)),
  );

  constructor(options: EtcdOptions) {
    this.#context = makeEtcdContext(options, this.#stopping.signal);
  }

  /** The types of the alarms that affect `default` on this node. */
  get alarms(): string[] {
    return ownAlarmsOf(this.#context).map(({ alarm }) => alarm.toUpperCase());
  }

  /** Makes the calls that wait for a lock or an election leave their queues, and then fail. */
  stop(): void {
    this.#stopping.abort(
      new DkvError("SHUTTING_DOWN", "The node is shutting down"),
    );
  }

  addTo(server: Pick<grpc.Server, "addService">): void {
    const { requestBytesMax } = this.#context.config.settings;
    const limit = (name: string, decode: Decode) =>
      withSizeLimits(name, decode, requestBytesMax);
    for (const handlers of Object.values(SERVICES)) {
      addService(server, handlers(this.#context), limit);
    }
  }
}
