/**
 * HPACK (RFC 7541): the compression of HTTP/2 headers. Header lists are flat arrays,
 * `[name, value, name, value, …]`, of latin1 strings.
 *
 * @module
 */

import { latin1At } from "../latin1.ts";
import type { ByteBuffer } from "./byte_buffer.ts";

export type Headers = readonly string[];

/** Headers to send. */
export interface HeaderList {
  /** Likely to be sent again: from the second time on, each of them takes one byte. */
  readonly constant: Headers;
  readonly variable?: Headers;
}

/** A header block that can't be decoded. The connection must be closed: its state is lost. */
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

/** RFC 7541, appendix A. Index 1 is the first entry. */
const STATIC_TABLE: Headers = [
  ...[":authority", "", ":method", "GET", ":method", "POST", ":path", "/"],
  ...[":path", "/index.html", ":scheme", "http", ":scheme", "https"],
  ...[":status", "200", ":status", "204", ":status", "206", ":status", "304"],
  ...[":status", "400", ":status", "404", ":status", "500"],
  ...["accept-charset", "", "accept-encoding", "gzip, deflate"],
  ...STATIC_NAMES.split(" ").flatMap((name) => [name, ""]),
];
const STATIC_ENTRIES = STATIC_TABLE.length / 2;

/** The entries that both ends have added, the newest first by index. */
class DynamicTable {
  /** In the order in which they were added, from `#start` on. */
  #entries: string[] = [];
  #start = 0;
  #bytes = 0;
  #bytesMax = TABLE_BYTES;
  /** Changes with every change of the table. */
  generation = 0;

