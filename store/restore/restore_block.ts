/**
 * Encodes and verifies the versions in a `load` step of a restore. They arrive in the same blocks
 * in which replicas store them (`store/versions/block_meta.ts`), so a replica only verifies and
 * indexes each version, and copies whole blocks to its disk.
 *
 * @module
 */

import { Reader, Writer } from "../../base/encoding/protobuf.ts";
import { DkvError } from "../../base/errors.ts";
import type { PlacedBlock, VersionBlock, VersionView } from "../rows.ts";
import { BLOCK_VERSIONS_MAX, VersionCursor } from "../versions/block_meta.ts";

const META = 1;
const VALUES = 2;
/** The most bytes that the protobuf tags and lengths of a block's two fields take. */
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
 * Decodes and verifies the blocks in `data`, and gives them consecutive row positions from
 * `position` on. `visit` gets each version after its own fields were checked; the caller must check
 * the order of the revisions. The blocks are views of `data`.
 *
 * @throws {DkvError} MALFORMED
 */
export function* placeBlocks(
  data: Uint8Array,
  { position, visit }: { position: number; visit(row: VersionView): void },
): Generator<PlacedBlock> {
  const reader = new Reader(data, "A block of the backup");
  const field = (number: number) => {
    const tag = reader.tag();
    if (tag !== (number << 3 | 2)) throw reader.unexpected(tag);
    return reader.bytes();
  };
  while (reader.more) {
    const block = { position, meta: field(META), values: field(VALUES) };
    position = verifyBlock(block, visit) + 1;
    yield block;
  }
}

/**
 * Checks the versions of a block and passes each to `visit`. Returns the position of the last
 * version.
 */
function verifyBlock(
  { position, meta, values }: PlacedBlock,
  visit: (row: VersionView) => void,
): number {
  const row = new VersionCursor(position, meta);
  const end = position + BLOCK_VERSIONS_MAX;
  let last = position - 1;
  // By default, `next` skips a version with a negative position, which must be refused instead.
  while (row.next(-Infinity)) {
    if (row.position <= last || row.position >= end || !isValid(row)) {
      throw malformedRestore(
        `a version of revision ${row.revision} is invalid`,
      );
    }
    last = row.position;
    visit(row);
  }
  // `row.last` is the position that the block's meta states for its last version.
  const valueBytes = row.valueStart + row.valueBytes;
  if (last < position || last !== row.last || valueBytes !== values.length) {
    throw malformedRestore("the versions of a block don't match its size");
  }
  return last;
}

function isValid(row: VersionView): boolean {
  const { keyBytes, revision, createRevision, version, valueBytes } = row;
  if (keyBytes === 0 || valueBytes < 0 || version < 0) return false;
  // Version 0 is a delete. Its `createRevision` needn't be 0: there, the store marks the deletes
  // that a TTL or a lease has caused (`store/rows.ts`).
  if (version === 0) {
    return valueBytes === 0 && row.lease === 0n &&
      createRevision >= 0 && createRevision <= revision;
  }
  // Each put of a key needs a revision of its own, so the version number can't exceed the revision.
  return createRevision >= 1 && createRevision <= revision &&
    version <= revision;
}

export function malformedRestore(reason: string): DkvError {
  return new DkvError("MALFORMED", `The restore is malformed: ${reason}`);
}
