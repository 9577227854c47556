/**
 * One end of an HTTP/2 connection (RFC 9113) as a synchronous state machine: bytes from the peer go
 * in, events and bytes for the peer come out. It has no sockets, clocks or promises, so a test can
 * replay it from a seed.
 *
 * ```text
 *   socket ─▶ receive(bytes) ─▶ events ─▶ application
 *   socket ◀─ takeOutput() ◀─ frames ◀─ queues of streams ◀─ sendHeaders, sendData, reset
 * ```
 *
 * Data stays in the queue of its stream until `takeOutput` is called and the peer's windows permit
 * it. An application should call `takeOutput` only while the socket accepts bytes. Then
 * `queuedBytes` shows how far the peer is behind, and the application can stop producing data.
 *
 * This module handles the received frames and the states of the streams. `data_scheduler.ts`
 * decides which stream sends next, `stream_ids.ts` knows which ids have been used, and
 * `flood_guard.ts` stops a peer that sends too many control frames.
 *
 * @see docs/decisions.md#the-server-speaks-http2-itself
 * @module
 */

import { assert } from "../errors.ts";
import { SlidingMap } from "../collections/sliding_map.ts";
import * as frame from "./frame.ts";
import {
  ConnectionError,
  type Frame,
  protocolError,
  sizeError,
} from "./frame.ts";
import { DataScheduler, OUTPUT_BYTES } from "./data_scheduler.ts";
import { FloodGuard, RESET_WEIGHT } from "./flood_guard.ts";
import { checkHeaders } from "./headers.ts";
import {
  type HeaderList,
  type Headers,
  HpackDecoder,
  HpackError,
} from "./hpack.ts";
import { type Http2Event, type Http2Limits, Http2Stream } from "./stream.ts";
import { StreamIds } from "./stream_ids.ts";
import { uint32 } from "./byte_buffer.ts";

/**
 * The connection fails if more bytes of frames than this wait for the socket. Otherwise, a peer
 * that keeps sending requests or PINGs and never reads the answers could fill the memory.
 */
const OUTPUT_BYTES_MAX = 4 * OUTPUT_BYTES;

/**
 * `Owner` is the type of the object that the application attaches to each stream, such as a call.
 */
export class Http2Connection<Owner> {
  /**
   * The size to which this end renews the peer's windows. It starts as
   * {@linkcode Http2Limits.windowBytes}, and the application may raise it.
   */
  windowBytes: number;
  /** How much the peer may send on a new stream. {@linkcode setInitialWindow} changes it. */
  initialWindowBytes: number;
  /** How many open streams the peer allows. */
  peerStreamsMax = Infinity;
  readonly #isServer: boolean;
  readonly #limits: Http2Limits;
  readonly #decoder: HpackDecoder;
  readonly #reader: frame.FrameReader;
  readonly #output = new frame.FrameWriter();
  readonly #streams = new SlidingMap<Http2Stream<Owner>>();
  readonly #ids = new StreamIds();
  readonly #data = new DataScheduler<Owner>(this.#output);
  readonly #floods = new FloodGuard();
  #events: Http2Event<Owner>[] = [];
  /**
   * The result of the last check of headers. The decoder returns the same array for a repeated
   * header block, so a repeated block need not be checked again.
   */
  #checked: { headers: Headers; contentLength: number | null } | null = null;
  #hasSettings = false;
  #hasFailed = false;
  #isGoingAway = false;
  /** The bytes that the peer may still send on all streams together. */
  #receiveWindow: number;
  /** The bytes that the peer lets this end send on a new stream. */
  #peerWindowBytes = frame.WINDOW_BYTES_DEFAULT;
  /** The most streams beyond `streamsMax` that the peer was ever allowed. */
  #extraStreams = 0;

