/**
 * Decides when the server gives up on a connection. Without these timeouts, dead or deliberately
 * slow clients would hold sockets and memory forever. All times are in ticks of about a second.
 *
 * @module
 */

/** How long a new connection may take to show which protocol it speaks. */
const HANDSHAKE_TICKS_MAX = 10;
/** A client that was silent for this many ticks is sent a PING. */
export const PING_TICKS = 30;
/** A client that stays silent for longer, in spite of the PING, is disconnected. */
const SILENT_TICKS_MAX = 40;
/** How long a frame or a header block may be incomplete, however many bytes arrive meanwhile. */
const PARTIAL_TICKS_MAX = 60;
/** How long a connection above the server's limit may stay open without a call of another node. */
const SPARE_TICKS_MAX = 3;

/** The state of a connection at a tick. */
export interface ConnectionState {
  /** False until the client has sent enough to tell HTTP/2 from HTTP/1.1. */
  readonly hasProtocol: boolean;
  /**
   * HTTP/1.1 has no PING, and its state machine has timeouts of its own: true if one of them has
   * expired. Undefined for HTTP/2.
   */
  readonly isHttp1Late: boolean | undefined;
  /**
   * True for a _spare_ connection on which no other node has made a call. The server accepts spare
   * connections above its limit, so that other nodes and health checks still get through.
   */
  readonly isUnusedSpare: boolean;
  /** True if a frame is incomplete, or if received bytes wait to be parsed. */
  readonly hasPartialInput: boolean;
  /** True if the socket takes no more bytes, because the client doesn't read. */
  readonly isBlocked: boolean;
  /** How long the socket may be blocked, which depends on the node's free memory. */
  readonly blockedTicksMax: number;
}

export class ConnectionTimeouts {
  #ageTicks = 0;
  #silentTicks = 0;
  #blockedTicks = 0;
  #partialTicks = 0;

  /** The ticks since the client last sent anything. */
  get silentTicks(): number {
    return this.#silentTicks;
  }

  /** True for the one tick at which a silent client should be sent a PING. */
  get isPingDue(): boolean {
    return this.#silentTicks === PING_TICKS;
  }

  /** Call when bytes have arrived. */
  onReceived(): void {
    this.#silentTicks = 0;
  }

  /** Call when the input has advanced a request, or when no incomplete input is left. */
  onProgress(): void {
    this.#partialTicks = 0;
  }

  /** Call when a blocked socket takes bytes again. */
  onDrained(): void {
    this.#blockedTicks = 0;
  }

  /** Counts a tick. Returns true if a timeout has expired, and the connection must be closed. */
  tick(state: ConnectionState): boolean {
    this.#ageTicks++;
    this.#silentTicks++;
    if (state.isBlocked) this.#blockedTicks++;
    if (state.hasPartialInput) this.#partialTicks++;
    const isLate = state.isHttp1Late ??
      (this.#silentTicks > SILENT_TICKS_MAX ||
        this.#partialTicks > PARTIAL_TICKS_MAX);
    return isLate ||
      this.#blockedTicks > state.blockedTicksMax ||
      (!state.hasProtocol && this.#ageTicks > HANDSHAKE_TICKS_MAX) ||
      (state.isUnusedSpare && this.#ageTicks > SPARE_TICKS_MAX);
  }
}
