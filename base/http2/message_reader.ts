/**
 * Splits the data of a call into gRPC messages:
 *
 *     message   compressed (1 byte) │ length (4 bytes) │ payload
 *
 * @module
 */

import { DkvError } from "../errors.ts";
import { ByteBuffer, uint32 } from "./byte_buffer.ts";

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

export class MessageReader {
  readonly #bytesMax: number;
  readonly #decompress: Decompress;
  /**
   * The beginning of an incomplete message. It is a copy, because a view would keep the socket's
   * whole buffer in memory.
   */
  #partial: ByteBuffer | null = null;

  constructor(bytesMax: number, decompress: Decompress = refuseCompressed) {
    this.#bytesMax = bytesMax;
    this.#decompress = decompress;
  }

  /** The memory that the incomplete message takes. */
  get partialBytes(): number {
    return this.#partial?.capacity ?? 0;
  }

  /**
   * Returns the messages that `data` completes; they may be views of it.
   *
   * @throws {DkvError} REQUEST_TOO_LARGE, MALFORMED
   */
  read(data: Uint8Array): Uint8Array[] {
    let bytes = data;
    if (this.#partial !== null) {
      this.#partial.append(data);
      const partial = this.#partial.view();
      if (partial.length < PREFIX_BYTES) return [];
      const missing = PREFIX_BYTES + this.#lengthAt(partial, 0) -
        partial.length;
      if (missing > 0) {
        // Reserve the rest of a large message at once, because doubling the buffer would copy it
        // several times. But do so only when a part of it has arrived: otherwise, five bytes that
        // announce a large message would be enough to take that much memory.
        if (missing <= RESERVED_PER_BYTE * partial.length) {
          this.#partial.reserve(missing);
        }
        return [];
      }
      bytes = this.#partial.take();
      this.#partial = null;
    }
    const messages: Uint8Array[] = [];
    let at = 0;
    while (bytes.length - at >= PREFIX_BYTES) {
      const end = at + PREFIX_BYTES + this.#lengthAt(bytes, at);
      if (end > bytes.length) break;
      const message = bytes.subarray(at + PREFIX_BYTES, end);
      messages.push(bytes[at] === 0 ? message : this.#decompress(message));
      at = end;
    }
    if (at < bytes.length) {
      this.#partial = new ByteBuffer();
      this.#partial.append(bytes.subarray(at));
    }
    return messages;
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
