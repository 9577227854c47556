/**
 * One connection of the server. It passes the bytes of a socket to the state machine of HTTP/2 or
 * HTTP/1.1, starts a call for each request, and writes the responses of the calls to the socket.
 *
 * Its other jobs have modules of their own:
 *
 * - `client_identity.ts`: who the client is, and whether it has logged in
 * - `call_headers.ts`: which method a request calls, for whom and in which database
 * - `input_backlog.ts`: received bytes that must wait before they are parsed
 * - `open_calls.ts`: the calls in progress, and the memory of their requests
 * - `uploads.ts`: when the client may send a large request
 * - `unsent_responses.ts`: the memory of the responses that the client hasn't read
 * - `connection_timeouts.ts`: when the client counts as dead
 *
 * @module
 */

import { TLSSocket } from "node:tls";
import { recycle } from "../../base/buffer_pool.ts";
import { joinBytes, type Pieces } from "../../base/bytes.ts";
import type { Cancel } from "../../base/clock.ts";
import { DkvError } from "../../base/errors.ts";
import { uint32 } from "../../base/http2/byte_buffer.ts";
import { Http2Connection } from "../../base/http2/connection.ts";
import { CANCEL, INTERNAL_ERROR, PREFACE } from "../../base/http2/frame.ts";
import { headerOf } from "../../base/http2/headers.ts";
import type { HeaderList, Headers } from "../../base/http2/hpack.ts";
import { PREFIX_BYTES } from "../../base/http2/message_reader.ts";
import type { Http2Event } from "../../base/http2/stream.ts";
import { LIMITS } from "../../base/limits.ts";
import type { NodeResources, OutputBudgets } from "../../base/resources.ts";
import type { Step } from "../../base/scheduler.ts";
import type { AttemptedCall, CallStream, Sender, StreamOwner } from "./call.ts";
import { callInfoOf, isGrpcCall, type OfferedMethods } from "./call_headers.ts";
import { ClientIdentity, type IdentityOptions } from "./client_identity.ts";
import { ConnectionTimeouts, PING_TICKS } from "./connection_timeouts.ts";
import { Http1Connection } from "./http1_connection.ts";
import { HttpCall, requestOf } from "./http_call.ts";
import type { HttpRoutes, JsonMethod } from "./http_routes.ts";
import { InputBacklog } from "./input_backlog.ts";
import { callHeadersOf, JsonCall } from "./json_call.ts";
import { refusalOf } from "./json_response.ts";
import { OpenCalls } from "./open_calls.ts";
import { PROXIED } from "./proxy.ts";
import { type CallInfo, refusal, ServerCall } from "./server_call.ts";
import { stalledTicksMax, UnsentResponses } from "./unsent_responses.ts";
import { Uploads } from "./uploads.ts";

/** The members of a socket of `node:net` that a connection uses. */
export interface ClientSocket {
  readonly remoteAddress?: string | undefined;
  readonly remotePort?: number | undefined;
  readonly writableLength: number;
  readonly destroyed: boolean;
  on(event: "data", listener: (chunk: Uint8Array) => void): void;
  on(event: "drain" | "error" | "end" | "close", listener: () => void): void;
  write(bytes: Uint8Array): boolean;
  pause(): void;
  resume(): void;
  setKeepAlive(isEnabled: boolean, delayMs: number): void;
  end(): void;
  destroy(): void;
}

