/**
 * A page of a run: sorted keys, each with a value. A search works on the bytes, so a page needn't
 * be decoded when it comes from the disk.
 *
 * ```text
 *   width   count   offsets of keys   offsets of values   prefix   rests of keys   values
 *   2       3       4 numbers         3 numbers           user/    ann bob eve     … … …
 * ```
 *
 * The first byte is the width of the count and of the offsets: 2 bytes, or 4 in a page with very
 * long keys. The prefix that all keys share is stored once.
 *
 * @module
 */

import type { Key } from "../range.ts";
import { ByteReader, ByteWriter } from "./buffers.ts";

const NARROW_BYTES_MAX = 0xffff;

export class SortedPage {
  readonly data: Uint8Array;
  readonly count: number;
  /** The page as a string, from which keys are cut. Empty until a key is needed. */
  #text = "";
  #prefix = "";

  constructor(data: Uint8Array) {
    this.data = data;
    this.count = numberAt(data, 0);
  }

  keyAt(at: number): Key {
    const { data, count } = this;
    if (this.#text === "") {
      this.#text = new ByteReader(data).key(numberAt(data, 1 + count));
      this.#prefix = this.#text.slice(
        tableBytes(count, data[0]!),
        numberAt(data, 1),
      );
    }
    return this.#prefix +
      this.#text.slice(numberAt(data, 1 + at), numberAt(data, 2 + at));
  }

  valueAt(at: number): ByteReader {
    return new ByteReader(this.data, numberAt(this.data, 2 + this.count + at));
  }

  /** The index of a key. If the page lacks the key, `~index` of the first key after it. */
  search(key: Key): number {
    const { data, count } = this;
    const prefixStart = tableBytes(count, data[0]!);
    const prefixBytes = numberAt(data, 1) - prefixStart;
    for (let at = 0; at < prefixBytes; at++) {
      if (at === key.length) return ~0;
      const order = data[prefixStart + at]! - key.charCodeAt(at);
      if (order !== 0) return order > 0 ? ~0 : ~count;
    }
    let low = 0;
    for (let high = count; low < high;) {
      const middle = low + high >>> 1;
      const order = this.#compareRest(middle, key, prefixBytes);
      if (order === 0) return middle;
      if (order < 0) low = middle + 1;
      else high = middle;
    }
    return ~low;
  }

  /** The number of keys before `key`. */
  countBefore(key: Key): number {
    const at = this.search(key);
    return at < 0 ? ~at : at;
  }

  /** The index of the last key up to `key`; 0 if all keys are later. */
  lastUpTo(key: Key): number {
    const at = this.search(key);
    return at < 0 ? Math.max(0, ~at - 1) : at;
  }

  /** Negative if the key at an index sorts before `key`, which begins with the page's prefix. */
  #compareRest(index: number, key: Key, prefixBytes: number): number {
    const { data } = this;
    const start = numberAt(data, 1 + index) - prefixBytes;
    const length = numberAt(data, 2 + index) - start;
    const shared = Math.min(length, key.length);
    for (let at = prefixBytes; at < shared; at++) {
      const order = data[start + at]! - key.charCodeAt(at);
      if (order !== 0) return order;
    }
    return length - key.length;
  }
}

/** Collects the keys of one page after the other, in ascending order. */
export class PageBuilder {
  /** Takes the value of a key, before {@linkcode add} gets the key. */
  readonly values: ByteWriter = new ByteWriter();
  #keys: Key[] = [];
  #valueEnds: number[] = [];
  #keyBytes = 0;
  #prefixBytes = 0;

  get count(): number {
    return this.#keys.length;
  }

  /**
   * Adds a key with the value that was written last. Returns false instead if the page has keys and
   * would exceed `bytesMax`. The value then stays for the next page.
   */
  add(key: Key, bytesMax = Infinity): boolean {
    const { count } = this;
    const prefixBytes = count === 0
      ? key.length
      : sharedBytes(this.#keys[0]!, key, this.#prefixBytes);
    const keyBytes = this.#keyBytes + key.length;
    const bytes = tableBytes(count + 1, 2) + keyBytes - count * prefixBytes +
      this.values.length;
    if (count > 0 && bytes > bytesMax) return false;
    this.#keys.push(key);
    this.#valueEnds.push(this.values.length);
    this.#keyBytes = keyBytes;
    this.#prefixBytes = prefixBytes;
    return true;
  }

  /** Returns the page, which must have a key, and begins the next page. */
  finish(): Uint8Array {
    const { count, values } = this;
    const valueBytes = this.#valueEnds.at(-1)!;
    const bodyBytes = this.#keyBytes - (count - 1) * this.#prefixBytes +
      valueBytes;
    const width = tableBytes(count, 2) + bodyBytes <= NARROW_BYTES_MAX ? 2 : 4;
    const page = new ByteWriter();
    page.length = tableBytes(count, width);
    const data = page.buffer = new Uint8Array(page.length + bodyBytes);
    const valuesStart = data.length - valueBytes;
    data[0] = width;
    setNumber(data, 0, count);
    page.key(this.#keys[0]!.slice(0, this.#prefixBytes));
    for (let at = 0; at < count; at++) {
      setNumber(data, 1 + at, page.length);
      setNumber(
        data,
        2 + count + at,
        valuesStart + (at && this.#valueEnds[at - 1]!),
      );
      page.key(this.#keys[at]!, this.#prefixBytes);
    }
    setNumber(data, 1 + count, valuesStart);
    data.set(values.buffer.subarray(0, valueBytes), valuesStart);

    values.buffer.copyWithin(0, valueBytes, values.length);
    values.length -= valueBytes;
    this.#keys = [];
    this.#valueEnds = [];
    this.#keyBytes = 0;
    return data;
  }
}

/** The shortest key that sorts after `before`, but not after `key`. */
export function separator(before: Key, key: Key): Key {
  return key.slice(0, sharedBytes(before, key, before.length) + 1);
}

/** The length of the common prefix of two keys, up to `bytesMax`. */
function sharedBytes(a: Key, b: Key, bytesMax: number): number {
  const end = Math.min(bytesMax, b.length);
  let at = 0;
  while (at < end && a.charCodeAt(at) === b.charCodeAt(at)) at++;
  return at;
}

/** The size of everything before the prefix. */
function tableBytes(count: number, width: number): number {
  return 1 + (2 + 2 * count) * width;
}

/** Reads the count (index 0) or an offset. */
function numberAt(data: Uint8Array, index: number): number {
  const width = data[0]!;
  const at = 1 + index * width;
  const low = data[at]! | data[at + 1]! << 8;
  return width === 2 ? low : low | data[at + 2]! << 16 | data[at + 3]! << 24;
}

function setNumber(data: Uint8Array, index: number, value: number): void {
  const width = data[0]!;
  for (let byte = 0; byte < width; byte++) {
    data[1 + index * width + byte] = value >> 8 * byte;
  }
}
