/**
 * A connection to one node and the calls on it, whatever carries them: `socket_channel.ts` speaks
 * gRPC, and `fetch_channel.ts` gRPC-Web. The rest of the client knows only this module.
 *
 * Nothing in this module retries.
 *
 * @see docs/decisions.md#the-client-library-speaks-grpc-itself
 * @module
 */

import { DkvError } from "../../base/errors.ts";
import { headerOf } from "../../base/http2/headers.ts";
import type { Headers } from "../../base/http2/hpack.ts";
import type { Writer } from "../../base/encoding/protobuf.ts";
import { after, clearTimeout, performance } from "../../base/time/timer.ts";
import {
  API_VERSION,
  API_VERSION_HEADER,
} from "../../proto/formats/api_version.ts";
import {
  HEARTBEATS_HEADER,
  SILENT_TICKS_MAX,
} from "../../proto/formats/heartbeat.ts";
import { WRITE_ID_HEADER } from "../../proto/formats/write_id.ts";
import { errorOf } from "./messages.ts";
import { Silence } from "./silence.ts";
import {
  parseViolation,
  VIOLATION_TRAILER,
} from "../../proto/formats/violation_trailer.ts";
import { type ConnectionFailure, unreachableError } from "./unreachable.ts";

export const KIB = 1024;
export const MESSAGE_BYTES_MAX = 32 * KIB * KIB;
/** The interval at which a channel checks its calls for silence (`silence.ts`). */
export const TICK_MS = 1000;
/** The header `grpc-timeout` has at most 8 digits. */
const TIMEOUT_MS_MAX = 99_999_999;

/** A method of `proto/kvstore.proto`. */
export interface Method {
  readonly path: string;
  readonly kind?: "unary" | "stream" | "duplex";
}

/** Receives the responses of a call. Nothing is called after {@linkcode ClientCall.cancel}. */
export interface CallHandlers {
  onMessage(bytes: Uint8Array): void;
  onHeartbeat?(): void;
  /** The call has ended; `error` is null if the node ended it with the status OK. */
  onEnd(error: DkvError | null): void;
}

/** The timeout and the abort signal of a call, and for a write its id. */
export interface CallLimits {
  readonly timeoutMs?: number;
  /**
   * For a call whose response may have to wait for other responses on a slow link. It is called
   * when the connection delivers bytes that may be ahead of that response, and returns when the
   * call times out now. Both times are by `performance.now()`.
   */
  readonly onProgress?: ((atMs: number) => number) | undefined;
  /** If the call lasts this long, its connection is retired. The call itself goes on. */
  readonly retireAfterMs?: number;
  readonly signal?: AbortSignal | undefined;
  /** Lets the store recognize a retry of a write. `proto/formats/write_id.ts` has the format. */
  readonly writeId?: string;
  /** For calls about one node: another node, to which the connected node passes the call. */
  readonly nodeId?: string | undefined;
}

/** What all connections of a client have in common. */
export interface Connecting {
  /** Null for connections without TLS. Returns the options of `node:tls` for a new connection. */
  readonly tls: (() => Record<string, string>) | null;
  /**
   * The client's cluster. Every call carries its id, once that is known, so that nodes of other
   * clusters refuse the call.
   */
  readonly cluster?: { readonly id: string };
  /** The token of the login, which every call carries. Empty if the client has not logged in. */
  token: string;
  /** True before the first login, and after a node has refused the token. */
  mustLogIn?: boolean;
  /**
   * How long a new connection may wait for the node's first bytes. It matters only if it is longer
   * than the silence that is allowed later, `SILENT_TICKS_MAX`.
   */
  readonly setupMsMax?: number;
}

