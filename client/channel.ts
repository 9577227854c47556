/**
 * A connection to one node and the gRPC calls on it, over a plain socket.
 *
 * ```text
 *   ClientCall ──▶ Http2Connection ──▶ one write per batch ─▶ socket
 *       ▲               │   ▲                                   │
 *       └── messages ◀──┘   └───────────────────────────────────┘
 * ```
 *
 * Received messages are passed on at once. Requests wait in the `Http2Connection` while the node
 * doesn't read them, so callers must limit how much they have in flight.
 *
 * @module
 */

import { connect, isIP, type Socket } from "node:net";
import { connect as connectTls } from "node:tls";
import { clearImmediate, setImmediate } from "node:timers";
import { splitHostPort } from "../base/host_port.ts";
import { DkvError } from "../base/errors.ts";
import { after } from "../base/timer.ts";
import { Http2Connection } from "../base/http2/connection.ts";
import { CANCEL } from "../base/http2/frame.ts";
import { headerOf } from "../base/http2/headers.ts";
import type { Headers } from "../base/http2/hpack.ts";
import { MessageReader, PREFIX_BYTES } from "../base/http2/message_reader.ts";
import type { Http2Event, Http2Stream } from "../base/http2/stream.ts";
import { Writer } from "../base/protobuf.ts";
import { WRITE_ID_HEADER } from "../proto/formats/write_id.ts";
import {
  CLUSTER_STATUS,
  USERS_LOG_IN,
} from "../proto/generated/kvstore_client.ts";
import { errorOf } from "./messages.ts";

const KIB = 1024;
const MESSAGE_BYTES_MAX = 32 * KIB * KIB;
const HTTP2_LIMITS = {
  streamsMax: 0,
  headerBytesMax: 64 * KIB,
  /** How much a node may send without a WINDOW_UPDATE. The default, 64 KiB, stalls large responses. */
  windowBytes: KIB * KIB,
};

const TICK_MS = 1000;
/** During a call, a node that was silent for this many ticks is sent a PING… */
const PING_TICKS = 3;
/** …and has until this tick to answer it. Suspended processes keep their sockets open. */
const SILENT_TICKS_MAX = 6;
/** Bounds the number of connections that wait for a node, whatever the timeout of the client. */
const SETUP_TICKS_MAX = 60;

/** The first byte of the response to a client without TLS. */
const TLS_ALERT = 0x15;
const OR_CLOCK = "or a clock is wrong";
/** Deno reports the same error for all three. */
const UNVERIFIED =
  `the certificate of the node has expired, or is from an unknown authority, ${OR_CLOCK}`;

/** The header `grpc-timeout` has at most 8 digits. */
const TIMEOUT_MS_MAX = 99_999_999;

const NO_PREFIX = new Uint8Array(PREFIX_BYTES);
const writer = new Writer();

/** A method of `proto/kvstore.proto`. */
export interface Method {
  readonly path: string;
}

/** Receives the responses of a call. Nothing is called after {@linkcode ClientCall.cancel}. */
export interface CallHandlers {
  onMessage(bytes: Uint8Array): void;
  /** The call has ended; `error` is null if the node ended it with the status OK. */
  onEnd(error: DkvError | null): void;
}

/** What ends a call early, and what keeps it from being applied again. */
export interface CallLimits {
  readonly timeoutMs?: number;
  readonly signal?: AbortSignal | undefined;
  /** See `proto/formats/write_id.ts`. */
  readonly writeId?: string;
}

/** What all connections of a client have in common. */
export interface Connecting {
  /** Null for connections without TLS. Returns the options of `node:tls` for a new connection. */
  readonly tls: (() => Record<string, string>) | null;
  /** Its id is sent with every call, unless it is empty. */
  readonly cluster?: { readonly id: string };
  /** Sent with every call; empty before the login, and without one. */
  token: string;
  /** True before the login, and after it has ended. */
  mustLogIn?: boolean;
  /** How long the node may take for its first bytes, if that is more than it may be silent later. */
  readonly setupMsMax?: number;
}

