/**
 * Decides when the client of a connection may send the rest of a request, and stops the client
 * until then. `uploads.ts` explains why large requests wait, and keeps their reservations of
 * memory.
 *
 * With HTTP/2, each stream begins _paused_: the client can fill the stream's first window, which is
 * small, but the window isn't renewed until the gate _resumes_ the stream. With HTTP/1.1, which has
 * no flow control, the gate pauses the whole socket. Once the gate has _admitted_ a large request,
 * the request waits until `uploads` has reserved memory for its whole size.
 *
 * A stream of requests is resumed at once. Each of its large messages then waits separately
 * (`stream_uploads.ts`).
 *
 * Waiting for a window costs a round trip. So after a large request, a connection may become
 * _wide_: its next streams begin with a large window. Requests that the node passes on to another
 * node reserve their memory in a budget of their own.
 *
 * @module
 */

import { TLSSocket } from "node:tls";
import { uint32 } from "../../base/http2/byte_buffer.ts";
import { PREFIX_BYTES } from "../../base/http2/message_reader.ts";
import { LIMITS } from "../../base/limits.ts";
import type { NodeResources } from "../../base/resources/resources.ts";
import type { CallStream, StreamOwner } from "./call.ts";
import { StreamUploads } from "./stream_uploads.ts";
import { Uploads } from "./uploads.ts";

/** The part of `Http2Connection` that controls how much the client may send. */
interface FlowControl {
  readonly initialWindowBytes: number;
  setInitialWindow(bytes: number): void;
  resume(stream: CallStream): void;
}

export interface UploadGateOptions {
  readonly resources: Pick<
    NodeResources,
    "uploadBytes" | "proxiedUploadBytes" | "wideConnections"
  >;
  readonly socket: { pause(): void; resume(): void };
  readonly client: {
    readonly isUnauthenticated: boolean;
    readonly isPeer: boolean;
  };
  /** The calls of the connection that are not over yet. */
  readonly openCalls: ReadonlySet<StreamOwner>;
  /** Makes the connection write its output soon. */
  readonly scheduleFlush: () => void;
  /** Called when {@linkcode UploadGate.isHoldingInput} becomes false. */
  readonly onInputResumed: () => void;
}

export class UploadGate {
  /** The requests that wait for memory, or have reserved memory. */
  readonly uploads: Uploads<object>;
  readonly #options: UploadGateOptions;
  /** The streams that wait for {@linkcode renewWindows}. */
  readonly #dueStreams = new Set<CallStream>();
  /** Null if the connection uses HTTP/1.1. */
  #http2: FlowControl | null = null;
  /** The HTTP/1.1 request that waits for memory for its body. */
  #heldCall: StreamOwner | null = null;

  constructor(options: UploadGateOptions) {
    const { uploadBytes, proxiedUploadBytes, wideConnections } =
      options.resources;
    this.#options = options;
    const own = uploadBytes.child(LIMITS.connectionUploadBytesMax);
    const proxied = proxiedUploadBytes.child(LIMITS.connectionUploadBytesMax);
    this.uploads = new Uploads(
      { own, proxied },
      {
        slots: wideConnections,
        resize: (bytes) => this.#http2?.setInitialWindow(bytes),
      },
    );
  }

  /** True while an HTTP/1.1 request waits for memory. The connection must parse no input then. */
  get isHoldingInput(): boolean {
    return this.#heldCall !== null;
  }

  /** Call before the first request, if the connection uses HTTP/2. */
  useHttp2(http2: FlowControl): void {
    this.#http2 = http2;
  }

  /**
   * Admits a stream of gRPC messages after its headers, and returns the object that makes its large
   * messages wait. Returns null for Raft's messages, which must never wait: the writes that hold
   * the memory need these messages to commit. Also null for an unauthenticated client, which may
   * reserve nothing.
   */
  admitStream(stream: CallStream): StreamUploads | null {
    const { isPeer, isUnauthenticated } = this.#options.client;
    const messages = isPeer || isUnauthenticated ? null : new StreamUploads({
      uploads: this.uploads,
      isProxied: () => stream.owner?.isProxied ?? false,
      renewWindow: () => {
        this.#dueStreams.add(stream);
        this.#options.scheduleFlush();
      },
    });
    // If this is set, received data no longer renews the window: only `resume` does.
    stream.manualWindow = messages;
    this.#admit(stream, null);
    return messages;
  }

