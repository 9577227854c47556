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
 * Data leaves its queue only when `takeOutput` is called and the peer's windows permit it. So an
 * application that calls it only while the socket accepts bytes can limit `queuedBytes`.
 *
 * @module
 */

import { onSent } from "../buffer_pool.ts";
import { assert } from "../errors.ts";
import { SlidingMap } from "../sliding_map.ts";
import * as frame from "./frame.ts";
import {
  ConnectionError,
  type Frame,
  protocolError,
  sizeError,
} from "./frame.ts";
import { checkHeaders } from "./headers.ts";
import {
  type HeaderList,
  type Headers,
  HpackDecoder,
  HpackError,
} from "./hpack.ts";
import { type Http2Event, type Http2Limits, Http2Stream } from "./stream.ts";
import { uint32 } from "./byte_buffer.ts";

/**
 * The most frames that the peer may send between two calls of {@linkcode Http2Connection.tick} if
 * they cost this end work and achieve nothing: PING, SETTINGS, RST_STREAM, empty DATA and the like.
 */
const NUISANCES_MAX = 10_000;
/**
 * A call that the peer cancels, or makes this end reset, counts as this many nuisances: work on it
 * may have begun.
 */
const RESET_WEIGHT = 5;
/** Data is put into frames until this many bytes wait for the socket. */
const OUTPUT_BYTES = 256 * 1024;
/** A peer that sends requests but reads no responses is disconnected at this size. */
const OUTPUT_BYTES_MAX = 4 * OUTPUT_BYTES;

export class Http2Connection<Owner> {
  /** See {@linkcode Http2Limits.windowBytes}. It may be raised later. */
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
  /** Streams that have data and room in their windows, in the order of their turns. */
  readonly #sendable = new SlidingMap<Http2Stream<Owner>>();
  #lastTurn = 0;
  #events: Http2Event<Owner>[] = [];
  /** The headers that were checked last: equal calls have the same array. */
  #checked: { headers: Headers; contentLength: number | null } | null = null;
  #hasSettings = false;
  #hasFailed = false;
  #isGoingAway = false;
  /** The last stream that the peer has opened, or this end if it is the client. */
  #lastStreamId = 0;
  /** The last stream that this end has reset. Late frames may arrive on streams up to this id. */
  #lastResetId = 0;
  #hasSkippedIds = false;
  #sendWindow = frame.WINDOW_BYTES_DEFAULT;
  #receiveWindow: number;
  #peerWindowBytes = frame.WINDOW_BYTES_DEFAULT;
  /** The most streams beyond `streamsMax` that the peer was ever allowed. */
  #extraStreams = 0;
  #queuedBytes = 0;
  #nuisances = 0;

