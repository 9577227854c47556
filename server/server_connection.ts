/**
 * One connection of the server: connects a socket with the state machine of HTTP/2 or HTTP/1.1 and
 * its calls.
 *
 * @module
 */

import type { Socket } from "node:net";
import { joinBytes } from "../base/bytes.ts";
import { LIMITS } from "../base/limits.ts";
import { DkvError } from "../base/errors.ts";
import { Http2Connection } from "../http2/connection.ts";
import type { Http2Event } from "../http2/stream.ts";
import { Http1Connection } from "./http1_connection.ts";
import { CANCEL, ENHANCE_YOUR_CALM, PREFACE } from "../http2/frame.ts";
import { headerOf } from "../http2/headers.ts";
import type { HeaderList, Headers } from "../http2/hpack.ts";
import type { BatchClock } from "./batch_clock.ts";
import { HttpCall, type HttpSender } from "./http_call.ts";
import { TOKEN_HEADER } from "../grpc/handler.ts";
import type { HttpRoutes } from "./http_routes.ts";
import { DATABASE_HEADER } from "../grpc/handler.ts";
import { proxiedUser, subjectOfPeer } from "./client_identity.ts";
import type { Credentials } from "../service/authentication.ts";
import type { Pacer, RequestPacer } from "./request_pacer.ts";
import { StrangerInput } from "./stranger_input.ts";
import type { StrangerOutput } from "./stranger_output.ts";
import type { StrangerPacer } from "./stranger_pacer.ts";
import {
  type CallInfo,
  type CallSender,
  ServerCall,
  type ServerMethod,
} from "./server_call.ts";
import type { Subject } from "../tls/subject.ts";
import { type CallStream, ENDED_CALL, type StreamOwner } from "./call.ts";

/** What all connections of a server hold in memory. */
export interface ServerLoad {
  requestBytes: number;
  /** Unread responses, except those for strangers. */
  unsentBytes: number;
  /** What was decompressed in this second. */
  inflatedBytes: number;
}

export interface ServerConnectionOptions {
  /** By path. */
  readonly methods: ReadonlyMap<string, ServerMethod>;
  /** Why there are no gRPC services on this port; null if there are. */
  readonly noGrpc: string | null;
  /** For requests that aren't gRPC calls. */
  readonly routes: HttpRoutes;
  /** Returns the call to make instead of this one; usually the same. */
  readonly proxy: (info: CallInfo) => CallInfo;
  readonly load: ServerLoad;
  readonly clock: BatchClock;
  readonly pacer: RequestPacer;
  readonly strangerPacer: StrangerPacer;
  readonly strangerOutput: StrangerOutput;
  /** Why a client must log in first; null if it has, or doesn't have to. */
  readonly refusalOfLogin: (credentials: Credentials) => DkvError | null;
  /** True for a connection above the limits: it serves only priority calls. */
  readonly isSpare: boolean;
  readonly hasPriority: (path: string) => boolean;
  /** True if clients have certificates. Then, only nodes may make priority calls. */
  readonly isSecure: boolean;
  /** Why methods may be missing; null once there are all. */
  readonly notReady: () => string | null;
  /** Calls `flush` soon. */
  readonly scheduleFlush: () => void;
  /** Called when the requests of all connections take too much memory. */
  readonly onOverload: () => void;
  readonly onClose: () => void;
}

/** All in ticks of about a second. */
const HANDSHAKE_TICKS_MAX = 10;
/** A client that was silent for so long is sent a PING… */
const PING_TICKS = 30;
/** …and has so long to answer it. */
const SILENT_TICKS_MAX = 40;
/** How long a frame or its headers may be incomplete, however many bytes arrive meanwhile. */
const PARTIAL_TICKS_MAX = 60;
/** How long a client may leave what the node writes unread. */
const BLOCKED_TICKS_MAX = 30;
/** The same, while others wait for that. */
const STALLED_TICKS_MAX = 2;
/** How long a spare connection may go without a priority call. */
const SPARE_TICKS_MAX = 3;
const HANG_UP_MS = 1000;

/** These methods ignore a token: a client that logs in again may still send the one that has ended. */
const LOGIN_PATHS: readonly string[] = [
  "/etcdserverpb.Auth/Authenticate",
  "/kvstore.v1.Users/LogIn",
];

/** So many bytes tell HTTP/2 from HTTP/1.1: no method of HTTP/1.1 begins with "PRI". */
const PREFACE_START_BYTES = 3;