  constructor(role: "server" | "client", limits: Http2Limits) {
    this.#isServer = role === "server";
    this.#reader = new frame.FrameReader({
      expectsPreface: this.#isServer,
      blockBytesMax: limits.headerBytesMax,
      onNuisance: () => this.#floods.count(),
    });
    this.#limits = limits;
    this.#decoder = new HpackDecoder(limits.headerBytesMax);
    this.#receiveWindow = this.windowBytes = limits.windowBytes;
    this.initialWindowBytes = limits.initialWindowBytes ?? limits.windowBytes;
    assert(limits.windowBytes >= frame.WINDOW_BYTES_DEFAULT, "small window");
    if (!this.#isServer) this.#output.latin1(frame.PREFACE);
    this.#sendSettings();
  }

  /** The number of open streams. */
  get streams(): number {
    return this.#streams.size;
  }

  /** How many more streams the peer lets a client open. */
  get streamsLeft(): number {
    const isExhausted = this.#isGoingAway || this.#hasFailed ||
      this.#ids.isExhausted;
    return isExhausted ? 0 : this.peerStreamsMax - this.#streams.size;
  }

  /** The frames and the queued data that {@linkcode takeOutput} hasn't returned yet. */
  get queuedBytes(): number {
    return this.#data.queuedBytes + this.#output.length;
  }

  /** The memory that an incomplete frame or header block of the peer takes. */
  get partialBytes(): number {
    return this.#reader.partialBytes;
  }

  /** True if {@linkcode takeOutput} would return something now. */
  get hasOutput(): boolean {
    return this.#output.length > 0 ||
      this.#data.canSend;
  }

  /**
   * Call about once per second. Starts a new count of the peer's control frames, and notes which
   * streams the peer doesn't read.
   */
  tick(): void {
    this.#floods.tick();
    if (this.#data.queuedBytes > 0) {
      this.#streams.forEach((stream) => stream.tick());
    }
  }

  forEachStream(visit: (stream: Http2Stream<Owner>) => void): void {
    this.#streams.forEach(visit);
  }

  // ---------------------------------------------------------------- sending

  /**
   * Opens a stream, as a client. Check {@linkcode streamsLeft} first, and send the headers at once.
   */
  open(): Http2Stream<Owner> {
    assert(!this.#isServer, "A server can't open streams");
    return this.#addStream(this.#ids.openNext());
  }

  /** Sends the first headers of a stream. */
  sendHeaders(
    stream: Http2Stream<Owner>,
    headers: HeaderList,
    { isEnd = false }: { isEnd?: boolean } = {},
  ): void {
    if (stream.isLocalClosed) return;
    this.#output.headers(stream.id, { headers, isEnd });
    if (isEnd) this.#closeLocal(stream);
  }

  /** Queues data, which must not be changed afterwards. */
  sendData(stream: Http2Stream<Owner>, data: Uint8Array): void {
    if (stream.isLocalClosed || stream.isEnding || data.length === 0) return;
    this.#data.enqueue(stream, data);
  }

  /** Ends this side of the stream after all queued data, with trailers if they are given. */
  end(stream: Http2Stream<Owner>, trailers: HeaderList | null = null): void {
    if (stream.isLocalClosed || stream.isEnding) return;
    stream.isEnding = true;
    stream.trailers = trailers;
    if (stream.queuedBytes === 0) this.#finish(stream);
  }

  /** Closes the stream in both directions and drops its queued data. */
  reset(stream: Http2Stream<Owner>, code: number): void {
    if (stream.isLocalClosed && stream.isRemoteClosed) return;
    this.#writeReset(stream.id, code);
    this.#remove(stream);
  }

  /**
   * Tells the peer that it may have `count` streams beyond `streamsMax`. The server allows extra
   * streams for long-lived calls, such as watches, which could otherwise use up the limit.
   */
  allowExtraStreams(count: number): void {
    this.#extraStreams = Math.max(this.#extraStreams, count);
    this.#floods.allowExtraResets(this.#extraStreams);
    const max = this.#limits.streamsMax + count;
    this.#output.settings([[frame.MAX_CONCURRENT_STREAMS, max]]);
  }

  ping(): void {
    this.#output.ping(new Uint8Array(8), false);
  }

  /**
   * Sends GOAWAY, which asks the peer to open no more streams. The frame names the highest possible
   * stream id, so the streams that the peer opens before it reads the frame are still served, and
   * no call is lost.
   */
  goAway(): void {
    if (this.#isGoingAway || this.#hasFailed) return;
    this.#isGoingAway = true;
    this.#output.goAway(frame.STREAM_ID_MAX, frame.NO_ERROR);
  }

  /**
   * Sends the final GOAWAY, which tells a client the last stream that the server has accepted. The
   * client can safely repeat the requests of later streams elsewhere (RFC 9113, section 6.8).
   */
  sayLastStream(): void {
    if (!this.#hasFailed) {
      this.#output.goAway(this.#ids.last, frame.NO_ERROR);
    }
  }

  /** The next bytes for the peer; empty if there are none. */
  takeOutput(): Uint8Array {
    while (true) {
      const stream = this.#data.writeFrame();
      if (stream === null) break;
      this.#floods.onDataSent();
      if (!stream.isEnding || stream.queuedBytes > 0) continue;
      // Without trailers, the last DATA frame has already ended the stream.
      if (stream.trailers === null) this.#closeLocal(stream);
      else this.#finish(stream);
    }
    return this.#output.take();
  }

  // ---------------------------------------------------------------- receiving

  /** Takes the next bytes from the peer, in pieces of any size. */
  receive(bytes: Uint8Array): Http2Event<Owner>[] {
    if (this.#hasFailed) return [];
    this.#events = [];
    try {
      this.#reader.read(bytes, (received) => this.#receiveFrame(received));
      if (this.#output.length > OUTPUT_BYTES_MAX) {
        const reason = "too many frames are unread";
        throw new ConnectionError(frame.ENHANCE_YOUR_CALM, reason);
      }
    } catch (error) {
      if (error instanceof HpackError) {
        this.#fail(frame.COMPRESSION_ERROR, error.message);
      } else if (error instanceof ConnectionError) {
        this.#fail(error.code, error.message);
      } else throw error;
    }
    return this.#events;
  }

  /**
   * Sets how much the peer may send on a new stream. The windows of open streams change by the same
   * amount (RFC 9113, 6.9.2).
   */
  setInitialWindow(bytes: number): void {
    const change = bytes - this.initialWindowBytes;
    this.initialWindowBytes = bytes;
    this.#output.settings([[frame.INITIAL_WINDOW_SIZE, bytes]]);
    this.#streams.forEach((stream) => {
      stream.receiveWindow += change;
      // A stream without a window gets no more data, so nothing else would renew the window.
      if (stream.receiveWindow <= 0 && !stream.isPaused) this.resume(stream);
    });
  }

  /**
   * Ends the pause of a stream, and renews its window if the peer has used more than half of it.
   *
   * Normally, received data renews the window of its stream. The application can stop a peer by
   * _pausing_ a stream, whose window is then not renewed until `resume`. If the limits have
   * `initialWindowBytes`, each stream begins paused, with that window. For a stream with a
   * `manualWindow`, received data never renews the window, and the application calls `resume`
   * itself.
   */
  resume(stream: Http2Stream<Owner>): void {
    const { windowBytes } = stream.manualWindow ?? this;
    stream.isPaused = false;
    if (stream.isRemoteClosed || stream.receiveWindow >= windowBytes / 2) {
      return;
    }
    this.#output.windowUpdate(stream.id, windowBytes - stream.receiveWindow);
    stream.receiveWindow = windowBytes;
  }

  /** Renews the window of the whole connection, if the peer has used any of it. */
  renewWindow(): void {
    if (this.#hasFailed || this.#receiveWindow >= this.windowBytes) return;
    this.#output.windowUpdate(0, this.windowBytes - this.#receiveWindow);
    this.#receiveWindow = this.windowBytes;
  }

  #fail(code: number, reason: string): void {
    this.#hasFailed = true;
    this.#output.goAway(this.#isServer ? this.#ids.last : 0, code);
    for (const stream of this.#streams.values()) this.#remove(stream);
    this.#events.push({ type: "failed", code, reason });
  }

  #receiveFrame(received: Frame): void {
    const { type, streamId } = received;
    if (!this.#hasSettings && type !== frame.SETTINGS) {
      protocolError("the first frame is not SETTINGS");
    }
    switch (type) {
      case frame.DATA:
        return this.#onData(received);
      case frame.HEADERS:
        return this.#onHeaders(received);
      case frame.PRIORITY:
        this.#floods.count();
        if (streamId === 0) protocolError("PRIORITY without a stream");
        if (received.payload.length !== 5) sizeError("PRIORITY");
        return frame.checkDependency(streamId, received.payload);
      case frame.RST_STREAM:
        return this.#onReset(received);
      case frame.SETTINGS:
        return this.#onSettings(received);
      case frame.PUSH_PROMISE:
        return protocolError("PUSH_PROMISE is disabled");
      case frame.PING:
        return this.#onPing(received);
      case frame.GOAWAY:
        this.#floods.count();
        if (streamId !== 0) protocolError("GOAWAY on a stream");
        if (received.payload.length < 8) sizeError("GOAWAY");
        this.#isGoingAway ||= !this.#isServer;
        this.#events.push({
          type: "goaway",
          lastStreamId: uint32(received.payload, 0) & 0x7fff_ffff,
        });
        return;
      case frame.WINDOW_UPDATE:
        return this.#onWindowUpdate(received);
      default:
        this.#floods.count(); // Unknown types are ignored.
    }
  }

  #onData({ flags, streamId, payload }: Frame): void {
    if (this.#ids.isIdle(streamId)) protocolError("DATA on an idle stream");
    const isEnd = (flags & frame.END_STREAM) !== 0;
    if (payload.length === 0 && !isEnd) this.#floods.count();
    this.#receiveWindow -= payload.length;
    // The window of the whole connection is renewed as soon as half of it is used, even for paused
    // streams. So no frame can exceed it, and there is nothing to check.
    if (this.#receiveWindow < this.windowBytes / 2) this.renewWindow();
    const data = (flags & frame.PADDED) === 0
      ? payload
      : frame.unpadded(payload);
    const stream = this.#streams.get(streamId);
    if (stream === undefined) return this.#ids.checkLateFrame(streamId);
    if (stream.isRemoteClosed) return this.#abort(stream, frame.STREAM_CLOSED);
    if (!stream.hasHeaders) return this.#abort(stream, frame.PROTOCOL_ERROR);
    // Data beyond the stream's window is passed on, too. The application must limit its own memory
    // against a peer that ignores the window.
    stream.receiveWindow -= payload.length;
    if (stream.expectedBytes >= 0) {
      stream.expectedBytes -= data.length;
      if (stream.expectedBytes < 0 || (isEnd && stream.expectedBytes > 0)) {
        return this.#abort(stream, frame.PROTOCOL_ERROR);
      }
    }
    if (isEnd) this.#closeRemote(stream);
    else if (!stream.isPaused && !stream.manualWindow) this.resume(stream);
    this.#events.push({ type: "data", stream, data, isEnd });
  }

  #onHeaders({ flags, streamId, payload }: Frame): void {
    // Decode the block even if its stream is refused or closed: it may change HPACK's table, on
    // which later blocks depend.
    const headers = this.#decoder.decode(payload);
    const isEnd = (flags & frame.END_STREAM) !== 0;
    const stream = this.#streams.get(streamId) ?? this.#accept(streamId);
    if (stream === null) return;
    if (stream.isRemoteClosed) return this.#abort(stream, frame.STREAM_CLOSED);
    if (headers === null) return this.#abort(stream, frame.ENHANCE_YOUR_CALM);
    const isFirst = !stream.hasHeaders;
    const contentLength = this.#check(headers, isFirst);
    const isOutOfPlace = !isFirst && !isEnd;
    if (
      contentLength === null || isOutOfPlace || (isEnd && contentLength > 0)
    ) {
      return this.#abort(stream, frame.PROTOCOL_ERROR);
    }
    // An interim response (1xx) is skipped: the final response follows on the same stream.
    if (isFirst && !this.#isServer && /^1\d\d$/.test(headers[1] ?? "")) {
      this.#floods.count();
      return isEnd ? this.#abort(stream, frame.PROTOCOL_ERROR) : undefined;
    }
    if (isFirst) stream.expectedBytes = contentLength;
    else if (stream.expectedBytes > 0) {
      return this.#abort(stream, frame.PROTOCOL_ERROR);
    }
    stream.hasHeaders = true;
    if (isEnd) this.#closeRemote(stream);
    this.#events.push({ type: "headers", stream, headers, isEnd });
  }

  #check(headers: Headers, isFirst: boolean): number | null {
    if (!isFirst) return checkHeaders(headers, "trailers");
    if (this.#checked?.headers !== headers) {
      const kind = this.#isServer ? "request" : "response";
      this.#checked = { headers, contentLength: checkHeaders(headers, kind) };
    }
    return this.#checked.contentLength;
  }

  /** Adds a stream that the peer opens; null if it is closed already, or if there are too many. */
  #accept(streamId: number): Http2Stream<Owner> | null {
    const isOdd = streamId % 2 === 1;
    if (isOdd && streamId <= this.#ids.last) {
      this.#ids.checkLateFrame(streamId);
      return null;
    }
    if (!this.#isServer || !isOdd) {
      protocolError(`the stream id ${streamId} is not for the peer to use`);
    }
    this.#ids.onOpened(streamId);
    if (this.#streams.size < this.#limits.streamsMax + this.#extraStreams) {
      return this.#addStream(streamId);
    }
    this.#floods.count();
    this.#writeReset(streamId, frame.REFUSED_STREAM);
    return null;
  }

  #onReset({ streamId, payload }: Frame): void {
    this.#floods.count(RESET_WEIGHT);
    if (payload.length !== 4) sizeError("RST_STREAM");
    if (this.#ids.isIdle(streamId)) {
      protocolError("RST_STREAM on an idle stream");
    }
    const stream = this.#streams.get(streamId);
    if (stream === undefined) return;
    this.#remove(stream);
    this.#events.push({ type: "reset", stream, code: uint32(payload, 0) });
  }

  #onPing({ flags, streamId, payload }: Frame): void {
    if (streamId !== 0) protocolError("PING on a stream");
    if (payload.length !== 8) sizeError("PING");
    this.#floods.count();
    if ((flags & frame.ACK) === 0) this.#output.ping(payload, true);
  }

  #onWindowUpdate({ streamId, payload }: Frame): void {
    if (payload.length !== 4) sizeError("WINDOW_UPDATE");
    this.#floods.count();
    const more = uint32(payload, 0) & 0x7fff_ffff;
    if (streamId === 0) {
      if (more === 0) protocolError("a WINDOW_UPDATE of 0");
      return this.#data.enlargeWindow(more);
    }
    if (this.#ids.isIdle(streamId)) protocolError("a window of an idle stream");
    const stream = this.#streams.get(streamId);
    // The peer sent the frame before it knew that the stream is closed.
    if (stream === undefined) return;
    if (more === 0) return this.#abort(stream, frame.PROTOCOL_ERROR);
    stream.sendWindow += more;
    if (stream.sendWindow > frame.WINDOW_BYTES_MAX) {
      return this.#abort(stream, frame.FLOW_CONTROL_ERROR);
    }
    this.#data.onWindowChange(stream);
  }

  #onSettings({ flags, streamId, payload }: Frame): void {
    if (streamId !== 0) protocolError("SETTINGS on a stream");
    const isAck = (flags & frame.ACK) !== 0;
    if (payload.length % 6 !== 0 || (isAck && payload.length > 0)) {
      sizeError("SETTINGS");
    }
    this.#hasSettings = true;
    this.#floods.count(1 + payload.length / 6);
    if (isAck) return;
    for (let at = 0; at < payload.length; at += 6) {
      const id = payload[at]! << 8 | payload[at + 1]!;
      this.#applySetting(id, uint32(payload, at + 2));
    }
    this.#output.settingsAck();
  }

  #applySetting(id: number, value: number): void {
    switch (id) {
      case frame.HEADER_TABLE_SIZE:
        return this.#output.encoder.resize(value);
      case frame.ENABLE_PUSH:
        if (value > 1) protocolError(`ENABLE_PUSH is ${value}`);
        return;
      case frame.MAX_CONCURRENT_STREAMS:
        this.peerStreamsMax = value;
        return;
      case frame.INITIAL_WINDOW_SIZE:
        frame.checkWindow(value);
        return this.#resizeWindows(value);
      // The value is only checked. This end keeps to the default size, because larger frames would
      // delay the other streams.
      case frame.MAX_FRAME_SIZE:
        if (value < frame.FRAME_BYTES_MAX || value >= 2 ** 24) {
          protocolError(`MAX_FRAME_SIZE is ${value}`);
        }
    }
  }

  #resizeWindows(bytes: number): void {
    const change = bytes - this.#peerWindowBytes;
    this.#peerWindowBytes = bytes;
    this.#streams.forEach((stream) => {
      stream.sendWindow += change;
      frame.checkWindow(stream.sendWindow);
      this.#data.onWindowChange(stream);
    });
  }

  // ---------------------------------------------------------------- streams

  #addStream(id: number): Http2Stream<Owner> {
    const stream = new Http2Stream<Owner>(id, {
      sendWindow: this.#peerWindowBytes,
      receiveWindow: this.initialWindowBytes,
    });
    stream.isPaused = this.#limits.initialWindowBytes !== undefined;
    this.#streams.set(id, stream);
    return stream;
  }

  /** Resets a stream because of an error of the peer, and reports it. */
  #abort(stream: Http2Stream<Owner>, code: number): void {
    this.#floods.count(RESET_WEIGHT);
    this.reset(stream, code);
    this.#events.push({ type: "reset", stream, code });
  }

  #writeReset(streamId: number, code: number): void {
    this.#output.reset(streamId, code);
    this.#ids.onReset(streamId);
  }

  #closeRemote(stream: Http2Stream<Owner>): void {
    stream.isRemoteClosed = true;
    if (stream.isLocalClosed) this.#remove(stream);
  }

  #remove(stream: Http2Stream<Owner>): void {
    stream.isLocalClosed = stream.isRemoteClosed = true;
    this.#streams.delete(stream.id);
    this.#data.discard(stream);
  }

  /** Ends this side of a stream whose data has been sent. */
  #finish(stream: Http2Stream<Owner>): void {
    const { trailers } = stream;
    if (trailers === null) this.#output.dataHead(stream.id, 0, true);
    else this.#output.headers(stream.id, { headers: trailers, isEnd: true });
    this.#closeLocal(stream);
  }

  #closeLocal(stream: Http2Stream<Owner>): void {
    stream.isLocalClosed = true;
    if (stream.isRemoteClosed) return this.#remove(stream);
    // A server's response is complete while the request isn't. A reset without an error tells the
    // client that it need not send the rest (RFC 9113, 8.1).
    if (this.#isServer) this.reset(stream, frame.NO_ERROR);
  }

  #sendSettings(): void {
    const { streamsMax, headerBytesMax, windowBytes } = this.#limits;
    this.#output.settings([
      [frame.INITIAL_WINDOW_SIZE, this.initialWindowBytes],
      [frame.MAX_HEADER_LIST_SIZE, headerBytesMax],
      this.#isServer
        ? [frame.MAX_CONCURRENT_STREAMS, streamsMax]
        : [frame.ENABLE_PUSH, 0],
    ]);
    const more = windowBytes - frame.WINDOW_BYTES_DEFAULT;
    if (more > 0) this.#output.windowUpdate(0, more);
  }
}