  constructor(role: "server" | "client", limits: Http2Limits) {
    this.#isServer = role === "server";
    this.#reader = new frame.FrameReader({
      expectsPreface: this.#isServer,
      blockBytesMax: limits.headerBytesMax,
      onNuisance: () => this.#countNuisance(),
    });
    this.#limits = limits;
    this.#decoder = new HpackDecoder(limits.headerBytesMax);
    this.#receiveWindow = this.windowBytes = limits.windowBytes;
    this.initialWindowBytes = limits.initialWindowBytes ?? limits.windowBytes;
    assert(limits.windowBytes >= frame.WINDOW_BYTES_DEFAULT, "small window");
    if (!this.#isServer) this.#output.latin1(frame.PREFACE);
    this.#sendSettings();
  }

  /** Open streams. */
  get streams(): number {
    return this.#streams.size;
  }

  /** How many more streams the peer lets a client open. */
  get streamsLeft(): number {
    const isExhausted = this.#isGoingAway || this.#hasFailed ||
      this.#lastStreamId >= frame.STREAM_ID_MAX - 2;
    return isExhausted ? 0 : this.peerStreamsMax - this.#streams.size;
  }

  /** The bytes that have not been taken as output. */
  get queuedBytes(): number {
    return this.#queuedBytes + this.#output.length;
  }

  /** The memory that an incomplete frame or header block of the peer takes. */
  get partialBytes(): number {
    return this.#reader.partialBytes;
  }

  /** True if {@linkcode takeOutput} would return something now. */
  get hasOutput(): boolean {
    return this.#output.length > 0 ||
      this.#sendable.size > 0 && this.#sendWindow > 0;
  }

  /**
   * Call about once per second: renews the budget for frames that cost more than they are worth.
   */
  tick(): void {
    this.#nuisances = 0;
    if (this.#queuedBytes > 0) this.#streams.forEach((stream) => stream.tick());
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
    this.#lastStreamId += this.#lastStreamId === 0 ? 1 : 2;
    return this.#addStream(this.#lastStreamId);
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
    stream.queue.push(data);
    stream.queuedBytes += data.length;
    this.#queuedBytes += data.length;
    this.#schedule(stream);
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

  /** Tells the peer that it may have `count` streams beyond `streamsMax`. */
  allowExtraStreams(count: number): void {
    this.#extraStreams = Math.max(this.#extraStreams, count);
    const max = this.#limits.streamsMax + count;
    this.#output.settings([[frame.MAX_CONCURRENT_STREAMS, max]]);
  }

  ping(): void {
    this.#output.ping(new Uint8Array(8), false);
  }

  /**
   * Asks the peer to open no more streams. All streams that it opens before it reads the request
   * are served, so no call is lost.
   */
  goAway(): void {
    if (this.#isGoingAway || this.#hasFailed) return;
    this.#isGoingAway = true;
    this.#output.goAway(frame.STREAM_ID_MAX, frame.NO_ERROR);
  }

  /**
   * Tells a client that the server is closing the connection, and which stream was its last. The
   * client can safely repeat later ones elsewhere (RFC 9113, section 6.8).
   */
  sayLastStream(): void {
    if (!this.#hasFailed) {
      this.#output.goAway(this.#lastStreamId, frame.NO_ERROR);
    }
  }

  /** The next bytes for the peer; empty if there are none. */
  takeOutput(): Uint8Array {
    this.#putDataIntoFrames();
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

  /** A change also applies to open streams (RFC 9113, 6.9.2). */
  setInitialWindow(bytes: number): void {
    const change = bytes - this.initialWindowBytes;
    this.initialWindowBytes = bytes;
    this.#streams.forEach((stream) => stream.receiveWindow += change);
    this.#output.settings([[frame.INITIAL_WINDOW_SIZE, bytes]]);
  }

  /** Lets the peer send more on a stream. */
  resume(stream: Http2Stream<Owner>): void {
    const { windowBytes } = this;
    stream.isPaused = false;
    if (stream.isRemoteClosed || stream.receiveWindow >= windowBytes / 2) {
      return;
    }
    this.#output.windowUpdate(stream.id, windowBytes - stream.receiveWindow);
    stream.receiveWindow = windowBytes;
  }

  #fail(code: number, reason: string): void {
    this.#hasFailed = true;
    this.#output.goAway(this.#isServer ? this.#lastStreamId : 0, code);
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
        this.#countNuisance();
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
        this.#countNuisance();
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
        this.#countNuisance(); // Unknown types are ignored.
    }
  }

  #onData({ flags, streamId, payload }: Frame): void {
    if (this.#isIdle(streamId)) protocolError("DATA on an idle stream");
    const isEnd = (flags & frame.END_STREAM) !== 0;
    if (payload.length === 0 && !isEnd) this.#countNuisance();
    this.#receiveWindow -= payload.length;
    // This window is enlarged as soon as data arrives, so no frame exceeds it.
    if (this.#receiveWindow < this.windowBytes / 2) {
      this.#output.windowUpdate(0, this.windowBytes - this.#receiveWindow);
      this.#receiveWindow = this.windowBytes;
    }
    const data = (flags & frame.PADDED) === 0
      ? payload
      : frame.unpadded(payload);
    const stream = this.#streams.get(streamId);
    if (stream === undefined) return this.#checkLate(streamId);
    if (stream.isRemoteClosed) return this.#abort(stream, frame.STREAM_CLOSED);
    if (!stream.hasHeaders) return this.#abort(stream, frame.PROTOCOL_ERROR);
    stream.receiveWindow -= payload.length;
    if (stream.expectedBytes >= 0) {
      stream.expectedBytes -= data.length;
      if (stream.expectedBytes < 0 || isEnd && stream.expectedBytes > 0) {
        return this.#abort(stream, frame.PROTOCOL_ERROR);
      }
    }
    if (isEnd) this.#closeRemote(stream);
    else if (!stream.isPaused) this.resume(stream);
    this.#events.push({ type: "data", stream, data, isEnd });
  }

  #onHeaders({ flags, streamId, payload }: Frame): void {
    // Always decoded, because later headers depend on it.
    const headers = this.#decoder.decode(payload);
    const isEnd = (flags & frame.END_STREAM) !== 0;
    const stream = this.#streams.get(streamId) ?? this.#accept(streamId);
    if (stream === null) return;
    if (stream.isRemoteClosed) return this.#abort(stream, frame.STREAM_CLOSED);
    if (headers === null) return this.#abort(stream, frame.ENHANCE_YOUR_CALM);
    const isFirst = !stream.hasHeaders;
    const contentLength = this.#check(headers, isFirst);
    const isOutOfPlace = !isFirst && !isEnd;
    if (contentLength === null || isOutOfPlace || isEnd && contentLength > 0) {
      return this.#abort(stream, frame.PROTOCOL_ERROR);
    }
    // An interim response (1xx): the real one follows.
    if (isFirst && !this.#isServer && /^1\d\d$/.test(headers[1] ?? "")) {
      this.#countNuisance();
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
    if (isOdd && streamId <= this.#lastStreamId) {
      this.#checkLate(streamId);
      return null;
    }
    if (!this.#isServer || !isOdd) {
      protocolError(`the stream id ${streamId} is not for the peer to use`);
    }
    this.#hasSkippedIds ||= streamId > this.#lastStreamId + 2;
    this.#lastStreamId = streamId;
    if (this.#streams.size < this.#limits.streamsMax + this.#extraStreams) {
      return this.#addStream(streamId);
    }
    this.#countNuisance();
    this.#writeReset(streamId, frame.REFUSED_STREAM);
    return null;
  }

  /** True if the stream was never opened. Servers open none: all ids are odd. */
  #isIdle(streamId: number): boolean {
    return streamId > this.#lastStreamId || streamId % 2 === 0;
  }

  /** Checks a frame on a closed stream: the peer may have sent it before it knew of a reset. */
  #checkLate(streamId: number): void {
    if (streamId <= this.#lastResetId) return;
    throw new ConnectionError(
      this.#hasSkippedIds ? frame.PROTOCOL_ERROR : frame.STREAM_CLOSED,
      `the stream ${streamId} is closed`,
    );
  }

  #onReset({ streamId, payload }: Frame): void {
    this.#countNuisance(RESET_WEIGHT);
    if (payload.length !== 4) sizeError("RST_STREAM");
    if (this.#isIdle(streamId)) protocolError("RST_STREAM on an idle stream");
    const stream = this.#streams.get(streamId);
    if (stream === undefined) return;
    this.#remove(stream);
    this.#events.push({ type: "reset", stream, code: uint32(payload, 0) });
  }

  #onPing({ flags, streamId, payload }: Frame): void {
    if (streamId !== 0) protocolError("PING on a stream");
    if (payload.length !== 8) sizeError("PING");
    this.#countNuisance();
    if ((flags & frame.ACK) === 0) this.#output.ping(payload, true);
  }

  #onWindowUpdate({ streamId, payload }: Frame): void {
    if (payload.length !== 4) sizeError("WINDOW_UPDATE");
    this.#countNuisance();
    const more = uint32(payload, 0) & 0x7fff_ffff;
    if (streamId === 0) {
      if (more === 0) protocolError("a WINDOW_UPDATE of 0");
      this.#sendWindow += more;
      return frame.checkWindow(this.#sendWindow);
    }
    if (this.#isIdle(streamId)) protocolError("a window of an idle stream");
    const stream = this.#streams.get(streamId);
    if (stream === undefined) return; // The peer sent the frame before it knew that the stream is closed.
    if (more === 0) return this.#abort(stream, frame.PROTOCOL_ERROR);
    stream.sendWindow += more;
    if (stream.sendWindow > frame.WINDOW_BYTES_MAX) {
      return this.#abort(stream, frame.FLOW_CONTROL_ERROR);
    }
    this.#schedule(stream);
  }

  #onSettings({ flags, streamId, payload }: Frame): void {
    if (streamId !== 0) protocolError("SETTINGS on a stream");
    const isAck = (flags & frame.ACK) !== 0;
    if (payload.length % 6 !== 0 || isAck && payload.length > 0) {
      sizeError("SETTINGS");
    }
    this.#hasSettings = true;
    this.#countNuisance(1 + payload.length / 6);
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
      case frame.MAX_FRAME_SIZE:
        if (value < frame.FRAME_BYTES_MAX || value >= 2 ** 24) {
          protocolError(`MAX_FRAME_SIZE is ${value}`);
        } // Not used: larger frames would delay the other streams.
    }
  }

  #resizeWindows(bytes: number): void {
    const change = bytes - this.#peerWindowBytes;
    this.#peerWindowBytes = bytes;
    this.#streams.forEach((stream) => {
      stream.sendWindow += change;
      frame.checkWindow(stream.sendWindow);
      if (stream.sendWindow <= 0) this.#unschedule(stream);
      else this.#schedule(stream);
    });
  }

  #countNuisance(weight = 1): void {
    this.#nuisances += weight;
    // A client may cancel all of its streams at once.
    const max = NUISANCES_MAX + RESET_WEIGHT * this.#extraStreams;
    if (this.#nuisances <= max) return;
    const reason = "too many control frames per second";
    throw new ConnectionError(frame.ENHANCE_YOUR_CALM, reason);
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
    this.#countNuisance(RESET_WEIGHT);
    this.reset(stream, code);
    this.#events.push({ type: "reset", stream, code });
  }

  #writeReset(streamId: number, code: number): void {
    this.#output.reset(streamId, code);
    this.#lastResetId = Math.max(this.#lastResetId, streamId);
  }

  #closeRemote(stream: Http2Stream<Owner>): void {
    stream.isRemoteClosed = true;
    if (stream.isLocalClosed) this.#remove(stream);
  }

  #remove(stream: Http2Stream<Owner>): void {
    stream.isLocalClosed = stream.isRemoteClosed = true;
    this.#queuedBytes -= stream.queuedBytes;
    stream.queuedBytes = 0;
    stream.queue.length = 0;
    this.#streams.delete(stream.id);
    this.#unschedule(stream);
  }

  #schedule(stream: Http2Stream<Owner>): void {
    if (
      stream.turn > 0 || stream.queuedBytes === 0 || stream.sendWindow <= 0
    ) return;
    stream.turn = ++this.#lastTurn;
    this.#sendable.set(stream.turn, stream);
  }

  #unschedule(stream: Http2Stream<Owner>): void {
    if (stream.turn > 0) this.#sendable.delete(stream.turn);
    stream.turn = 0;
  }

  /** The streams take turns, one frame each. */
  #putDataIntoFrames(): void {
    while (this.#sendWindow > 0 && this.#output.length < OUTPUT_BYTES) {
      const stream = this.#sendable.get(this.#sendable.first ?? 0);
      if (stream === undefined) return;
      const isLarge = Math.min(stream.queuedBytes, stream.sendWindow) >=
        frame.FRAME_BYTES_MAX;
      if (isLarge && this.#output.length < frame.FRAME_BYTES_MAX) {
        this.#reserve();
      }
      this.#unschedule(stream);
      this.#writeData(stream);
      this.#schedule(stream);
    }
  }

  /**
   * Growing copies the buffer, so this leaves room for frame heads, trailers, and the frame that
   * exceeds `OUTPUT_BYTES`.
   */
  #reserve(): void {
    const bytes = Math.min(this.#queuedBytes, this.#sendWindow, OUTPUT_BYTES);
    const frames = Math.ceil(bytes / frame.FRAME_BYTES_MAX) + 1;
    const lastBytes = bytes < OUTPUT_BYTES ? 0 : frame.FRAME_BYTES_MAX;
    const allBytes = bytes + frames * frame.FRAME_HEADER_BYTES + lastBytes;
    this.#output.reserve(allBytes + (allBytes >> 8));
  }

  #writeData(stream: Http2Stream<Owner>): void {
    const length = Math.min(
      stream.queuedBytes,
      stream.sendWindow,
      this.#sendWindow,
      frame.FRAME_BYTES_MAX,
    );
    const isEnd = stream.isEnding && stream.trailers === null &&
      length === stream.queuedBytes;
    const { queue } = stream;
    this.#output.dataHead(stream.id, length, isEnd);
    let left = length;
    let sent = 0;
    while (left > 0) {
      const piece = queue[sent]!;
      const start = stream.queueOffset;
      const end = Math.min(piece.length, start + left);
      const isWhole = end - start === piece.length;
      this.#output.append(isWhole ? piece : piece.subarray(start, end));
      left -= end - start;
      stream.queueOffset = end % piece.length;
      if (end < piece.length) break;
      onSent(piece);
      sent++;
    }
    // Remove all sent pieces at once, because each removal moves the rest of the queue.
    queue.splice(0, sent);
    stream.queuedBytes -= length;
    stream.sendWindow -= length;
    stream.sentBytes += length;
    this.#queuedBytes -= length;
    this.#sendWindow -= length;
    if (stream.sendWindow <= 0 || this.#sendWindow <= 0) stream.shrinkQueue();
    // A fast reader sends a WINDOW_UPDATE for the stream and one for the connection.
    this.#nuisances = Math.max(0, this.#nuisances - 2);
    if (isEnd) this.#closeLocal(stream);
    else if (stream.isEnding && stream.queuedBytes === 0) this.#finish(stream);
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
    // The response is complete: the client need not send the rest of its request.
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
