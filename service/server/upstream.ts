/**
 * A connection of the proxy (`proxy.ts`) to another node. A response arrives in pieces, and only as
 * fast as the client reads it. So a large response waits on the node that produces it, whose
 * budgets count it, and takes little memory here.
 *
 * It uses `base/http2/`, because grpc-js delivers only whole messages.
 *
 * @module
 */

import { connect, type Socket } from "node:net";
import { setImmediate } from "node:timers";
import { connect as connectTls } from "node:tls";
import type { Budget } from "../../base/resources/budget.ts";
import { splitHostPort } from "../../base/network/host_port.ts";
import { LIMITS } from "../../base/limits.ts";
import { Http2Connection } from "../../base/http2/connection.ts";
import { CANCEL } from "../../base/http2/frame.ts";
import type { Headers } from "../../base/http2/hpack.ts";
import type { Http2Event, Http2Stream } from "../../base/http2/stream.ts";
import type { PeerTlsOptions } from "../../base/tls/peer_credentials.ts";
import type { FileDescriptors } from "./file_descriptors.ts";

/** The HTTP/2 window: how much the other node may still send after a response has been paused. */
const WINDOW_BYTES = 256 * 1024;
/** The approximate memory of a queued piece of a request, without its content. */
const PIECE_BYTES = 256;

/** Receives a response. Nothing follows `onEnd` and `onError`. */
export interface ResponseHandler {
  onHeaders?(headers: Headers): void;
  /** Returns false to pause the response until {@linkcode UpstreamCall.resume}. */
  onData(data: Uint8Array): boolean;
  /** Gets the headers that have ended the response, if any. */
  onEnd(trailers: Headers): void;
  onError(reason: string): void;
  /** Called when all of the request so far has been written to the socket. */
  onSent?(): void;
}

export interface UpstreamCall {
  send(data: Uint8Array): void;
  end(): void;
  resume(): void;
  cancel(): void;
}

interface UpstreamOptions {
  readonly nodeId: string;
  readonly address: string;
  readonly tls: PeerTlsOptions | null;
  /** Counts the requests that wait for the other node. */
  readonly queuedBytes: Budget;
  readonly descriptors: Pick<FileDescriptors, "take" | "trackOutgoing">;
  readonly onClose: () => void;
}

