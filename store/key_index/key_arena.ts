/**
 * The bytes of all keys of the key index (`key_index.ts`), packed into arrays. A JavaScript string
 * for each key would take 26 bytes more, and the garbage collector would have to visit every
 * string.
 *
 * ```text
 *   id       1      2        3     4
 *   span     0, 3   none     7, 1  3, 4       start and length
 *   bytes    a / 1 a / 2 2 b · · ·            one array for 1,024 ids
 * ```
 *
 * @module
 */

import { latin1At } from "../../base/latin1.ts";
import type { Key } from "../range.ts";

/**
 * The arena copies at most this many bytes of a key, called the key's head. For a key of this
 * length or more, it also keeps the whole string. So listing a long key copies nothing, and the
 * engine's fast comparison of strings compares it.
 */
const HEAD_BYTES_MAX = 255;
const LENGTH_BITS = 8;
const CHUNK_BITS = 10;
const CHUNK_KEYS = 1 << CHUNK_BITS;
/** A chunk allocates this share of spare bytes, so that it isn't copied for each new key. */
const SPARE_PART = 1 / 8;
/**
 * A chunk grows by at most this factor at once. A node may have thousands of groups with few keys,
 * and room for a full chunk in each group would waste memory.
 */
const GROWTH_MAX = 8;
const NO_BYTES = new Uint8Array(0);

/**
 * A reusable pointer to the bytes of a key, so that searches allocate no strings. `ofString` and
 * `ofBytes` make the view point to another key.
 */
export class KeyView {
  /**
   * Holds the head of the key (its first 255 bytes at most) from `start` on, in `headBytes` bytes.
   */
  bytes: Uint8Array = NO_BYTES;
  start = 0;
  headBytes = 0;
  /** The whole key if it has `HEAD_BYTES_MAX` bytes or more; otherwise null. */
  long: Key | null = null;
  #copy = NO_BYTES;

  ofString(key: Key): this {
    if (this.#copy === NO_BYTES) this.#copy = new Uint8Array(HEAD_BYTES_MAX);
    const copy = this.bytes = this.#copy;
    const length = this.headBytes = Math.min(key.length, HEAD_BYTES_MAX);
    for (let at = 0; at < length; at++) copy[at] = key.charCodeAt(at);
    this.start = 0;
    this.long = length === HEAD_BYTES_MAX ? key : null;
    return this;
  }

  /** Points to a key in `bytes` without copying it. The view is valid until these bytes change. */
  ofBytes(bytes: Uint8Array, start: number, length: number): this {
    this.bytes = bytes;
    this.start = start;
    this.headBytes = Math.min(length, HEAD_BYTES_MAX);
    this.long = length < HEAD_BYTES_MAX ? null : latin1At(bytes, start, length);
    return this;
  }

  get length(): number {
    return this.long === null ? this.headBytes : this.long.length;
  }

  /** The byte of the key at an offset; -1 after the end of the key. */
  byteAt(at: number): number {
    if (at < this.headBytes) return this.bytes[this.start + at]!;
    return at < this.length ? this.long!.charCodeAt(at) : -1;
  }

  /** Like the method of strings. It makes no string of the key, because every write calls it. */
  startsWith(prefix: string): boolean {
    if (this.long !== null) return this.long.startsWith(prefix);
    if (prefix.length > this.headBytes) return false;
    for (let at = 0; at < prefix.length; at++) {
      if (this.bytes[this.start + at] !== prefix.charCodeAt(at)) return false;
    }
    return true;
  }

  toString(): Key {
    return this.long ?? latin1At(this.bytes, this.start, this.headBytes);
  }
}

/** The keys of `CHUNK_KEYS` consecutive ids. */
class Chunk {
  bytes: Uint8Array;
  /** The offset in `bytes` at which the next key will be stored. */
  end = 0;
  /**
   * For each id, the offset and the length of its bytes, packed into one number; 0 for an id
   * without a key.
   */
  readonly spans = new Int32Array(CHUNK_KEYS);
  long: Map<number, Key> | null = null;

  constructor(expectedBytes: number) {
    this.bytes = new Uint8Array(Math.ceil(expectedBytes * (1 + SPARE_PART)));
  }