export interface ServerConnectionOptions
  extends OfferedMethods, IdentityOptions {
  /** On a port without gRPC services, the error message for gRPC calls; otherwise null. */
  readonly noGrpc: string | null;
  /** Serves the requests that aren't gRPC calls. */
  readonly routes: HttpRoutes;
  /**
   * Returns `info` if this node serves the call. Otherwise, returns a call whose handler passes the
   * request on to another node.
   */
  readonly proxy: (info: CallInfo) => CallInfo;
  readonly resources: NodeResources;
  /** One set for all connections of the server: see `UnsentResponsesOptions.behind`. */
  readonly behind: Set<UnsentResponses>;
  /**
   * True for a _spare_ connection, which the server has accepted although it has too many. Such a
   * connection serves only other nodes, or a single plain HTTP request such as a health check.
   */
  readonly isSpare: boolean;
  /** True for the methods that only other nodes call, such as the exchange of Raft messages. */
  readonly hasPriority: (path: string) => boolean;
  /**
   * True while the node is about to add more methods. A call of an unknown method then waits for
   * {@linkcode ServerConnection.handleEarlyCalls}, instead of being refused.
   */
  readonly isStarting: () => boolean;
  /** Asks the server to call {@linkcode ServerConnection.flush} soon. */
  readonly scheduleFlush: () => void;
  /** Called when the requests of all connections take too much memory. */
  readonly onOverload: () => void;
  readonly onClose: () => void;
}

/** How long a stopping node waits for a request that an idle client may have sent already. */
const LINGER_MS = 250;
/**
 * How long a stopping node waits for the first request of a client that has only connected so far.
 */
const FIRST_REQUEST_MS = 1000;
/** How long a client has to read the last bytes after the node has ended the connection. */
const HANG_UP_MS = 1000;

/** Methods that wait for other clients for any length of time, so their calls are long-lived. */
const WAITING_PATHS: readonly string[] = [
  "/kvstore.v1.KeyValue/Lock",
  "/v3lockpb.Lock/Lock",
  "/v3electionpb.Election/Campaign",
];
/**
 * The client is told a new limit of streams whenever the number of its long-lived calls has changed
 * by this much. See `#announceStreams`.
 */
const STREAMS_STEP = 256;
/**
 * After a write of this size, a connection leaves its next write to the scheduler, so that one fast
 * reader of a large response doesn't block the event loop.
 */
const WRITE_STEP_BYTES = 256 * 1024;

/** This many bytes distinguish HTTP/2 from HTTP/1.1: no method of HTTP/1.1 begins with "PRI". */
const PREFACE_START_BYTES = 3;

const HTTP2_LIMITS = {
  streamsMax: LIMITS.concurrentStreamsMax,
  headerBytesMax: LIMITS.headerBytesMax,
  windowBytes: LIMITS.receiveWindowBytes,
  initialWindowBytes: LIMITS.initialWindowBytes,
};

export class ServerConnection implements Sender {
  /** The address of the client, with its port. */
  readonly peer: string;
  /** True once another node has made a call on this spare connection, which then stays open. */
  hasPriority = false;
  readonly #socket: ClientSocket;
  readonly #options: ServerConnectionOptions;
  readonly #client: ClientIdentity;
  readonly #backlog: InputBacklog;
  readonly #calls: OpenCalls;
  readonly #uploads: Uploads<StreamOwner>;
  readonly #unsent: UnsentResponses;
  readonly #timeouts = new ConnectionTimeouts();
  /** The state machine of the protocol. Null until the first bytes show which protocol it is. */
  #http: Http2Connection<StreamOwner> | Http1Connection<StreamOwner> | null =
    null;
  /** `#http2` or `#http1` is the same object as `#http`, and the other field is null. */
  #http2: Http2Connection<StreamOwner> | null = null;
  #http1: Http1Connection<StreamOwner> | null = null;
  /** The first bytes, if they are too few to recognize the protocol. */
  #first: Uint8Array = new Uint8Array(0);
  /** By how much the announced limit of streams has been raised for long-lived calls. */
  #extraStreams = 0;
  /** What the headers of the last gRPC call meant. The next call usually has the same headers. */
  #info: CallInfo | null = null;
  /**
   * The HTTP/1.1 request that waits for memory for its body. HTTP/1.1 has no flow control, so the
   * connection parses no input meanwhile.
   */
  #heldCall: StreamOwner | null = null;
  /**
   * While the node starts: the headers of a call whose method doesn't exist yet, and all events
   * after them. The connection parses no more input until it has handled these events.
   */
  #earlyEvents: Http2Event<StreamOwner>[] = [];
  /** The id of the newest request. Headers on a stream up to this id are trailers. */
  #lastStreamId = 0;
  /** Not null while the scheduler has a job that continues a large write. */
  #cancelWrite: Cancel | null = null;
  /** True from `scheduleFlush` until the flush. */
  #isScheduled = false;
  /** True while the socket does not take more bytes. */
  #isBlocked = false;
  /** True if the connection ends as soon as it has no calls and no unsent bytes. */
  #isFinishing = false;
  /**
   * True if the console uses the connection. The node never asks the console to reconnect: it must
   * work on a node without a majority, and Chromium 156 fails a request that races with a GOAWAY.
   */
  #isFromConsole = false;
  /**
   * Set if the client must reconnect but has no open call. If a call arrives before the next tick,
   * the node then sends GOAWAY.
   */
  #owesGoAway = false;
  /** The result of {@linkcode acceptsIdleGoAway} for the first request; null before it. */
  #acceptsIdleGoAway: boolean | null = null;
  /** Null until the node begins to stop. Then, the last time at which the connection had work. */
  #busyMs: number | null = null;
  /** True once the node has ended its side of the socket. */
  #isHungUp = false;
  #isClosed = false;

