/**
 * What a call has received and not decoded yet.
 *
 * @module
 */

import { ByteBuffer } from "../http2/byte_buffer.ts";
import type { MessageReader } from "../http2/message_reader.ts";

/** Data is split into messages in pieces of this size, which may decompress to 1000 times as much. */
const PIECE_BYTES = 16 * 1024;
/** The memory of a message besides its bytes, approximately. */
const MESSAGE_OVERHEAD_BYTES = 100;
const EMPTY: Uint8Array = new Uint8Array(0);

export class RequestQueue {
  readonly #reader: MessageReader;
  /** The next one is last. */
  #messages: Uint8Array[] = [];
  #messageBytes = 0;
  /** Follows the messages, from `#at` on. */
  #data = EMPTY;
  #at = 0;
  /** Follows `#data`. */
  #later: ByteBuffer | null = null;

  constructor(reader: MessageReader) {
    this.#reader = reader;
  }

  /** The memory that it takes, without the reader's. */
  get bytes(): number {
    return this.#messageBytes + this.#data.length +
      (this.#later?.capacity ?? 0);
  }

  get isEmpty(): boolean {
    return this.#messages.length === 0 && this.#data === EMPTY;
  }

  push(data: Uint8Array): void {
    if (data.length === 0) return;
    if (this.#data === EMPTY) this.#data = data;
    else (this.#later ??= new ByteBuffer()).append(data);
  }

  /** Call if the data has to wait: a view would keep everything received with it. */
  detach(): void {
    if (this.#data !== EMPTY) this.#data = this.#data.slice();
  }

  /**
   * The next message; undefined if the next piece of data completes none.
   *
   * @throws {DkvError} REQUEST_TOO_LARGE, MALFORMED
   */
  shift(): Uint8Array | undefined {
    if (this.#messages.length === 0 && this.#data !== EMPTY) this.#split();
    const message = this.#messages.pop();
    if (message !== undefined) {
      this.#messageBytes -= MESSAGE_OVERHEAD_BYTES + message.length;
    }
    return message;
  }

  clear(): void {
    this.#messages = [];
    this.#messageBytes = this.#at = 0;
    this.#data = EMPTY;
    this.#later = null;
  }

  #split(): void {
    const data = this.#data;
    const piece = data.length <= PIECE_BYTES
      ? data
      : data.slice(this.#at, this.#at + PIECE_BYTES);
    this.#at += piece.length;
    if (this.#at === data.length) {
      this.#data = this.#later?.take() ?? EMPTY;
      this.#later = null;
      this.#at = 0;
    }
    this.#messages = this.#reader.read(piece).reverse();
    for (const { length } of this.#messages) {
      this.#messageBytes += MESSAGE_OVERHEAD_BYTES + length;
    }
  }
}
