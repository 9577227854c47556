/**
 * dkv's own gRPC services (`proto/kvstore.proto`): joins their handlers, and adds health checks and reflection.
 *
 * @module
 */

import type * as grpc from "@grpc/grpc-js";
import type { PackageDefinition } from "@grpc/proto-loader";
import { InvalidRequest, toStatus } from "../server/call.ts";
import { LIMITS } from "../../base/limits.ts";

import {
  clusterContext,
  type Context,
  contextsByService,
  type GrpcOptions,
  serve,
  type Served,
  toError,
} from "../server/handler.ts";

import { Health } from "./health.ts";
import { keyValueHandlers } from "./key_value.ts";
import protobuf from "protobufjs";
import type { Histogram, MetricsText } from "../../base/metrics.ts";
import type { KeyValueService } from "../key_value_service.ts";

import { addService, checked, type Decode, loadProtos } from "./proto.ts";
import { CLUSTER, DATABASES, LEADERSHIP } from "./cluster.ts";
import {
  CLUSTER_METHODS,
  DATABASES_METHODS,
  HISTORY_METHODS,
  KEY_VALUE_METHODS,
  QUEUES_METHODS,
  USERS_METHODS,
} from "../../proto/generated/kvstore.ts";

import { BROWSING, HISTORY } from "./inspection.ts";
import { QUEUES } from "./queues.ts";
import { writeIdOf } from "./requests.ts";
import { USERS } from "./users.ts";
import { DEFAULT } from "../../store/catalogue.ts";
import KVSTORE_PROTO from "../../proto/kvstore.proto" with { type: "text" };
import { ReflectionService } from "@grpc/reflection";
import { OperationStatistics } from "../server/call_statistics.ts";

/** The methods whose requests have another limit than `requestBytesMax`. */
const LARGER_REQUESTS: Readonly<Record<string, number>> = {
  Pipeline: LIMITS.pipelineInFlightBytesMax,
  Restore: LIMITS.restoreBytesMax,
};

/** The gRPC services of one node, with health checks and reflection. */
export class GrpcServices {
  readonly #context: Context;
  readonly #health = new Health(["kvstore.v1.KeyValue", "kvstore.v1.Cluster"]);
  readonly #protos = loadProtos([KVSTORE_PROTO]);

  constructor(options: GrpcOptions) {
    const operations = new OperationStatistics();
    const make = (service: KeyValueService): Context => ({
      ...options,
      service,
      operations,
      inDatabase,
      writeIdOf,
      header: (revision = service.revision) => ({
        revision,
        nodeId: options.nodeId,
        leader: service.leader,
      }),
      toError: (error) => toError(error, options),
      toStatus: (error) => toStatus(toError(error, options)),
    });
    const inDatabase = contextsByService(options.router, make);
    this.#context = inDatabase(DEFAULT);
  }

  /** `reflectAlso` contains other services on this server, to include in reflection. */
  addTo(
    server: Pick<grpc.Server, "addService">,
    { reflectAlso }: { reflectAlso: PackageDefinition },
  ): void {
    const { requestBytesMax } = this.#context.settings;
    const limit = (name: string, decode: Decode) =>
      checked(name, decode, LARGER_REQUESTS[name] ?? requestBytesMax);
    for (const handlers of this.#handlers()) {
      addService(server, handlers, limit);
    }
    this.#health.addTo(server);
    addReflection(server, { ...this.#protos.definitions, ...reflectAlso });
  }

  /** The definitions of the services. */
  get services(): protobuf.Service[] {
    const { nestedArray } = this.#protos.root.lookup(
      "kvstore.v1",
    ) as protobuf.Namespace;
    return nestedArray.filter((one) => one instanceof protobuf.Service);
  }

  /** The durations of the operations in pipelines. */
  get durations(): Histogram[] {
    return this.#context.operations.durations;
  }

  writeMetrics(text: MetricsText): void {
    this.#context.operations.write(text);
    this.#context.backups.writeMetrics(text);
  }

  /** Sets the status that the health service reports to load balancers. */
  setServing(serving: boolean): void {
    this.#health.isServing = serving;
  }

  #handlers(): Record<string, Served>[] {
    const context = this.#context;
    const whole = clusterContext(context);
    return [
      keyValueHandlers(context),
      serve(KEY_VALUE_METHODS, context, BROWSING),
      serve(QUEUES_METHODS, context, QUEUES),
      serve(HISTORY_METHODS, context, HISTORY),
      serve(CLUSTER_METHODS, whole, CLUSTER),
      serve(CLUSTER_METHODS, context, LEADERSHIP),
      serve(USERS_METHODS, whole, USERS),
      serve(DATABASES_METHODS, whole, DATABASES),
    ];
  }
}

// ------------------------------------------------------------------ reflection
// Server reflection, with the limits that `@grpc/reflection` lacks. Anyone may call it.

function addReflection(
  server: Pick<grpc.Server, "addService">,
  packages: PackageDefinition,
): void {
  // Indexing the packages would take a sixth of a node's start, so it waits for the first call.
  let services: ReflectionVersion[] | undefined;
  for (const [at, { definition }] of reflectionOf({}).entries()) {
    const name = "ServerReflectionInfo";
    const method = definition[name]!;
    const decode = method.requestDeserialize as Decode;
    const bytesMax = LIMITS.reflectionRequestBytesMax;
    const requestDeserialize = checked(name, decode, bytesMax);
    server.addService({ [name]: { ...method, requestDeserialize } }, {
      [name]: (call: ReflectionCall) => {
        refuseInvalid(call);
        (services ??= reflectionOf(packages))[at]!.serve(call);
      },
    });
  }
}

type ReflectionCall = grpc.ServerDuplexStream<unknown, unknown>;

/** One version of the reflection service. */
interface ReflectionVersion {
  readonly definition: grpc.ServiceDefinition;
  readonly serve: (call: ReflectionCall) => void;
}

function reflectionOf(packages: PackageDefinition): ReflectionVersion[] {
  const versions: ReflectionVersion[] = [];
  new ReflectionService(packages).addToServer({
    addService(definition, handlers) {
      const serve = handlers.ServerReflectionInfo as ReflectionVersion["serve"];
      versions.push({ definition, serve });
    },
  });
  return versions;
}

function refuseInvalid(call: ReflectionCall): void {
  call.on("data", (request: unknown) => {
    if (request instanceof InvalidRequest) {
      call.emit("error", toStatus(request.error));
    }
  });
}