  constructor(socket: ClientSocket, options: ServerConnectionOptions) {
    const { resources, behind, onOverload } = options;
    this.#socket = socket;
    this.#options = options;
    this.peer = `${socket.remoteAddress}:${socket.remotePort}`;
    const tlsSocket = socket instanceof TLSSocket ? socket : null;
    this.#client = new ClientIdentity(tlsSocket, options);
    this.#backlog = new InputBacklog({
      scheduler: resources.scheduler,
      owner: this,
      client: this.#client,
      isPaused: () => this.#isHungUp || this.#isHeld,
      handle: (piece) => this.#handleNow(piece),
    });
    this.#calls = new OpenCalls(resources, onOverload);
    this.#unsent = new UnsentResponses({
      resources,
      behind,
      disconnect: () => this.destroy(),
    });
    const uploadBytes = resources.uploadBytes.child(
      LIMITS.connectionUploadBytesMax,
    );
    this.#uploads = new Uploads(uploadBytes, {
      slots: resources.wideConnections,
      resize: (bytes) => this.#http2?.setInitialWindow(bytes),
    });
    socket.on("data", (chunk: Uint8Array) => this.#receive(chunk));
    socket.on("drain", () => {
      this.#isBlocked = false;
      this.#timeouts.onDrained();
      if (this.#cancelWrite === null) this.flush();
    });
    // The event "close" follows every error, and cleans up.
    socket.on("error", () => {});
    socket.on("end", () => this.destroy());
    socket.on("close", () => this.#onClose());
  }

  /** See {@linkcode ClientIdentity.isUnauthenticated}. */
  get isUnauthenticated(): boolean {
    return this.#client.isUnauthenticated;
  }

  /** True if another node uses the connection for Raft. */
  get isPeer(): boolean {
    return this.#client.isPeer;
  }

  /** The memory that the requests of this connection take. */
  get requestBytes(): number {
    return this.#calls.requestBytes;
  }

  get output(): OutputBudgets {
    return this.#unsent.budgets;
  }

  /** Writes the waiting responses to the socket, as far as the socket takes them. */
  flush(): void {
    this.#isScheduled = false;
    const http = this.#http;
    this.#announceStreams();
    while (http !== null && !this.#isBlocked && !this.#isClosed) {
      const output = http.takeOutput();
      if (output.length === 0) break;
      this.#isBlocked = !this.#socket.write(output);
      // A buffer can be reused once the socket has written it. TLS never writes at once.
      const isWritten = this.#socket.writableLength === 0;
      if (isWritten && http !== this.#http1) recycle(output);
      for (const call of this.#calls.all) call.onSent();
      if (output.length < WRITE_STEP_BYTES) continue;
      this.#flushLater();
      break;
    }
    this.#countUnsent();
    if (this.#http1?.hasInput) this.#handle(new Uint8Array(0));
    const isLast = this.#isFinishing || this.#http1?.isClosing;
    if (isLast && this.#isIdle) this.#hangUp();
  }

  /**
   * Raises the client's limit of streams by the number of its long-lived calls. Otherwise, its
   * watches could use up the limit, and its other calls would wait forever.
   */
  #announceStreams(): void {
    const size = this.#calls.longLivedCount;
    if (Math.abs(size - this.#extraStreams) < STREAMS_STEP) return;
    this.#extraStreams = size;
    this.#http2?.allowExtraStreams(size);
  }

  #flushLater(): void {
    this.#cancelWrite ??= this.#options.resources.scheduler.schedule(() => {
      this.#cancelWrite = null;
      this.flush();
      return false;
    }, { priority: "request" });
  }

  /** True if the connection has no open calls and no unsent bytes. */
  get #isIdle(): boolean {
    const http = this.#http;
    return http === null || http.streams === 0 && http.queuedBytes === 0;
  }

  /**
   * Call repeatedly while the node stops. Sends the client elsewhere, ends its endless calls, and
   * serves the others, including calls that are still on their way. Most clients then close the
   * connection.
   */
  drain(nowMs: number): void {
    const http = this.#http;
    if (this.#isHungUp) return;
    this.#busyMs ??= nowMs;
    for (const call of [...this.#calls.all]) {
      if (call.isStream) {
        call.fail(new DkvError("SHUTTING_DOWN", "The node is shutting down"));
      }
    }
    this.flush();
    if (this.#acceptsIdleGoAway || (http?.streams ?? 0) > 0) http?.goAway();
    if (!this.#isIdle || !this.#backlog.isEmpty) {
      this.#busyMs = nowMs;
    }
    const lingerMs = this.#acceptsIdleGoAway === null
      ? FIRST_REQUEST_MS
      : LINGER_MS;
    if (this.isPeer || nowMs - this.#busyMs >= lingerMs) {
      if (this.#acceptsIdleGoAway) this.#http2?.sayLastStream();
      this.#isFinishing = true;
    }
    this.flush();
  }

  /**
   * Makes the client open a new connection, which a load balancer can give to another node. Calls
   * in flight go on.
   */
  askToReconnect(): void {
    if (this.#busyMs !== null) return; // `drain` sends the client away.
    if (this.#client.isNode || this.#isFromConsole) return;
    if (this.#isFinishing || this.#http === null) return;
    if (this.#http.streams > 0) this.#http.goAway();
    // A client that has just sent something may have its next request on the way.
    else if (this.#isIdle && this.#timeouts.silentTicks > 1) this.#hangUp();
    else this.#owesGoAway = true;
    this.#schedule();
  }

  destroy(): void {
    this.#socket.destroy();
  }

  /** Call about once per second: checks the timeouts of the connection and its calls. */
  tick(): void {
    this.#http?.tick();
    this.#owesGoAway = false;
    const stalledMax = stalledTicksMax(this.#options.resources);
    const isDead = this.#timeouts.tick({
      hasProtocol: this.#http !== null,
      isHttp1Late: this.#http1?.isLate,
      isUnusedSpare: this.#options.isSpare && !this.hasPriority,
      hasPartialInput: this.#calls.partialBytes > 0,
      isBlocked: this.#isBlocked,
      blockedTicksMax: stalledMax,
    });
    if (isDead) return this.destroy();
    this.#uploads.tick();
    for (const call of this.#calls.all) {
      if (!this.#uploads.isWaiting(call)) call.tick();
    }
    if (stalledMax < Infinity) this.#resetStalled(stalledMax);
    if (this.#timeouts.isPingDue) this.#http2?.ping();
    this.flush();
  }

  /** Ends the calls whose responses the client has hardly read for more than `ticksMax` ticks. */
  #resetStalled(ticksMax: number): void {
    const stalled: CallStream[] = [];
    this.#http?.forEachStream((stream) => {
      if (stream.stalledTicks > ticksMax) stalled.push(stream);
    });
    for (const stream of stalled) {
      stream.owner?.cancel();
      // etcd's client for Go resumes a watch after this code, but not after ENHANCE_YOUR_CALM.
      this.#http?.reset(stream, INTERNAL_ERROR);
    }
  }

  #receive(chunk: Uint8Array): void {
    if (this.#isHungUp) return;
    this.#timeouts.onReceived();
    // The chunk is a Buffer, whose `subarray` is slower than a plain Uint8Array's.
    const bytes = new Uint8Array(chunk.buffer, chunk.byteOffset, chunk.length);
    if (this.#http !== null) return this.#handle(bytes);
    const first = joinBytes([this.#first, bytes]);
    const isHttp2 = isPrefaceStart(first);
    this.#first = first;
    if (isHttp2 && first.length < PREFACE_START_BYTES) return;
    this.#first = new Uint8Array(0);
    if (isHttp2) {
      this.#http = this.#http2 = new Http2Connection("server", HTTP2_LIMITS);
    } else this.#http = this.#http1 = new Http1Connection(LIMITS);
    this.#handle(first);
  }

  /** Parses received bytes at once, or adds them to the backlog if they must wait. */
  #handle(bytes: Uint8Array): void {
    const backlog = this.#backlog;
    const mustWait = this.isUnauthenticated || this.#isHeld;
    if (!mustWait && backlog.isEmpty) return this.#handleNow(bytes);
    if (this.#isClosed) return;
    backlog.push(bytes);
    this.#calls.countPartial(
      (this.#http?.partialBytes ?? 0) + backlog.memoryBytes,
    );
    if (this.#heldCall !== null) return;
    if (!this.#isHeld) backlog.schedule();
    if (backlog.isFlooded) this.destroy();
  }

  #handleNow(bytes: Uint8Array): void {
    if (this.#http === null) return;
    const events = this.#http.receive(bytes);
    for (const event of events) this.#onEvent(event);
    const partialBytes = this.#http.partialBytes + this.#backlog.memoryBytes;
    this.#calls.countPartial(partialBytes);
    if (events.length > 0 || this.#calls.partialBytes === 0) {
      this.#timeouts.onProgress();
    }
    this.#schedule();
  }

  get #isHeld(): boolean {
    return this.#heldCall !== null || this.#earlyEvents.length > 0;
  }

  /** Call when the server has added its methods, or knows that they won't come soon. */
  handleEarlyCalls(): void {
    const events = this.#earlyEvents.splice(0);
    if (this.#isClosed || events.length === 0) return;
    for (const event of events) this.#onEvent(event);
    if (!this.#backlog.isEmpty) this.#backlog.schedule();
    this.#schedule();
  }

  /**
   * True if an event must wait until the starting node has added its methods. etcd's clients call
   * as soon as the port is open, and wouldn't repeat a write that the node refused.
   */
  #isEarly(event: Http2Event<StreamOwner>): boolean {
    if (this.#earlyEvents.length > 0) return true;
    const { isStarting, methods, hasPriority } = this.#options;
    if (event.type !== "headers" || !isStarting()) return false;
    const path = headerOf(event.headers, ":path") ?? "";
    // The calls of other nodes never wait: those nodes may be starting too, and need the answers.
    return this.#http1 === null && isGrpcCall(event.headers) &&
      !methods.has(path) && !hasPriority(path);
  }

  #onEvent(event: Http2Event<StreamOwner>): void {
    if (this.#isEarly(event)) return void this.#earlyEvents.push(event);
    switch (event.type) {
      case "headers": {
        const { stream, headers, isEnd } = event;
        if (stream.id > this.#lastStreamId) this.#open(stream, headers);
        if (isEnd) stream.owner?.receive(new Uint8Array(0), true);
        return;
      }
      case "data":
        if (event.data.length > 0) this.#admit(event.stream, event.data.length);
        event.stream.owner?.receive(event.data, event.isEnd);
        this.#calls.recount(event.stream.owner);
        if (!event.stream.isAdmitted) {
          this.#admitUpload(event.stream, messageBytesOf(event.data));
        }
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
    this.#lastStreamId = stream.id;
    this.#acceptsIdleGoAway ??= this.#http1 === null &&
      acceptsIdleGoAway(headers);
    if (this.#busyMs !== null) this.#http?.goAway();
    const known = this.#info?.headers === headers ? this.#info : null;
    const isGrpc = known !== null ||
      this.#http1 === null && isGrpcCall(headers);
    if (!isGrpc) return this.#openPlain(stream, headers);
    const { noGrpc } = this.#options;
    const info = known ??
      (noGrpc === null
        ? this.#infoOf(headers)
        : refusal(12, noGrpc, "CONFIG_INVALID"));
    if ("constant" in info) {
      // The call is refused. A node that isn't ready may stay so until an operator acts, so the
      // client should reconnect, which lets a load balancer choose another node.
      if (this.#options.notReady() !== null) this.askToReconnect();
      this.#http?.sendHeaders(stream, info, { isEnd: true });
      return;
    }
    this.#info = info;
    this.#startCall(stream, info);
  }

  #startCall(stream: CallStream, info: CallInfo, json?: JsonMethod): void {
    if (this.#owesGoAway) this.askToReconnect();
    this.#client.checkLogin(info.credentials);
    const routed = this.#options.proxy(info);
    const bytesMax = LIMITS.pipelineInFlightBytesMax;
    const options = { stream, sender: this, bytesMax };
    const call = json === undefined
      ? new ServerCall(routed, options)
      : new JsonCall(routed, { ...options, ...json, isDuplex: !this.#http1 });
    stream.owner = call;
    this.#calls.add(call);
    const { requestStream, responseStream, path } = info.method.definition;
    if (responseStream || WAITING_PATHS.includes(path)) {
      this.#addLongLived(call);
    }
    if (this.isPeer && this.#http2) {
      this.#http2.windowBytes = LIMITS.peerWindowBytes;
    }
    if (requestStream) this.#admitUpload(stream, null);
    else if (json !== undefined) {
      this.#admitUpload(stream, this.#contentLengthOf(stream));
    }
    call.start();
    this.#calls.recount(stream.owner);
    this.#admit(stream, 0);
  }

  #addLongLived(call: StreamOwner): void {
    this.#calls.markLongLived(call, !this.isUnauthenticated);
  }

  /** Opens a request that isn't a gRPC call. */
  #openPlain(stream: CallStream, headers: Headers): void {
    const { routes, isSpare } = this.#options;
    // A spare connection serves one request, so that monitoring tools still get a response.
    this.#isFinishing ||= isSpare;
    const request = requestOf(headers, this.#client.subject);
    let accepted = routes.accept(request, { isSpare });
    this.#isFromConsole ||= "browser" in accepted && accepted.browser.isConsole;
    if ("method" in accepted) {
      const info = this.#infoOf(callHeadersOf(request, accepted.method));
      if ("constant" in info) accepted = refusalOf(accepted, info);
      else {
        // HTTP/1.1 has no pings, and a quiet watch or a waiting lock must notice a dead client.
        if (this.#http1) this.#socket.setKeepAlive(true, PING_TICKS * 1000);
        return this.#startCall(stream, info, accepted);
      }
    }
    const call = new HttpCall(headers, {
      stream,
      sender: this,
      routes,
      // Unauthenticated requests queue behind each other, but the first request of a connection is
      // exempt. Most health checks make only one request, and must succeed during a flood.
      mustWait: this.isUnauthenticated && stream.id > 1,
    });
    stream.owner = call;
    this.#calls.add(call);
    call.start(accepted);
    if (call.hasLogin) this.#client.onLogin();
    this.#admitUpload(stream, this.#contentLengthOf(stream));
    this.#calls.recount(stream.owner);
    this.#admit(stream, 0);
  }

  /**
   * Lets the client send the rest of a request: at once, or when `Uploads` has reserved memory for
   * it. `bytes` is the size of the request, or null if the size is unknown.
   */
  #admitUpload(stream: CallStream, bytes: number | null): void {
    const { owner, isPaused, isRemoteClosed } = stream;
    stream.isAdmitted = true;
    if (!isPaused && !this.#http1 || isRemoteClosed) return;
    if (bytes !== null && bytes <= LIMITS.initialWindowBytes / 2) return;
    // An unauthenticated client reserves no memory, because users would have to wait behind it.
    const isOver = owner === null || !this.#calls.all.has(owner);
    if (bytes === null || this.isUnauthenticated || isOver) {
      return this.#resume(stream);
    }
    const reservedBytes = Math.min(bytes, LIMITS.commandBytesMax);
    this.#uploads.add(owner, reservedBytes, () => {
      this.#endHold(owner);
      this.#resume(stream);
    });
    if (!this.#http1) return this.#uploads.widen();
    if (!this.#uploads.isWaiting(owner)) return;
    this.#heldCall = owner;
    // In Deno 2.9.3, a paused TLS socket goes on reading, into memory that no budget counts.
    if (!(this.#socket instanceof TLSSocket)) this.#socket.pause();
  }

  /** Goes on reading the socket, if `call` is the request that the connection waits for. */
  #endHold(call: StreamOwner): void {
    if (this.#heldCall !== call) return;
    this.#heldCall = null;
    this.#socket.resume();
    if (!this.#backlog.isEmpty) this.#backlog.schedule();
  }

  /**
   * The size of a request's body; null if the headers don't announce it. With HTTP/2, a part of the
   * body may have arrived already, which the used part of the stream's window adds back.
   */
  #contentLengthOf(stream: CallStream): number | null {
    const { expectedBytes, receiveWindow } = stream;
    if (expectedBytes < 0) return null;
    if (this.#http2 === null) return expectedBytes;
    return expectedBytes + this.#http2.initialWindowBytes - receiveWindow;
  }

  #resume(stream: CallStream): void {
    this.#http2?.resume(stream);
    this.#schedule();
  }

  /**
   * Returns the call that a request makes, or the response that refuses it. Also notes whether the
   * request comes from another node.
   */
  #infoOf(headers: Headers): CallInfo | HeaderList {
    const client = this.#client;
    const { isSpare, hasPriority } = this.#options;
    const isPriority = hasPriority(headerOf(headers, ":path") ?? "");
    if (isPriority && !client.mayBeNode) {
      return refusal(
        16,
        "Only nodes may call this, with a certificate of their own",
        "IDENTITY_MISMATCH",
      );
    }
    if (isSpare && !isPriority) {
      this.#isFinishing = true;
      return refusal(14, "The node has too many connections");
    }
    this.hasPriority = isSpare;
    if (headerOf(headers, PROXIED) !== undefined) {
      if (client.mayBeNode && !client.isNode) this.#unsent.removeLimits();
      client.onProxiedCall();
    }
    if (isPriority) client.onPeerCall();
    return callInfoOf(headers, client.subject, this.#options);
  }

  sendHeaders(stream: CallStream, headers: HeaderList): void {
    this.#http?.sendHeaders(stream, headers);
  }

  continue(stream: CallStream): void {
    this.#http1?.continue(stream);
  }

  sendBody(
    stream: CallStream,
    data: Uint8Array | Pieces,
    prefix?: Uint8Array,
  ): void {
    // Whether a plain request is a watch is known only with its response.
    const { owner } = stream;
    if (owner instanceof HttpCall && owner.isStream) this.#addLongLived(owner);
    if (prefix !== undefined) this.#http?.sendData(stream, prefix);
    if (data instanceof Uint8Array) this.#http?.sendData(stream, data);
    else for (const piece of data) this.#http?.sendData(stream, piece);
    this.#countUnsent();
    this.#schedule();
  }

  end(stream: CallStream, trailers: HeaderList | null = null): void {
    // The stream stays until the client has read the response. It must not keep the call alive,
    // because no budget counts the memory of the request any more.
    stream.owner = null;
    this.#http?.end(stream, trailers);
    this.#schedule();
  }

  reset(stream: CallStream): void {
    this.#http?.reset(stream, CANCEL);
    this.#schedule();
  }

  onDone(call: StreamOwner): void {
    this.#calls.delete(call);
    this.#uploads.remove(call);
    this.#endHold(call);
  }

  refusalOfUnauthenticated(
    { method, credentials }: AttemptedCall,
  ): DkvError | null {
    const refusal = this.#client.checkLogin(credentials);
    if (refusal === null) return null;
    // A call that is passed on isn't decoded here, so the other node decides whether to refuse it.
    const isOwn = this.#options.methods.get(method.definition.path) === method;
    return isOwn ? refusal : null;
  }

  isPriorityCall(path: string): boolean {
    return this.#options.hasPriority(path);
  }

  runJob(step: Step): Cancel | null {
    const { scheduler } = this.#options.resources;
    // An unauthenticated job never runs at once. Handlers refuse most such requests in promise
    // callbacks, and the scheduler measures the time of these callbacks only for a scheduled job.
    return this.isUnauthenticated
      ? scheduler.schedule(step, { priority: "unauthenticated", owner: this })
      : scheduler.run(step, { priority: "request", owner: this });
  }

  onResumed(stream: CallStream): void {
    if (!stream.isPaused) this.#resume(stream);
    this.#calls.recount(stream.owner);
  }

  mayInflate(bytes: number): boolean {
    return this.#options.resources.inflatedBytes.tryTake(bytes);
  }

  hasRoom(stream: CallStream, bytesMax: number): boolean {
    const isFull = this.#options.resources.unsentBytes.isExceeded;
    return stream.queuedBytes <= (isFull ? 0 : bytesMax);
  }

  /**
   * Refuses a call if `bytes` more would exceed the connection's memory for requests. The check
   * comes before the call gets the bytes, which could start its handler: the error OVERLOADED
   * promises the client that the call had no effect.
   */
  #admit(stream: CallStream, bytes: number): void {
    const { requestBytes, requestBytesMax: limit } = this.#calls;
    if (requestBytes + bytes <= limit) return;
    const text =
      `Too many bytes in the requests of this connection: at most ${limit}`;
    stream.owner?.fail(new DkvError("OVERLOADED", text));
    this.#http?.reset(stream, CANCEL);
  }

  #countUnsent(): void {
    // A destroyed socket emits "close" only later. Its bytes stop counting now, or else the node
    // would close further connections to free memory that is already free.
    const bytes = this.#isClosed || this.#socket.destroyed
      ? 0
      : (this.#http?.queuedBytes ?? 0) + this.#socket.writableLength;
    this.#unsent.count(bytes, this.isUnauthenticated);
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
    for (const call of [...this.#calls.all]) call.cancel();
    this.#uploads.narrow();
    this.#backlog.close();
    this.#cancelWrite?.();
    this.#calls.countPartial(0);
    this.#countUnsent();
    this.#options.onClose();
  }
}

/** True if the bytes may be, or begin with, the preface of HTTP/2. */
function isPrefaceStart(bytes: Uint8Array): boolean {
  return bytes.subarray(0, PREFACE_START_BYTES)
    .every((byte, at) => byte === PREFACE.charCodeAt(at));
}

/** The size of the gRPC message that begins with this data; null if its prefix is incomplete. */
function messageBytesOf(data: Uint8Array): number | null {
  return data.length < PREFIX_BYTES ? null : uint32(data, 1);
}

/**
 * True for the clients that a stopping node sends GOAWAY even while they have no open call: other
 * nodes, and gRPC libraries other than grpc-js. Any other client gets GOAWAY together with its next
 * response.
 */
function acceptsIdleGoAway(headers: Headers): boolean {
  return headerOf(headers, PROXIED) !== undefined ||
    /\bgrpc-(?!node)/.test(headerOf(headers, "user-agent") ?? "");
}
