/**
 * The common parts of all gRPC handlers: context, request validation, deadlines, the mapping of
 * errors to gRPC statuses, and flow control for slow clients.
 *
 * @module
 */

import type { Buffer } from "node:buffer";
import type * as grpc from "@grpc/grpc-js";
import type { Cancel } from "../../base/clock.ts";
import type { Budget } from "../../base/budget.ts";
import {
  type DuplexStream,
  InvalidRequest,
  REQUIRE_LEADER_HEADER,
  type Wire,
} from "./call.ts";
import type { Config, Settings } from "../../base/config.ts";
import { LIMITS } from "../../base/limits.ts";
import { toInteger, type WireInteger } from "../grpc/convert.ts";
import { AssertionError, DkvError, hasCode } from "../../base/errors.ts";
import type { Credentials } from "../authentication.ts";
import type { CallOptions } from "../admission.ts";
import type { CallHandle } from "../../base/call.ts";
import type { Caller } from "../../store/caller.ts";
import type { KeyValueService } from "../key_value_service.ts";
import { DEFAULT } from "../../store/catalogue.ts";
import type { AdminService } from "../admin_service.ts";
import type { BackupService } from "../backup_service.ts";
import type { DatabaseRouter } from "../database_router.ts";
import type { EventEmitter } from "node:events";
import type { OperationStatistics } from "./call_statistics.ts";

export type ServerStream = grpc.ServerWritableStream<Wire, Wire>;

/** The node gives up this long before the client's deadline, so that its error still arrives. */
const DEADLINE_MARGIN_MS = 100;

/** What the handlers of every API need from the node. */
export interface ApiOptions {
  readonly admin: AdminService;
  readonly router: DatabaseRouter;
  readonly nodeId: string;
  /** Whether the nodes have certificates, and serve clients only over TLS. */
  readonly isSecure: boolean;
  /** Called after a failed assertion or if data is corrupt; stops the node. */
  onFatalError(error: unknown): void;
  log(text: string, fields: Record<string, unknown>): void;
}

/** What the handlers of dkv's own API need. */
export interface GrpcOptions extends ApiOptions {
  readonly backups: BackupService;
  config: Config;
  settings: Settings;
  /** With a database, `role` and `leader` refer to the database's group. */
  status(database?: string): Promise<Record<string, unknown>>;
  /** The fields of an `ActivityResponse`. */
  activity(sinceMs: number): Record<string, unknown>;
}

/** A `Header` message. */
export interface WireHeader {
  readonly revision: number;
  readonly nodeId: string;
  readonly leader: string;
}

/** The context of a unary handler of any API. */
export interface UnaryContext extends ApiOptions {
  /** For the database of the call. */
  readonly service: KeyValueService;
  /** Returns the context for another database. Null if the handlers serve the whole cluster. */
  readonly inDatabase: ((name: string) => UnaryContext) | null;
  /** True if the handlers run without a leader, even for a client that {@linkcode requiresLeader}. */
  readonly needsNoLeader?: boolean;
  /** The header of a response, with the current revision. */
  header(revision?: number): object;
  /** Converts anything thrown to the status that the client gets. */
  toStatus(error: unknown): grpc.ServiceError;
}

/** The context of the handlers of `proto/kvstore.proto`. */
export interface Context extends GrpcOptions, UnaryContext {
  readonly operations: OperationStatistics;
  header(): WireHeader;
  /** Like `toStatus`, for errors that are sent as messages of a stream. */
  toError(error: unknown): DkvError;
}

/** Handles one request. `unaryHandler` adds the header unless the response has one, or is encoded already. */
export type Handler<Request, C extends UnaryContext> = (
  wire: Request,
  context: C,
  options: CallOptions,
) => Promise<Record<string, unknown>>;

/**
 * The context for the database that the client has chosen.
 *
 * @throws {DkvError} DATABASE_NOT_FOUND and others; without a login, AUTH_REQUIRED
 */
function contextOf<C extends UnaryContext>(
  context: C,
  call: AnyCall,
): C {
  const { service, inDatabase } = context;
  const { database } = call;
  if (database === undefined || inDatabase === null) return context;
  // Unauthenticated clients don't learn which databases exist.
  const refusal = service.refusalOfUnauthenticated(callerOf(call, context));
  if (refusal !== null) throw refusal;
  return inDatabase(database) as C;
}

