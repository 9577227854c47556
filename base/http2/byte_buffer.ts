/**
 * A growing buffer for bytes that are written once and taken as a whole, such as the frames that an
 * HTTP/2 connection sends next. The memory is reused.
 *
 * @module
 */

import { allocate } from "../resources/buffer_pool.ts";

const NO_BYTES = new Uint8Array(0);
const BYTES_MIN = 4096;
/**
 * Once its bytes have been taken, a buffer above this size is replaced by a small buffer. A node
 * may have thousands of buffers, and each would otherwise stay at its peak size.
 */
const KEPT_BYTES_MAX = 16 * 1024;

export class ByteBuffer {
  #bytes = new Uint8Array(BYTES_MIN);
  #length = 0;

  get length(): number {
    return this.#length;
  }

  /** The size of the buffer in memory. */
  get capacity(): number {
    return this.#bytes.length;
  }

  byte(value: number): void {
    if (this.#length === this.#bytes.length) this.#grow(1);
    this.#bytes[this.#length++] = value;
  }

  uint32(value: number): void {
    if (this.#length + 4 > this.#bytes.length) this.#grow(4);
    const bytes = this.#bytes;
    bytes[this.#length++] = value >>> 24;
    bytes[this.#length++] = value >>> 16;
    bytes[this.#length++] = value >>> 8;
    bytes[this.#length++] = value;
  }

  append(bytes: Uint8Array): void {
    this.reserve(bytes.length);
    this.#bytes.set(bytes, this.#length);
    this.#length += bytes.length;
  }

  /**
   * Appends a few bytes of another buffer. Copying them one by one is faster than making a view.
   */
  appendFrom(other: ByteBuffer, start: number, end: number): void {
    this.reserve(end - start);
    const bytes = this.#bytes;
    for (let at = start; at < end; at++) {
      bytes[this.#length++] = other.#bytes[at]!;
    }
  }

  /** Appends the code units of a latin1 string. */
  latin1(text: string): void {
    const { length } = text;
    this.reserve(length);
    const bytes = this.#bytes;
    let at = this.#length;
    for (let i = 0; i < length; i++) bytes[at++] = text.charCodeAt(i);
    this.#length = at;
  }

  /** All bytes, valid until the next change. */
  view(): Uint8Array {
    return this.#bytes.subarray(0, this.#length);
  }

  /** Makes room for more bytes in one step. */
  reserve(bytes: number): void {
    if (this.#length + bytes > this.#bytes.length) this.#grow(bytes);
  }

  /**
   * Returns all bytes and empties the buffer. Later writes don't change the returned bytes, unless
   * the caller gives them to the buffer pool.
   */
  take(): Uint8Array {
    if (this.#length === 0) return NO_BYTES;
    // `clear` drops a large array anyway, so the caller can have it without a copy. But if much of
    // the array is unused, a copy keeps less memory alive.
    const isHandedOver = this.capacity > KEPT_BYTES_MAX &&
      this.#length > this.capacity * 7 / 8;
    const taken = isHandedOver
      ? this.view()
      : this.#bytes.slice(0, this.#length);
    this.clear();
    return taken;
  }

  clear(): void {
    this.#length = 0;
    if (this.#bytes.length > KEPT_BYTES_MAX) {
      this.#bytes = new Uint8Array(BYTES_MIN);
    }
  }

  #grow(more: number): void {
    const needed = this.#length + more;
    const bytes = allocate(Math.max(needed, 2 * this.#bytes.length));
    bytes.set(this.#bytes.subarray(0, this.#length));
    this.#bytes = bytes;
  }
}

/** Reads an unsigned big-endian integer of four bytes. */
export function uint32(bytes: Uint8Array, at: number): number {
  return (bytes[at]! << 24 | bytes[at + 1]! << 16 | bytes[at + 2]! << 8 |
    bytes[at + 3]!) >>> 0;
}
