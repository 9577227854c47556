/**
 * Writes and reads the numbers and keys inside pages. Unlike the classes of `base/protobuf.ts`,
 * these have no tags and no checks, and begin without a buffer: pages come from this replica's own
 * disk with a checksum, and a node may have thousands of writers.
 *
 * @module
 */

import { toBuffer } from "../../base/bytes.ts";
import { NO_BYTES } from "../../base/protobuf.ts";
import type { Key } from "../range.ts";

const VARINT_BYTES_MAX = 8;

export class ByteWriter {
  /** The first {@linkcode length} bytes are written. A later write may replace the array. */
  buffer: Uint8Array = NO_BYTES;
  length = 0;

  /** Writes a safe integer from 0, seven bits at a time. */
  varint(value: number): void {
    const buffer = this.#withRoom(VARINT_BYTES_MAX);
    let at = this.length;
    for (; value > 0x7fffffff; value = Math.floor(value / 128)) {
      buffer[at++] = value % 128 | 128;
    }
    for (; value > 127; value >>= 7) buffer[at++] = value & 127 | 128;
    buffer[at++] = value;
    this.length = at;
  }

  /** Writes the bytes of a key from the offset `from` on, without a length. */
  key(key: Key, from = 0): void {
    const buffer = this.#withRoom(key.length - from);
    let at = this.length;
    while (from < key.length) buffer[at++] = key.charCodeAt(from++);
    this.length = at;
  }

  /** The written bytes, which are valid until the next write. */
  view(): Uint8Array {
    return this.buffer.subarray(0, this.length);
  }

  #withRoom(bytes: number): Uint8Array {
    if (this.length + bytes <= this.buffer.length) return this.buffer;
    const larger = new Uint8Array(2 * this.length + bytes + 32);
    larger.set(this.view());
    return this.buffer = larger;
  }
}

export class ByteReader {
  readonly data: Uint8Array;
  at: number;

  constructor(data: Uint8Array, at = 0) {
    this.data = data;
    this.at = at;
  }

  get hasMore(): boolean {
    return this.at < this.data.length;
  }

  varint(): number {
    const { data } = this;
    let value = 0;
    // Shifts keep the result a small integer, which V8 stores without allocating.
    for (let shift = 0; shift < 28; shift += 7) {
      const byte = data[this.at++]!;
      value |= (byte & 127) << shift;
      if (byte < 128) return value;
    }
    return value + this.varint() * (1 << 28);
  }

  key(length: number): Key {
    return toBuffer(this.data).toString("latin1", this.at, this.at += length);
  }
}
