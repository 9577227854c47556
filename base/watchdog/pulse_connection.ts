/**
 * The connection on which the watchdog thread sends pulses to one node. A pulse is a small gRPC
 * call that says that this node is running, although its messages are late (`../pulse.ts`).
 *
 * The connection uses Deno's own sockets and dkv's HTTP/2, because grpc-js or `node:tls` in a
 * second thread would cost each node many megabytes.
 *
 * @module
 */

import { Http2Connection } from "../http2/connection.ts";
import { WINDOW_BYTES_DEFAULT } from "../http2/frame.ts";
import { splitHostPort } from "../network/host_port.ts";
import type { PulseTarget } from "../pulse.ts";

/** A connection with this many unanswered pulses counts as broken. */
const UNANSWERED_MAX = 100;
const READ_BYTES = 1024;
/** A flag for compression and the length precede each message of gRPC. */
const PREFIX_BYTES = 5;

export class PulseConnection {
  readonly #target: PulseTarget;
  readonly #http = new Http2Connection<null>("client", {
    streamsMax: UNANSWERED_MAX,
    headerBytesMax: 16 * READ_BYTES,
    windowBytes: WINDOW_BYTES_DEFAULT,
  });
  readonly #closed = Promise.withResolvers<void>();
  /** Null until the socket is connected. */
  #writer: WritableStreamDefaultWriter<Uint8Array> | null = null;
  #isClosed = false;

  /** Connects. An error only closes the connection: the main thread logs unreachable nodes. */
  constructor(target: PulseTarget, onAnswer: () => void) {
    this.#target = target;
    this.#run(onAnswer).catch(() => {}).finally(() => this.close());
  }

  get isClosed(): boolean {
    return this.#isClosed;
  }

  /** Sends a pulse, as soon as the socket is connected. */
  send(): void {
    const { address, path, request, tls } = this.#target;
    const http = this.#http;
    if (http.streamsLeft <= 0 || http.streams >= UNANSWERED_MAX) {
      return this.close();
    }
    const stream = http.open();
    http.sendHeaders(stream, {
      constant: [
        ...[":method", "POST", ":scheme", tls === null ? "http" : "https"],
        ...[":path", path, ":authority", address],
        ...["content-type", "application/grpc", "te", "trailers"],
      ],
    });
    const body = new Uint8Array(PREFIX_BYTES + request.length);
    new DataView(body.buffer).setUint32(1, request.length);
    body.set(request, PREFIX_BYTES);
    http.sendData(stream, body);
    http.end(stream);
    // This connection has no timer that calls `tick`, which resets the count of control frames.
    http.tick();
    this.#flush();
  }

  close(): void {
    this.#isClosed = true;
    this.#closed.resolve();
  }

  async #run(onAnswer: () => void): Promise<void> {
    using socket = await connectTo(this.#target);
    if (this.#isClosed) return;
    this.#writer = socket.writable.getWriter();
    this.#flush();
    await Promise.race([this.#read(socket, onAnswer), this.#closed.promise]);
  }

  async #read(socket: Deno.Conn, onAnswer: () => void): Promise<void> {
    while (true) {
      const buffer = new Uint8Array(READ_BYTES);
      const length = await socket.read(buffer);
      if (length === null) return;
      const events = this.#http.receive(buffer.subarray(0, length));
      // Only a response with a message is an answer. If the other node refuses the call, it sends
      // only headers.
      if (events.some(({ type }) => type === "data")) onAnswer();
      this.#flush();
    }
  }

  #flush(): void {
    if (this.#writer === null || !this.#http.hasOutput) return;
    this.#writer.write(this.#http.takeOutput()).catch(() => this.close());
  }
}

/**
 * With TLS, this node proves who it is, but can't tell who answers: Deno's sockets don't show the
 * node id in a certificate. So such a pulse leaves out this node's secret incarnation, which proves
 * the sender without TLS. And an answer counts only while the main thread has verified connections
 * to that node. A false answer could only delay an election.
 */
async function connectTo({ address, tls }: PulseTarget): Promise<Deno.Conn> {
  const { host: hostname, port } = splitHostPort(address);
  if (tls === null) return await Deno.connect({ hostname, port });
  return await Deno.connectTls({
    hostname,
    port,
    caCerts: [tls.ca],
    cert: tls.cert,
    key: tls.key,
    alpnProtocols: ["h2"],
    unsafelyDisableHostnameVerification: true,
  });
}