/** Like {@linkcode contextOf}, but waits for a replica that is opening: etcd's clients don't retry writes. */
function contextOrWait<C extends UnaryContext>(
  context: C,
  call: AnyCall,
): C | Promise<C> {
  try {
    return contextOf(context, call);
  } catch (error) {
    if (!hasCode(error, "NO_LEADER")) throw error;
    return context.router.opened(
      call.database ?? DEFAULT,
      optionsOf(call, context),
    ).then(() => contextOf(context, call));
  }
}

/** The context of handlers that serve the whole cluster, whichever database the client uses. */
export function clusterContext<C extends UnaryContext>(context: C): C {
  return { ...context, inDatabase: null };
}

/** Keeps the context of each service. */
export function contextsByService<C extends UnaryContext>(
  router: DatabaseRouter,
  make: (service: KeyValueService) => C,
): (database: string) => C {
  const known = new WeakMap<KeyValueService, C>();
  return (database) => {
    const service = router.serviceOf(database);
    let context = known.get(service);
    if (context === undefined) {
      context = make(service);
      known.set(service, context);
    }
    return context;
  };
}

const INSPECT = { type: "inspect" } as const;

/**
 * The context with headers that hide the current revision while the caller may not use the database. The
 * revision reveals how much others write.
 */
export function visibleTo<C extends UnaryContext>(
  caller: Caller,
  context: C,
): C {
  const { service } = context;
  const header = (revision?: number) =>
    context.header(
      revision ?? (service.isAllowed(INSPECT, caller) ? undefined : 0),
    );
  return { ...context, header };
}

/** True if the client prefers an error to waiting for a leader: etcd's `WithRequireLeader`. */
export function requiresLeader(
  { metadata }: Pick<AnyCall, "metadata">,
): boolean {
  return metadata.get(REQUIRE_LEADER_HEADER)[0] === "true";
}

/** Adapts a handler to the signature that grpc-js calls. */
export function unaryHandler<Request, C extends UnaryContext>(
  context: C,
  handler: Handler<Request, C>,
) {
  return async (
    call: grpc.ServerUnaryCall<Request | InvalidRequest, unknown> & AnyCall,
    callback: grpc.sendUnaryData<unknown>,
  ): Promise<void> => {
    try {
      if (call.request instanceof InvalidRequest) throw call.request.error;
      const found = contextOrWait(context, call);
      const own = found instanceof Promise ? await found : found;
      const options = optionsOf(call, own);
      const lacksLeader = own.service.leader === "" && !context.needsNoLeader;
      if (lacksLeader && requiresLeader(call)) {
        throw new DkvError("NO_LEADER", "The node has no leader");
      }
      // Check before the call, which may end the caller's own login.
      const mayInspect = own.service.isAllowed(INSPECT, options.caller);
      const fields = await handler(call.request, own, options);
      if ("header" in fields || "encoded" in fields) {
        return callback(null, fields);
      }
      const { header } = mayInspect ? own : visibleTo(options.caller, own);
      callback(null, { header: header(), ...fields });
    } catch (error) {
      callback(context.toStatus(error));
    }
  };
}

/** The unary handlers of a service, by the names of its methods. */
export type Handlers<C extends UnaryContext> = Record<string, Handler<Wire, C>>;

/** Adapts the unary handlers of one service to the signature that grpc-js calls. */
export function unaryHandlers<C extends UnaryContext>(
  context: C,
  handlers: Handlers<C>,
): grpc.UntypedServiceImplementation {
  return Object.fromEntries(
    Object.entries(handlers).map((
      [name, handler],
    ) => [name, unaryHandler(context, handler)]),
  );
}

/** The options of a call that can take a long time. */
export interface StreamCall extends CallOptions {
  /** Aborted when the client cancels the call or disconnects. */
  readonly signal: AbortSignal;
}

export type Responses = AsyncGenerator<object>;

/**
 * Serves a call with one request and a stream of responses. The generator advances at the pace of
 * the client, and is closed when the client is gone.
 */
