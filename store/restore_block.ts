/**
 * The versions of keys in a step of a restore. Every replica decodes millions of them, so the codec is
 * written by hand.
 *
 * @module
 */

import { Reader, Writer } from "../base/protobuf.ts";
import type { VersionRow } from "./rows.ts";

/** A version of a key, with its revisions from the backup. */
export type RestoredVersion = Omit<VersionRow, "position">;

const LEASE = 1;
const KEY = 2;
const VALUE = 3;
/** The usual maximum size of a version, besides its key and value. */
const VERSION_OVERHEAD_BYTES = 24;

const writer = new Writer();

/** Encodes versions as `proto/entry.proto` describes at RestoreLoad. */
export function encodeVersions(
  versions: readonly RestoredVersion[],
): Uint8Array {
  let bytes = 0;
  for (const { key, value } of versions) bytes += key.length + value.length;
  writer.reset(bytes + VERSION_OVERHEAD_BYTES * versions.length);
  let previous = 0;
  for (const one of versions) {
    // Differences are short, even between the high revisions of a restored database.
    writer.packedInt64(one.revision - previous);
    previous = one.revision;
    const isPut = one.type === "put";
    writer.packedInt64(isPut ? one.version : 0);
    if (isPut) writer.packedInt64(one.revision - one.createRevision);
    if (one.lease !== 0n) writer.sfixed64(LEASE, one.lease);
    writer.latin1(KEY, one.key);
    writer.bytes(VALUE, one.value);
  }
  return writer.finish();
}

/**
 * Decodes versions into rows from `position` on. Their revisions ascend, and values are views of `data`.
 *
 * @throws {DkvError} MALFORMED
 */
export function decodeVersions(
  data: Uint8Array,
  position: number,
): VersionRow[] {
  const reader = new Reader(data, "A block of the backup");
  const rows: VersionRow[] = [];
  for (let revision = 0; reader.more; position++) {
    revision += reader.uint64();
    const version = reader.uint64();
    const type = version === 0 ? "delete" : "put";
    const createRevision = type === "put" ? revision - reader.uint64() : 0;
    let tag = reader.tag();
    let lease = 0n;
    if (tag === (LEASE << 3 | 1) && type === "put") {
      lease = reader.sfixed64();
      tag = reader.tag();
    }
    if (tag !== (KEY << 3 | 2)) throw reader.unexpected(tag);
    const key = reader.latin1();
    if ((tag = reader.tag()) !== (VALUE << 3 | 2)) throw reader.unexpected(tag);
    const value = reader.bytes();
    if (key === "") throw reader.malformed("a key is empty");
    // Each put of a key takes a revision.
    if (type === "put" && (createRevision < 1 || version > revision)) {
      throw reader.malformed(
        `a key from revision ${createRevision} has version ${version} at revision ${revision}`,
      );
    }
    rows.push({
      position,
      revision,
      key,
      type,
      createRevision,
      version,
      lease,
      value,
    });
  }
  return rows;
}
