/**
 * One connection of the server: connects a socket with the state machine of HTTP/2 or HTTP/1.1 and
 * its calls.
 *
 * @module
 */

import type { Socket } from "node:net";
import { TLSSocket } from "node:tls";
import { Uploads } from "./uploads.ts";
import { ByteQueue } from "./request_input.ts";
import type { Budget } from "../../base/budget.ts";
import type { Cancel } from "../../base/clock.ts";
import type { Step } from "../../base/scheduler.ts";
import type { NodeResources, OutputBudgets } from "../../base/resources.ts";
import { PROXIED, PROXIED_USER } from "./proxy.ts";
import { joinBytes, type Pieces } from "../../base/bytes.ts";
import { LIMITS } from "../../base/limits.ts";
import { DkvError } from "../../base/errors.ts";
import { recycle } from "../../base/buffer_pool.ts";
import { Http2Connection } from "../../base/http2/connection.ts";
import type { Http2Event } from "../../base/http2/stream.ts";
import { Http1Connection } from "./http1_connection.ts";
import { CANCEL, INTERNAL_ERROR, PREFACE } from "../../base/http2/frame.ts";
import { headerOf } from "../../base/http2/headers.ts";
import type { HeaderList, Headers } from "../../base/http2/hpack.ts";
import { PREFIX_BYTES } from "../../base/http2/message_reader.ts";
import { HttpCall, requestOf } from "./http_call.ts";
import { callHeadersOf, JsonCall } from "./json_call.ts";
import type { HttpRoutes, JsonMethod } from "./http_routes.ts";
import { refusalOf } from "./json_response.ts";
import type { Credentials } from "../authentication.ts";
import {
  type CallInfo,
  refusal,
  ServerCall,
  type ServerMethod,
} from "./server_call.ts";
import type { NodeCertificate } from "../../base/tls/node_certificate.ts";
import { NOBODY, type Subject } from "../../base/tls/subject.ts";
import {
  type AttemptedCall,
  type CallStream,
  CLUSTER_HEADER,
  DATABASE_HEADER,
  type Sender,
  type StreamOwner,
  tokenOf,
} from "./call.ts";
import { uint32 } from "../../base/http2/byte_buffer.ts";

export interface ServerConnectionOptions {
  /** By path. */
  readonly methods: ReadonlyMap<string, ServerMethod>;
  /** Why there are no gRPC services on this port; null if there are. */
  readonly noGrpc: string | null;
  /** For requests that aren't gRPC calls. */
  readonly routes: HttpRoutes;
  /** Returns the call to make instead of `info`; usually `info` itself. */
  readonly proxy: (info: CallInfo) => CallInfo;
  /** Empty until the node has learned the id of its cluster. */
  readonly clusterId: () => string;
  readonly resources: NodeResources;
  /**
   * The unauthenticated connections with unread responses, in the order in which they fell behind.
   */
  readonly behind: Set<ServerConnection>;
  /** Why a client must log in first; null if it has, or doesn't have to. */
  readonly refusalOfLogin: (credentials: Credentials) => DkvError | null;
  /** True for a connection above the limits: it serves only priority calls. */
  readonly isSpare: boolean;
  readonly hasPriority: (path: string) => boolean;
  /** Null without TLS. With it, only nodes may make priority calls. */
  readonly tls: NodeCertificate | null;
  /** Why methods may be missing; null once all have been added. */
  readonly notReady: () => string | null;
  /**
   * True while calls of missing methods should wait for
   * {@linkcode ServerConnection.handleEarlyCalls}.
   */
  readonly isStarting: () => boolean;
  /** Calls `flush` soon. */
  readonly scheduleFlush: () => void;
  /** Called when the requests of all connections take too much memory. */
  readonly onOverload: () => void;
  readonly onClose: () => void;
}

