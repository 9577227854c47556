/**
 * HPACK (RFC 7541): the compression of HTTP/2 headers. Header lists are flat arrays,
 * `[name, value, name, value, …]`, of latin1 strings.
 *
 * @module
 */

import { latin1At } from "../encoding/latin1.ts";
import type { ByteBuffer } from "./byte_buffer.ts";

export type Headers = readonly string[];

/** Headers to send. */
export interface HeaderList {
  /**
   * Headers that are likely to be sent again. They go into HPACK's table, so from the second time
   * on, each takes one byte.
   */
  readonly constant: Headers;
  /** Headers that change, such as a date. They are sent in full each time. */
  readonly variable?: Headers;
}

/**
 * A header block can't be decoded. The connection must be closed, because the tables of its two
 * ends no longer agree.
 */
export class HpackError extends Error {}

/** The size of each dynamic table in the default settings of HTTP/2. */
const TABLE_BYTES = 4096;
/** RFC 7541, 4.1: what an entry costs in addition to its name and value. */
const ENTRY_OVERHEAD_BYTES = 32;

/** The entries 17 to 61 of the static table, which have no values. */
const STATIC_NAMES =
  "accept-language accept-ranges accept access-control-allow-origin age allow " +
  "authorization cache-control content-disposition content-encoding " +
  "content-language content-length content-location content-range " +
  "content-type cookie date etag expect expires from host if-match " +
  "if-modified-since if-none-match if-range if-unmodified-since last-modified " +
  "link location max-forwards proxy-authenticate proxy-authorization range " +
  "referer refresh retry-after server set-cookie strict-transport-security " +
  "transfer-encoding user-agent vary via www-authenticate";

type Entry = readonly [name: string, value: string];

/** RFC 7541, appendix A. Index 1 is the first entry. */
const STATIC_TABLE: readonly Entry[] = Object.entries({
  ":authority": [""],
  ":method": ["GET", "POST"],
  ":path": ["/", "/index.html"],
  ":scheme": ["http", "https"],
  ":status": ["200", "204", "206", "304", "400", "404", "500"],
  "accept-charset": [""],
  "accept-encoding": ["gzip, deflate"],
}).flatMap(([name, values]) => values.map((value): Entry => [name, value]))
  .concat(STATIC_NAMES.split(" ").map((name): Entry => [name, ""]));

/**
 * The headers that a connection has sent before, to which later blocks refer by index. Both ends
 * keep a copy. The indexes follow the indexes of the static table.
 */
class DynamicTable {
  /** The newest first. There are at most 128. */
  readonly entries: Entry[] = [];
  #bytes = 0;
  bytesMax = TABLE_BYTES;
  /** Changes with every change of the table. */
  generation = 0;

  add(name: string, value: string): void {
    this.entries.unshift([name, value]);
    this.#bytes += entryBytes(name, value);
    this.resize(this.bytesMax);
  }

  /** Evicts the oldest entries until the others fit. */
  resize(bytesMax: number): void {
    this.generation++;
    this.bytesMax = bytesMax;
    while (this.#bytes > bytesMax) {
      this.#bytes -= entryBytes(...this.entries.pop()!);
    }
  }
}

function entryBytes(name: string, value: string): number {
  return name.length + value.length + ENTRY_OVERHEAD_BYTES;
}

/** Decodes the header blocks of one connection, in the order in which they arrive. */
export class HpackDecoder {
  readonly #table = new DynamicTable();
  readonly #listBytesMax: number;
  #bytes: Uint8Array = new Uint8Array(0);
  #at = 0;
  /**
   * A cache of the last block that did not change the table, with its decoded headers. The cache is
   * valid as long as the table has the generation `#knownGeneration`.
   */
  #knownBlock = new Uint8Array(0);
  #knownHeaders: Headers = [];
  #knownGeneration = -1;

  /** `listBytesMax` limits the size of a decoded list. */
  constructor(listBytesMax: number) {
    this.#listBytesMax = listBytesMax;
  }