export function streamHandler<C extends UnaryContext>(
  context: C,
  respond: (wire: Wire, context: C, call: StreamCall) => Responses,
) {
  return async (call: ServerStream & AnyCall): Promise<void> => {
    try {
      if (call.request instanceof InvalidRequest) throw call.request.error;
      const writer = new ResponseWriter(call);
      const signal = signalOf(call);
      const own = contextOf(context, call);
      const responses = respond(call.request, own, {
        signal,
        ...optionsOf(call, own),
      });
      for await (const response of responses) {
        // A response counts for the budgets only once it is written, so the wait comes afterwards.
        writer.write(response);
        await writer.ready();
        if (signal.aborted) return;
      }
      call.end();
    } catch (error) {
      if (!call.cancelled) call.emit("error", context.toStatus(error));
    }
  };
}

/** A signal that is aborted when the client cancels the call or disconnects. */
export function signalOf(
  call: Pick<EventEmitter, "on"> & { readonly cancelled: boolean },
): AbortSignal {
  const controller = new AbortController();
  const abort = () => controller.abort();
  if (call.cancelled) abort();
  call.on("cancelled", abort);
  call.on("close", abort);
  call.on("error", abort);
  return controller.signal;
}

/** Adapts a handler of a stream in both directions. */
export function duplexHandler<C extends UnaryContext>(
  context: C,
  serve: (call: DuplexStream, options: { context: C; caller: Caller }) => void,
) {
  return (call: DuplexStream & AnyCall): void => {
    try {
      const own = contextOf(context, call);
      const { authentication } = own.admin;
      const credentials = call.credentials!;
      const caller = authentication.callerOfStream(credentials);
      serve(call, { context: visibleTo(caller, own), caller });
      if (credentials.token === undefined) return;
      call.on("data", () => authentication.renew(credentials));
    } catch (error) {
      call.on("error", () => {});
      call.emit("error", context.toStatus(error));
    }
  };
}

/** The options that all read requests have in common. */
export function toReadOptions(
  wire: { revision: WireInteger; serializable: boolean },
): { revision: number; serializable: boolean } {
  return {
    revision: toInteger(wire.revision, "revision"),
    serializable: wire.serializable,
  };
}

/**
 * Sends the responses of a stream at the pace of the client: after `write`, check `hasRoom` before
 * you create the next response.
 */
export class ResponseWriter {
  readonly #call: ServerStream | DuplexStream;
  readonly #onRoom: () => void;
  readonly #unsentBytes: Budget | undefined;
  #waiting: PromiseWithResolvers<void> | null = null;
  #cancelWait: Cancel | null = null;

  /**
   * `onRoom` is called when a client that was behind has caught up. With the node's `unsentBytes`, there
   * is also no room while that budget is exceeded.
   */
  constructor(
    call: ServerStream | DuplexStream,
    onRoom: () => void = () => {},
    unsentBytes?: Budget,
  ) {
    this.#call = call;
    this.#onRoom = onRoom;
    this.#unsentBytes = unsentBytes;
    const resume = () => {
      this.#waiting?.resolve();
      this.#waiting = null;
    };
    call.on("drain", () => {
      resume();
      onRoom();
    });
    call.on("close", () => {
      this.#cancelWait?.();
      resume();
    });
  }

  /** False while the client is behind. */
  get hasRoom(): boolean {
    if (this.#call.writableNeedDrain) return false;
    if (!this.#unsentBytes?.isExceeded) return true;
    this.#cancelWait ??= this.#unsentBytes.acquire(0, () => {
      this.#cancelWait = null;
      this.#onRoom();
    });
    return false;
  }

