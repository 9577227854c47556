/**
 * dkv's own gRPC services (`proto/kvstore.proto`). Each handler converts the request, calls
 * `service/key_value_service.ts`, which implements the operation, and converts the result.
 *
 * @module
 */

import type * as grpc from "@grpc/grpc-js";
import type { PackageDefinition } from "@grpc/proto-loader";
import { InvalidRequest, toStatus, type Wire } from "../server/call.ts";
import { LIMITS } from "../../base/limits.ts";
import { toInteger, type WireInteger } from "./convert.ts";
import {
  clusterContext,
  type Context,
  contextsByService,
  type GrpcOptions,
  type Served,
  streamHandler,
  toError,
  unaryHandler,
  unaryHandlers,
} from "../server/handler.ts";
import { encodeBackupResponse } from "../../cluster/backup/request.ts";
import { serveBackup } from "./backup.ts";
import { Health } from "./health.ts";
import { keyValueHandlers } from "./key_value.ts";
import type protobuf from "protobufjs";
import type { Histogram, MetricsText } from "../../base/metrics.ts";
import type { KeyValueService } from "../key_value_service.ts";
import type { CallOptions } from "../admission.ts";
import { bind, checkedDefinition, loadProtos } from "./proto.ts";
import { DATABASES } from "./databases.ts";
import { changeMembers } from "./members.ts";
import { BROWSING, HISTORY } from "./inspection.ts";
import { USERS } from "./users.ts";
import { DEFAULT } from "../../store/catalogue.ts";
import KVSTORE_PROTO from "../../proto/kvstore.proto" with { type: "text" };
import { ReflectionService } from "@grpc/reflection";
import { OperationStatistics } from "../server/call_statistics.ts";

/** The gRPC services of one node, with health checks and reflection. */
export class GrpcServices {
  readonly #context: Context;
  readonly #health = new Health(["kvstore.v1.KeyValue", "kvstore.v1.Cluster"]);
  readonly #protos = loadProtos([KVSTORE_PROTO], {
    longs: String,
    enums: String,
    defaults: true,
  });
  readonly #definition: PackageDefinition = this.#protos.definitions;

  constructor(options: GrpcOptions) {
    const operations = new OperationStatistics();
    const make = (service: KeyValueService): Context => ({
      ...options,
      service,
      operations,
      inDatabase,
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
    const requestBytesMax = this.#context.settings.requestBytesMax;
    for (const [name, handlers] of Object.entries(this.#handlers())) {
      const loaded = this.#definition[`kvstore.v1.${name}`];
      const { definition, implementation } = bind(
        withFastCodecs(loaded as grpc.ServiceDefinition),
        handlers,
      );
      const checked = checkedDefinition(
        definition,
        (method) =>
          method === "Pipeline"
            ? LIMITS.pipelineInFlightBytesMax
            : method === "Restore"
            ? LIMITS.restoreBytesMax
            : requestBytesMax,
      );
      server.addService(checked, implementation);
    }
    this.#health.addTo(server);
    addReflection(server, { ...this.#definition, ...reflectAlso });
  }

  /** The parsed `.proto` file. */
  get root(): protobuf.Root {
    return this.#protos.root;
  }

  /** Those of the operations in pipelines. */
  get durations(): Histogram[] {
    return this.#context.operations.durations;
  }

  writeMetrics(text: MetricsText): void {
    this.#context.operations.write(text);
  }

  /** Sets the status that the health service reports to load balancers. */
  setServing(serving: boolean): void {
    this.#health.isServing = serving;
  }

  #handlers(): Record<string, Record<string, Served | Served["run"]>> {
    const context = this.#context;
    const whole = clusterContext(context);
    return {
      KeyValue: {
        ...keyValueHandlers(context),
        ...unaryHandlers(context, BROWSING),
      },
      History: unaryHandlers(context, HISTORY),
      Cluster: {
        Activity: unaryHandler(whole, activity),
        ChangeMembers: unaryHandler(whole, changeMembers),
        Backup: streamHandler(whole, serveBackup),
        Status: statusHandler(whole),
        FinalizeUpgrade: unaryHandler(whole, finalizeUpgrade),
        TransferLeadership: unaryHandler(context, transferLeadership),
      },
      Users: unaryHandlers(whole, USERS),
      Databases: unaryHandlers(whole, DATABASES),
    };
  }
}

// ------------------------------------------------------------------ unary handlers

/**
 * Serves the status of the node, with its replica of the database that the client uses. Clients look for
 * the leader before they log in, so those without permissions get a part of it.
 */
function statusHandler(context: Context): Served["run"] {
  return (call, callback) => {
    const { database: name, credentials } = call;
    const handler = unaryHandler(
      context,
      async (_wire, { service, status, header }, { caller }) => {
        const all = await status(name);
        const mayUse = credentials === undefined ||
          context.admin.authentication.mayUse(credentials, name ?? DEFAULT);
        if (mayUse && service.isAllowed({ type: "look" }, caller)) {
          return { ...all, header: { ...header(), revision: all["revision"] } };
        }
        // `notReady` and `warning` need no login, because `/readyz` shows them to everyone.
        const { role, leader, notReady, warning } = all;
        const { shards, proxies, database } = all;
        return { role, leader, notReady, warning, shards, proxies, database };
      },
    );
    return handler(call, callback);
  };
}

async function activity(
  wire: { sinceMs: WireInteger },
  { admin, activity }: Context,
  options: CallOptions,
) {
  await admin.authorize("see the activity of nodes", options);
  return activity(toInteger(wire.sinceMs, "since_ms"));
}

async function finalizeUpgrade(
  _wire: Wire,
  { admin }: Context,
  options: CallOptions,
) {
  await admin.finalizeUpgrade(options);
  return {};
}

async function transferLeadership(
  wire: { nodeId: string },
  { service }: Context,
  options: CallOptions,
) {
  return {
    leader: await service.transferLeadership(wire.nodeId, options),
  };
}

// ------------------------------------------------------------------ fast codecs

/** The same service, with hand-written codecs for the most frequent messages. */
function withFastCodecs(
  definition: grpc.ServiceDefinition,
): grpc.ServiceDefinition {
  const { Backup } = definition;
  if (Backup) {
    // The server also takes pieces, which the types of grpc-js don't know.
    const responseSerialize = encodeBackupResponse as unknown as grpc.serialize<
      Wire
    >;
    return { ...definition, Backup: { ...Backup, responseSerialize } };
  }
  return definition;
}

// ------------------------------------------------------------------ reflection
// Server reflection, with the limits that `@grpc/reflection` lacks. Anyone may call it.

function addReflection(
  server: Pick<grpc.Server, "addService">,
  packages: PackageDefinition,
): void {
  // Indexing the packages would take a sixth of a node's start, so it waits for the first call.
  let services: ReflectionVersion[] | undefined;
  reflectionOf({}).forEach(({ definition }, at) =>
    server.addService(
      checkedDefinition(definition, () => LIMITS.reflectionRequestBytesMax),
      {
        ServerReflectionInfo: (call: ReflectionCall) => {
          refuseInvalid(call);
          (services ??= reflectionOf(packages))[at]!.serve(call);
        },
      },
    )
  );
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
