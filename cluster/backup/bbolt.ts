/**
 * Reads a file of bbolt, the B+tree in which etcd keeps its state (go.etcd.io/bbolt 1.3 and 1.4,
 * format 2, little-endian). It holds one page per level of a tree in memory.
 *
 * ```text
 *   page     id u64, flags u16, count u16, overflow pages u32; then `count` elements of 16 bytes
 *   meta     magic u32, format u32, page size u32, flags u32, root page u64, …,
 *            transaction u64, FNV-1a checksum u64
 *   branch   offset u32, key size u32, child page u64
 *   leaf     flags u32, offset u32, key size u32, value size u32;
 *            the offset counts from the element
 *   bucket   a value in the root's tree: root page u64, sequence u64;
 *            with root 0, the bucket's only page follows
 * ```
 *
 * bbolt's data pages have no checksums. So this module finds damage to their structure, but not
 * damage inside keys and values.
 *
 * @module
 */

import { Buffer } from "node:buffer";
import { DkvError } from "../../base/errors.ts";
import { headOf } from "../../base/files/files.ts";
import { damagedBackup, invalidBackup } from "./frame.ts";
import { onFile } from "../../base/files/file_errors.ts";

const MAGIC = 0xED0CDAED;
const FORMAT = 2;
/** The size of a page's header, of an element, and of a bucket's header. */
const UNIT_BYTES = 16;
/** The offsets of the fields in a meta page. Pages 0 and 1 are the meta pages. */
const META = {
  magic: 16,
  format: 20,
  pageBytes: 24,
  root: 32,
  transaction: 64,
  checksum: 72,
  end: 80,
} as const;
const FNV = { offset: 0xcbf29ce484222325n, prime: 0x100000001b3n };
const BRANCH = 1;
const LEAF = 2;
/** Each branch has at least two children, so no file is large enough for a deeper tree. */
const DEPTH_MAX = 48;

export interface BoltEntry {
  readonly key: Buffer;
  readonly value: Buffer;
}

/** True if the file at `path` begins with the magic number of bbolt. */
export function isBolt(path: string): boolean {
  return headOf(path, META.end).readUInt32LE(META.magic) === MAGIC;
}

/**
 * The entries of a top-level bucket in the order of their keys.
 *
 * @throws {DkvError} BACKUP_INVALID, FORMAT_UNSUPPORTED
 */
export function* readBucket(path: string, name: string): Generator<BoltEntry> {
  using file = Deno.openSync(path);
  const pages = new Pages(file, path);
  for (const { key, value } of pages.entries(pages.root())) {
    if (key.toString() !== name) continue;
    const root = pages.slice(value, 0, UNIT_BYTES).readBigUInt64LE();
    return yield* pages.entries(
      root === 0n ? value.subarray(UNIT_BYTES) : pages.read(root),
    );
  }
  const problem = `is damaged, or not from etcd: it has no bucket ${name}`;
  throw invalidBackup(path, problem);
}

function isIntactMeta(page: Buffer): boolean {
  const checksum = page.subarray(META.magic, META.checksum).reduce(
    (hash, byte) => BigInt.asUintN(64, (hash ^ BigInt(byte)) * FNV.prime),
    FNV.offset,
  );
  return checksum === page.readBigUInt64LE(META.checksum);
}

/** The pages of a file, for one pass over a tree. */
class Pages {
  readonly #file: Deno.FsFile;
  readonly #path: string;
  readonly #fileBytes: number;
  readonly #pageBytes: number;
  /**
   * The size of all pages that were read so far. An intact tree has each page once, so if this
   * exceeds the size of the file, pages overlap or form a cycle.
   */
  #passedBytes = 0;

  constructor(file: Deno.FsFile, path: string) {
    this.#file = file;
    this.#path = path;
    this.#fileBytes = file.statSync().size;
    const meta = this.#bytesAt(0, META.end);
    const format = meta.readUInt32LE(META.format);
    if (format !== FORMAT) {
      throw new DkvError(
        "FORMAT_UNSUPPORTED",
        `${path} has format ${format} of bbolt, but dkv reads format ${FORMAT}`,
      );
    }
    this.#pageBytes = meta.readUInt32LE(META.pageBytes);
    if (this.#pageBytes < META.end) {
      this.#fail(`its pages have ${this.#pageBytes} bytes`);
    }
  }

  /**
   * Reads the root page of the tree of buckets. bbolt's transactions write the two meta pages in
   * turn, so the meta page with the higher transaction id names the current root.
   */
  root(): Buffer {
    const [even, odd] = [this.read(0n), this.read(1n)];
    if (![even, odd].every(isIntactMeta)) {
      this.#fail("a meta page fails its checksum");
    }
    const isOddNewer = odd.readBigUInt64LE(META.transaction) >
      even.readBigUInt64LE(META.transaction);
    return this.read((isOddNewer ? odd : even).readBigUInt64LE(META.root));
  }

  /** A page with its overflow pages. */
  read(id: bigint): Buffer {
    const offset = Number(id) * this.#pageBytes;
    const first = this.#bytesAt(offset, this.#pageBytes);
    if (first.readBigUInt64LE() !== id) this.#fail(`page ${id} has another id`);
    const bytes = (1 + first.readUInt32LE(12)) * this.#pageBytes;
    this.#passedBytes += bytes;
    if (this.#passedBytes > this.#fileBytes) this.#fail("its pages overlap");
    return bytes === first.length ? first : this.#bytesAt(offset, bytes);
  }

  *entries(page: Buffer, depth = 0): Generator<BoltEntry> {
    const header = this.slice(page, 0, UNIT_BYTES);
    const flags = header.readUInt16LE(8);
    if ((flags !== BRANCH && flags !== LEAF) || depth > DEPTH_MAX) {
      this.#fail(`page ${header.readBigUInt64LE()} is not part of a tree`);
    }
    const { length: end } = this.slice(
      page,
      0,
      (1 + header.readUInt16LE(10)) * UNIT_BYTES,
    );
    // bbolt writes the keys and values right after the elements, without gaps.
    let start = end;
    for (let at = UNIT_BYTES; at < end; at += UNIT_BYTES) {
      const field = flags === BRANCH ? at : at + 4;
      if (at + page.readUInt32LE(field) !== start) {
        this.#fail(
          `the entries of page ${header.readBigUInt64LE()} don't adjoin`,
        );
      }
      const key = this.slice(page, start, page.readUInt32LE(field + 4));
      start += key.length;
      if (flags === BRANCH) {
        yield* this.entries(this.read(page.readBigUInt64LE(at + 8)), depth + 1);
        continue;
      }
      const value = this.slice(page, start, page.readUInt32LE(at + 12));
      start += value.length;
      yield { key, value };
    }
  }

  slice(page: Buffer, start: number, bytes: number): Buffer {
    if (start + bytes > page.length) {
      this.#fail("an entry extends beyond its page");
    }
    return page.subarray(start, start + bytes);
  }

  #bytesAt(offset: number, length: number): Buffer {
    const endsEarly = () =>
      this.#fail(`it ends before byte ${offset + length}`);
    if (offset + length > this.#fileBytes) endsEarly();
    const bytes = Buffer.alloc(length);
    this.#file.seekSync(offset, Deno.SeekMode.Start);
    for (let at = 0; at < length;) {
      const rest = bytes.subarray(at);
      at += onFile(this.#path, () => this.#file.readSync(rest)) ?? endsEarly();
    }
    return bytes;
  }

  #fail(reason: string): never {
    throw damagedBackup(this.#path, reason);
  }
}
