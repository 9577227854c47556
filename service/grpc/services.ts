/**
 * dkv's own gRPC services (`proto/kvstore.proto`). Each handler converts the request, calls
 * `service/key_value_service.ts`, which implements the operation, and converts the result.
 *
 * @module
 */

import type { Buffer } from "node:buffer";
import type * as grpc from "@grpc/grpc-js";
import type { PackageDefinition } from "@grpc/proto-loader";
import {
  type DuplexStream,
  InvalidRequest,
  toStatus,
  type Wire,
} from "../server/call.ts";
import { LIMITS } from "../../base/limits.ts";
import {
  fromKey,
  fromLease,
  fromOptionalEntry,
  fromPut,
  toDelete,
  toInteger,
  toKey,
  toLease,
  toPut,
  toRange,
  toTransact,
  toWriteId,
  type WireDelete,
  type WireGet,
  type WireInteger,
  type WireList,
  type WirePut,
  type WireTransact,
} from "./convert.ts";
import {
  clusterContext,
  type Context,
  contextsByService,
  duplexHandler,
  fromError,
  type GrpcOptions,
  type Handlers,
  type Served,
  serveRenewals,
  streamHandler,
  toError,
  toReadOptions,
  unaryHandler,
  unaryHandlers,
} from "../server/handler.ts";
import { encodeBackupResponse } from "../../cluster/backup/request.ts";
import { serveBackup } from "./backup.ts";
import { Health } from "./health.ts";
import { servePipeline } from "./pipeline.ts";
import type protobuf from "protobufjs";
import type { Histogram, MetricsText } from "../../base/metrics.ts";
import { PipelineCodec } from "./pipeline_codec.ts";
import type { KeyValueService } from "../key_value_service.ts";
import type { CallOptions } from "../admission.ts";
import type { Caller } from "../../store/caller.ts";
import {
  type Codec,
  encodeListResponse,
  encodeResult,
  encodeWatchEvents,
  getCodec,
  putCodec,
  type WireListResponse,
} from "./codec.ts";
import { bind, checkedDefinition, loadProtos } from "./proto.ts";
import { DATABASES } from "./databases.ts";
import { changeMembers } from "./members.ts";
import { BROWSING, HISTORY } from "./inspection.ts";
import { USERS } from "./users.ts";
import { serveWatch } from "./watch.ts";
import { DEFAULT } from "../../store/catalogue.ts";
import { Reader } from "../../base/protobuf.ts";

import { readRestoreStep } from "../../proto/generated/entry.ts";
import KVSTORE_PROTO from "../../proto/kvstore.proto" with { type: "text" };
import { ReflectionService } from "@grpc/reflection";
import { DkvError } from "../../base/errors.ts";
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
        ...unaryHandlers(context, { ...KEY_VALUE, ...BROWSING }),
        List: streamHandler(context, list),
        KeepAlive: duplexHandler(context, serveKeepAlive),
        Watch: duplexHandler(context, serveWatch),
        Pipeline: duplexHandler(context, servePipeline),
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