  write(message: Wire): void {
    if (!this.#call.cancelled) this.#call.write(message);
  }

  /** Resolves when the client has caught up or is gone. */
  async ready(): Promise<void> {
    if (this.hasRoom) return;
    this.#waiting ??= Promise.withResolvers();
    await this.#waiting.promise;
  }
}

/**
 * Pauses a stream while it has many requests without a response. Call the returned function for each
 * request, and its result when that request is done.
 */
export function limitInFlight(call: DuplexStream): () => () => void {
  let count = 0;
  const end = () => {
    if (count-- === LIMITS.streamInFlightMax) call.resume();
  };
  return () => {
    if (++count === LIMITS.streamInFlightMax) call.pause();
    return end;
  };
}

/**
 * Serves a stream of lease renewals. They run concurrently; responses are sent in the order of the
 * requests. If `renew` rejects, the stream ends with that error.
 */
export function serveRenewals<Request>(
  call: DuplexStream,
  { renew, toStatus: statusOf }: {
    renew: (wire: Request | InvalidRequest) => Promise<Wire>;
    toStatus: (error: unknown) => grpc.ServiceError;
  },
): void {
  let last = Promise.resolve();
  const begin = limitInFlight(call);
  call.on("data", (wire: Request | InvalidRequest) => {
    const end = begin();
    const renewed = renew(wire);
    // A rejection is handled below, perhaps after earlier renewals. Until then, it must not count
    // as unhandled.
    renewed.catch(() => {});
    last = last.then(async () => {
      const response = await renewed;
      end();
      if (!call.cancelled) call.write(response);
    }).catch((error) => {
      if (!call.cancelled) call.emit("error", statusOf(error));
    });
  });
  call.on("end", () => void last.then(() => call.end()));
  call.on("error", () => {}); // The client is gone; its renewals still take effect.
}

/**
 * A service definition whose handlers get an {@linkcode InvalidRequest} for a request that cannot
 * be decoded. On its own, grpc-js would respond with the status INTERNAL and no error code.
 */
export function checkedDefinition(
  definition: grpc.ServiceDefinition,
  bytesMaxOf: (method: string) => number,
): grpc.ServiceDefinition {
  const methods = Object.entries(definition).map(([name, method]) => {
    const bytesMax = bytesMaxOf(name);
    const requestDeserialize = (bytes: Buffer) => {
      if (bytes.length > bytesMax) {
        const text =
          `The request is too large: ${bytes.length} bytes, at most ${bytesMax}`;
        return new InvalidRequest(new DkvError("REQUEST_TOO_LARGE", text));
      }
      try {
        return method.requestDeserialize(bytes);
      } catch (cause) {
        if (hasCode(cause, "TOO_MANY_OPERATIONS")) {
          return new InvalidRequest(cause);
        }
        const text = `The request is not a ${name} message: ${
          (cause as Error).message
        }`;
        return new InvalidRequest(new DkvError("MALFORMED", text, { cause }));
      }
    };
    return [name, { ...method, requestDeserialize }];
  });
  return Object.fromEntries(methods);
}

/** What the handlers need to know about a call, besides its request. */
export type AnyCall =
  & { getDeadline(): grpc.Deadline; readonly metadata: grpc.Metadata }
  & CallHandle
  & { readonly credentials?: Credentials; readonly database?: string };

/** What the service needs to know about a call. */
function optionsOf(
  call: AnyCall,
  context: ApiOptions,
): CallOptions {
  return {
    timeoutMs: timeoutOf(call),
    reader: call,
    caller: callerOf(call, context),
  };
}

/**
 * Who makes a call.
 *
 * @throws {DkvError} AUTH_TOKEN_INVALID
 */
function callerOf(call: AnyCall, { admin }: ApiOptions): Caller {
  return admin.authentication.callerOf(call.credentials!);
}

/** The time left until shortly before the client's deadline; null if it set none. */
export function timeoutOf(
  call: { getDeadline(): grpc.Deadline },
): number | null {
  const deadline = call.getDeadline();
  if (deadline === Infinity) return null;
  const leftMs = Number(deadline) - Date.now();
  // For short deadlines, the margin is a fifth, so that some time is left for the request itself.
  return leftMs - Math.min(DEADLINE_MARGIN_MS, leftMs / 5);
}

/**
 * Converts anything thrown to an error for the client. Corrupt data also stops its replica, and a failed
 * assertion the node; with any other unexpected error, only this call fails.
 */
export function toError(
  error: unknown,
  { onFatalError, log }: Pick<GrpcOptions, "onFatalError" | "log">,
): DkvError {
  const ends = error instanceof AssertionError ||
    error instanceof DkvError && error.code === "DATA_CORRUPT";
  if (ends) onFatalError(error);
  if (error instanceof DkvError) {
    // Clients repeat the request after this error, and an intact replica serves it.
    return ends ? new DkvError("UNREACHABLE", error.message) : error;
  }
  const { message, stack } = error as Error;
  if (!ends) log("a call failed: defect in dkv", { error: stack ?? message });
  return new DkvError(
    "INTERNAL",
    `Internal error, a defect in dkv: ${message}`,
    {
      cause: error,
    },
  );
}

/** An `Error` message, which reports an error inside a stream. */
export function fromError(
  { code, message }: DkvError,
): { code: string; message: string } {
  return { code, message };
}
