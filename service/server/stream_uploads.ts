/**
 * Backpressure for a gRPC call with a stream of requests. Each large message waits for a
 * reservation of memory, like a single large request (`uploads.ts`).
 *
 * The node can't take back an HTTP/2 window, so it must hold as much of a waiting message as the
 * window has allowed. For hundreds of messages to wait, windows must be small. A stream's window
 * therefore grows only with its recent small messages, and for the rest of a message that has its
 * reservation.
 *
 * A message is _large_ above `LIMITS.streamWindowBytes`. The streams of a connection may get a
 * _wide_ window, which saves round trips, if the connection has recently had requests above
 * `LIMITS.initialWindowBytes`, and no request has had to wait.
 *
 * @module
 */

import { uint32 } from "../../base/http2/byte_buffer.ts";
import { PREFIX_BYTES } from "../../base/http2/message_reader.ts";
import { LIMITS } from "../../base/limits.ts";
import type { Uploads } from "./uploads.ts";

export interface StreamUploadsOptions {
  /** The reservations of the connection. */
  readonly uploads: Uploads<object>;
  /** True if the messages are passed on to another node. The proxy may take over an open stream. */
  readonly isProxied: () => boolean;
  /**
   * Called when the client may be due a larger window: see {@linkcode StreamUploads.windowBytes}.
   */
  readonly renewWindow: () => void;
}

export class StreamUploads {
  readonly #options: StreamUploadsOptions;
  /** The large messages that haven't been released, by their numbers on the stream, from 1. */
  readonly #large = new Map<number, { isWaiting: boolean }>();
  readonly #prefix = new Uint8Array(PREFIX_BYTES);
  /** How much of the next prefix has arrived. */
  #prefixBytes = 0;
  /** How much of the newest message has yet to arrive. */
  #missingBytes = 0;
  /** The size of the small messages so far, halved at each tick. */
  #recentBytes = 0;
  #begunMessages = 0;
  #handledMessages = 0;

  constructor(options: StreamUploadsOptions) {
    this.#options = options;
  }

  /** How much the client may send beyond the bytes that have arrived. */
  get windowBytes(): number {
    if (this.isWaiting) return 0;
    const { initialWindowBytes, streamWindowBytes, wideWindowBytes } = LIMITS;
    const aheadBytes = this.#options.uploads.isWide
      ? wideWindowBytes
      : Math.min(initialWindowBytes + this.#recentBytes, streamWindowBytes);
    return Math.min(this.#missingBytes + aheadBytes, LIMITS.receiveWindowBytes);
  }

  /** True while the client may send no more, because a message waits for memory. */
  get isWaiting(): boolean {
    return this.#large.size > 0 &&
      this.#large.values().some(({ isWaiting }) => isWaiting);
  }

  /**
   * Call with all data as soon as it arrives. The call's own reader may find a large message too
   * late, because that reader waits for time slices.
   */
  receive(data: Uint8Array): void {
    let at = this.#missingBytes;
    while (at < data.length) {
      this.#prefix[this.#prefixBytes++] = data[at++]!;
      if (this.#prefixBytes < PREFIX_BYTES) continue;
      this.#prefixBytes = 0;
      const bytes = uint32(this.#prefix, 1);
      at += bytes;
      this.#begin(bytes);
    }
    this.#missingBytes = at - data.length;
    this.#options.renewWindow();
  }

  /**
   * Call for each complete message, in order. Returns the function that ends the message's
   * reservation; null for a small message.
   */
  takeNext(): (() => void) | null {
    const number = ++this.#handledMessages;
    const message = this.#large.get(number);
    if (message === undefined) return null;
    return () => {
      if (!this.#large.delete(number)) return;
      this.#options.uploads.remove(message);
      this.#options.renewWindow();
    };
  }

  /** Call about once per second. */
  tick(): void {
    this.#recentBytes = Math.floor(this.#recentBytes / 2);
  }

  /** Ends all waits and reservations. */
  close(): void {
    for (const message of this.#large.values()) {
      this.#options.uploads.remove(message);
    }
    this.#large.clear();
  }

  #begin(bytes: number): void {
    const { uploads, isProxied } = this.#options;
    this.#begunMessages++;
    if (bytes > LIMITS.streamWindowBytes) {
      const message = { isWaiting: true };
      this.#large.set(this.#begunMessages, message);
      uploads.add(message, { bytes, isProxied: isProxied() }, () => {
        message.isWaiting = false;
        this.#options.renewWindow();
      });
    } else this.#recentBytes += bytes;
    // Batches of small operations need the wide window (`uploads.ts`), too, if their client is far
    // away.
    if (bytes > LIMITS.initialWindowBytes) uploads.widen();
  }
}
