/**
 * Backpressure for a gRPC call with a stream of requests. Each large message waits for a
 * reservation of memory, like a single large request (`uploads.ts`).
 *
 * A window that has been granted can't be taken back. So the stream's window is small, and reaches
 * further only for the rest of a message that has its reservation.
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
  /** True if the messages are passed on to another node. */
  readonly isProxied: boolean;
  /** Sets how far the client may send ahead. */
  readonly setWindow: (bytes: number) => void;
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
  #begunMessages = 0;
  #handledMessages = 0;

  constructor(options: StreamUploadsOptions) {
    this.#options = options;
    this.#updateWindow();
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
    this.#updateWindow();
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
      this.#updateWindow();
    };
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
      // A wait narrows the connection's windows, which must not renew the window of this stream.
      this.#updateWindow();
      uploads.add(message, { bytes, isProxied }, () => {
        message.isWaiting = false;
        this.#updateWindow();
      });
    }
    // Batches of small operations need the wide window, too, if their client is far away.
    if (bytes > LIMITS.initialWindowBytes) uploads.widen();
  }

  #updateWindow(): void {
    const { uploads, setWindow } = this.#options;
    if (this.isWaiting) return setWindow(0);
    const aheadBytes = uploads.isWide
      ? LIMITS.wideWindowBytes
      : LIMITS.streamWindowBytes;
    setWindow(
      Math.min(this.#missingBytes + aheadBytes, LIMITS.receiveWindowBytes),
    );
  }
}
