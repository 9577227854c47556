/**
 * Clients that see how a server frames its responses: the trailers of gRPC, and the chunks of
 * HTTP/1.1. grpc-js and `fetch` hide both, but small clients of etcd depend on them.
 *
 * @module
 */

import { assert, assertEquals } from "@std/assert";
import { Buffer } from "node:buffer";
import { unescape } from "node:querystring";
import { headerOf } from "../../../base/http2/headers.ts";
import type { Headers as HeaderPairs } from "../../../base/http2/hpack.ts";
import { PREFIX_BYTES } from "../../../base/http2/message_reader.ts";
import { Budget } from "../../../base/resources/budget.ts";
import { FileDescriptors } from "../../../service/server/file_descriptors.ts";
import { Upstream } from "../../../service/server/upstream.ts";
import { openSocket, prefixed } from "../../harness/raw_http2.ts";
import type { EtcdClient, Outcome } from "./client.ts";
import { GatewayClient, type Post, type Reply } from "./gateway_client.ts";

const CALL_TIMEOUT_MS = 30_000;
/** etcd sends a `Content-Length` up to this size, and a chunk above it. */
const UNCHUNKED_BYTES_MAX = 2048;

export type FramedOutcome = Outcome & {
  /** The names of the headers that have ended the call, in their order. */
  readonly trailers: string;
};

/** Makes gRPC calls with one request and one response. */
export class TrailerClient implements Disposable {
  readonly #client: EtcdClient;
  #connection: Upstream | null = null;

  /** `client` provides the address and the codecs. */
  constructor(client: EtcdClient) {
    this.#client = client;
  }

  async tryCall(
    name: string,
    request: object,
    options: { metadata?: HeaderPairs } = {},
  ): Promise<FramedOutcome> {
    return (await this.exchange(name, request, options)).outcome;
  }

  /** Like `tryCall`. `body` has all messages of the response, with their prefixes. */
  async exchange(
    name: string,
    request: object,
    { metadata = [] }: { metadata?: HeaderPairs } = {},
  ): Promise<{ outcome: FramedOutcome; body: Buffer }> {
    const { path, encode, decode } = this.#client.codecOf(name);
    const headers = [
      ...[":authority", this.#client.address, "te", "trailers"],
      ...["content-type", "application/grpc", ...metadata],
    ];
    const pieces: Uint8Array[] = [];
    const { promise, resolve, reject } = Promise.withResolvers<HeaderPairs>();
    const fail = (reason: string) => reject(new Error(`${name}: ${reason}`));
    const call = this.#connect().call(path, headers, {
      onData(data) {
        pieces.push(data);
        return true;
      },
      onEnd: resolve,
      onError: fail,
    });
    call.send(prefixed(encode(request)));
    call.end();
    const timer = setTimeout(() => fail("no response"), CALL_TIMEOUT_MS);
    const last = await promise.finally(() => clearTimeout(timer));
    const trailers = last.filter((_, at) => at % 2 === 0).join(", ");
    const code = Number(headerOf(last, "grpc-status"));
    const details = unescape(headerOf(last, "grpc-message") ?? "");
    const body = Buffer.concat(pieces);
    if (code !== 0 || details !== "") {
      const error = this.#client.errorOf({ code, details });
      return { outcome: { ...error, trailers }, body };
    }
    const response = decode(
      body.subarray(PREFIX_BYTES, PREFIX_BYTES + body.readUInt32BE(1)),
    );
    return { outcome: { response, trailers }, body };
  }

  /** Returns the connection. A new connection replaces one that the server has sent away. */
  #connect(): Upstream {
    if (!this.#connection?.isUsable) {
      this.#connection = new Upstream({
        nodeId: "",
        address: this.#client.address,
        tls: null,
        queuedBytes: new Budget(Infinity),
        descriptors: new FileDescriptors(),
        onClose: () => {},
      });
    }
    // Nothing else resets the connection's limit on the server's pings.
    this.#connection.tick();
    return this.#connection;
  }

  [Symbol.dispose](): void {
    this.#connection?.destroy("closed");
  }
}

/** A client of the gateway that takes each chunk for one message, like Net::Etcd and Patroni. */
export class ChunkClient extends GatewayClient {
  protected override async post(
    { url, body, headers, signal }: Post,
  ): Promise<Reply> {
    const { host, pathname } = new URL(url);
    const socket = new TextSocket(await openSocket(host));
    signal?.addEventListener("abort", () => socket.close());
    await socket.write([
      `POST ${pathname} HTTP/1.1`,
      `Host: ${host}`,
      "Connection: close",
      `Content-Length: ${Buffer.byteLength(body)}`,
      ...[...new Headers(headers)].map((header) => header.join(": ")),
      "",
      body,
    ].join("\r\n"));
    const head = await socket.readUntil("\r\n\r\n");
    return {
      status: Number(head.split(" ")[1]),
      texts: chunksOf(socket, head),
    };
  }
}

async function* chunksOf(socket: TextSocket, head: string) {
  try {
    const length = head.match(/^content-length: (\d+)/im)?.[1];
    if (length !== undefined) {
      // Without a chunk, Net::Etcd gets only the bytes of its first read from the socket.
      yield await socket.read(Math.min(Number(length), UNCHUNKED_BYTES_MAX));
      return;
    }
    while (true) {
      const bytes = parseInt(await socket.readUntil("\r\n"), 16);
      const chunk = await socket.read(bytes);
      assertEquals(await socket.read(2), "\r\n", "the end of a chunk");
      if (bytes === 0) return;
      // etcd sends the newline after a large message of a stream as a chunk of its own.
      if (chunk !== "\n") yield chunk;
    }
  } finally {
    socket.close();
  }
}

class TextSocket {
  readonly #socket: Deno.Conn;
  readonly #buffer = Buffer.alloc(65_536);
  /** One character for each byte. */
  #unread = "";
  #isClosed = false;

  constructor(socket: Deno.Conn) {
    this.#socket = socket;
  }

  async write(text: string): Promise<void> {
    const bytes = Buffer.from(text);
    for (let at = 0; at < bytes.length;) {
      at += await this.#socket.write(bytes.subarray(at));
    }
  }

  async read(bytes: number): Promise<string> {
    while (this.#unread.length < bytes) await this.#receive();
    const text = this.#unread.slice(0, bytes);
    this.#unread = this.#unread.slice(bytes);
    return Buffer.from(text, "latin1").toString();
  }

  async readUntil(end: string): Promise<string> {
    while (!this.#unread.includes(end)) await this.#receive();
    return await this.read(this.#unread.indexOf(end) + end.length);
  }

  async #receive(): Promise<void> {
    const bytes = await this.#socket.read(this.#buffer);
    assert(bytes !== null, "The response is incomplete");
    this.#unread += this.#buffer.toString("latin1", 0, bytes);
  }

  close(): void {
    if (!this.#isClosed) this.#socket.close();
    this.#isClosed = true;
  }
}