export class Upstream {
  readonly options: UpstreamOptions;
  /** While false, the other node has certainly not received a request. */
  hasConnected = false;
  readonly #http = new Http2Connection<ResponseHandler>("client", {
    streamsMax: 0,
    headerBytesMax: LIMITS.headerBytesMax,
    windowBytes: WINDOW_BYTES,
  });
  /**
   * The first bytes of HTTP/2, which are sent alone. Requests follow only after the other node has
   * answered them. An open socket proves nothing, because the kernel also accepts connections for a
   * node that is about to stop.
   */
  readonly #preface = this.#http.takeOutput().slice();
  /** The handlers of the calls whose response is incomplete. */
  readonly #handlers = new Set<ResponseHandler>();
  /** The streams whose handlers are due a call of `onSent`. */
  readonly #sending = new Set<Http2Stream<ResponseHandler>>();
  #socket: Socket | null = null;
  #isScheduled = false;
  #isRetired = false;
  #isClosed = false;

  constructor(options: UpstreamOptions) {
    this.options = options;
  }

  /** True if the connection can take another call. */
  get isUsable(): boolean {
    return !this.#isRetired && this.#http.streamsLeft > 0 &&
      this.#http.streams < LIMITS.concurrentStreamsMax;
  }

  /** Starts a POST request. */
  call(path: string, headers: Headers, handler: ResponseHandler): UpstreamCall {
    const http = this.#http;
    const stream = http.open();
    stream.owner = handler;
    this.#handlers.add(handler);
    const constant = [":method", "POST", ":scheme", "http", ":path", path];
    http.sendHeaders(stream, { constant, variable: headers });
    this.#schedule();
    return {
      send: (data) => {
        if (!this.#handlers.has(handler)) return;
        this.options.queuedBytes.charge(PIECE_BYTES + data.length);
        http.sendData(stream, data);
        this.#sending.add(stream);
        this.#schedule();
      },
      end: () => {
        http.end(stream);
        this.#schedule();
      },
      resume: () => {
        http.resume(stream);
        this.#schedule();
      },
      cancel: () => {
        this.#handlers.delete(handler);
        http.reset(stream, CANCEL);
        this.#schedule();
      },
    };
  }

  /** Call about once per second. */
  tick(): void {
    this.#http.tick();
  }

  /** Closes the connection when its calls have ended. */
  retire(): void {
    this.#isRetired = true;
    this.#schedule();
  }

  /** Closes the connection, and fails its calls. */
  destroy(reason: string): void {
    if (this.#isClosed) return;
    this.#isClosed = true;
    this.#socket?.destroy();
    const { queuedBytes, onClose } = this.options;
    queuedBytes.release(queuedBytes.used);
    onClose();
    for (const handler of this.#handlers) handler.onError(reason);
    this.#handlers.clear();
  }

  #connect(): void {
    const { address, tls, descriptors } = this.options;
    if (!descriptors.take()) {
      return this.destroy("this node has too many open files to connect to it");
    }
    try {
      const target = splitHostPort(address);
      this.#socket = tls === null
        ? connect(target)
        : connectTls({ ...target, ...tls, ALPNProtocols: ["h2"] });
    } catch (error) {
      // `connect` throws at once for some addresses, and the address may come from another node.
      return this.destroy(String(error));
    }
    descriptors.trackOutgoing(this.#socket);
    this.#socket.on(tls === null ? "connect" : "secureConnect", () => {
      this.#socket?.setNoDelay(true);
      this.#socket?.write(this.#preface);
    }).on("data", ({ buffer, byteOffset, length }: Uint8Array) => {
      this.hasConnected = true;
      const bytes = new Uint8Array(buffer, byteOffset, length);
      for (const event of this.#http.receive(bytes)) this.#onEvent(event);
      this.#flush();
    }).on("error", ({ message }) => this.destroy(message))
      .on("close", () => this.destroy("it has closed the connection"));
  }

  #onEvent(event: Http2Event<ResponseHandler>): void {
    if (event.type === "goaway") return this.retire();
    if (event.type === "failed") return this.destroy(event.reason);
    const { stream, stream: { owner } } = event;
    if (owner === null || !this.#handlers.has(owner)) return;
    if (event.type === "reset" || event.isEnd) this.#handlers.delete(owner);
    if (event.type === "reset") return owner.onError("it has reset the call");
    if (event.type === "headers") owner.onHeaders?.(event.headers);
    // A view would keep the socket's whole buffer in memory.
    else if (!owner.onData(event.data.slice())) stream.isPaused = true;
    if (event.isEnd) owner.onEnd(event.type === "data" ? [] : event.headers);
  }

  #schedule(): void {
    if (this.#isScheduled) return;
    this.#isScheduled = true;
    setImmediate(() => {
      this.#isScheduled = false;
      this.#flush();
    });
  }

  #flush(): void {
    if (this.#isClosed) return;
    if (!this.isUsable && this.#handlers.size === 0) return this.destroy("");
    if (this.#socket === null) return this.#connect();
    const http = this.#http;
    // There is no need to wait for the socket to drain: the other node's HTTP/2 window limits how
    // much data can pile up in the socket's buffer.
    while (this.hasConnected && http.hasOutput) {
      this.#socket.write(http.takeOutput());
    }
    for (const stream of this.#sending) {
      if (stream.queuedBytes > 0) continue;
      this.#sending.delete(stream);
      stream.owner?.onSent?.();
    }
    let bytes = http.queuedBytes;
    if (bytes > 0) {
      http.forEachStream(({ queue }) => bytes += PIECE_BYTES * queue.length);
    }
    this.options.queuedBytes.charge(bytes - this.options.queuedBytes.used);
  }
}