  get length(): number {
    return (this.#entries.length - this.#start) / 2;
  }

  /** The name of an entry. The newest entry has the index 0. */
  name(index: number): string {
    return this.#entries[this.#entries.length - 2 * index - 2]!;
  }

  value(index: number): string {
    return this.#entries[this.#entries.length - 2 * index - 1]!;
  }

  add(name: string, value: string): void {
    this.generation++;
    this.#entries.push(name, value);
    this.#bytes += entryBytes(name, value);
    this.#evict();
  }

  resize(bytesMax: number): void {
    this.generation++;
    this.#bytesMax = bytesMax;
    this.#evict();
  }

  /** The index of an entry; -1 if there is none. */
  find(name: string, value: string): number {
    const entries = this.#entries;
    for (let at = entries.length - 2; at >= this.#start; at -= 2) {
      if (entries[at] === name && entries[at + 1] === value) {
        return (entries.length - 2 - at) / 2;
      }
    }
    return -1;
  }

  #evict(): void {
    while (this.#bytes > this.#bytesMax) {
      const start = this.#start;
      this.#bytes -= entryBytes(
        this.#entries[start]!,
        this.#entries[start + 1]!,
      );
      this.#start += 2;
    }
    if (this.#start > this.#entries.length / 2) {
      this.#entries = this.#entries.slice(this.#start);
      this.#start = 0;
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
   * The last block that did not change the table, and its headers. They are valid until the table
   * changes.
   */
  #knownBlock = new Uint8Array(0);
  #knownHeaders: Headers = [];
  #knownGeneration = -1;

  /** `listBytesMax` limits the size of a decoded list. */
  constructor(listBytesMax: number) {
    this.#listBytesMax = listBytesMax;
  }

  /**
   * Returns the headers, or null if there are too many. The table is up to date in both cases. Equal
   * blocks usually give the same array: most calls of a client have equal headers.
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
      if (isIndexed && index === 0) throw new HpackError("The index is 0");
      const name = index === 0 ? this.#string() : this.#entry(index, 0);
      const value = isIndexed ? this.#entry(index, 1) : this.#string();
      if (isAdded) this.#table.add(name, value);
      listBytes += entryBytes(name, value);
      if (listBytes <= this.#listBytesMax) headers.push(name, value);
    }
    return listBytes <= this.#listBytesMax ? headers : null;
  }

  #entry(index: number, part: 0 | 1): string {
    if (index <= STATIC_ENTRIES) return STATIC_TABLE[2 * index - 2 + part]!;
    const at = index - STATIC_ENTRIES - 1;
    if (at >= this.#table.length) {
      throw new HpackError(`There is no entry ${index}`);
    }
    return part === 0 ? this.#table.name(at) : this.#table.value(at);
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
    const text = decodeHuffman(this.#bytes.subarray(start, end));
    if (text === null) throw new HpackError("A string has an invalid code");
    return text;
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
    let index = this.#table.find(name, value);
    if (index >= 0) index += STATIC_ENTRIES + 1;
    else index = staticIndexOf(name, value);
    if (index > 0) {
      return writeInteger(output, { prefix: 0x80, bits: 7, value: index });
    }
    writeInteger(output, { prefix: 0x40, bits: 6, value: 0 });
    writeString(output, name);
    writeString(output, value);
    this.#table.add(name, value);
  }

  /** Empties both tables, which is simpler than to evict the same entries. */
  #sendSize(output: ByteBuffer): void {
    this.#isResized = false;
    for (const value of [0, this.#bytesMax]) {
      writeInteger(output, { prefix: 0x20, bits: 5, value });
      this.#table.resize(value);
    }
  }
}

/** The index of a complete entry of the static table; 0 if there is none. */
function staticIndexOf(name: string, value: string): number {
  for (let i = 0; i < STATIC_TABLE.length; i += 2) {
    if (STATIC_TABLE[i] === name && STATIC_TABLE[i + 1] === value) {
      return i / 2 + 1;
    }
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
 * The length of each code in bits, in base 36: for the bytes 0 to 255, then for the end of the string.
 * Codes are consecutive numbers in the order of their lengths, then of their bytes, so the lengths
 * define them.
 */
const LENGTHS =
  "dnsssssssoussussssssssusssssssss6aacd68baa8b8666555666666678f6ca" +
  "d67777777777777777777777878djde6f56565666577666567655677777fbeds" +
  "kmkkmmmnmnnnnnonoomnonnnnlmnmnnomlkmmnnlnmmolmnnllmlnmnnkmmmnmmn" +
  "qqkjmnmpqqqrrqopjlqrrqrollqqsrrrkoklmllnmmppooqnqrqqrrrrrsrrrrrq" +
  "u";

const END = 256;
/** A tree of codes: `TREE[2 * node + bit]` is the next node, or `~byte` at the end of a code. */
const TREE = buildTree();

function buildTree(): Int16Array {
  const lengths = Array.from(LENGTHS, (digit) => Number.parseInt(digit, 36));
  const tree = new Int16Array(2 * END);
  let nodes = 1;
  let code = 0;
  for (let bits = 1; bits <= Math.max(...lengths); bits++) {
    code *= 2;
    for (let byte = -1; (byte = lengths.indexOf(bits, byte + 1)) >= 0;) {
      let node = 0;
      for (let bit = bits - 1; bit > 0; bit--) {
        const at = 2 * node + (code >> bit & 1);
        if (tree[at] === 0) tree[at] = nodes++;
        node = tree[at]!;
      }
      tree[2 * node + (code & 1)] = ~byte;
      code++;
    }
  }
  return tree;
}

/** Decodes the bytes to a latin1 string; null if they are not valid. */
function decodeHuffman(bytes: Uint8Array): string | null {
  let text = "";
  let node = 0;
  /** Bits since the last complete code, and whether all of them are ones. */
  let bits = 0;
  let isPadding = true;
  for (const byte of bytes) {
    for (let shift = 7; shift >= 0; shift--) {
      const bit = byte >> shift & 1;
      const next = TREE[2 * node + bit]!;
      bits++;
      if (bit === 0) isPadding = false;
      if (next >= 0) {
        node = next;
        continue;
      }
      if (~next === END) return null;
      text += String.fromCharCode(~next);
      node = 0;
      bits = 0;
      isPadding = true;
    }
  }
  // The last byte is filled with up to 7 ones.
  return bits < 8 && isPadding ? text : null;
}
