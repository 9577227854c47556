/**
 * An HTTP/2 client without manners, to test what a server does about it. It reads only when it is
 * told to, grants windows or doesn't, and sends any bytes.
 *
 * @module
 */

import type { PemTls } from "./grpc_client.ts";
import * as frame from "../../base/http2/frame.ts";
import {
  type Frame,
  FrameReader,
  FrameWriter,
  PREFACE,
} from "../../base/http2/frame.ts";
import { headerOf } from "../../base/http2/headers.ts";
import { HpackDecoder } from "../../base/http2/hpack.ts";
import { toBuffer } from "../../base/encoding/bytes.ts";
import { uint32 } from "../../base/http2/byte_buffer.ts";

/** What the server has sent on a stream. */
export interface RawResponse {
  bytes: number;
  /** `grpc-status`; empty until the trailers have arrived. */
  status: string;
  /** The code of RST_STREAM; null if there was none. */
  resetCode: number | null;
}

/** A RangeRequest of etcd for all keys. */
export const RANGE_ALL = Uint8Array.of(0x0a, 1, 0, 0x12, 1, 0);

const READ_BYTES = 256 * 1024;
/** The size of one TLS record. */
const WRITE_BYTES_MAX = 16 * 1024;
const HEADER_BYTES_MAX = 64 * 1024;

export class RawClient implements Disposable {
  /** Frames for the next {@linkcode flush}. */
  readonly frames = new FrameWriter();
  /** By the id of the stream. */
  readonly responses = new Map<number, RawResponse>();
  /** The code of the server's GOAWAY; null if there was none. */
  goAwayCode: number | null = null;
  /** Gets the payload of each DATA frame. The next read overwrites those bytes. */
  onData: ((payload: Uint8Array) => void) | null = null;
  readonly #socket: Deno.Conn;
  readonly #reader = new FrameReader({
    expectsPreface: false,
    blockBytesMax: HEADER_BYTES_MAX,
    onNuisance: () => {},
  });
  readonly #decoder = new HpackDecoder(HEADER_BYTES_MAX);
  readonly #buffer = new Uint8Array(READ_BYTES);
  #lastId = -1;

  private constructor(socket: Deno.Conn) {
    this.#socket = socket;
  }

  /** `windowBytes` is what the server may send on a stream without a WINDOW_UPDATE. */
  static async connect(
    address: string,
    { windowBytes = frame.WINDOW_BYTES_DEFAULT, tls }: {
      windowBytes?: number;
      tls?: Partial<PemTls>;
    } = {},
  ): Promise<RawClient> {
    const client = new RawClient(await openSocket(address, tls));
    client.frames.latin1(PREFACE);
    client.frames.settings([[frame.INITIAL_WINDOW_SIZE, windowBytes]]);
    client.frames.windowUpdate(0, frame.WINDOW_BYTES_MAX - 65_535);
    return client;
  }

  /** Adds a call to {@linkcode frames}. Returns the id of its stream. */
  call(
    path: string,
    message: Uint8Array | null,
    { isEnd = true, type = "application/grpc", more = [] }: {
      isEnd?: boolean;
      type?: string;
      /** Names and values of other headers. */
      more?: readonly string[];
    } = {},
  ): number {
    const streamId = this.#lastId += 2;
    this.responses.set(streamId, { bytes: 0, status: "", resetCode: null });
    const variable = [":method", "POST", ":scheme", "http", ":path", path];
    variable.push("content-type", type, "te", "trailers", ...more);
    const headers = { constant: [], variable };
    this.frames.headers(streamId, { headers, isEnd: false });
    if (message !== null) this.data(streamId, prefixed(message), isEnd);
    return streamId;
  }

  /** Adds DATA frames. */
  data(streamId: number, bytes: Uint8Array, isEnd: boolean): void {
    let at = 0;
    do {
      const piece = bytes.subarray(at, at + frame.FRAME_BYTES_MAX);
      at += piece.length;
      const isLast = isEnd && at === bytes.length;
      this.frames.dataHead(streamId, piece.length, isLast);
      this.frames.append(piece);
    } while (at < bytes.length);
  }

  async flush(): Promise<void> {
    await this.write(this.frames.take());
  }

  async write(bytes: Uint8Array): Promise<void> {
    for (let at = 0; at < bytes.length;) {
      const piece = bytes.subarray(at, at + WRITE_BYTES_MAX);
      at += await this.#socket.write(piece);
    }
  }

  /** Reads what has arrived. False if the server has closed the connection. */
  async read(): Promise<boolean> {
    const length = await this.#socket.read(this.#buffer).catch(() => null);
    if (length === null) return false;
    const bytes = this.#buffer.subarray(0, length);
    this.#reader.read(bytes, (received) => this.#onFrame(received));
    return true;
  }

  /**
   * Reads until the call has ended, and grants the server the windows that it needs. Fails if the
   * connection is closed before.
   */
  async response(streamId: number): Promise<RawResponse> {
    const response = this.responses.get(streamId)!;
    while (response.status === "" && response.resetCode === null) {
      const before = response.bytes;
      if (!await this.read()) {
        throw new Error("The server closed the connection");
      }
      if (response.bytes === before) continue;
      this.frames.windowUpdate(0, response.bytes - before);
      this.frames.windowUpdate(streamId, response.bytes - before);
      await this.flush();
    }
    return response;
  }

  /** Reads until the server closes the connection. */
  async closed(): Promise<void> {
    while (await this.read());
  }

  [Symbol.dispose](): void {
    this.#socket.close();
  }

  #onFrame({ type, flags, streamId, payload }: Frame): void {
    if (type === frame.GOAWAY) this.goAwayCode = uint32(payload, 4);
    const headers = type === frame.HEADERS
      ? this.#decoder.decode(payload)
      : null;
    const response = this.responses.get(streamId);
    if (response === undefined) return;
    if (type === frame.DATA) {
      response.bytes += payload.length;
      this.onData?.(payload);
    }
    if (type === frame.RST_STREAM) response.resetCode = uint32(payload, 0);
    if (headers === null || (flags & frame.END_STREAM) === 0) return;
    response.status = headerOf(headers, "grpc-status") ?? "none";
  }
}

export function openSocket(
  address: string,
  tls?: Partial<PemTls>,
): Promise<Deno.Conn> {
  const [hostname = "", port] = address.split(":");
  const to = { hostname, port: Number(port) };
  if (tls === undefined) return Deno.connect(to);
  const { ca, cert, key } = tls;
  return Deno.connectTls({
    ...to,
    caCerts: ca === undefined ? [] : [ca],
    alpnProtocols: ["h2"],
    ...cert !== undefined && key !== undefined && { cert, key },
  });
}

/** A gRPC message that is not compressed. */
export function prefixed(message: Uint8Array): Uint8Array {
  const bytes = new Uint8Array(5 + message.length);
  new DataView(bytes.buffer).setUint32(1, message.length);
  bytes.set(message, 5);
  return bytes;
}

/** A unary method whose messages are plain bytes. */
export function rawMethod(path: string) {
  return {
    path,
    requestStream: false,
    responseStream: false,
    requestSerialize: toBuffer,
    requestDeserialize: toBuffer,
    responseSerialize: toBuffer,
    responseDeserialize: toBuffer,
  };
}
