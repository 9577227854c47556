/**
 * The encoding of key versions in table `event`. Each row of the table is a block of several
 * versions, because a row in SQLite costs more than the contents of a version.
 *
 * ```text
 *   position          of the first version, even if that version has been removed since
 *   crc               checksum of position, value_crc and meta
 *   value_crc         checksum of value
 *   meta              all versions without their values: see `store/versions/block_meta.ts`
 *   value             the values of all versions, concatenated
 * ```
 *
 * The values are the last column and have their own checksum, so that a scan of the rest never
 * reads the overflow pages of long values.
 *
 * @module
 */

import { Buffer } from "node:buffer";
import { crc32 } from "node:zlib";
import {
  BLOCK_BYTES,
  encodeMeta,
  VERSION_OVERHEAD_BYTES,
  VersionCursor,
} from "../../store/versions/block_meta.ts";
import type {
  PlacedBlock,
  ScannedVersion,
  VersionRow,
  VersionView,
} from "../../store/rows.ts";
import { corruptError } from "./errors.ts";
import { isBlob } from "./row_codec.ts";
import { Reader, Writer } from "../../base/encoding/protobuf.ts";

/** The columns of table `event`, without the values. */
export type BlockMetaColumns = [
  position: number,
  crc: number,
  valueCrc: number,
  meta: Uint8Array,
];

/** The columns of table `event`. */
export type BlockColumns = [...BlockMetaColumns, value: Uint8Array];

/** The size of the numbers before each block in a backup: see {@linkcode packedBlocks}. */
const PACKED_PREFIX_BYTES = 24;

/** The position and `value_crc` of a block, as input for its checksum. Reused for all blocks. */
const sealed = Buffer.alloc(12);
const valueWriter = new Writer();

/** Packs versions, in the order of their positions, into as few blocks as their sizes allow. */
export function blocksOf(versions: readonly VersionRow[]): BlockColumns[] {
  const blocks: BlockColumns[] = [];
  for (let start = 0; start < versions.length;) {
    let end = start;
    let bytes = 0;
    for (; end < versions.length; end++) {
      const { key, value } = versions[end]!;
      bytes += key.length + value.length + VERSION_OVERHEAD_BYTES;
      if (end > start && bytes > BLOCK_BYTES) break;
    }
    const some = versions.slice(start, end);
    blocks.push(blockOf(some[0]!.position, some));
    start = end;
  }
  return blocks;
}

/**
 * Encodes one block. `position` identifies its row: it is the position of the block's first
 * version, or of an earlier version that has been removed since.
 */
export function blockOf(
  position: number,
  versions: readonly VersionRow[],
): BlockColumns {
  const meta = encodeMeta(position, versions);
  return columnsOf({ position, meta, values: valuesOf(versions) });
}

/** Adds the checksums to a block. */
export function columnsOf(
  { position, meta, values }: PlacedBlock,
): BlockColumns {
  const valueCrc = crc32(values);
  return [position, seal(position, { valueCrc, meta }), valueCrc, meta, values];
}

function valuesOf(versions: readonly VersionRow[]): Uint8Array {
  if (versions.length === 1) return versions[0]!.value;
  valueWriter.reset();
  for (const { value } of versions) valueWriter.raw(value);
  return valueWriter.finish();
}

/** The checksum of everything except the values. */
function seal(
  position: number,
  { valueCrc, meta }: { valueCrc: number; meta: Uint8Array },
): number {
  sealed.writeDoubleBE(position, 0);
  sealed.writeUInt32BE(valueCrc, 8);
  return crc32(meta, crc32(sealed));
}

/**
 * Splits a blob of concatenated blocks, as backups contain them, into the columns of each block. A
 * block begins with big-endian numbers: its position (8 bytes), `crc`, `value_crc`, and the lengths
 * of `meta` and `value` (4 bytes each). The bytes of `meta` and `value` follow.
 */
export function* packedBlocks(packed: Uint8Array): Generator<BlockColumns> {
  const view = new DataView(packed.buffer, packed.byteOffset, packed.length);
  for (let at = 0; at + PACKED_PREFIX_BYTES <= packed.length;) {
    const position = view.getUint32(at) * 2 ** 32 + view.getUint32(at + 4);
    const meta = at + PACKED_PREFIX_BYTES;
    const value = meta + view.getUint32(at + 16);
    const end = value + view.getUint32(at + 20);
    yield [
      position,
      view.getUint32(at + 8),
      view.getUint32(at + 12),
      packed.subarray(meta, value),
      packed.subarray(value, end),
    ];
    at = end;
  }
}