/** The limits of the node or the proxy at an address, as earlier connections have shown them. */
export class ServerLimits {
  /**
   * How many calls a new connection takes before the server's first frame has told its limit. The
   * default is the minimum that RFC 9113 recommends in section 6.5.2.
   */
  callsMax = 100;
  /** The most bytes that all requests of one call may have together. Only proxies limit that. */
  callBytesMax = Infinity;
  /**
   * Over `fetch`, several messages share a POST up to this size, which nginx accepts by default.
   * Once a proxy has refused a shared POST, it is 0, and each message gets a POST of its own.
   */
  sharedBytesMax = 1_000_000;

  /**
   * Lowers `callBytesMax` if a response comes from a proxy, which the header `server` or the status
   * 413 shows. A node has no such limit, but nginx applies its `client_max_body_size`, by default 1
   * MiB, to all messages of a call together.
   */
  learnFrom(headers: Headers): void {
    if (headerOf(headers, "server") !== undefined || isTooLarge(headers)) {
      this.callBytesMax = KIB * KIB;
    }
  }
}

export function isTooLarge(headers: Headers): boolean {
  return headerOf(headers, ":status") === "413";
}

/** The error of a call that got no response from the node itself. */
export function cannotReach(
  address: string,
  reason: string,
  { kind }: Partial<ConnectionFailure> = {},
): DkvError {
  const text = `Cannot reach ${address}: ${reason}`;
  return unreachableError(text, { address, kind, reason });
}

/** The error for a connection that has failed with `cause`, an error of a socket or of `fetch`. */
export function cannotConnect(
  address: string,
  { reason, cause }: { reason: string; cause: Error },
): DkvError {
  // Node's `fetch` wraps the socket's error, Deno's has only a text, and browsers tell nothing.
  const { code, message, syscall } = Object(cause.cause ?? cause);
  const isRefused = /ECONNREFUSED|Connection ?refused/i.test(
    `${code} ${message}`,
  );
  const kind = isRefused
    ? "refused"
    : syscall === "getaddrinfo"
    ? "unknownHost"
    : undefined;
  return cannotReach(address, reason, { kind });
}

export function noResponse(address: string): DkvError {
  const reason = `${address} does not respond`;
  return unreachableError(reason, { address, kind: "silent", reason });
}

/**
 * The error for an address that the runtime doesn't let the program connect to. Its code isn't
 * UNREACHABLE, because the client would then retry in vain.
 */
export function noPermission(address: string, cause: Error): DkvError {
  const text = `The program has no permission to connect to ${address}`;
  return new DkvError("CONFIG_INVALID", text, { cause });
}

export function tooLarge(address: string): DkvError {
  const text =
    `The request is too large for the proxy at ${address}. In nginx, set client_max_body_size 0`;
  return new DkvError("REQUEST_TOO_LARGE", text, {
    advice: "raise the proxy's limit",
  });
}

export interface CallSettings extends CallLimits {
  /** The name of the database that the call is for; empty for `default`. */
  readonly database: string;
  /** Makes nodes refuse the call if the database has been replaced; empty until it is known. */
  readonly databaseId?: string;
}

export interface ChannelOptions {
  readonly connecting: Connecting;
  readonly limits: ServerLimits;
  /** Called when the connection has ended, for any reason. */
  readonly onClose: () => void;
  /**
   * Called if the node's first bytes arrive when the client has already retired the connection.
   * Returns true if the client wants to use the connection after all.
   */
  readonly onLate: () => boolean;
}

/**
 * A connection. It takes calls even before it is established. After a failure, create a new
 * connection.
 */
export abstract class Channel<Call extends ClientCall = ClientCall> {
  readonly address: string;
  /** True once the node has sent anything, unless the connection has ended. */
  abstract readonly isEstablished: boolean;
  /** True if the connection can take another call. */
  abstract readonly isUsable: boolean;
  /** True if the connection takes no new calls: see {@linkcode retire}. */
  isRetired = false;
  /** True while the connection waits for the look-up of its host name. */
  isLookingUp = false;
  /** When a part of a large response last arrived, for any call, by `performance.now()`. */
  transferMs = -Infinity;
  /** The calls that have not ended, oldest first. */
  protected readonly calls: Set<Call> = new Set();
  /**
   * The calls that have {@linkcode CallLimits.onProgress}, oldest first. If each response visited
   * all calls, idle watches would slow down every other call.
   */
  readonly prolongableCalls: Set<ClientCall> = new Set();