/** All in ticks of about a second. */
const HANDSHAKE_TICKS_MAX = 10;
/** A client that was silent for this many ticks is sent a PING. */
const PING_TICKS = 30;
/** A client that stays silent for this many ticks is disconnected. */
const SILENT_TICKS_MAX = 40;
/** How long a frame or its headers may be incomplete, however many bytes arrive meanwhile. */
const PARTIAL_TICKS_MAX = 60;
/** How long a client may leave what the node writes unread, while others wait for that memory. */
const STALLED_TICKS_MAX = 2;
/** How long a spare connection may go without a priority call. */
const SPARE_TICKS_MAX = 3;
/** How long a stopping node waits for a request that an idle client may have sent already. */
const LINGER_MS = 250;
/**
 * How long a stopping node waits for the first request of a client that has only connected so far.
 */
const FIRST_REQUEST_MS = 1000;
const HANG_UP_MS = 1000;

/**
 * These methods ignore a token: a client that logs in again may still send the one that has ended.
 */
const LOGIN_PATHS: readonly string[] = [
  "/etcdserverpb.Auth/Authenticate",
  "/kvstore.v1.Users/LogIn",
];

/**
 * Tells the clients of other clusters which cluster this is. Their token and database mean nothing
 * here.
 */
const STATUS_PATH = "/kvstore.v1.Cluster/Status";

/** Like streams, these calls wait for other clients, for any time. */
const WAITING_PATHS: readonly string[] = [
  "/kvstore.v1.KeyValue/Lock",
  "/v3lockpb.Lock/Lock",
  "/v3electionpb.Election/Campaign",
];
/** The announced limit of streams follows the number of long-lived calls in steps of this size. */
const STREAMS_STEP = 256;
/**
 * The memory that a slot of `NodeResources.longLivedCalls` covers: an idle call with ordinary
 * headers.
 */
const LONG_LIVED_BYTES = 4096;

/**
 * Unauthenticated input is handled in pieces of this size, because a few bytes can start a call.
 */
