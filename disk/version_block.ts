/**
 * The encoding of key versions in table `event`. Each row of the table is a block of several
 * versions, because a row in SQLite costs more than the contents of a version.
 *
 * ```text
 *   position          of the first version
 *   crc               checksum of position, value_crc and meta
 *   value_crc         checksum of value
 *   meta              position of the last version; then for each version: position, revision,
 *                     version number, create revision, length of the value, lease, key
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
import type { ScannedVersion, VersionRow } from "../store/rows.ts";
import { corruptError } from "./errors.ts";
import { isBlob } from "./row_codec.ts";
import { Reader, Writer } from "../base/protobuf.ts";

/** The columns of table `event`, without the values. */
export type BlockMetaColumns = [
  position: number,
  crc: number,
  valueCrc: number,
  meta: Uint8Array,
];

/** The columns of table `event`. */
export type BlockColumns = [...BlockMetaColumns, value: Uint8Array];

/** Four rows of this size fill a page of 8192 bytes. A larger version gets its own block. */
const BLOCK_BYTES = 2000;
/** The usual maximum size of a version, besides its key and value. */
const VERSION_OVERHEAD_BYTES = 20;
const PACKED_PREFIX_BYTES = 24;

// Tagged fields, which follow a version's untagged numbers.
const LEASE = 1;
const LEASE_TAG = LEASE << 3 | 1;
const KEY = 2;
const KEY_TAG = KEY << 3 | 2;

const sealed = Buffer.alloc(12);
const metaWriter = new Writer();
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
 * Encodes one block. `position` is that of its row: the position of its first version, or of an
 * earlier one that has been removed since.
 */
export function blockOf(
  position: number,
  versions: readonly VersionRow[],
): BlockColumns {
  metaWriter.reset();
  metaWriter.packedSint64(versions.at(-1)!.position - position);
  let revision = 0;
  for (const row of versions) {
    metaWriter.packedSint64(row.position - position);
    metaWriter.packedSint64(row.revision - revision);
    revision = row.revision;
    metaWriter.packedSint64(row.version);
    metaWriter.packedSint64(revision - row.createRevision);
    metaWriter.packedSint64(row.value.length);
    if (row.lease !== 0n) metaWriter.sfixed64(LEASE, row.lease);
    metaWriter.latin1(KEY, row.key);
  }
  const meta = metaWriter.finish();
  const value = valuesOf(versions);
  const valueCrc = crc32(value);
  return [position, seal(position, { valueCrc, meta }), valueCrc, meta, value];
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
 * Splits the blocks in a page of a backup. Each has big-endian numbers: its position (8 bytes), `crc`,
 * `value_crc`, and the lengths of `meta` and `value` (4 bytes each). Those two columns follow.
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

/** A decoded block without its values. */
export class BlockMeta {
  /** The position of the row. */
  readonly position: number;
  /** The position of its last version. */
  readonly last: number;
  readonly #meta: Uint8Array;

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
    this.#meta = meta;
    this.last = position + new Reader(meta).packedSint64();
  }

  /** The position of each version and the end of its value, in turns. Decodes no keys. */
  protected valueEnds(): number[] {
    const reader = new Reader(this.#meta);
    reader.packedSint64();
    const numbers: number[] = [];
    for (let end = 0; reader.more;) {
      numbers.push(this.position + reader.packedSint64());
      for (let skipped = 0; skipped < 3; skipped++) reader.int64();
      numbers.push(end += reader.packedSint64());
      for (let tag = 0; tag !== KEY_TAG;) reader.skip(tag = reader.tag());
    }
    return numbers;
  }

  /** Calls `visit` for each version from position `from` on, until it returns false. */
  visit(
    from: number,
    visit: (meta: ScannedVersion, valueStart: number) => boolean,
  ): void {
    const reader = new Reader(this.#meta);
    reader.packedSint64();
    let revision = 0;
    let start = 0;
    while (reader.more) {
      const position = this.position + reader.packedSint64();
      revision += reader.packedSint64();
      const version = reader.packedSint64();
      const createRevision = revision - reader.packedSint64();
      const end = start + reader.packedSint64();
      const tag = reader.tag();
      const lease = tag === LEASE_TAG ? reader.sfixed64() : 0n;
      if (tag === LEASE_TAG) reader.tag();
      if (position < from) reader.skip(KEY_TAG);
      else {
        const key = reader.latin1();
        const type = version === 0 ? "delete" : "put";
        const meta = {
          position,
          revision,
          key,
          type,
          createRevision,
          version,
          lease,
          valueBytes: end - start,
        } as const;
        if (!visit(meta, start)) return;
      }
      start = end;
    }
  }
}

/** A decoded block. */
export class Block extends BlockMeta {
  readonly #value: Uint8Array;
  #valueEnds: number[] | null = null;

  /** @throws {DkvError} DATA_CORRUPT, naming `path` */
  constructor(columns: BlockColumns, path: string) {
    const [position, crc, valueCrc, meta, value] = columns;
    super([position, crc, valueCrc, meta], path);
    checkValues([position, valueCrc, value], path);
    this.#value = value;
  }

  /** All versions in the block. Their values are views of the row. */
  versions(): VersionRow[] {
    const versions: VersionRow[] = [];
    this.visit(0, (meta, start) => {
      versions.push(this.#withValue(meta, start));
      return true;
    });
    return versions;
  }

  /** The version at a position; undefined if the block doesn't have it. */
  version(position: number): VersionRow | undefined {
    let found: VersionRow | undefined;
    this.visit(position, (meta, start) => {
      if (meta.position === position) found = this.#withValue(meta, start);
      return false;
    });
    return found;
  }

  /** Like {@linkcode Block.version}, for the value alone. */
  value(position: number): Uint8Array | undefined {
    if (position === this.position && position === this.last) {
      return this.#value;
    }
    const ends = this.#valueEnds ??= this.valueEnds();
    for (let at = 0; at < ends.length; at += 2) {
      if (ends[at] === position) {
        return this.#value.subarray(at === 0 ? 0 : ends[at - 1], ends[at + 1]);
      }
    }
    return undefined;
  }

  #withValue(meta: ScannedVersion, start: number): VersionRow {
    const { position, revision, key, type, createRevision, version, lease } =
      meta;
    const value = this.#value.subarray(start, start + meta.valueBytes);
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

/** @throws {DkvError} DATA_CORRUPT, naming `path` */
function checkValues(
  [position, valueCrc, value]: [number, number, Uint8Array],
  path: string,
): void {
  if (isBlob(value) && crc32(value) === valueCrc) return;
  throw corruptError(
    path,
    `a value in row ${position} of table event fails its checksum`,
  );
}