  constructor(address: string) {
    this.address = address;
  }

  /** Starts a call. It fails with UNREACHABLE after `timeoutMs`, or when the signal is aborted. */
  abstract call(
    method: Method,
    handlers: CallHandlers,
    settings: CallSettings,
  ): ClientCall;

  /** The error for a call that has got no response in time. */
  silenceError(): DkvError {
    if (!this.isLookingUp) return noResponse(this.address);
    const reason = "the look-up of its name in DNS hasn't ended";
    return cannotReach(this.address, reason, { kind: "lookingUp" });
  }

  /**
   * Call when bytes of a response have arrived for `call`. That gives more time to the calls whose
   * responses may have waited behind these bytes. For a part of a large response, these are all
   * calls, and otherwise only `call` and the calls that began after it. If any answer counted, a
   * load balancer could hide a frozen node behind its other nodes.
   */
  noteProgress(call: ClientCall, { isPartial }: { isPartial: boolean }): void {
    const nowMs = performance.now();
    if (isPartial) this.transferMs = nowMs;
    let isBehind = isPartial;
    for (const other of this.prolongableCalls) {
      isBehind ||= other === call;
      if (isBehind) other.prolong(nowMs);
    }
  }

  /** Sends everything that is ready. */
  flush(): void {}

  /**
   * Gives up a connection that the client no longer wants, for example because the node is silent
   * or shutting down. It takes no new calls, and closes when its calls have ended. The client then
   * opens a new connection, which a load balancer may give to another node. Over `fetch`, the
   * runtime manages the connections, so this does nothing.
   */
  retire(): void {}

  /** Closes the connection. Calls fail with UNREACHABLE. */
  close(): void {
    this.fail(cannotReach(this.address, "the client closed the connection"));
  }

  protected fail(error: DkvError): void {
    for (const call of [...this.calls]) call.fail(error);
  }

  /** Call every `TICK_MS`. Fails the calls whose heartbeats have stopped, with UNREACHABLE. */
  protected failSilentCalls(): void {
    const calls = [...this.calls];
    // On a slow link, the heartbeats of all calls may be stuck behind one large message.
    const isCongested = calls.some(({ silence }) => silence.isInLargeMessage);
    for (const call of calls) {
      const expectsHeartbeat = call.hasHeartbeats && call.isReading;
      const isExcused = isCongested || !expectsHeartbeat;
      if (!call.silence.tick({ isExcused })) continue;
      // The whole connection may be dead, so the next attempt gets a new connection.
      this.retire();
      call.fail(noResponse(this.address));
    }
  }
}

/**
 * One gRPC call on one node, such as an attempt or the stream of a pipeline. Its owner sends
 * messages with `send` or `queue`, which the node gets in order, and then calls `end`.
 *
 * The first of these events ends the call. All but `cancel` call `onEnd`:
 *
 * - The node sends its status, the connection fails, or the signal is aborted.
 * - `timeoutMs` passes. {@linkcode CallLimits.onProgress} can give the call more time.
 * - The node's _heartbeats_, which are empty messages, stop for more than `SILENT_TICKS_MAX` ticks
 *   (`silence.ts`). That also retires the channel. A call whose timeout is at most that long asks
 *   for no heartbeats.
 * - The owner calls `cancel`.
 */
