/**
 * The versions in a step of a restore. They arrive in the blocks in which replicas store them, so a
 * replica only verifies and indexes each version, and copies whole blocks to its disk.
 *
 * @module
 */

import { DkvError } from "../base/errors.ts";
import { Reader, Writer } from "../base/protobuf.ts";
import { BLOCK_VERSIONS_MAX, VersionCursor } from "./block_meta.ts";
import {
  EXPIRED,
  type PlacedBlock,
  type VersionBlock,
  type VersionView,
} from "./rows.ts";

const META = 1;
const VALUES = 2;
/** The tags and lengths of both fields. */
const FIELD_BYTES_MAX = 12;

const writer = new Writer();

/** Encodes blocks as `proto/entry.proto` describes at RestoreLoad. */
export function encodeBlocks(blocks: readonly VersionBlock[]): Uint8Array {
  let bytes = 0;
  for (const { meta, values } of blocks) bytes += meta.length + values.length;
  writer.reset(bytes + FIELD_BYTES_MAX * blocks.length);
  for (const { meta, values } of blocks) {
    writer.bytes(META, meta);
    writer.bytes(VALUES, values);
  }
  return writer.finish();
}

/**
 * Places the blocks one after the other from `position` on, and verifies them. `visit` gets each
 * version that is valid by itself. The blocks are views of `data`.
 *
 * @throws {DkvError} MALFORMED
 */
export function placeBlocks(
  data: Uint8Array,
  { position, visit }: { position: number; visit(row: VersionView): void },
): PlacedBlock[] {
  const reader = new Reader(data, "A block of the backup");
  const field = (number: number) => {
    const tag = reader.tag();
    if (tag !== (number << 3 | 2)) throw reader.unexpected(tag);
    return reader.bytes();
  };
  const blocks: PlacedBlock[] = [];
  while (reader.more) {
    const block = { position, meta: field(META), values: field(VALUES) };
    position = verifyBlock(block, visit) + 1;
    blocks.push(block);
  }
  return blocks;
}

/** Returns the position of the last version. */
function verifyBlock(
  { position, meta, values }: PlacedBlock,
  visit: (row: VersionView) => void,
): number {
  const row = new VersionCursor(position, meta);
  const end = position + BLOCK_VERSIONS_MAX;
  let last = position - 1;
  while (row.next(-Infinity)) {
    if (row.position <= last || row.position >= end || !isValid(row)) {
      throw malformedRestore(
        `a version of revision ${row.revision} is invalid`,
      );
    }
    last = row.position;
    visit(row);
  }
  const valueBytes = row.valueStart + row.valueBytes;
  if (last < position || last !== row.last || valueBytes !== values.length) {
    throw malformedRestore("the versions of a block don't match its size");
  }
  return last;
}

function isValid(row: VersionView): boolean {
  const { key, revision, createRevision, version, valueBytes } = row;
  if (key.length === 0 || valueBytes < 0 || version < 0) return false;
  if (version === 0) {
    return valueBytes === 0 && row.lease === 0n &&
      (createRevision === 0 || createRevision === EXPIRED);
  }
  // Each put of a key takes a revision.
  return createRevision >= 1 && createRevision <= revision &&
    version <= revision;
}

export function malformedRestore(reason: string): DkvError {
  return new DkvError("MALFORMED", `The restore is malformed: ${reason}`);
}
