/**
 * Queues for input that a connection or a call has received, but that must wait for a time slice of
 * the scheduler. This module also decompresses the messages of requests.
 *
 * @module
 */

import {
  isBorrowed,
  POOLED_BYTES_MIN,
} from "../../base/resources/buffer_pool.ts";
import { gunzipSync, inflateSync } from "node:zlib";
import { DkvError } from "../../base/errors.ts";
import { ByteBuffer } from "../../base/http2/byte_buffer.ts";
import type { MessageReader } from "../../base/http2/message_reader.ts";

/**
 * One step splits at most this much data into messages. The amount is small because compressed
 * messages may grow to 1000 times their size.
 */
const PIECE_BYTES = 16 * 1024;
/** The memory of a message besides its bytes, approximately. */
const MESSAGE_OVERHEAD_BYTES = 100;
const EMPTY: Uint8Array = new Uint8Array(0);
const INFLATERS = new Map([["gzip", gunzipSync], ["deflate", inflateSync]]);

/** Bytes that arrive in chunks of any size, and are taken in pieces. */
export class ByteQueue {
  /** The bytes from `#at` on are waiting. */
  #data = EMPTY;
  #at = 0;
  /** The bytes that follow `#data`. */
  #later: ByteBuffer | null = null;

  get length(): number {
    return this.#data.length - this.#at + (this.#later?.length ?? 0);
  }

  get memoryBytes(): number {
    return this.#data.length + (this.#later?.capacity ?? 0);
  }

  push(data: Uint8Array): void {
    if (data.length === 0) return;
    if (this.#data === EMPTY) this.#data = data;
    else (this.#later ??= new ByteBuffer()).append(data);
  }

  /**
   * Replaces the first chunk by a copy. Call it if the chunk has to wait: as a view, it would keep
   * the socket's whole buffer in memory.
   */
  detach(): void {
    if (this.#data !== EMPTY) this.#data = this.#data.slice();
  }

  /**
   * Removes and returns up to `bytesMax` bytes. If they are only a part of a chunk, they are
   * copied, because a view would keep the whole chunk in memory.
   */
  take(bytesMax: number): Uint8Array {
    const data = this.#data;
    const isWhole = this.#at === 0 && data.length <= bytesMax;
    const piece = isWhole ? data : data.slice(this.#at, this.#at + bytesMax);
    this.#at += piece.length;
    if (this.#at === data.length) {
      this.#data = this.#later?.take() ?? EMPTY;
      this.#later = null;
      this.#at = 0;
    }
    return piece;
  }
}

/** The received messages of a call that its handler hasn't been given yet. */
export class RequestQueue {
  /** The bytes that follow the messages, not yet split. */
  readonly data = new ByteQueue();
  readonly #reader: MessageReader;
  /** Complete messages in reverse order: the next message is last. */
  #messages: Uint8Array[] = [];
  #messageBytes = 0;

  constructor(reader: MessageReader) {
    this.#reader = reader;
  }

  /** The memory that the queue takes, not counting the incomplete message in the reader. */
  get bytes(): number {
    return this.#messageBytes + this.data.memoryBytes;
  }

  get isEmpty(): boolean {
    return this.#messages.length === 0 && this.data.length === 0;
  }

  /** The bytes that wait to be handled, not counting the incomplete message in the reader. */
  get waitingBytes(): number {
    return this.#messageBytes + this.data.length;
  }

  /**
   * Adds received bytes. The pieces of a large message go straight into the buffer of that message,
   * unless other bytes wait before them: queueing the pieces would cost more than that one copy.
   */
  push(data: Uint8Array): void {
    while (this.data.length === 0) {
      const bytes = this.#reader.plainBytesIn(data, POOLED_BYTES_MIN);
      if (bytes === 0) break;
      const [message] = this.#reader.read(data.subarray(0, bytes));
      data = data.subarray(bytes);
      if (message === undefined) continue;
      this.#messages.unshift(message);
      this.#messageBytes += MESSAGE_OVERHEAD_BYTES + memoryOf(message);
    }
    this.data.push(data);
  }

  /**
   * The next message; undefined if the next piece of data completes none.
   *
   * @throws {DkvError} REQUEST_TOO_LARGE, MALFORMED
   */
  shift(): Uint8Array | undefined {
    if (this.#messages.length === 0 && this.data.length > 0) this.#split();
    const message = this.#messages.pop();
    if (message !== undefined) {
      this.#messageBytes -= MESSAGE_OVERHEAD_BYTES + memoryOf(message);
    }
    return message;
  }

  #split(): void {
    this.#messages = this.#reader.read(this.data.take(PIECE_BYTES)).reverse();
    for (const message of this.#messages) {
      this.#messageBytes += MESSAGE_OVERHEAD_BYTES + memoryOf(message);
    }
  }
}

/**
 * The bytes that a received message takes, with the unused end of a buffer that is borrowed from
 * the pool (`base/resources/buffer_pool.ts`).
 */
export function memoryOf(message: Uint8Array): number {
  return isBorrowed(message) ? message.buffer.byteLength : message.length;
}

/**
 * Decompresses a message of a request. Responses are never compressed. `encoding` is the header
 * `grpc-encoding`.
 *
 * @throws {DkvError} REQUEST_TOO_LARGE, MALFORMED
 */
export function decompress(
  message: Uint8Array,
  { encoding, bytesMax }: { encoding: string; bytesMax: number },
): Uint8Array {
  const inflate = INFLATERS.get(encoding);
  if (inflate === undefined) {
    const text =
      `The message is compressed with ${encoding}, which is not supported`;
    throw new DkvError("MALFORMED", text);
  }
  try {
    return inflate(message, { maxOutputLength: bytesMax });
  } catch (cause) {
    if ((cause as { code?: string }).code === "ERR_BUFFER_TOO_LARGE") {
      const text =
        `The decompressed message is too large: at most ${bytesMax} bytes`;
      throw new DkvError("REQUEST_TOO_LARGE", text, { cause });
    }
    const text = "The message can't be decompressed";
    throw new DkvError("MALFORMED", text, { cause });
  }
}