  /**
   * Returns the headers, or null if the list exceeds the size limit. The table is updated in both
   * cases. A block that equals the previous block usually returns the same array, so that callers
   * can skip their own work for it: most calls of a client have equal headers.
   *
   * @throws {HpackError}
   */
  decode(block: Uint8Array): Headers | null {
    if (this.#isKnown(block)) return this.#knownHeaders;
    const { generation } = this.#table;
    const headers = this.#decode(block);
    if (headers !== null && this.#table.generation === generation) {
      this.#knownBlock = block.slice();
      this.#knownHeaders = headers;
      this.#knownGeneration = generation;
    }
    return headers;
  }

  #isKnown(block: Uint8Array): boolean {
    const known = this.#knownBlock;
    if (
      this.#knownGeneration !== this.#table.generation ||
      known.length !== block.length
    ) return false;
    for (let i = 0; i < known.length; i++) {
      if (known[i] !== block[i]) return false;
    }
    return true;
  }

  #decode(block: Uint8Array): Headers | null {
    this.#bytes = block;
    this.#at = 0;
    const headers: string[] = [];
    let listBytes = 0;
    let mayResize = true;
    while (this.#at < block.length) {
      const first = block[this.#at]!;
      if ((first & 0xe0) === 0x20) {
        if (!mayResize) throw new HpackError("A table size update is late");
        const bytesMax = this.#integer(5);
        if (bytesMax > TABLE_BYTES) {
          throw new HpackError(`A table of ${bytesMax} bytes is too large`);
        }
        this.#table.resize(bytesMax);
        continue;
      }
      mayResize = false;
      const isIndexed = first >= 0x80;
      const isAdded = !isIndexed && first >= 0x40;
      const index = this.#integer(isIndexed ? 7 : isAdded ? 6 : 4);
      const name = index === 0 && !isIndexed
        ? this.#string()
        : this.#entry(index, 0);
      const value = isIndexed ? this.#entry(index, 1) : this.#string();
      if (isAdded) this.#table.add(name, value);
      listBytes += entryBytes(name, value);
      if (listBytes <= this.#listBytesMax) headers.push(name, value);
    }
    return listBytes <= this.#listBytesMax ? headers : null;
  }

  #entry(index: number, part: 0 | 1): string {
    const entry = index <= STATIC_TABLE.length
      ? STATIC_TABLE[index - 1]
      : this.#table.entries[index - STATIC_TABLE.length - 1];
    if (entry === undefined) throw new HpackError(`There is no entry ${index}`);
    return entry[part];
  }

