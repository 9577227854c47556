/**
 * The state of one stream of an HTTP/2 connection, and the events that `connection.ts` reports to
 * its application, such as a node's server or the client's transport. Times count the calls of
 * `Http2Connection.tick`, about one a second.
 *
 * @module
 */

import type { HeaderList, Headers } from "./hpack.ts";

/** The limits that this end sets for its peer. */
export interface Http2Limits {
  /** Streams that the peer may have open at the same time. */
  readonly streamsMax: number;
  /** The largest header list, after decoding. The same limit applies to the encoded block. */
  readonly headerBytesMax: number;
  /**
   * The bytes that the peer may send on a stream, or on the connection, without a WINDOW_UPDATE. At
   * least 65,535, which a peer may send before it has read any settings.
   */
  readonly windowBytes: number;
  /**
   * If set, a stream begins with this smaller window, and paused: the application decides when the
   * peer may send more.
   */
  readonly initialWindowBytes?: number;
}

/**
 * A stream is stalled if the peer reads less than this share of its queue in a tick. The share
 * refers to the queue's peak since it was last empty; otherwise a peer could keep data queued
 * forever by reading less and less.
 */
const PROGRESS_PER_TICK = 1 / 16;

/** A stream of a connection. In `owner`, the application keeps its own object for the stream. */
export class Http2Stream<Owner> {
  readonly id: number;
  owner: Owner | null = null;
  /** Data that is not in a frame yet. */
  readonly queue: Uint8Array[] = [];
  queuedBytes = 0;
  /** The most bytes that were queued at a {@linkcode tick} since the queue was empty. */
  peakBytes = 0;
  /** Data sent since the last {@linkcode tick}. */
  sentBytes = 0;
  /** For how many ticks the peer has read almost nothing of the queue. */
  stalledTicks = 0;
  /** How much of the first piece in the queue has been sent. */
  queueOffset = 0;
  /** The trailers to send after the queued data; null if there are none. */
  trailers: HeaderList | null = null;
  /** True if this end will send nothing after the queue and the trailers. */
  isEnding = false;
  /** True if the peer has sent everything. */
  isRemoteClosed = false;
  isLocalClosed = false;
  /**
   * The number of the stream's turn in `DataScheduler`; 0 if the stream has nothing that it may
   * send.
   */
  turn = 0;
  sendWindow: number;
  receiveWindow: number;
  /**
   * If the application sets this, received data no longer renews `receiveWindow`. The application
   * calls `Http2Connection.resume` instead, which renews the window to this size.
   */
  manualWindow: { readonly windowBytes: number } | null = null;
  /**
   * The application sets this to stop the peer: the stream's window is then not renewed.
   * `Http2Connection.resume` clears it.
   */
  isPaused = false;
  /** For the application: true once it has decided when to resume a stream that began paused. */
  isAdmitted = false;
  /** True after the first headers from the peer. */
  hasHeaders = false;
  /** Bytes of the body that the headers announced and that have not arrived; -1: not announced. */
  expectedBytes = -1;

  constructor(
    id: number,
    windows: { sendWindow: number; receiveWindow: number },
  ) {
    this.id = id;
    this.sendWindow = windows.sendWindow;
    this.receiveWindow = windows.receiveWindow;
  }

  /**
   * Frees memory while the queue waits for the peer. If most of the first piece has been sent, the
   * piece is replaced by a copy of its rest, so that the sent part can be collected.
   */
  shrinkQueue(): void {
    const piece = this.queue[0];
    if (piece === undefined || this.queueOffset === 0) return;
    const rest = piece.subarray(this.queueOffset);
    if (2 * rest.length >= rest.buffer.byteLength) return;
    this.queue[0] = new Uint8Array(rest);
    this.queueOffset = 0;
  }

  /** Call about once per second. */
  tick(): void {
    this.shrinkQueue();
    this.peakBytes = this.queuedBytes === 0
      ? 0
      : Math.max(this.peakBytes, this.queuedBytes);
    const isStalled = this.sentBytes < this.peakBytes * PROGRESS_PER_TICK;
    this.stalledTicks = isStalled ? this.stalledTicks + 1 : 0;
    this.sentBytes = 0;
  }
}

export type Http2Event<Owner> =
  | {
    /** The first headers of a stream, or its trailers. */
    readonly type: "headers";
    readonly stream: Http2Stream<Owner>;
    readonly headers: Headers;
    readonly isEnd: boolean;
  }
  | {
    /** `data` is a view of the received bytes. */
    readonly type: "data";
    readonly stream: Http2Stream<Owner>;
    readonly data: Uint8Array;
    readonly isEnd: boolean;
  }
  | {
    /** The stream has been aborted before both ends were done. */
    readonly type: "reset";
    readonly stream: Http2Stream<Owner>;
    readonly code: number;
  }
  /** The peer opens no more streams, and has ignored the streams above `lastStreamId`. */
  | { readonly type: "goaway"; readonly lastStreamId: number }
  /** The peer has broken the protocol. Send the output and close the socket. */
  | { readonly type: "failed"; readonly code: number; readonly reason: string };