const INPUT_PIECE_BYTES = 1024;
/** After writing this many bytes at once, a connection continues in a time slice. */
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
  readonly #socket: Socket;
  readonly #options: ServerConnectionOptions;
  /** Whom the certificate of the client belongs to. */
  readonly #subject: Subject;
  readonly peer: string;
  /** Null until the first bytes have arrived. */
  #http: Http2Connection<StreamOwner> | Http1Connection<StreamOwner> | null =
    null;
  /** `#http2` or `#http1` is the same object as `#http`, and the other field is null. */
  #http2: Http2Connection<StreamOwner> | null = null;
  #http1: Http1Connection<StreamOwner> | null = null;
  /** The first bytes, if they are too few to recognize the protocol. */
  #first: Uint8Array = new Uint8Array(0);
  readonly #calls = new Set<StreamOwner>();
  /**
   * Watches and the like. If they counted for the limit of streams, other calls would wait forever.
   * The value is true if the call has a slot of `NodeResources.longLivedCalls`.
   */
  readonly #longLived = new Map<StreamOwner, boolean>();
  readonly #slots: Budget;
  /** By how much the announced limit of streams has been raised for long-lived calls. */
  #extraStreams = 0;
  readonly #uploads: Uploads;
  /** The information about the last call: most calls of a client have equal headers. */
  #info: CallInfo | null = null;
  /** True until the first valid login, and never again: streams outlive their tokens. */
  isUnauthenticated: boolean;
  /**
   * Input that waits for a time slice while the client is unauthenticated, or until `#heldCall` may
   * go on. It counts as request bytes.
   */
  #input = new ByteQueue();
  /** HTTP/1.1 has no windows, so the whole connection waits while this upload does. */
  #heldCall: StreamOwner | null = null;
  /**
   * The first call that came before its method, and what was read with it. Later input waits, too.
   */
  #earlyEvents: Http2Event<StreamOwner>[] = [];
  /** Headers on a stream up to this id are trailers. */
  #lastStreamId = 0;
  #handledBytes = 0;
  #cancelInput: Cancel | null = null;
  #cancelWrite: Cancel | null = null;
  #isScheduled = false;
  /** True while the socket does not take more bytes. */
  #isBlocked = false;
  #isFinishing = false;
  /** True if another node has opened the connection: it must reach this very node. */
  #isFromNode = false;
  /**
   * The console must work on a cut-off node, and Chromium 156 fails a request that races with a
   * GOAWAY.
   */
  #isFromConsole = false;
  /**
   * True until the next tick if the client must reconnect, and had no open call to learn it with.
   */
  #owesGoAway = false;
  /** True if another node uses the connection for Raft. */
  isPeer = false;
  /** See {@linkcode takesNotice}. Null before the first request. */
  #takesNotice: boolean | null = null;
  /** While the node stops: when the connection last had a call. Null before. */
  #busyMs: number | null = null;
  #isHungUp = false;
  #isClosed = false;
  /** True once a spare connection has a priority call. */
  hasPriority = false;
  #ticks = 0;
  #silentTicks = 0;
  #blockedTicks = 0;
  #partialTicks = 0;
  /** The memory that the requests take, and the part of it that is in incomplete frames. */
  readonly #requestBytes: Budget;
  #partialBytes = 0;
  output: OutputBudgets;
  /** What the unread responses count for in each budget. */
  #unsent = { ordinary: 0, unauthenticated: 0 };

  constructor(socket: Socket, options: ServerConnectionOptions) {
    this.#socket = socket;
    this.#options = options;
    this.#subject = subjectOfPeer(socket, options.tls);
    this.peer = `${socket.remoteAddress}:${socket.remotePort}`;
    this.isUnauthenticated = this.#subject.nodeId === null;
    this.#checkLogin({ token: undefined, ...this.#subject });
    const { resources } = options;
    this.#requestBytes = resources.requestBytes.child(
      LIMITS.connectionRequestBytesMax,
    );
    this.#slots = resources.longLivedCalls.child(
      resources.longLivedCalls.limit / 4,
    );
    this.output = resources.newOutput();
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
      this.#blockedTicks = 0;
      if (this.#cancelWrite === null) this.flush();
    });
    // "close" follows.
    socket.on("error", () => {});
    socket.on("end", () => this.destroy());
    socket.on("close", () => this.#onClose());
  }

  /** Sends what is ready. */
  flush(): void {
    this.#isScheduled = false;
    const http = this.#http;
    this.#announceStreams();
    while (http !== null && !this.#isBlocked && !this.#isClosed) {
      const output = http.takeOutput();
      if (output.length === 0) break;
      this.#isBlocked = !this.#socket.write(output);
      // Never true with TLS, whose writes end later.
      const isWritten = this.#socket.writableLength === 0;
      if (isWritten && http !== this.#http1) recycle(output);
      for (const call of this.#calls) call.onSent();
      if (output.length < WRITE_STEP_BYTES) continue;
      this.#flushLater();
      break;
    }
    this.#countUnsent();
    if (this.#http1?.hasInput) this.#handle(new Uint8Array(0));
    const isLast = this.#isFinishing || this.#http1?.isClosing;
    if (isLast && this.#isIdle) this.#hangUp();
  }

  #announceStreams(): void {
    const { size } = this.#longLived;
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
    for (const call of [...this.#calls]) {
      if (call.isStream) {
        call.fail(new DkvError("SHUTTING_DOWN", "The node is shutting down"));
      }
    }
    this.flush();
    if (this.#takesNotice || (http?.streams ?? 0) > 0) http?.goAway();
    if (!this.#isIdle || this.#input.length > 0) {
      this.#busyMs = nowMs;
    }
    const lingerMs = this.#takesNotice === null ? FIRST_REQUEST_MS : LINGER_MS;
    if (this.isPeer || nowMs - this.#busyMs >= lingerMs) {
      if (this.#takesNotice) this.#http2?.sayLastStream();
      this.#isFinishing = true;
    }
    this.flush();
  }

  /**
   * Makes the client open a new connection, which a load balancer can give to another node. Calls
   * in flight go on.
   */
  askToReconnect(): void {
    if (this.#busyMs !== null) return; // `drain` does it.
    if (this.#isFromNode || this.#isFromConsole) return;
    if (this.#isFinishing || this.#http === null) return;
    if (this.#http.streams > 0) this.#http.goAway();
    // A client that has just sent something may have its next request on the way.
    else if (this.#isIdle && this.#silentTicks > 1) this.#hangUp();
    else this.#owesGoAway = true;
    this.#schedule();
  }

  destroy(): void {
    this.#socket.destroy();
  }

  get requestBytes(): number {
    return this.#requestBytes.used;
  }

  /** Checks the timeouts. */
  tick(): void {
    this.#http?.tick();
    this.#owesGoAway = false;
    this.#ticks++;
    this.#silentTicks++;
    if (this.#isBlocked) this.#blockedTicks++;
    if (this.#partialBytes > 0) this.#partialTicks++;
    const stalledMax = this.#stalledTicksMax();
    const isSilent = this.#http1?.isLate ??
      (this.#silentTicks > SILENT_TICKS_MAX ||
        this.#partialTicks > PARTIAL_TICKS_MAX);
    const isDead = isSilent ||
      this.#blockedTicks > stalledMax ||
      this.#http === null && this.#ticks > HANDSHAKE_TICKS_MAX ||
      this.#options.isSpare && !this.hasPriority &&
        this.#ticks > SPARE_TICKS_MAX;
    if (isDead) return this.destroy();
    this.#uploads.tick();
    for (const call of this.#calls) {
      if (!this.#uploads.isWaiting(call)) call.tick();
    }
    if (stalledMax < Infinity) this.#resetStalled(stalledMax);
    if (this.#silentTicks === PING_TICKS) this.#http2?.ping();
    this.flush();
  }

  /** How long a client may read nothing: less if that keeps others from getting their responses. */
  #stalledTicksMax(): number {
    const { unsentBytes, unsentRangeBytes, streamedBytes, sortedKeyBytes } =
      this.#options.resources;
    if (unsentBytes.isExceeded) return 1;
    const isInTheWay = unsentRangeBytes.isExceeded ||
      unsentRangeBytes.waiting > 0 ||
      streamedBytes.waiting > 0 ||
      sortedKeyBytes.waiting > 0 ||
      this.#options.resources.largeResponses.waiting > 0;
    return isInTheWay ? STALLED_TICKS_MAX : Infinity;
  }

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
    this.#silentTicks = 0;
    // Not a Buffer, whose views take longer to make.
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

  #handle(bytes: Uint8Array): void {
    const input = this.#input;
    const mustWait = this.isUnauthenticated || this.#isHeld;
    if (!mustWait && input.length === 0) return this.#handleNow(bytes);
    if (this.#isClosed) return;
    input.push(bytes);
    this.#countPartial((this.#http?.partialBytes ?? 0) + input.memoryBytes);
    if (this.#heldCall !== null) return;
    if (!this.#isHeld) this.#scheduleInput();
    const isFlood = input.length > LIMITS.unauthenticatedInputBytesMax;
    if (isFlood && this.isUnauthenticated) this.destroy();
  }

  /**
   * Each piece is a job of its own, so that it waits for the calls that the last one has started.
   */
  #scheduleInput(): void {
    this.#cancelInput ??= this.#options.resources.scheduler.schedule(
      () => this.#handleInput(),
      {
        priority: this.isUnauthenticated ? "unauthenticated" : "request",
        owner: this,
        // The start of a connection doesn't wait for floods: it is enough to log in and make a
        // call.
        isUrgent: this.#handledBytes < INPUT_PIECE_BYTES,
      },
    );
  }

  #handleInput(): false {
    this.#cancelInput = null;
    this.#checkLogin({ token: undefined, ...this.#subject }); // Authentication may have been disabled.
    do {
      if (this.#isHungUp || this.#isHeld) return false;
      const piece = this.#input.take(
        this.isUnauthenticated ? INPUT_PIECE_BYTES : Infinity,
      );
      this.#handledBytes += piece.length;
      this.#handleNow(piece.slice()); // A view would keep the socket's whole buffer in memory.
    } while (this.#input.length > 0 && !this.isUnauthenticated);
    if (this.#input.length > 0) this.#scheduleInput();
    return false;
  }

  /** Returns the error for these credentials, if the client is still unauthenticated. */
  #checkLogin(credentials: Credentials): DkvError | null {
    if (!this.isUnauthenticated) return null;
    const refusal = this.#options.refusalOfLogin(credentials);
    this.isUnauthenticated = refusal !== null;
    return refusal;
  }

  #handleNow(bytes: Uint8Array): void {
    if (this.#http === null) return;
    const events = this.#http.receive(bytes);
    for (const event of events) this.#onEvent(event);
    this.#countPartial(this.#http.partialBytes + this.#input.memoryBytes);
    if (events.length > 0 || this.#partialBytes === 0) this.#partialTicks = 0;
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
    if (this.#input.length > 0) this.#scheduleInput();
    this.#schedule();
  }

  /** etcd's clients don't repeat a refused write, and connect as soon as the port is open. */
  #isEarly(event: Http2Event<StreamOwner>): boolean {
    if (this.#earlyEvents.length > 0) return true;
    const { isStarting, methods, hasPriority } = this.#options;
    if (event.type !== "headers" || !isStarting()) return false;
    const path = headerOf(event.headers, ":path") ?? "";
    // Other nodes must get their answers: they may be starting, too.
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
        this.#limitRequests(event.stream);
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
    this.#takesNotice ??= this.#http1 === null && takesNotice(headers);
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
      // A node may wait for an operator, so a load balancer must get the chance to choose another
      // one.
      if (this.#options.notReady() !== null) this.askToReconnect();
      this.#http?.sendHeaders(stream, info, { isEnd: true });
      return;
    }
    this.#info = info;
    this.#startCall(stream, info);
  }

  #startCall(stream: CallStream, info: CallInfo, json?: JsonMethod): void {
    if (this.#owesGoAway) this.askToReconnect();
    this.#checkLogin(info.credentials);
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
    this.#limitRequests(stream);
    this.#admit(stream, 0);
  }

  #addLongLived(call: StreamOwner): void {
    if (this.#longLived.has(call)) return;
    const hasSlot = !this.isUnauthenticated && this.#slots.tryAcquire(1);
    this.#longLived.set(call, hasSlot);
    this.#countRequest(call);
  }

  /** Opens a request that isn't a gRPC call. */
  #openPlain(stream: CallStream, headers: Headers): void {
    const { routes, isSpare } = this.#options;
    // A spare connection serves one request, so that monitoring tools still get a response.
    this.#isFinishing ||= isSpare;
    const request = requestOf(headers, this.#subject);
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
      // The first request doesn't wait for floods: most health checks make only one.
      mustWait: this.isUnauthenticated && stream.id > 1,
    });
    stream.owner = call;
    this.#calls.add(call);
    call.start(accepted);
    this.isUnauthenticated &&= !call.hasLogin;
    this.#admitUpload(stream, this.#contentLengthOf(stream));
    this.#limitRequests(stream);
    this.#admit(stream, 0);
  }

  /**
   * Lets the client send the rest of a request, at once or later. `bytes` is null if it is unknown.
   */
  #admitUpload(stream: CallStream, bytes: number | null): void {
    const { owner, isPaused, isRemoteClosed } = stream;
    stream.isAdmitted = true;
    if (!isPaused && !this.#http1 || isRemoteClosed) return;
    if (bytes !== null && bytes <= LIMITS.initialWindowBytes / 2) return;
    // Users must not wait for the reservations of unauthenticated clients.
    const isOver = owner === null || !this.#calls.has(owner);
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

  #endHold(call: StreamOwner): void {
    if (this.#heldCall !== call) return;
    this.#heldCall = null;
    this.#socket.resume();
    if (this.#input.length > 0) this.#scheduleInput();
  }

  /** Null if it is unknown. A part of the body may have arrived together with the headers. */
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

  /** The call that a request makes, or the response if it is not a call of a known method. */
  #infoOf(headers: Headers): CallInfo | HeaderList {
    const path = headerOf(headers, ":path") ?? "";
    const { methods, isSpare, hasPriority } = this.#options;
    const isSecure = this.#options.tls !== null;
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
    const isProxy = headerOf(headers, PROXIED) !== undefined;
    const isTrusted = !isSecure || this.#subject.nodeId !== null;
    if (isProxy && isTrusted && !this.#isFromNode) {
      // All clients of the other node share this connection: a slow one must not use up its
      // budgets.
      this.output = this.#options.resources.newOutput(Infinity);
    }
    this.isPeer ||= hasPriority(path);
    this.#isFromNode ||= hasPriority(path) || isProxy;
    this.isUnauthenticated &&= !hasPriority(path);
    const method = methods.get(path);
    if (method !== undefined) {
      const own = this.#options.clusterId();
      const wanted = headerOf(headers, CLUSTER_HEADER) ?? own;
      if (wanted !== own && path !== STATUS_PATH) return clusterRefusal(own);
      const isForeign = wanted !== own && own !== "";
      const hasToken = !isForeign && !LOGIN_PATHS.includes(path);
      return {
        method,
        headers,
        encoding: headerOf(headers, "grpc-encoding"),
        timeout: headerOf(headers, "grpc-timeout"),
        credentials: {
          token: hasToken ? tokenOf(headers) : undefined,
          ...this.#subject,
          ...this.#subject.nodeId !== null && { user: proxiedUser(headers) },
        },
        database: isForeign ? undefined : headerOf(headers, DATABASE_HEADER),
        bytes: headers.reduce((sum, text) => sum + text.length, 0),
      };
    }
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
    // The stream stays until the client has read the response, but the request no longer counts for
    // the limits.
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
    if (this.#longLived.get(call)) this.#slots.release(1);
    this.#longLived.delete(call);
    this.#uploads.remove(call);
    this.#endHold(call);
    this.#countRequest(call);
  }

  refusalOfUnauthenticated(
    { method, credentials }: AttemptedCall,
  ): DkvError | null {
    const refusal = this.#checkLogin(credentials);
    if (refusal === null) return null;
    // The proxy decodes nothing, and leaves the error to the other node.
    const isOwn = this.#options.methods.get(method.definition.path) === method;
    return isOwn ? refusal : null;
  }

  isPriorityCall(path: string): boolean {
    return this.#options.hasPriority(path);
  }

  runJob(step: Step): Cancel | null {
    const { scheduler } = this.#options.resources;
    // Only a scheduled slice includes promise callbacks, where handlers refuse most requests.
    return this.isUnauthenticated
      ? scheduler.schedule(step, { priority: "unauthenticated", owner: this })
      : scheduler.run(step, { priority: "request", owner: this });
  }

  onResumed(stream: CallStream): void {
    if (!stream.isPaused) this.#resume(stream);
    this.#limitRequests(stream);
  }

  mayInflate(bytes: number): boolean {
    return this.#options.resources.inflatedBytes.tryTake(bytes);
  }

  hasRoom(stream: CallStream, bytesMax: number): boolean {
    const isFull = this.#options.resources.unsentBytes.isExceeded;
    return stream.queuedBytes <= (isFull ? 0 : bytesMax);
  }

  /**
   * Refuses a call before it gets more bytes: they may start its handler, and OVERLOADED means no
   * effect.
   */
  #admit(stream: CallStream, bytes: number): void {
    const { used, limit } = this.#requestBytes;
    if (used + bytes <= limit) return;
    const text =
      `Too many bytes in the requests of this connection: at most ${limit}`;
    stream.owner?.fail(new DkvError("OVERLOADED", text));
    this.#http?.reset(stream, CANCEL);
  }

  #limitRequests({ owner }: CallStream): void {
    if (owner !== null) this.#countRequest(owner);
    const { resources, onOverload } = this.#options;
    if (resources.requestBytes.isExceeded) onOverload();
  }

  #countRequest(call: StreamOwner): void {
    const coveredBytes = this.#longLived.get(call) ? LONG_LIVED_BYTES : 0;
    const bytes = this.#calls.has(call)
      ? Math.max(0, call.requestBytes - coveredBytes)
      : 0;
    const more = bytes - call.countedBytes;
    call.countedBytes = bytes;
    this.#requestBytes.charge(more);
  }

  #countPartial(bytes: number): void {
    const more = bytes - this.#partialBytes;
    if (more === 0) return;
    this.#partialBytes = bytes;
    this.#requestBytes.charge(more);
    const isFull = this.#options.resources.requestBytes.isExceeded;
    if (isFull && more > 0) this.#options.onOverload();
  }

  #countUnsent(): void {
    // "close" comes later. Until then, a destroyed connection must not get others closed.
    const bytes = this.#isClosed || this.#socket.destroyed
      ? 0
      : (this.#http?.queuedBytes ?? 0) + this.#socket.writableLength;
    const unauthenticated = this.isUnauthenticated ? bytes : 0;
    const ordinary = bytes - unauthenticated;
    const before = this.#unsent;
    this.#unsent = { ordinary, unauthenticated };
    this.output.streamedBytes.charge(ordinary - before.ordinary);
    if (unauthenticated === before.unauthenticated) return;
    const { behind, resources: { unauthenticatedBytes } } = this.#options;
    unauthenticatedBytes.charge(unauthenticated - before.unauthenticated);
    if (unauthenticated === 0) return void behind.delete(this);
    // Close the connection that fell behind first. The largest may be a monitoring tool that is
    // about to read its response.
    for (const oldest of behind.add(this)) {
      if (!unauthenticatedBytes.isExceeded) return;
      oldest.destroy();
      oldest.#countUnsent();
    }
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
    this.#uploads.narrow();
    this.#cancelInput?.();
    this.#cancelWrite?.();
    this.#input = new ByteQueue();
    this.#countPartial(0);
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
 * True for clients that a stopping node notifies at once. The others learn it with their next
 * response.
 */
function takesNotice(headers: Headers): boolean {
  return headerOf(headers, PROXIED) !== undefined ||
    /\bgrpc-(?!node)/.test(headerOf(headers, "user-agent") ?? "");
}

function isGrpcCall(headers: Headers): boolean {
  const type = headerOf(headers, "content-type") ?? "";
  return headerOf(headers, ":method") === "POST" &&
    type.startsWith("application/grpc") &&
    !type.startsWith("application/grpc-web");
}

function clusterRefusal(own: string): HeaderList {
  return own === ""
    ? refusal(14, "The node doesn't know its cluster yet", "NO_LEADER")
    : refusal(9, `The node is in another cluster, ${own}`, "WRONG_CLUSTER");
}

/** The user for whom another node makes a call. */
function proxiedUser(headers: Headers): string | null {
  const user = headerOf(headers, PROXIED_USER);
  try {
    return user === undefined ? null : decodeURIComponent(user);
  } catch {
    return null; // Malformed.
  }
}

function subjectOfPeer(socket: Socket, tls: NodeCertificate | null): Subject {
  if (tls === null || !(socket instanceof TLSSocket)) return NOBODY;
  const certificate = socket.getPeerCertificate();
  if (socket.authorized) return tls.ownerOf(certificate);
  if (certificate?.subject === undefined) return NOBODY;
  // The error of `node:tls` is the same for all three.
  const problem = Date.parse(certificate.valid_to) < Date.now()
    ? "has expired, or a clock is wrong"
    : Date.parse(certificate.valid_from) > Date.now()
    ? "is not valid yet, or a clock is wrong"
    : "is from an unknown authority";
  return { ...NOBODY, problem };
}