export abstract class ClientCall {
  readonly channel: Channel;
  /**
   * False if a further message must wait until the node has ended its response to the earlier
   * messages.
   */
  abstract readonly isFullDuplex: boolean;
  /** True while the call waits for the node, and the program hasn't paused it. */
  abstract readonly isReading: boolean;
  /** True if the call asks the node for heartbeats. */
  readonly hasHeartbeats: boolean;
  readonly silence: Silence = new Silence();
  /** True once the node has asked for a new connection. The call may go on. */
  isGoingAway = false;
  /**
   * The number of messages, and their bytes with prefixes, in the call's current HTTP request. A
   * proxy applies its size limit to that request as a whole. Over `fetch`, only messages are
   * counted.
   */
  sentMessages = 0;
  sentBytes = 0;
  protected isClosed = false;
  protected readonly handlers: CallHandlers;
  readonly #onProgress: CallLimits["onProgress"];
  /** When the call times out, if progress has changed that; by `performance.now()`. */
  #endMs = 0;
  readonly #unlimit: () => void;

  constructor(
    channel: Channel,
    handlers: CallHandlers,
    { timeoutMs = Infinity, retireAfterMs = Infinity, onProgress, signal }:
      CallLimits,
  ) {
    this.channel = channel;
    this.handlers = handlers;
    this.hasHeartbeats = needsHeartbeats(timeoutMs);
    const { address } = channel;
    this.#onProgress = onProgress;
    if (onProgress) channel.prolongableCalls.add(this);
    const onTimeout = () => {
      const leftMs = this.#endMs - performance.now();
      if (leftMs > 0) timer = after(leftMs, onTimeout);
      else this.fail(channel.silenceError());
    };
    let timer = after(timeoutMs, onTimeout);
    const retirement = after(retireAfterMs, () => channel.retire());
    const abort = () => this.fail(cannotReach(address, "the call was aborted"));
    signal?.addEventListener("abort", abort);
    this.#unlimit = () => {
      clearTimeout(timer);
      clearTimeout(retirement);
      channel.prolongableCalls.delete(this);
      signal?.removeEventListener("abort", abort);
    };
  }

  /** Sends a message in this event-loop iteration. */
  abstract send(message: Uint8Array): void;
  /**
   * Adds a message, which `write` encodes and which has about `expectedBytes`. Unlike `send`, it
   * may wait for the next {@linkcode Channel.flush}, so that many messages share a write.
   */
  abstract queue(write: (writer: Writer) => void, expectedBytes: number): void;
  /** Sends no more messages. */
  abstract end(): void;
  /**
   * Stops asking for more responses, until `resume`. The node stops sending when it has used up its
   * flow-control window, so some responses may still arrive.
   */
  abstract pause(): void;
  abstract resume(): void;
  /** Frees what carries the call. Called once, when the call ends for any reason. */
  protected abstract abort(): void;

  /** See {@linkcode CallLimits.onProgress}. */
  prolong(nowMs: number): void {
    if (this.#onProgress) this.#endMs = this.#onProgress(nowMs);
  }

  /**
   * Call for any bytes of the response, with the messages and heartbeats that they complete.
   * `partialBytes` is 0 unless a further message is incomplete.
   */
  protected receive(
    messages: readonly Uint8Array[],
    partialBytes: number,
  ): void {
    this.silence.received(partialBytes);
    // Neither heartbeats nor calls without `onProgress`, such as status queries, show that the
    // store answers.
    const isPartial = partialBytes > 0;
    if (
      isPartial ||
      (this.#onProgress && messages.some(({ length }) => length > 0))
    ) {
      this.channel.noteProgress(this, { isPartial });
    }
    for (const message of messages) {
      // The handler of an earlier message may have cancelled the call.
      if (this.isClosed) return;
      const isHeartbeat = this.hasHeartbeats && message.length === 0;
      if (isHeartbeat) this.handlers.onHeartbeat?.();
      else this.handlers.onMessage(message);
    }
  }

  /** Ends the call without calling `onEnd`. */
  cancel(): void {
    if (this.isClosed) return;
    this.isClosed = true;
    this.#unlimit();
    this.abort();
  }

  /** Ends the call and passes the error to `onEnd`. */
  fail(error: DkvError | null): void {
    if (this.isClosed) return;
    this.cancel();
    this.handlers.onEnd(error);
  }
}

/** False for a call that times out before the client would miss its heartbeats. */
function needsHeartbeats(timeoutMs: number): boolean {
  return timeoutMs > SILENT_TICKS_MAX * TICK_MS;
}

/**
 * The headers of a call. The `constant` headers are the same for most calls, so HTTP/2 can compress
 * them well; the `variable` headers differ from call to call.
 */
export function metadataOf(
  { path }: Method,
  { timeoutMs = Infinity, database, databaseId, writeId, nodeId }: CallSettings,
  connecting: Connecting,
): { constant: Headers; variable: Headers } {
  const ms = Math.max(1, Math.ceil(timeoutMs));
  // The calls that lead to a new login carry no token, because nodes refuse every call with an
  // expired token.
  const isLogin = connecting.mustLogIn && /\/(Status|LogIn)$/.test(path);
  const token = isLogin ? "" : connecting.token;
  const clusterId = connecting.cluster?.id;
  // With the database's id, a call is refused once the database has been replaced. But a restore of
  // `default` gives that database a new id, and must go on all the same.
  const isPinned = databaseId && !restoresDefault(path, databaseId);
  return {
    constant: [
      API_VERSION_HEADER,
      `${API_VERSION}`,
      ...token === "" ? [] : ["token", token],
      ...clusterId ? ["dkv-cluster", clusterId] : [],
    ],
    variable: [
      ...ms <= TIMEOUT_MS_MAX ? ["grpc-timeout", `${ms}m`] : [],
      ...needsHeartbeats(timeoutMs) ? [HEARTBEATS_HEADER, "1"] : [],
      ...database === "" ? [] : ["dkv-database", database],
      ...isPinned ? ["dkv-database-id", databaseId] : [],
      ...writeId === undefined ? [] : [WRITE_ID_HEADER, writeId],
      ...nodeId ? ["dkv-node", nodeId] : [],
    ],
  };
}

/** The error in the last headers of a response; null if the status is OK. */
export function statusError(
  address: string,
  headers: Headers,
): DkvError | null {
  const status = headerOf(headers, "grpc-status");
  const message = decodeMessage(headerOf(headers, "grpc-message") ?? "");
  const code = headerOf(headers, "dkv-code");
  if (code !== undefined) {
    const violation = parseViolation(headerOf(headers, VIOLATION_TRAILER));
    const isStored = headerOf(headers, "dkv-stored") === "1";
    const advice = decodeMessage(headerOf(headers, "dkv-advice") ?? "") ||
      undefined;
    return errorOf({ code, message, violation, isStored, advice });
  }
  switch (status) {
    case "0":
      return null;
    case "3": // INVALID_ARGUMENT
    case "12": // UNIMPLEMENTED
      return new DkvError("MALFORMED", `${address}: ${message}`, {
        advice:
          "check that this address has a dkv node of the same version as the client",
      });
    case "4": // DEADLINE_EXCEEDED
      return noResponse(address);
    case undefined:
      return cannotReach(address, "the response has no gRPC status");
    default:
      // A status without dkv's own code comes from a proxy, which may have passed the request on.
      // So even RESOURCE_EXHAUSTED becomes UNREACHABLE, after which a write may have been applied.
      return cannotReach(address, message);
  }
}

/** Decodes percent-encoding. Invalid text stays as it is. */
function decodeMessage(text: string): string {
  try {
    return decodeURIComponent(text);
  } catch {
    return text;
  }
}

/** True if a call to the method at `path` is a step of a restore, sent to the group `default`. */
export function restoresDefault(path: string, databaseId: string): boolean {
  return path.endsWith("/Restore") && isIdOfDefault(databaseId);
}

export function isIdOfDefault(databaseId: string): boolean {
  return databaseId.startsWith("default/");
}