/** Verifies both checksums of a block without decoding it. */
export function isIntact(
  [position, crc, valueCrc, meta, value]: BlockColumns,
): boolean {
  return seal(position, { valueCrc, meta }) === crc &&
    crc32(value) === valueCrc;
}

/**
 * Copies the version at a cursor, without its value. The cursor itself changes when it moves on.
 */
export function scannedOf(row: VersionView): ScannedVersion {
  const { position, revision, createRevision, version, lease, valueBytes } =
    row;
  const { key } = row;
  const type = version === 0 ? "delete" : "put";
  return {
    position,
    revision,
    key,
    type,
    createRevision,
    version,
    lease,
    valueBytes,
  };
}

/** A decoded block without its values. */
export class BlockMeta {
  /** The position of the row. */
  readonly position: number;
  /** The position of its last version. */
  readonly last: number;
  readonly meta: Uint8Array;

  /** @throws {DkvError} DATA_CORRUPT, naming `path` */
  constructor(columns: BlockMetaColumns, path: string) {
    const [position, crc, valueCrc, meta] = columns;
    const hasTypes = isBlob(meta) && valueCrc === valueCrc >>> 0;
    if (!hasTypes || seal(position, { valueCrc, meta }) !== crc) {
      throw corruptError(
        path,
        `row ${position} of table event fails its checksum`,
      );
    }
    this.position = position;
    this.meta = meta;
    // `meta` begins with the distance from the row's position to its last version.
    this.last = position + new Reader(meta).packedSint64();
  }

  /** A cursor before the first version. */
  cursor(): VersionCursor {
    return new VersionCursor(this.position, this.meta);
  }
}

/** A decoded block. */
export class Block extends BlockMeta {
  /** The values of all versions. */
  readonly values: Uint8Array;
  #found: VersionCursor | null = null;

  /** @throws {DkvError} DATA_CORRUPT, naming `path` */
  constructor(columns: BlockColumns, path: string) {
    const [position, crc, valueCrc, meta, value] = columns;
    super([position, crc, valueCrc, meta], path);
    if (!isBlob(value) || crc32(value) !== valueCrc) {
      const row = `row ${position} of table event`;
      throw corruptError(path, `a value in ${row} fails its checksum`);
    }
    this.values = value;
  }

  /**
   * The versions in the block, except at the positions in `without`. Their values are views of the
   * row.
   */
  versions(without?: ReadonlySet<number>): VersionRow[] {
    const versions: VersionRow[] = [];
    for (const row = this.cursor(); row.next();) {
      if (!without?.has(row.position)) versions.push(this.#withValue(row));
    }
    return versions;
  }

  /** Returns a new block at the same position with the given versions, which must not be empty. */
  with(versions: readonly VersionRow[]): Block {
    return new Block(blockOf(this.position, versions), "A new block");
  }

  /** The version at a position; undefined if the block doesn't have it. */
  version(position: number): VersionRow | undefined {
    const row = this.#find(position);
    return row && this.#withValue(row);
  }

  /** Like {@linkcode Block.version}, for the value alone. */
  value(position: number): Uint8Array | undefined {
    if (position === this.position && position === this.last) {
      return this.values;
    }
    const row = this.#find(position);
    return row && this.valueAt(row);
  }

  /**
   * Returns a cursor at the version with this position; undefined if the block doesn't have it. The
   * search continues from the previous result if possible, because range reads ask for ascending
   * positions.
   */
  #find(position: number): VersionCursor | undefined {
    let row = this.#found;
    if (row?.position === position) return row;
    if (row === null || row.position > position) row = this.cursor();
    this.#found = row.next(position) ? row : null;
    return this.#found?.position === position ? row : undefined;
  }

  /** The value of the version at which a cursor of this block stands. */
  valueAt({ valueStart, valueBytes }: VersionCursor): Uint8Array {
    return this.values.subarray(valueStart, valueStart + valueBytes);
  }

  #withValue(row: VersionCursor): VersionRow {
    const { position, revision, key, createRevision, version, lease } = row;
    const type = version === 0 ? "delete" : "put";
    const value = this.valueAt(row);
    return {
      position,
      revision,
      key,
      type,
      createRevision,
      version,
      lease,
      value,
    };
  }
}