export class ServerConnection implements CallSender, HttpSender {
  readonly #socket: Socket;
  readonly #options: ServerConnectionOptions;
  /** Whom the certificate of the client belongs to. */
  readonly #subject: Subject;
  readonly peer: string;
  readonly clock: BatchClock;
  /** Null until the first bytes have arrived. */
  #http: Http2Connection<StreamOwner> | Http1Connection<StreamOwner> | null =
    null;
  /** The same, if the client speaks HTTP/1.1. */
  #http1: Http1Connection<StreamOwner> | null = null;
  /** The first bytes, if they are too few to recognize the protocol. */
  #first: Uint8Array = new Uint8Array(0);
  readonly #calls = new Set<StreamOwner>();
  /** Of the last call: most calls of a client have equal headers. */
  #info: CallInfo | null = null;
  /** True until the first valid login, and never again: streams outlive their tokens. */
  #isUnauthenticated: boolean;
  readonly #strangerInput: StrangerInput;
  #isScheduled = false;
  /** True while the socket does not take more bytes. */
  #isBlocked = false;
  #isFinishing = false;
  #isHungUp = false;
  #isClosed = false;
  /** True once a spare connection has a priority call. */
  hasPriority = false;
  #ticks = 0;
  #silentTicks = 0;
  #blockedTicks = 0;
  #partialTicks = 0;
  /** What the requests take, and of that, what is in incomplete frames. */
  #requestBytes = 0;
  #partialBytes = 0;
  #unsentBytes = 0;
  /** The part of that which counts as the output of a stranger: all or nothing. */
  #strangerBytes = 0;

