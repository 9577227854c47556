/**
 * Which stream ids an HTTP/2 connection has used (RFC 9113, section 5.1.1). Only the client opens
 * streams, with odd ids that grow. A connection forgets a stream as soon as it is closed, so it
 * needs these few numbers to judge a frame for a stream that it doesn't know.
 *
 * @module
 */

import {
  ConnectionError,
  PROTOCOL_ERROR,
  STREAM_CLOSED,
  STREAM_ID_MAX,
} from "./frame.ts";

export class StreamIds {
  #last = 0;
  /** The highest id of a stream that this end has reset. */
  #lastReset = 0;
  /** True if the client has left out an id. A low id then doesn't prove that its stream existed. */
  #hasGaps = false;

  /** The id of the last stream that the client has opened; 0 before the first stream. */
  get last(): number {
    return this.#last;
  }

  /** True if the client has run out of ids, and needs a new connection. */
  get isExhausted(): boolean {
    return this.#last >= STREAM_ID_MAX - 2;
  }

  /** For a client: returns the id for a new stream. */
  openNext(): number {
    return this.#last += this.#last === 0 ? 1 : 2;
  }

  /** For a server: call when the client has opened a stream. */
  onOpened(id: number): void {
    this.#hasGaps ||= id > this.#last + 2;
    this.#last = id;
  }

  /** Call when this end has sent RST_STREAM. */
  onReset(id: number): void {
    this.#lastReset = Math.max(this.#lastReset, id);
  }

  /** True if the stream has not been opened yet. A stream with an even id never is. */
  isIdle(id: number): boolean {
    return id > this.#last || id % 2 === 0;
  }

  /**
   * Checks a frame that has arrived for a closed stream. Such a frame is legal if this end may have
   * reset the stream, because the peer may have sent the frame before it learned of the reset.
   *
   * @throws {ConnectionError} if this end has certainly not reset the stream.
   */
  checkLateFrame(id: number): void {
    if (id <= this.#lastReset) return;
    throw new ConnectionError(
      this.#hasGaps ? PROTOCOL_ERROR : STREAM_CLOSED,
      `the stream ${id} is closed`,
    );
  }
}