/** The limits of the node or the proxy at an address, as earlier connections have shown them. */
export class ServerLimits {
  /** Calls on a new connection, until the server's first frame says how many it takes. RFC 9113, 6.5.2. */
  callsMax = 100;
  /** The total size of the requests of a call. Only proxies limit it. */
  callBytesMax = Infinity;

  /**
   * Recognizes a proxy by a response. Nodes have no limit on a call, but nginx applies its
   * `client_max_body_size`, by default 1 MiB, to all messages together.
   */
  learnFrom(headers: Headers): void {
    if (headerOf(headers, "server") !== undefined || isTooLarge(headers)) {
      this.callBytesMax = KIB * KIB;
    }
  }
}

function isTooLarge(headers: Headers): boolean {
  return headerOf(headers, ":status") === "413";
}

/** The error of a call that got no response from the node itself. */
export function cannotReach(address: string, reason: string): DkvError {
  return new DkvError("UNREACHABLE", `Cannot reach ${address}: ${reason}`);
}

export function noResponse(address: string): DkvError {
  return new DkvError("UNREACHABLE", `${address} does not respond`);
}

/** A connection. After a failure, create a new connection. */
export class Channel {
  readonly address: string;
  readonly #connecting: Connecting;
  readonly #limits: ServerLimits;
  readonly #onClose: () => void;
  readonly #onLate: () => boolean;
  readonly #socket: Socket;
  readonly #http2 = new Http2Connection<ClientCall>("client", HTTP2_LIMITS);
  readonly #calls = new Set<ClientCall>();
  readonly #ticker = setInterval(() => this.#tick(), TICK_MS);
  #flush: ReturnType<typeof setImmediate> | undefined;
  /** True until the socket is connected, and while its buffer is full. */
  #isBlocked = true;
  #hasReceived = false;
  #isRetired = false;
  #isClosed = false;
  #silentTicks = 0;