const KEY_VALUE: Handlers<Context> = {
  async Put(wire: WirePut, { service }, options) {
    const writeId = toWriteId(wire.writeId, options.caller);
    return fromPut(await service.put(toPut(wire), { ...options, writeId }));
  },

  async Get(wire: WireGet, { service }, options) {
    const entry = await service.get(toKey(wire.key), {
      ...options,
      ...toReadOptions(wire),
    });
    return { entry: fromOptionalEntry(entry) };
  },

  async Delete(wire: WireDelete, { service }, options) {
    const writeId = toWriteId(wire.writeId, options.caller);
    return {
      result: await service.delete(toDelete(wire), { ...options, writeId }),
    };
  },

  async Transact(wire: WireTransact, { service }, options) {
    const writeId = toWriteId(wire.writeId, options.caller);
    return {
      result: await service.transact(toTransact(wire), { ...options, writeId }),
    };
  },

  async Count(
    wire: Pick<WireList, "range" | "revision" | "serializable">,
    { service },
    options,
  ) {
    const read = { ...options, ...toReadOptions(wire) };
    return { count: await service.count(toRange(wire.range), read) };
  },

  async Grant(
    wire: { lease: WireInteger; ttlMs: WireInteger },
    { service },
    options,
  ) {
    const ttlMs = toInteger(wire.ttlMs, "ttl_ms");
    const granted = await service.grant(
      { lease: toLease(wire.lease), ttlMs },
      options,
    );
    return { lease: granted.lease.toString(), ttlMs: granted.ttlMs };
  },

  async Revoke(wire: { lease: WireInteger }, { service }, options) {
    const { deleted } = await service.revoke(toLease(wire.lease), options);
    return { deleted };
  },

  async TimeToLive(
    wire: { lease: WireInteger; key: Buffer; withKeys: boolean },
    { service },
    options,
  ) {
    if (wire.key.length > 0) {
      if (wire.withKeys || toLease(wire.lease) !== 0n) {
        throw new DkvError(
          "MALFORMED",
          "A request for the TTL of a key must not have lease or with_keys",
        );
      }
      const { lease, ttlMs, remainingMs } = await service.keyTimeToLive(
        toKey(wire.key),
        options,
      );
      return { lease: fromLease(lease), grantedTtlMs: ttlMs, remainingMs };
    }
    const info = await service.timeToLive(toLease(wire.lease), options);
    return {
      lease: info.lease.toString(),
      grantedTtlMs: info.ttlMs,
      remainingMs: info.remainingMs,
      keys: wire.withKeys ? info.keys().map(fromKey) : [],
    };
  },

  async Restore(wire: { step: Buffer }, { admin, service }, options) {
    // Decoding takes time, so the permission comes first.
    await admin.authorize("restore a backup", options);
    const reader = new Reader(wire.step, "The step of the restore");
    const step = readRestoreStep(reader.strict());
    await (service.database === DEFAULT ? admin : service).restore(
      step,
      options,
    );
    return {};
  },

  async Compact(
    wire: { revision: WireInteger; raise: boolean },
    { service },
    options,
  ) {
    const { raise } = wire;
    const revision = toInteger(wire.revision, "revision");
    await service.compact({ revision, raise }, options);
    return {};
  },
};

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

// ------------------------------------------------------------------ streams

/** Sends pages at the pace of the client, so that only one page is in memory. */
async function* list(
  wire: WireList,
  { service, header }: Context,
  options: CallOptions,
): AsyncGenerator<WireListResponse> {
  const pages = service.list({
    ...toReadOptions(wire),
    ...options,
    range: toRange(wire.range),
    limit: toInteger(wire.limit, "limit"),
    keysOnly: wire.keysOnly,
    reverse: wire.reverse,
  });
  for await (const page of pages) yield { header: header(), ...page };
}

/** If a lease doesn't exist, the response contains an error, and the stream continues. */
function serveKeepAlive(
  call: DuplexStream,
  { context, caller }: { context: Context; caller: Caller },
): void {
  const renew = async (wire: { lease: WireInteger } | InvalidRequest) => {
    const lease = wire instanceof InvalidRequest ? "0" : String(wire.lease);
    try {
      if (wire instanceof InvalidRequest) throw wire.error;
      const { ttlMs } = await context.service.keepAlive(toLease(lease), {
        caller,
        timeoutMs: null,
      });
      return { header: context.header(), lease, ttlMs };
    } catch (error) {
      return {
        header: context.header(),
        lease,
        error: fromError(context.toError(error)),
      };
    }
  };
  serveRenewals(call, { renew, toStatus: context.toStatus });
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
  const { Pipeline, Put, Get, List, Watch, ...others } = definition;
  if (!Pipeline || !Put || !Get || !List || !Watch) return definition;
  const pipeline = new PipelineCodec(codecOf(Pipeline));
  return {
    ...others,
    Pipeline: {
      ...Pipeline,
      requestDeserialize: (bytes) => pipeline.decode(bytes),
      responseSerialize: (response) => pipeline.encode(response),
    },
    Put: withCodec(Put, putCodec(codecOf(Put))),
    Get: withCodec(Get, getCodec(codecOf(Get))),
    Delete: { ...others["Delete"]!, responseSerialize: encodeResult },
    Transact: { ...others["Transact"]!, responseSerialize: encodeResult },
    List: { ...List, responseSerialize: encodeListResponse },
    Watch: {
      ...Watch,
      responseSerialize: (response) =>
        "events" in response
          ? encodeWatchEvents(response)
          : Watch.responseSerialize(response),
    },
  };
}

function codecOf(method: grpc.MethodDefinition<Wire, Wire>) {
  return {
    decode: method.requestDeserialize,
    encode: method.responseSerialize,
  };
}

function withCodec(
  method: grpc.MethodDefinition<Wire, Wire>,
  { decode, encode }: Codec<Wire, Wire>,
): grpc.MethodDefinition<Wire, Wire> {
  return {
    ...method,
    requestDeserialize: decode,
    responseSerialize: (response) => encode(response) as Buffer,
  };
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
