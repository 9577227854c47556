/**
 * Keeps grpc-js from connecting again and again to an address at which no node answers.
 *
 * Deno 2.9.3 never frees a closed connection of `node:http2`, which takes 24 KB
 * (denoland/deno#36043). The address of a dead node may go on accepting connections, as behind a
 * proxy, and is dialed every second. So grpc-js gets only a few connections to each address. Before
 * it gets more, a node must answer a _probe_ there: one call on dkv's own HTTP/2, which leaves
 * nothing behind.
 *
 * @module
 */

import { once } from "node:events";
import { connect, type Socket } from "node:net";
import * as grpc from "@grpc/grpc-js";
import { lruMap } from "../../base/collections/lru.ts";
import { Http2Connection } from "../../base/http2/connection.ts";
import { WINDOW_BYTES_DEFAULT } from "../../base/http2/frame.ts";
import { headerOf } from "../../base/http2/headers.ts";
import { KIB } from "../../base/limits.ts";
import { splitHostPort } from "../../base/network/host_port.ts";

type Connector = grpc.experimental.SecureConnector;
type Connected = grpc.experimental.SecureConnectResult;

/**
 * The connections that grpc-js gets before each probe. A probe before every connection would double
 * the round trips and the look-ups that must fit into the short timeouts of a start.
 */
export const CONNECTIONS_PER_PROBE = 8;
/** Far more addresses than a cluster has. */
const ADDRESSES_MAX = 4096;
/** A gRPC message without content: the flag for compression, and the length 0. */
const EMPTY_MESSAGE = new Uint8Array(5);
/** What grpc-js says about a connection that ends early. `rpc.ts` explains these words. */
const ENDED_EARLY = "Failed to connect";

/** By address: the connections since its last answered probe. The leak belongs to the process. */
const connections = lruMap<string, number>(ADDRESSES_MAX);

/** The call that shows whether a node answers at an address. */
export interface Probe {
  readonly address: string;
  /** A method that every node refuses for an empty request, without any effect. */
  readonly path: string;
  /** The trailer that a node's refusal has, and a proxy's refusal lacks. */
  readonly trailer: string;
}

/** Credentials that send the probes. grpc-js passes each socket to them, before `node:http2`. */
export class ProbingCredentials extends grpc.ChannelCredentials {
  readonly #inner: grpc.ChannelCredentials;
  readonly #probe: Probe;

  constructor(inner: grpc.ChannelCredentials, probe: Probe) {
    super();
    this.#inner = inner;
    this.#probe = probe;
  }

  _isSecure(): boolean {
    return this.#inner._isSecure();
  }

  _equals(other: grpc.ChannelCredentials): boolean {
    return other === this;
  }

  _createSecureConnector(
    ...args: Parameters<grpc.ChannelCredentials["_createSecureConnector"]>
  ): Connector {
    const inner = this.#inner._createSecureConnector(...args);
    return new ProbingConnector(inner, this.#probe);
  }
}

class ProbingConnector implements Connector {
  readonly #inner: Connector;
  readonly #probe: Probe;
  /** Closes the socket that is being set up. A silent address would keep it open forever. */
  #abandon: (() => void) | null = null;
  #isDestroyed = false;

  constructor(inner: Connector, probe: Probe) {
    this.#inner = inner;
    this.#probe = probe;
  }

  async connect(socket: Socket): Promise<Connected> {
    const { address } = this.#probe;
    let connected = await this.#secure(socket);
    if ((connections.get(address) ?? 0) >= CONNECTIONS_PER_PROBE) {
      const probed = connected.socket;
      await this.#watch(probed, answerTo(this.#probe, connected));
      probed.destroy();
      connections.delete(address);
      const next = connect(splitHostPort(address));
      await this.#watch(next, once(next, "connect"));
      connected = await this.#secure(next.setNoDelay());
    }
    connections.set(address, (connections.get(address) ?? 0) + 1);
    return connected;
  }

  #secure(socket: Socket): Promise<Connected> {
    return this.#watch(socket, this.#inner.connect(socket));
  }

  /** Waits for a step of the setup. Closes its socket if it fails, or if the client is closed. */
  async #watch<Result>(socket: Socket, step: Promise<Result>): Promise<Result> {
    const abandoned = Promise.withResolvers<never>();
    this.#abandon = () => abandoned.reject(new Error(ENDED_EARLY));
    if (this.#isDestroyed) this.#abandon();
    try {
      return await Promise.race([abandoned.promise, step]);
    } catch (error) {
      socket.destroy();
      throw error;
    } finally {
      this.#abandon = null;
    }
  }

  waitForReady(): Promise<void> {
    return this.#inner.waitForReady();
  }

  getCallCredentials(): grpc.CallCredentials {
    return this.#inner.getCallCredentials();
  }

  destroy(): void {
    this.#isDestroyed = true;
    this.#abandon?.();
    this.#inner.destroy();
  }
}

/** Sends a probe. Resolves if a node answers it, and rejects after any other end of the call. */
function answerTo(
  { address, path, trailer }: Probe,
  { socket, secure }: Connected,
): Promise<void> {
  const http = new Http2Connection<null>("client", {
    streamsMax: 0,
    headerBytesMax: 16 * KIB,
    windowBytes: WINDOW_BYTES_DEFAULT,
  });
  const stream = http.open();
  http.sendHeaders(stream, {
    constant: [
      ...[":method", "POST", ":scheme", secure ? "https" : "http"],
      ...[":path", path, ":authority", address],
      ...["content-type", "application/grpc", "te", "trailers"],
    ],
  });
  http.sendData(stream, EMPTY_MESSAGE);
  http.end(stream);
  return new Promise((resolve, reject) => {
    const endEarly = () => reject(new Error(ENDED_EARLY));
    socket.on("error", reject).on("end", endEarly).on("close", endEarly);
    socket.on("data", (chunk: Uint8Array) => {
      for (const event of http.receive(chunk)) {
        if (event.type === "headers" && headerOf(event.headers, trailer)) {
          resolve();
        } else if (event.type === "failed") endEarly();
        else if (event.type === "reset" || ("isEnd" in event && event.isEnd)) {
          reject(new Error("something other than a node answers there"));
        }
      }
      if (http.hasOutput) socket.write(http.takeOutput());
    });
    socket.write(http.takeOutput());
  });
}