  constructor(socket: Socket, options: ServerConnectionOptions) {
    this.#socket = socket;
    this.#options = options;
    this.#subject = subjectOfPeer(socket);
    this.clock = options.clock;
    this.peer = `${socket.remoteAddress}:${socket.remotePort}`;
    this.#isUnauthenticated = this.#subject.nodeId === null;
    const credentials = { token: undefined, ...this.#subject };
    this.#checkLogin(credentials);
    this.#strangerInput = new StrangerInput({
      pacer: options.strangerPacer,
      connection: this,
      isUnauthenticated: () => this.#isUnauthenticated,
      handle: (bytes) => {
        if (this.#isHungUp) return;
        this.clock.expire();
        this.#checkLogin(credentials); // Authentication may have been disabled.
        this.#handleNow(bytes);
      },
    });
    socket.on("data", (chunk: Uint8Array) => this.#receive(chunk));
    socket.on("drain", () => {
      this.#isBlocked = false;
      this.#blockedTicks = 0;
      this.flush();
    });
    // "close" follows.
    socket.on("error", () => {});
    socket.on("end", () => this.destroy());
    socket.on("close", () => this.#onClose());
  }

  /** Sends everything that is ready. */
  flush(): void {
    this.#isScheduled = false;
    const http = this.#http;
    while (http !== null && !this.#isBlocked && !this.#isClosed) {
      const output = http.takeOutput();
      if (output.length === 0) break;
      this.#isBlocked = !this.#socket.write(output);
      for (const call of this.#calls) call.onSent();
    }
    this.#countUnsent();
    if (this.#http1?.hasInput) this.#handle(new Uint8Array(0));
    const isLast = this.#isFinishing || this.#http1?.isClosing;
    if (isLast && this.#isIdle) this.#hangUp();
  }

  /** True if the connection has no open calls and no unsent bytes. */
  get #isIdle(): boolean {
    const http = this.#http;
    return http === null || http.streams === 0 && http.queuedBytes === 0;
  }

  /** Lets the calls end and then closes the connection. */
  finish(): void {
    this.#isFinishing = true;
    const error = new DkvError("SHUTTING_DOWN", "The node is shutting down");
    for (const call of [...this.#calls]) {
      if (call.isStream) call.fail(error);
    }
    this.flush();
    // Deno 2.9.4 to 2.9.6 may abort if they get a GOAWAY without calls in flight. So an idle
    // connection is just closed, and so is one between nodes, which has only streams.
    if (this.#http === null || this.#http.streams === 0) return;
    this.#http.goAway();
    this.flush();
  }

  destroy(): void {
    this.#socket.destroy();
  }

  get isUnauthenticated(): boolean {
    return this.#isUnauthenticated;
  }

  get requestBytes(): number {
    return this.#requestBytes;
  }

  get unsentBytes(): number {
    return this.#unsentBytes;
  }

  /** Checks the timeouts. */
  tick(): void {
    this.#http?.tick();
    this.#ticks++;
    this.#silentTicks++;
    if (this.#isBlocked) this.#blockedTicks++;
    if (this.#partialBytes > 0) this.#partialTicks++;
    const stalledMax = this.#stalledTicksMax();
    const isSilent = this.#http1?.isLate ??
      (this.#silentTicks > SILENT_TICKS_MAX ||
        this.#partialTicks > PARTIAL_TICKS_MAX);
    const isDead = isSilent ||
      this.#blockedTicks > Math.min(BLOCKED_TICKS_MAX, stalledMax) ||
      this.#http === null && this.#ticks > HANDSHAKE_TICKS_MAX ||
      this.#options.isSpare && !this.hasPriority &&
        this.#ticks > SPARE_TICKS_MAX;
    if (isDead) return this.destroy();
    for (const call of this.#calls) call.tick();
    if (stalledMax < Infinity) this.#resetStalled(stalledMax);
    if (this.#silentTicks === PING_TICKS) this.#http?.ping();
    this.flush();
  }

  /** How long a client may read nothing: less if that keeps others from getting their responses. */
  #stalledTicksMax(): number {
    const { unsentBytes } = this.#options.load;
    if (unsentBytes < LIMITS.unsentBytesMax / 2) return Infinity;
    return unsentBytes < LIMITS.unsentBytesMax ? STALLED_TICKS_MAX : 1;
  }

  #resetStalled(ticksMax: number): void {
    const stalled: CallStream[] = [];
    this.#http?.forEachStream((stream) => {
      if (stream.stalledTicks > ticksMax) stalled.push(stream);
    });
    for (const stream of stalled) {
      stream.owner?.cancel();
      this.#http?.reset(stream, ENHANCE_YOUR_CALM);
    }
  }

  #receive(chunk: Uint8Array): void {
    if (this.#isHungUp) return;
    this.clock.expire();
    this.#silentTicks = 0;
    // Not a Buffer, whose views take longer to make.
    const bytes = new Uint8Array(chunk.buffer, chunk.byteOffset, chunk.length);
    if (this.#http !== null) return this.#handle(bytes);
    const first = joinBytes([this.#first, bytes]);
    const isHttp2 = isPrefaceStart(first);
    this.#first = first;
    if (isHttp2 && first.length < PREFACE_START_BYTES) return;
    this.#first = new Uint8Array(0);
    if (isHttp2) this.#http = newHttp2();
    else this.#http = this.#http1 = new Http1Connection(LIMITS);
    this.#handle(first);
  }

  #handle(bytes: Uint8Array): void {
    const input = this.#strangerInput;
    if (!this.#isUnauthenticated && input.waitingBytes === 0) {
      return this.#handleNow(bytes);
    }
    if (this.#isClosed) return;
    input.push(bytes);
    this.#countPartial((this.#http?.partialBytes ?? 0) + input.memoryBytes);
    if (input.waitingBytes > LIMITS.strangerInputBytesMax) this.destroy();
  }

  /** Returns the error for these credentials, if the client is still a stranger. */
  #checkLogin(credentials: Credentials): DkvError | null {
    if (!this.#isUnauthenticated) return null;
    const refusal = this.#options.refusalOfLogin(credentials);
    this.#isUnauthenticated = refusal !== null;
    return refusal;
  }

  #handleNow(bytes: Uint8Array): void {
    if (this.#http === null) return;
    const events = this.#http.receive(bytes);
    for (const event of events) this.#onEvent(event);
    this.#countPartial(
      this.#http.partialBytes + this.#strangerInput.memoryBytes,
    );
    if (events.length > 0 || this.#partialBytes === 0) this.#partialTicks = 0;
    this.#schedule();
  }

  #onEvent(event: Http2Event<StreamOwner>): void {
    switch (event.type) {
      case "headers": {
        const { stream, headers, isEnd } = event;
        if (stream.owner === null) this.#open(stream, headers);
        if (isEnd) stream.owner?.receive(new Uint8Array(0), true);
        return;
      }
      case "data":
        event.stream.owner?.receive(event.data, event.isEnd);
        this.#limitRequests(event.stream);
        return;
      case "reset":
        event.stream.owner?.cancel();
        return;
      case "failed":
        this.flush();
        this.#hangUp();
    }
  }

  #open(stream: CallStream, headers: Headers): void {
    const isKnown = this.#info?.headers === headers;
    const isGrpc = isKnown || this.#http1 === null && isGrpcCall(headers);
    if (!isGrpc) return this.#openPlain(stream, headers);
    const info = isKnown ? this.#info : this.#infoOf(headers);
    if (info === null) return;
    if ("constant" in info) {
      this.#http?.sendHeaders(stream, info, { isEnd: true });
      return;
    }
    this.#info = info;
    this.#checkLogin(info.credentials);
    const call = new ServerCall(this.#options.proxy(info), {
      stream,
      sender: this,
      bytesMax: LIMITS.pipelineInFlightBytesMax,
    });
    stream.owner = call;
    this.#calls.add(call);
    call.start();
    this.#limitRequests(stream);
  }

  /** Opens a request that isn't a gRPC call. */
  #openPlain(stream: CallStream, headers: Headers): void {
    const { routes, isSpare, strangerPacer } = this.#options;
    // A spare connection serves one request, so that monitoring tools still get a response.
    this.#isFinishing ||= isSpare;
    const call = new HttpCall(headers, {
      stream,
      sender: this,
      routes,
      isSpare,
      // The first request doesn't wait for floods: most health checks make only one.
      pacer: this.#isUnauthenticated && stream.id > 1 ? strangerPacer : null,
    });
    stream.owner = call;
    this.#calls.add(call);
    call.start();
    this.#isUnauthenticated &&= !call.hasLogin;
    this.#limitRequests(stream);
  }

  /** The call that a request makes, or the response if it is not a call of a known method. */
  #infoOf(headers: Headers): CallInfo | HeaderList {
    const path = headerOf(headers, ":path") ?? "";
    const { methods, noGrpc, isSpare, hasPriority, isSecure } = this.#options;
    if (isSecure && this.#subject.nodeId === null && hasPriority(path)) {
      return refusal(
        16,
        "Only nodes may call this, with a certificate of their own",
        "IDENTITY_MISMATCH",
      );
    }
    if (isSpare && !hasPriority(path)) {
      this.#isFinishing = true;
      return refusal(14, "The node has too many connections");
    }
    this.hasPriority = isSpare;
    this.#isUnauthenticated &&= !hasPriority(path);
    const method = methods.get(path);
    if (method !== undefined) {
      return {
        method,
        headers,
        encoding: headerOf(headers, "grpc-encoding"),
        timeout: headerOf(headers, "grpc-timeout"),
        credentials: {
          token: LOGIN_PATHS.includes(path)
            ? undefined
            : headerOf(headers, TOKEN_HEADER),
          ...this.#subject,
          ...this.#subject.nodeId !== null && { user: proxiedUser(headers) },
        },
        database: headerOf(headers, DATABASE_HEADER),
        bytes: headers.reduce((sum, text) => sum + text.length, 0),
      };
    }
    if (noGrpc !== null) return refusal(12, noGrpc, "CONFIG_INVALID");
    const reason = this.#options.notReady();
    if (reason !== null) return refusal(14, reason, "NO_LEADER");
    const name = /^[\w./-]{1,200}$/.test(path) ? path : "this name";
    return refusal(12, `The server does not implement the method ${name}`);
  }

  sendHeaders(stream: CallStream, headers: HeaderList): void {
    this.#http?.sendHeaders(stream, headers);
  }

  continue(stream: CallStream): void {
    this.#http1?.continue(stream);
  }

  sendBody(stream: CallStream, data: Uint8Array): void {
    this.#http?.sendData(stream, data);
    this.#countUnsent();
    this.#schedule();
  }

  sendMessage(stream: CallStream, message: Uint8Array): void {
    const { length } = message;
    const prefix = Uint8Array.of(
      0,
      length >> 24,
      length >> 16,
      length >> 8,
      length,
    );
    this.#http?.sendData(stream, prefix);
    this.#http?.sendData(stream, message);
    this.#countUnsent();
    this.#schedule();
  }

  end(stream: CallStream, trailers: HeaderList | null = null): void {
    stream.owner = ENDED_CALL;
    this.#http?.end(stream, trailers);
    this.#schedule();
  }

  onDone(call: StreamOwner): void {
    this.#calls.delete(call);
    this.#countRequest(call);
  }

  refusalOfUnauthenticated({ method, credentials }: CallInfo): DkvError | null {
    const refusal = this.#checkLogin(credentials);
    if (refusal === null) return null;
    // The proxy decodes nothing, and leaves the error to the other node.
    const isOwn = this.#options.methods.get(method.definition.path) === method;
    return isOwn ? refusal : null;
  }

  pacerOf(path: string): Pacer | null {
    if (this.#isUnauthenticated) return this.#options.strangerPacer;
    return this.#options.hasPriority(path) ? null : this.#options.pacer;
  }

  onResumed(stream: CallStream): void {
    this.#limitRequests(stream);
  }

  mayInflate(bytes: number): boolean {
    const { load } = this.#options;
    load.inflatedBytes += bytes;
    return load.inflatedBytes <= LIMITS.inflatedBytesPerSecond;
  }

  hasRoom(stream: CallStream, bytesMax: number): boolean {
    const isFull = this.#options.load.unsentBytes >= LIMITS.unsentBytesMax;
    return stream.queuedBytes <= (isFull ? 0 : bytesMax);
  }

  #limitRequests(stream: CallStream): void {
    const call = stream.owner;
    if (call === null) return;
    this.#countRequest(call);
    const max = LIMITS.connectionRequestBytesMax;
    if (this.#requestBytes > max) {
      const text =
        `Too many bytes in the requests of this connection: at most ${max}`;
      call.fail(new DkvError("OVERLOADED", text));
      this.#http?.reset(stream, CANCEL);
    } else if (this.#options.load.requestBytes > LIMITS.requestBytesMax) {
      this.#options.onOverload();
    }
  }

  #countRequest(call: StreamOwner): void {
    const bytes = this.#calls.has(call) ? call.requestBytes : 0;
    const more = bytes - call.countedBytes;
    call.countedBytes = bytes;
    this.#requestBytes += more;
    this.#options.load.requestBytes += more;
  }

  #countPartial(bytes: number): void {
    const more = bytes - this.#partialBytes;
    if (more === 0) return;
    this.#partialBytes = bytes;
    this.#requestBytes += more;
    this.#options.load.requestBytes += more;
    const isFull = this.#options.load.requestBytes > LIMITS.requestBytesMax;
    if (isFull && more > 0) this.#options.onOverload();
  }

  #countUnsent(): void {
    const bytes = this.#isClosed
      ? 0
      : (this.#http?.queuedBytes ?? 0) + this.#socket.writableLength;
    const { load, strangerOutput } = this.#options;
    const strangerBytes = this.#isUnauthenticated ? bytes : 0;
    load.unsentBytes -= this.#unsentBytes - this.#strangerBytes;
    load.unsentBytes += bytes - strangerBytes;
    this.#unsentBytes = bytes;
    if (strangerBytes === this.#strangerBytes) return;
    this.#strangerBytes = strangerBytes;
    // "close" comes later. Until then, a destroyed connection must not get others closed.
    strangerOutput.count(this, this.#socket.destroyed ? 0 : strangerBytes);
  }

  /** Closes the connection, even if the client doesn't read the last bytes. */
  #hangUp(): void {
    if (this.#isHungUp) return;
    this.#isHungUp = true;
    this.#socket.end();
    setTimeout(() => this.destroy(), HANG_UP_MS);
  }

  #schedule(): void {
    if (this.#isScheduled || this.#isBlocked || this.#isClosed) return;
    this.#isScheduled = true;
    this.#options.scheduleFlush();
  }

  #onClose(): void {
    if (this.#isClosed) return;
    this.#isClosed = true;
    for (const call of [...this.#calls]) call.cancel();
    this.#strangerInput.clear();
    this.#countPartial(0);
    this.#countUnsent();
    this.#options.onClose();
  }
}

/** True if the bytes may be, or begin with, the first ones of HTTP/2. */
function isPrefaceStart(bytes: Uint8Array): boolean {
  return bytes.subarray(0, PREFACE_START_BYTES)
    .every((byte, at) => byte === PREFACE.charCodeAt(at));
}

function newHttp2(): Http2Connection<StreamOwner> {
  return new Http2Connection("server", {
    streamsMax: LIMITS.concurrentStreamsMax,
    headerBytesMax: LIMITS.headerBytesMax,
    windowBytes: LIMITS.receiveWindowBytes,
  });
}

function isGrpcCall(headers: Headers): boolean {
  const type = headerOf(headers, "content-type") ?? "";
  return headerOf(headers, ":method") === "POST" &&
    type.startsWith("application/grpc");
}

function refusal(status: number, message: string, code = ""): HeaderList {
  const variable = ["grpc-status", String(status), "grpc-message", message];
  if (code !== "") variable.push("dkv-code", code);
  return {
    constant: [":status", "200", "content-type", "application/grpc"],
    variable,
  };
}
