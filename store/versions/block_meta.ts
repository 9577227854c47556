/**
 * The disk stores consecutive versions of keys together, in blocks. This module encodes a block's
 * "meta": everything about its versions but their values. Files, backups and restores all use this
 * encoding.
 *
 * The meta begins with the position of the last version. For each version follow its position,
 * revision, version number, create revision, length of the value, lease and key. Positions count
 * from the position of the block, so a restore can put a block anywhere without changing its bytes.
 *
 * @module
 */

import { type Key, latin1At } from "../../base/encoding/latin1.ts";
import { Reader, Writer } from "../../base/encoding/protobuf.ts";
import type { LeaseOrDeadline } from "../../proto/formats/deadline.ts";
import type { VersionRow, VersionView } from "../rows.ts";

/**
 * The size up to which a block takes further versions. Four such blocks fill one of SQLite's pages
 * of 8192 bytes. A larger version gets a block of its own.
 */
export const BLOCK_BYTES = 2000;
/** How many bytes the numbers of a version usually take at most, besides its key and its value. */
export const VERSION_OVERHEAD_BYTES = 20;
/**
 * The most versions in a block. Two versions whose positions differ by this number or more are
 * never in the same block.
 */
export const BLOCK_VERSIONS_MAX = BLOCK_BYTES / VERSION_OVERHEAD_BYTES;

// The protobuf field numbers of a version's lease and key. They follow its numbers, which have no
// tags.
const LEASE = 1;
const LEASE_TAG = LEASE << 3 | 1;
const KEY = 2;
/** In backups that precede dkv 0.3.0, a delete may have an id in field 3. Readers skip it. */
const DELETE_ID_TAG = 3 << 3;

const writer = new Writer();

/**
 * Encodes everything but the values of a block's versions. `position` is the row position of the
 * block.
 */
export function encodeMeta(
  position: number,
  versions: readonly VersionRow[],
): Uint8Array {
  writer.reset();
  writer.packedSint64(versions.at(-1)!.position - position);
  let revision = 0;
  for (const row of versions) {
    writer.packedSint64(row.position - position);
    writer.packedSint64(row.revision - revision);
    revision = row.revision;
    writer.packedSint64(row.version);
    writer.packedSint64(revision - row.createRevision);
    writer.packedSint64(row.value.length);
    if (row.lease !== 0n) writer.sfixed64(LEASE, row.lease);
    writer.latin1(KEY, row.key);
  }
  return writer.finish();
}

/**
 * Decodes the versions of a block one by one, into its own fields, so that a scan allocates no
 * object per version. It throws `DkvError` MALFORMED if the block is invalid, which only happens
 * with a block that hasn't been verified yet.
 */
export class VersionCursor implements VersionView {
  position = 0;
  revision = 0;
  version = 0;
  createRevision = 0;
  lease: LeaseOrDeadline = 0n;
  valueBytes = 0;
  /** Where the value begins among the values of the block. */
  valueStart = 0;
  keyBytes = 0;
  /** The position of the last version. */
  readonly last: number;
  readonly #first: number;
  readonly #meta: Uint8Array;
  readonly #reader: Reader;

  constructor(position: number, meta: Uint8Array) {
    this.#first = position;
    this.#meta = meta;
    this.#reader = new Reader(meta, "A block of versions");
    this.last = position + this.#reader.packedSint64();
  }

  get key(): Key {
    return latin1At(this.#meta, this.#reader.at - this.keyBytes, this.keyBytes);
  }

  /** Moves to the next version from position `from` on. False if there is none. */
  next(from = 0): boolean {
    const reader = this.#reader;
    while (reader.more) {
      this.position = this.#first + reader.packedSint64();
      this.revision += reader.packedSint64();
      this.version = reader.packedSint64();
      this.createRevision = this.revision - reader.packedSint64();
      this.valueStart += this.valueBytes;
      this.valueBytes = reader.packedSint64();
      // Only a put can have a lease, and only a delete can have a delete id.
      const tag = reader.tag();
      this.lease = tag === LEASE_TAG ? reader.sfixed64() : 0n;
      if (tag === DELETE_ID_TAG) reader.int64();
      if (tag === LEASE_TAG || tag === DELETE_ID_TAG) reader.tag();
      this.keyBytes = reader.skipBytes();
      if (this.position >= from) return true;
    }
    return false;
  }
}