  /** RFC 7541, 5.1: an integer that begins in the low bits of a byte. */
  #integer(bits: number): number {
    const mask = (1 << bits) - 1;
    let value = this.#byte() & mask;
    if (value < mask) return value;
    for (let shift = 0; shift <= 21; shift += 7) {
      const byte = this.#byte();
      value += (byte & 0x7f) * 2 ** shift;
      if (byte < 0x80) return value;
    }
    throw new HpackError("An integer is too large");
  }

  #string(): string {
    const isHuffman = (this.#bytes[this.#at] ?? 0) >= 0x80;
    const length = this.#integer(7);
    const start = this.#at;
    const end = start + length;
    if (end > this.#bytes.length) throw new HpackError("A string is cut short");
    this.#at = end;
    if (!isHuffman) return latin1At(this.#bytes, start, length);
    return decodeHuffman(this.#bytes.subarray(start, end));
  }

  #byte(): number {
    if (this.#at >= this.#bytes.length) {
      throw new HpackError("The block is cut short");
    }
    return this.#bytes[this.#at++]!;
  }
}

/** Encodes the header blocks of one connection, in the order in which they are sent. */
export class HpackEncoder {
  readonly #table = new DynamicTable();
  #bytesMax = TABLE_BYTES;
  #isResized = false;

  /** Call when the peer has set the size of its table. */
  resize(bytesMax: number): void {
    const size = Math.min(bytesMax, TABLE_BYTES);
    if (size === this.#bytesMax) return;
    this.#bytesMax = size;
    this.#isResized = true;
  }

  encode(output: ByteBuffer, { constant, variable = [] }: HeaderList): void {
    if (this.#isResized) this.#sendSize(output);
    for (let i = 0; i < constant.length; i += 2) {
      this.#encodeConstant(output, constant[i]!, constant[i + 1]!);
    }
    for (let i = 0; i < variable.length; i += 2) {
      writeInteger(output, { prefix: 0x00, bits: 4, value: 0 });
      writeString(output, variable[i]!);
      writeString(output, variable[i + 1]!);
    }
  }

  #encodeConstant(output: ByteBuffer, name: string, value: string): void {
    let index = indexIn(this.#table.entries, name, value);
    if (index > 0) index += STATIC_TABLE.length;
    else index = indexIn(STATIC_TABLE, name, value);
    if (index > 0) {
      return writeInteger(output, { prefix: 0x80, bits: 7, value: index });
    }
    writeInteger(output, { prefix: 0x40, bits: 6, value: 0 });
    writeString(output, name);
    writeString(output, value);
    this.#table.add(name, value);
  }

  /**
   * Tells the peer the new size of the table. It first sets the size to 0, which empties the tables
   * of both ends, so that they certainly agree afterwards.
   */
  #sendSize(output: ByteBuffer): void {
    this.#isResized = false;
    for (const value of [0, this.#bytesMax]) {
      writeInteger(output, { prefix: 0x20, bits: 5, value });
      this.#table.resize(value);
    }
  }
}

/** The index of an entry, from 1; 0 if there is none. */
function indexIn(table: readonly Entry[], name: string, value: string): number {
  for (let at = 0; at < table.length; at++) {
    if (table[at]![0] === name && table[at]![1] === value) return at + 1;
  }
  return 0;
}

function writeInteger(
  output: ByteBuffer,
  { prefix, bits, value }: { prefix: number; bits: number; value: number },
): void {
  const mask = (1 << bits) - 1;
  if (value < mask) return output.byte(prefix | value);
  output.byte(prefix | mask);
  let rest = value - mask;
  while (rest >= 0x80) {
    output.byte(rest & 0x7f | 0x80);
    rest >>>= 7;
  }
  output.byte(rest);
}

function writeString(output: ByteBuffer, text: string): void {
  writeInteger(output, { prefix: 0, bits: 7, value: text.length });
  output.latin1(text);
}

// ------------------------------------------------------------------ Huffman code
// Decodes HPACK's Huffman code (RFC 7541, appendix B).

/**
 * The length of each code in bits, in base 36: for the bytes 0 to 255, then for the end of the
 * string. Codes are consecutive numbers in the order of their lengths, then of their bytes, so the
 * lengths define them.
 */
const LENGTHS =
  "dnsssssssoussussssssssusssssssss6aacd68baa8b8666555666666678f6ca" +
  "d67777777777777777777777878djde6f56565666577666567655677777fbeds" +
  "kmkkmmmnmnnnnnonoomnonnnnlmnmnnomlkmmnnlnmmolmnnllmlnmnnkmmmnmmn" +
  "qqkjmnmpqqqrrqopjlqrrqrollqqsrrrkoklmllnmmppooqnqrqqrrrrrsrrrrrq" +
  "u";

const END = 256;
const BITS = Array.from(LENGTHS, (digit) => Number.parseInt(digit, 36));
/** The bytes in the order of their codes. */
const SYMBOLS = [...BITS.keys()].sort((a, b) => BITS[a]! - BITS[b]!);
/** The number of codes of each length. */
const COUNTS = new Uint8Array(Math.max(...BITS) + 1);
for (const bits of BITS) COUNTS[bits]!++;

/** Decodes the bytes to a latin1 string. @throws {HpackError} */
function decodeHuffman(bytes: Uint8Array): string {
  let text = "";
  /** The bits since the last complete code. */
  let bits = 0;
  /**
   * `shorter` counts the codes with fewer than `bits` bits. `offset` is the value of the bits so
   * far, minus the first code of that length. The bits are a complete code if `offset` is below the
   * number of codes of that length.
   */
  let shorter = 0;
  let offset = 0;
  for (const byte of bytes) {
    for (let shift = 7; shift >= 0; shift--) {
      const count = COUNTS[++bits]!;
      offset = 2 * offset + (byte >> shift & 1);
      if (offset >= count) {
        shorter += count;
        offset -= count;
        continue;
      }
      const symbol = SYMBOLS[shorter + offset]!;
      if (symbol === END) throw new HpackError("A string contains its end");
      text += String.fromCharCode(symbol);
      bits = shorter = offset = 0;
    }
  }
  // The last byte is filled with up to 7 ones.
  const ones = (1 << bits) - 1;
  if (bits < 8 && ((bytes.at(-1) ?? 0) & ones) === ones) return text;
  throw new HpackError("A string has an invalid padding");
}