  /**
   * Call before the connection writes its output. Renews the windows of streams of messages. Doing
   * that for each frame would grant too much, because a later frame of the same input may begin a
   * message that has to wait.
   */
  renewWindows(): void {
    for (const stream of this.#dueStreams) {
      this.#dueStreams.delete(stream);
      if (!stream.isPaused) this.#http2?.resume(stream);
    }
  }

  /**
   * Admits a single gRPC message, at its first data. `data` is its beginning, whose prefix has the
   * size.
   */
  admitMessage(stream: CallStream, data: Uint8Array): void {
    this.#admit(stream, data.length < PREFIX_BYTES ? null : uint32(data, 1));
  }

  /**
   * Admits the body of a plain HTTP request or of a call with JSON, after the headers, by its
   * header `content-length`.
   */
  admitBody(stream: CallStream): void {
    const { expectedBytes, receiveWindow } = stream;
    if (expectedBytes < 0) return this.#admit(stream, null);
    // With HTTP/2, `expectedBytes` lacks the part of the body that has arrived with the headers.
    // That part has used up as much of the stream's window.
    const arrivedBytes = this.#http2 === null
      ? 0
      : this.#http2.initialWindowBytes - receiveWindow;
    this.#admit(stream, expectedBytes + arrivedBytes);
  }

  /** Lets the client send more on a stream. */
  resume(stream: CallStream): void {
    this.#http2?.resume(stream);
    this.#options.scheduleFlush();
  }

  /** Call when a call is over: ends its wait or its reservation. */
  remove(call: StreamOwner): void {
    this.uploads.remove(call);
    this.#endHold(call);
  }

  /**
   * Lets the client send the rest of a request. `bytes` is the size of the request, or null if the
   * size is unknown. The first rule that applies decides:
   *
   * 1. The HTTP/2 stream isn't paused, the request has arrived completely, or the request is small
   *    and so fits into the stream's first window: nothing needs to be done.
   * 2. The size is unknown, the call is over, or the client is unauthenticated: the request goes on
   *    at once, without a reservation. Its bytes still count for `requestMemoryBytesMax`. If an
   *    unauthenticated client reserved memory, users would have to wait behind that client.
   * 3. Otherwise, the request goes on when memory has been reserved for it.
   */
  #admit(stream: CallStream, bytes: number | null): void {
    const { owner, isPaused, isRemoteClosed } = stream;
    const isHttp2 = this.#http2 !== null;
    stream.isAdmitted = true;
    if ((isHttp2 && !isPaused) || isRemoteClosed) return;
    if (bytes !== null && bytes <= LIMITS.initialWindowBytes / 2) return;
    const { client, openCalls, socket } = this.#options;
    const isOver = owner === null || !openCalls.has(owner);
    if (bytes === null || client.isUnauthenticated || isOver) {
      return this.resume(stream);
    }
    const { isProxied = false } = owner;
    this.uploads.add(owner, { bytes, isProxied }, () => {
      this.#endHold(owner);
      this.resume(stream);
    });
    if (isHttp2) return this.uploads.widen();
    if (!this.uploads.isWaiting(owner)) return;
    this.#heldCall = owner;
    // In Deno 2.9.3, a paused TLS socket goes on reading, into memory that no budget counts.
    if (!(socket instanceof TLSSocket)) socket.pause();
  }

  /** Goes on reading the socket, if `call` is the request for which the socket was paused. */
  #endHold(call: StreamOwner): void {
    if (this.#heldCall !== call) return;
    this.#heldCall = null;
    this.#options.socket.resume();
    this.#options.onInputResumed();
  }
}
