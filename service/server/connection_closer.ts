/**
 * Ends a connection without losing a call: when the node stops, or when the client should look for
 * a better node. The node first tells the client to go away, with GOAWAY in HTTP/2 or with
 * `connection: close` in HTTP/1.1, and ends the socket only when the open calls are over.
 *
 * A node that is cut off from the majority must send its clients away: the clients of etcd and Deno
 * KV keep a connection as long as it works, and a load balancer chooses a node only for a new
 * connection.
 *
 * @module
 */

import { Http2Connection } from "../../base/http2/connection.ts";
import { headerOf } from "../../base/http2/headers.ts";
import type { Headers } from "../../base/http2/hpack.ts";
import { PROXIED } from "./call.ts";

/** How long a stopping node waits for a request that an idle client may have sent already. */
const LINGER_MS = 250;
/**
 * How long a stopping node waits for the first request of a client that has only connected so far.
 */
const FIRST_REQUEST_MS = 1000;
/** How long a client has to read the last bytes after the node has ended the connection. */
const HANG_UP_MS = 1000;

/** The state machine of HTTP/2 or HTTP/1.1, as far as closing needs it. */
interface Protocol {
  readonly streams: number;
  readonly queuedBytes: number;
  goAway(): void;
}

export interface ConnectionCloserOptions {
  readonly socket: { end(): void; destroy(): void };
  readonly client: {
    /** True if another node has opened the connection, for Raft or to pass calls on. */
    readonly isNode: boolean;
    /** True if another node uses the connection for Raft. */
    readonly isPeer: boolean;
    readonly isConsole: boolean;
  };
  readonly timeouts: { readonly silentTicks: number };
  /** Makes the connection write its output soon. */
  readonly scheduleFlush: () => void;
}

export class ConnectionCloser {
  readonly #options: ConnectionCloserOptions;
  /** Null until the first bytes of the client show which protocol it speaks. */
  #http: Protocol | null = null;
  /** True if the connection ends as soon as it has no calls and no unsent bytes. */
  #isFinishing = false;
  #isHungUp = false;
  /**
   * Set if the client must reconnect but has no open call. If a call arrives before the next tick,
   * the node then sends GOAWAY.
   */
  #owesGoAway = false;
  /** The result of {@linkcode acceptsIdleGoAway} for the first request; null before it. */
  #acceptsIdleGoAway: boolean | null = null;
  /** Null until the node begins to stop. Then, the last time at which the connection had work. */
  #busyMs: number | null = null;

  constructor(options: ConnectionCloserOptions) {
    this.#options = options;
  }

  /** True once the node has ended its side of the socket. */
  get isHungUp(): boolean {
    return this.#isHungUp;
  }

  /** True if the connection has no open calls and no unsent bytes. */
  get #isIdle(): boolean {
    const http = this.#http;
    return http === null || (http.streams === 0 && http.queuedBytes === 0);
  }

  /** Call as soon as the protocol of the connection is known. */
  useProtocol(http: Protocol): void {
    this.#http = http;
  }

  /** Call for each new request, before the node responds to it. */
  onRequest(headers: Headers): void {
    this.#acceptsIdleGoAway ??= this.#http instanceof Http2Connection &&
      acceptsIdleGoAway(headers);
    if (this.#busyMs !== null) this.#http?.goAway();
  }

  /** Call when a request starts a call of a method. */
  onCall(): void {
    if (this.#owesGoAway) this.askToReconnect();
  }

  /** Call after the connection has written its output. */
  onFlushed(): void {
    if (this.#isFinishing && this.#isIdle) this.hangUp();
  }

  /** Call about once per second. */
  tick(): void {
    this.#owesGoAway = false;
  }

  /**
   * Makes the client open a new connection, which a load balancer can give to another node. Open
   * calls go on. Two kinds of clients are never asked:
   *
   * - Another node wants to reach this very node.
   * - The console must also work on a node without a majority, and Chromium 156 fails a request
   *   that races with a GOAWAY.
   */
  askToReconnect(): void {
    const { client, timeouts, scheduleFlush } = this.#options;
    if (this.#busyMs !== null) return; // `continueStop` sends the client away.
    if (client.isNode || client.isConsole) return;
    if (this.#isFinishing || this.#http === null) return;
    if (this.#http.streams > 0) this.#http.goAway();
    // A client that has just sent something may have its next request on the way.
    else if (this.#isIdle && timeouts.silentTicks > 1) this.hangUp();
    else this.#owesGoAway = true;
    scheduleFlush();
  }

  /** Notes that the node stops. Only the first call has an effect. */
  beginStop(nowMs: number): void {
    this.#busyMs ??= nowMs;
  }

  /**
   * Call repeatedly after {@linkcode beginStop}. Tells the client to go away, and finishes the
   * connection once it has been idle for so long that no request can still be on its way.
   * `hasBacklog` is true if received bytes wait to be parsed.
   */
  continueStop(nowMs: number, { hasBacklog }: { hasBacklog: boolean }): void {
    const http = this.#http;
    if (this.#acceptsIdleGoAway || (http?.streams ?? 0) > 0) http?.goAway();
    if (!this.#isIdle || hasBacklog) this.#busyMs = nowMs;
    const idleMs = nowMs - (this.#busyMs ?? nowMs);
    const hasHadRequest = this.#acceptsIdleGoAway !== null;
    const lingerMs = hasHadRequest ? LINGER_MS : FIRST_REQUEST_MS;
    if (idleMs < lingerMs && !this.#options.client.isPeer) return;
    if (this.#acceptsIdleGoAway && http instanceof Http2Connection) {
      // A second GOAWAY names the last accepted stream, so the client can repeat any later call.
      http.sayLastStream();
    }
    this.finish();
  }

  /** Lets the connection end as soon as it has no calls and no unsent bytes. */
  finish(): void {
    this.#isFinishing = true;
  }

  /** Ends the socket now, and destroys it soon even if the client doesn't read the last bytes. */
  hangUp(): void {
    if (this.#isHungUp) return;
    this.#isHungUp = true;
    const { socket } = this.#options;
    socket.end();
    setTimeout(() => socket.destroy(), HANG_UP_MS);
  }
}

/**
 * True for the clients that a stopping node sends GOAWAY even while they have no open call: other
 * nodes, and gRPC libraries other than grpc-js. Any other client gets GOAWAY together with its next
 * response.
 */
function acceptsIdleGoAway(headers: Headers): boolean {
  return headerOf(headers, PROXIED) !== undefined ||
    /\bgrpc-(?!node)/.test(headerOf(headers, "user-agent") ?? "");
}