  /**
   * `onClose` is called when the connection has ended, for any reason. `onLate` is called if it is set up
   * only after it was retired, and returns true to use it after all.
   */
  constructor(
    address: string,
    { connecting, limits, onClose, onLate }: {
      onLate: () => boolean;
      connecting: Connecting;
      limits: ServerLimits;
      onClose: () => void;
    },
  ) {
    this.address = address;
    this.#connecting = connecting;
    this.#limits = limits;
    const target = splitHostPort(address);
    const { tls } = connecting;
    // Proxies route by this name. Node sends none by itself, and RFC 6066 forbids addresses.
    const name = isIP(target.host) ? {} : { servername: target.host };
    const socket = tls === null ? connect(target) : connectTls({
      ...target,
      ...name,
      ...tls(),
      ALPNProtocols: ["h2"],
    });
    this.#socket = socket;
    this.#onClose = onClose;
    this.#onLate = onLate;
    socket.on(tls === null ? "connect" : "secureConnect", () => {
      socket.setNoDelay(true);
      this.#unblock();
    });
    socket.on("drain", () => this.#unblock());
    socket.on("data", (chunk: Uint8Array) => this.#receive(chunk));
    socket.on("error", (error) => this.#fail(connectionError(address, error)));
    // A write between "end" and "close" would fail with a less helpful error.
    const onClosed = () =>
      this.#fail(cannotReach(address, "the node closed the connection"));
    socket.on("end", onClosed).on("close", onClosed);
  }

  /** True once the node has sent anything, unless the connection has ended. */
  get isEstablished(): boolean {
    return this.#hasReceived && !this.#isClosed;
  }

  /** True if the connection can take another call. */
  get isUsable(): boolean {
    if (this.#isRetired || this.#isClosed) return false;
    return this.#hasReceived
      ? this.#http2.streamsLeft > 0
      : this.#calls.size < this.#limits.callsMax;
  }

  /**
   * Starts a call. Check {@linkcode isUsable} first. It fails with UNREACHABLE after `timeoutMs`, or when
   * the signal is aborted. `database` is empty for `default`.
   */
  call(
    method: Method,
    handlers: CallHandlers,
    { timeoutMs = Infinity, signal, database, writeId }: CallLimits & {
      database: string;
    },
  ): ClientCall {
    const http2 = this.#http2;
    const stream = http2.open();
    const call = new ClientCall(handlers, {
      http2,
      stream,
      channel: this,
      onClose: () => {
        clearTimeout(timer);
        signal?.removeEventListener("abort", abort);
        this.#calls.delete(call);
        if (this.#isRetired) this.retire();
      },
    });
    const timer = after(timeoutMs, () => call.fail(noResponse(this.address)));
    const abort = () =>
      call.fail(cannotReach(this.address, "the call was aborted"));
    signal?.addEventListener("abort", abort);
    stream.owner = call;
    this.#calls.add(call);
    const ms = Math.max(1, Math.ceil(timeoutMs));
    // Nodes refuse every call with an expired token, also the calls that lead to the next login.
    const isLogin = this.#connecting.mustLogIn &&
      (method === CLUSTER_STATUS || method === USERS_LOG_IN);
    const token = isLogin ? "" : this.#connecting.token;
    const scheme = this.#connecting.tls ? "https" : "http";
    const clusterId = this.#connecting.cluster?.id;
    http2.sendHeaders(stream, {
      constant: [
        ...[":method", "POST", ":scheme", scheme],
        ...[":path", method.path, ":authority", this.address],
        ...["content-type", "application/grpc", "te", "trailers"],
        ...token === "" ? [] : ["token", token],
        ...clusterId ? ["dkv-cluster", clusterId] : [],
      ],
      variable: [
        ...ms <= TIMEOUT_MS_MAX ? ["grpc-timeout", `${ms}m`] : [],
        ...database === "" ? [] : ["dkv-database", database],
        ...writeId === undefined ? [] : [WRITE_ID_HEADER, writeId],
      ],
    });
    this.schedule();
    return call;
  }

  /** Sends everything that is ready. Without this call, it is sent with `setImmediate`. */
  flush(): void {
    while (!this.#isBlocked && !this.#isClosed) {
      const output = this.#http2.takeOutput();
      if (output.length === 0) break;
      this.#isBlocked = !this.#socket.write(output);
    }
  }

  /**
   * Closes the connection when its calls have ended, and its setup has. Later calls use a new connection,
   * which a load balancer can give to another node.
   */
  retire(): void {
    this.#isRetired = true;
    if (this.#calls.size === 0 && this.#hasReceived) this.close();
  }

  /** Closes the connection. Calls fail with UNREACHABLE. */
  close(): void {
    this.#fail(cannotReach(this.address, "the client closed the connection"));
  }

  #fail(error: DkvError): void {
    if (this.#isClosed) return;
    this.#isClosed = true;
    clearInterval(this.#ticker);
    clearImmediate(this.#flush);
    this.#socket.destroy();
    this.#onClose();
    for (const call of [...this.#calls]) call.fail(error);
  }

  #unblock(): void {
    this.#isBlocked = false;
    this.#silentTicks = 0;
    this.flush();
  }

  /** Everything that is sent in one iteration of the event loop leaves in one write. */
  schedule(): void {
    if (this.#isBlocked || this.#isClosed) return;
    this.#flush ??= setImmediate(() => {
      this.#flush = undefined;
      this.flush();
    });
  }

  #receive(chunk: Uint8Array): void {
    this.#silentTicks = 0;
    if (!this.#hasReceived && chunk[0] === TLS_ALERT) {
      const reason = "the node only accepts encrypted connections: use TLS";
      return this.#fail(cannotReach(this.address, reason));
    }
    const isLate = this.#isRetired && !this.#hasReceived;
    this.#hasReceived = true;
    if (isLate && this.#onLate()) this.#isRetired = false;
    else if (isLate) this.retire();
    // Not a Buffer, whose views take longer to make.
    const bytes = new Uint8Array(chunk.buffer, chunk.byteOffset, chunk.length);
    for (const event of this.#http2.receive(bytes)) this.#onEvent(event);
    if (this.#http2.hasOutput) this.schedule();
  }

  #onEvent(event: Http2Event<ClientCall>): void {
    const { address } = this;
    switch (event.type) {
      case "headers":
        this.#limits.learnFrom(event.headers);
        this.#limits.callsMax = this.#http2.peerStreamsMax;
        event.stream.owner?.onHeaders(event.headers, event.isEnd);
        return;
      case "data":
        event.stream.owner?.onData(event.data, event.isEnd);
        return;
      case "reset": {
        const reason = `the node reset the call, with code ${event.code}`;
        event.stream.owner?.fail(cannotReach(address, reason));
        return;
      }
      case "goaway":
        for (const call of [...this.#calls]) {
          call.isGoingAway = true;
          if (call.streamId <= event.lastStreamId) continue;
          call.fail(cannotReach(address, "the node is shutting down"));
        }
        return this.retire();
      case "failed": {
        const reason = `the response isn't valid HTTP/2: ${event.reason}`;
        this.#fail(cannotReach(address, reason));
      }
    }
  }

  #tick(): void {
    this.#http2.tick();
    const isIdle = this.#calls.size === 0 && this.#hasReceived;
    this.#silentTicks = isIdle ? 0 : this.#silentTicks + 1;
    const { setupMsMax = 0 } = this.#connecting;
    const setupTicks = this.#hasReceived
      ? 0
      : Math.min(setupMsMax / TICK_MS, SETUP_TICKS_MAX);
    if (this.#silentTicks > Math.max(SILENT_TICKS_MAX, setupTicks)) {
      this.#fail(noResponse(this.address));
    }
    if (this.#silentTicks !== PING_TICKS) return;
    this.#http2.ping();
    this.flush();
  }
}

interface CallContext {
  readonly channel: Channel;
  readonly http2: Http2Connection<ClientCall>;
  readonly stream: Http2Stream<ClientCall>;
  readonly onClose: () => void;
}

/** A call of one method. {@linkcode Channel.call} starts it. */
export class ClientCall {
  readonly #handlers: CallHandlers;
  readonly #context: CallContext;
  /** Its connection. */
  readonly channel: Channel;
  #reader: MessageReader | null = null;
  /** True once the node has asked for a new connection. The call may go on. */
  isGoingAway = false;
  sentMessages = 0;
  /** With their prefixes. */
  sentBytes = 0;
  #isClosed = false;

  constructor(handlers: CallHandlers, context: CallContext) {
    this.#handlers = handlers;
    this.#context = context;
    this.channel = context.channel;
  }

  get streamId(): number {
    return this.#context.stream.id;
  }

  /** Sends a message in this event-loop iteration. */
  send(message: Uint8Array): void {
    this.queue((writer) => writer.raw(message), message.length);
    this.channel.schedule();
  }

  /** Sends the message that `write` writes when {@linkcode Channel.flush} is called. */
  queue(write: (writer: Writer) => void, expectedBytes: number): void {
    writer.reset(PREFIX_BYTES + expectedBytes);
    writer.raw(NO_PREFIX);
    write(writer);
    if (this.#isClosed) return;
    const bytes = writer.finish();
    new DataView(bytes.buffer, bytes.byteOffset).setUint32(
      1,
      bytes.length - PREFIX_BYTES,
    );
    const { http2, stream } = this.#context;
    http2.sendData(stream, bytes);
    this.sentMessages++;
    this.sentBytes += bytes.length;
  }

  /** Sends no more messages. */
  end(): void {
    const { http2, stream } = this.#context;
    http2.end(stream);
    this.channel.schedule();
  }

  /** The node stops sending when it has used up its window, until {@linkcode resume}. */
  pause(): void {
    this.#context.stream.isPaused = true;
  }

  resume(): void {
    const { http2, stream } = this.#context;
    if (!this.#isClosed) http2.resume(stream);
    this.channel.schedule();
  }

  /** Ends the call without calling `onEnd`. */
  cancel(): void {
    if (this.#isClosed) return;
    this.#isClosed = true;
    const { http2, stream, onClose } = this.#context;
    http2.reset(stream, CANCEL);
    this.channel.schedule();
    onClose();
  }

  /** Ends the call and passes the error to `onEnd`. */
  fail(error: DkvError | null): void {
    if (this.#isClosed) return;
    this.cancel();
    this.#handlers.onEnd(error);
  }

  onHeaders(headers: Headers, isEnd: boolean): void {
    const { address } = this.channel;
    if (isTooLarge(headers)) {
      const text =
        `The request is too large for the proxy at ${address}. In nginx, set client_max_body_size 0`;
      return this.fail(new DkvError("REQUEST_TOO_LARGE", text));
    }
    if (isEnd) return this.fail(statusError(address, headers));
    const status = headerOf(headers, ":status");
    const type = headerOf(headers, "content-type") ?? "";
    if (status !== "200" || !type.startsWith("application/grpc")) {
      const reason = `the response isn't gRPC: status ${status}, ${type}`;
      return this.fail(cannotReach(address, reason));
    }
    this.#reader = new MessageReader(MESSAGE_BYTES_MAX);
  }

  onData(data: Uint8Array, isEnd: boolean): void {
    if (this.#isClosed || this.#reader === null) return;
    const { address } = this.channel;
    let messages: Uint8Array[];
    try {
      messages = this.#reader.read(data);
    } catch (error) {
      if (!(error instanceof DkvError)) throw error;
      const text = `${address}: ${error.message}`;
      return this.fail(new DkvError("MALFORMED", text));
    }
    for (const message of messages) {
      // The handler may cancel the call.
      if (!this.#isClosed) this.#handlers.onMessage(message);
    }
    if (isEnd) this.fail(cannotReach(address, "the call ended early"));
  }
}

/** The error in the last headers of a response; null if the status is OK. */
function statusError(address: string, headers: Headers): DkvError | null {
  const status = headerOf(headers, "grpc-status");
  const message = decodeMessage(headerOf(headers, "grpc-message") ?? "");
  const code = headerOf(headers, "dkv-code");
  if (code !== undefined) return errorOf({ code, message });
  switch (status) {
    case "0":
      return null;
    case "3": // INVALID_ARGUMENT
    case "12": // UNIMPLEMENTED
      return new DkvError("MALFORMED", `${address}: ${message}`);
    case "4": // DEADLINE_EXCEEDED
      return noResponse(address);
    case undefined:
      return cannotReach(address, "the response has no gRPC status");
    default: // Also RESOURCE_EXHAUSTED, which a proxy may send after it has passed the request on.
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

/** Explanations of the errors of `node:tls`. */
const TLS_REASONS: Readonly<Record<string, string>> = {
  SELF_SIGNED_CERT_IN_CHAIN: UNVERIFIED,
  DEPTH_ZERO_SELF_SIGNED_CERT: UNVERIFIED,
  UNABLE_TO_GET_ISSUER_CERT: UNVERIFIED,
  UNABLE_TO_GET_ISSUER_CERT_LOCALLY: UNVERIFIED,
  UNABLE_TO_VERIFY_LEAF_SIGNATURE: UNVERIFIED,
  CERT_HAS_EXPIRED: `the certificate of the node has expired, ${OR_CLOCK}`,
  CERT_NOT_YET_VALID:
    `the certificate of the node is not valid yet, ${OR_CLOCK}`,
  ERR_TLS_CERT_ALTNAME_INVALID:
    "the certificate of the node is for other addresses",
};

/** A missing permission gets another code than UNREACHABLE, because a retry can't help. */
function connectionError(
  address: string,
  cause: Error & { code?: string; syscall?: string },
): DkvError {
  const { name, code, syscall, message } = cause;
  const isPermission = name === "NotCapable" || code === "ERR_ACCESS_DENIED" ||
    code === "EPERM" && syscall === "getaddrinfo";
  if (!isPermission) {
    const isPlaintext = /wrong version number/i.test(message);
    const reason = isPlaintext
      ? "the node doesn't use TLS"
      : TLS_REASONS[code ?? ""] ?? message;
    return cannotReach(address, reason);
  }
  const text = `The program has no permission to connect to ${address}`;
  return new DkvError("CONFIG_INVALID", text, { cause });
}