  /**
   * Copies the keys to a new array, without the bytes of deleted keys. The new array has room for a
   * key of `moreBytes`, and for the keys that the chunk's unused ids will probably get.
   */
  repack(moreBytes: number): void {
    const { bytes: old, spans } = this;
    let keys = 1;
    let total = moreBytes;
    for (const span of spans) {
      if (span !== 0) keys++;
      total += span & HEAD_BYTES_MAX;
    }
    const fullBytes = total *
      Math.max(1, Math.min(GROWTH_MAX, CHUNK_KEYS / keys));
    const bytes = new Uint8Array(Math.ceil(fullBytes * (1 + SPARE_PART)));
    let end = 0;
    for (let at = 0; at < CHUNK_KEYS; at++) {
      const length = spans[at]! & HEAD_BYTES_MAX;
      if (length === 0) continue;
      const start = spans[at]! >> LENGTH_BITS;
      spans[at] = end << LENGTH_BITS | length;
      for (let i = 0; i < length; i++) bytes[end++] = old[start + i]!;
    }
    this.bytes = bytes;
    this.end = end;
  }
}

/**
 * Stores keys by their ids. Ids are small positive integers, and a new id is at most one above the
 * highest id so far.
 */
export class KeyArena {
  readonly #chunks: Chunk[] = [];

  /** Stores a copy of a key under an id, which must not have a key yet. */
  add(id: number, key: KeyView): void {
    // A new chunk starts with the size of the previous chunk, because its keys are probably as
    // long. Otherwise it would be copied several times while it grows.
    const chunk = this.#chunks[id >>> CHUNK_BITS] ??= new Chunk(
      this.#chunks.at(-1)?.end ?? 0,
    );
    const { bytes: from, start, headBytes, long } = key;
    if (chunk.end + headBytes > chunk.bytes.length) chunk.repack(headBytes);
    const { bytes, end } = chunk;
    for (let at = 0; at < headBytes; at++) bytes[end + at] = from[start + at]!;
    chunk.spans[id % CHUNK_KEYS] = end << LENGTH_BITS | headBytes;
    chunk.end += headBytes;
    if (long !== null) (chunk.long ??= new Map()).set(id, long);
  }

  delete(id: number): void {
    const { spans, long } = this.#chunks[id >>> CHUNK_BITS]!;
    spans[id % CHUNK_KEYS] = 0;
    long?.delete(id);
  }

  /** Makes `view` point to the key of an id. */
  view(id: number, view: KeyView): KeyView {
    const { bytes, spans, long } = this.#chunks[id >>> CHUNK_BITS]!;
    const span = spans[id % CHUNK_KEYS]!;
    view.bytes = bytes;
    view.start = span >> LENGTH_BITS;
    view.headBytes = span & HEAD_BYTES_MAX;
    view.long = view.headBytes === HEAD_BYTES_MAX ? long!.get(id)! : null;
    return view;
  }

  key(id: number): Key {
    return this.view(id, stored).toString();
  }

  /** About how many bytes of memory the key of an id takes. */
  bytesOf(id: number): number {
    const { headBytes, long } = this.view(id, stored);
    return headBytes + (long === null ? 0 : long.length);
  }

  /**
   * Negative if the key of an id comes before another key, 0 if they are equal, otherwise positive.
   * Unless the result is 0, its absolute value is one more than the number of bytes with which the
   * heads of both keys begin alike. `known` such bytes aren't compared again.
   */
  compare(id: number, other: KeyView, known = 0): number {
    const { bytes, spans, long } = this.#chunks[id >>> CHUNK_BITS]!;
    const span = spans[id % CHUNK_KEYS]!;
    const start = span >> LENGTH_BITS;
    const headBytes = span & HEAD_BYTES_MAX;
    const { bytes: otherBytes, start: otherStart } = other;
    const shared = Math.min(headBytes, other.headBytes);
    for (let at = known; at < shared; at++) {
      const difference = bytes[start + at]! - otherBytes[otherStart + at]!;
      if (difference !== 0) return difference < 0 ? -at - 1 : at + 1;
    }
    if (shared < HEAD_BYTES_MAX) {
      return Math.sign(headBytes - other.headBytes) * (shared + 1);
    }
    const key = long!.get(id)!;
    if (key === other.long) return 0;
    return key < other.long! ? -shared - 1 : shared + 1;
  }
}

const stored = new KeyView();
