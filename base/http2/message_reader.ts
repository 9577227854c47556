/**
 * Splits the data of a call into gRPC messages:
 *
 *     message   compressed (1 byte) │ length (4 bytes) │ payload
 *
 * @module
 */

import { DkvError } from "../errors.ts";
import {
  allocate,
  type Allocator,
  giveBack,
} from "../resources/buffer_pool.ts";
import { uint32 } from "./byte_buffer.ts";

export const PREFIX_BYTES = 5;
/** The reader reserves at most this many bytes for each byte of a message that has arrived. */
const RESERVED_PER_BYTE = 7;

/**
 * A cache of the prefixes of short messages, by the length of the message. In Deno 2.9.3, even a
 * tiny array takes 0.6 µs to allocate.
 */
const PREFIXES = new Array<Uint8Array | undefined>(2048);

/**
 * The five bytes that precede an uncompressed message of `length` bytes. The array may be shared,
 * so the caller must not change it.
 */
export function prefixOf(length: number): Uint8Array {
  if (length >= PREFIXES.length) return newPrefix(length);
  return PREFIXES[length] ??= newPrefix(length);
}

function newPrefix(length: number): Uint8Array {
  // `Uint8Array.of` is slow enough to show in profiles.
  const prefix = new Uint8Array(PREFIX_BYTES);
  for (let at = 1; at < PREFIX_BYTES; at++) prefix[at] = length >> 32 - 8 * at;
  return prefix;
}

/**
 * Decompresses a message.
 *
 * @throws {DkvError} REQUEST_TOO_LARGE, MALFORMED
 */
export type Decompress = (message: Uint8Array) => Uint8Array;

function refuseCompressed(): never {
  const text = "The message is compressed, which is not supported";
  throw new DkvError("MALFORMED", text);
}

const NO_BYTES: Uint8Array = new Uint8Array(0);

export class MessageReader {
  /** Provides the buffers of messages that arrive in pieces. No two messages share a buffer. */
  allocator: Allocator = allocate;
  /**
   * The server sets this while flow control holds the sender back. The reader then reserves little
   * memory for the rest of the message, which is at least a round trip away.
   */
  isThrottled = false;
  readonly #bytesMax: number;
  readonly #decompress: Decompress;
  /**
   * The beginning of an incomplete message. It is a copy, because a view would keep the socket's
   * whole buffer in memory.
   */
  #partial = NO_BYTES;
  /** How much of `#partial` has arrived, with the prefix. */
  #filledBytes = 0;

  constructor(bytesMax: number, decompress: Decompress = refuseCompressed) {
    this.#bytesMax = bytesMax;
    this.#decompress = decompress;
  }

  /** The memory that the incomplete message takes. */
  get partialBytes(): number {
    return this.#partial.length;
  }

  /**
   * How many bytes at the start of `data`, the next input, belong to an uncompressed message of at
   * least `bytesMin` bytes and a valid size. Reading those bytes only copies them, and can't fail.
   */
  plainBytesIn(data: Uint8Array, bytesMin: number): number {
    const filled = this.#filledBytes;
    const start = filled > 0 ? this.#partial : data;
    if ((filled || data.length) < PREFIX_BYTES || start[0] !== 0) return 0;
    const length = uint32(start, 1);
    if (length < bytesMin || length > this.#bytesMax) return 0;
    return Math.min(data.length, PREFIX_BYTES + length - filled);
  }

  /**
   * Returns the messages that `data` completes; they may be views of it.
   *
   * @throws {DkvError} REQUEST_TOO_LARGE, MALFORMED
   */
  read(data: Uint8Array): Uint8Array[] {
    const messages: Uint8Array[] = [];
    let at = 0;
    while (this.#filledBytes > 0 && at < data.length) {
      const wanted = this.#wantedBytes();
      const end = at + wanted - this.#filledBytes;
      this.#append(data.subarray(at, end), wanted);
      at = end;
      if (this.#filledBytes < this.#wantedBytes()) continue;
      const whole = this.#partial;
      this.#partial = NO_BYTES;
      this.#filledBytes = 0;
      const message = whole.subarray(PREFIX_BYTES, wanted);
      messages.push(whole[0] === 0 ? message : this.#decompress(message));
    }
    while (at < data.length) {
      const hasPrefix = data.length - at >= PREFIX_BYTES;
      const end = at + PREFIX_BYTES +
        (hasPrefix ? this.#lengthAt(data, at) : 0);
      if (end > data.length) {
        this.#append(data.subarray(at), end - at);
        break;
      }
      const message = data.subarray(at + PREFIX_BYTES, end);
      messages.push(data[at] === 0 ? message : this.#decompress(message));
      at = end;
    }
    return messages;
  }

  /** The size of the incomplete message with its prefix, as far as the size is known. */
  #wantedBytes(): number {
    if (this.#filledBytes < PREFIX_BYTES) return PREFIX_BYTES;
    return PREFIX_BYTES + this.#lengthAt(this.#partial, 0);
  }

  #append(piece: Uint8Array, wantedBytes: number): void {
    const filled = this.#filledBytes + piece.length;
    const old = this.#partial;
    if (filled > old.length) {
      // Reserve the rest of a large message at once, because doubling the buffer would copy it
      // several times. But do so only when a part of it has arrived: otherwise, five bytes that
      // announce a large message would be enough to take that much memory.
      const isEarned = !this.isThrottled &&
        wantedBytes - filled <= RESERVED_PER_BYTE * filled;
      const grownBytes = Math.ceil((this.isThrottled ? 1.25 : 2) * old.length);
      this.#partial = this.allocator(
        isEarned ? wantedBytes : Math.max(filled, grownBytes),
      );
      this.#partial.set(old.subarray(0, this.#filledBytes));
      giveBack(old);
    }
    this.#partial.set(piece, this.#filledBytes);
    this.#filledBytes = filled;
  }

  #lengthAt(bytes: Uint8Array, at: number): number {
    const length = uint32(bytes, at + 1);
    if (length <= this.#bytesMax) return length;
    throw new DkvError(
      "REQUEST_TOO_LARGE",
      `The message is too large: ${length} bytes, at most ${this.#bytesMax}`,
    );
  }
}
