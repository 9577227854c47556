/**
 * One version of a key in a tree (`tree.ts`), and its encoding in memtables, logs and runs. A
 * version is a put, or a _tombstone_, which records a delete. It has no value, only the position of
 * the row that has the value.
 *
 * @module
 */

import type { LeaseOrDeadline } from "../../proto/formats/deadline.ts";
import type { Key, KeyVersion } from "../range.ts";
import type { ByteReader, ByteWriter } from "./buffers.ts";
import { encoded, finalMix, mix } from "./encoded_key.ts";

/**
 * Says which versions nobody can read any more after a compaction, so that merges may drop them.
 */
export interface Horizon {
  /** The versions that were replaced at this revision or earlier. */
  readonly revision: number;
  /**
   * The delete of a key has a row too, and its tombstone must stay until that row is removed. This
   * is the position of the last such row that was removed. Merges may drop a tombstone up to
   * `revision`, unless its row comes after this position.
   */
  readonly deletePosition: number;
}

/** About how many bytes a version takes besides its key. */
const VERSION_BYTES = 32;

/**
 * No code uses this object. Creating it when the module loads is enough: it has the fields of a
 * {@linkcode KeyVersion} in their order, and so shares V8's hidden class with all versions.
 *
 * The nulls make that class accept any number. Otherwise, the first number that isn't stored as a
 * small integer replaces the class, while optimized code of V8 14.9 goes on creating the old class.
 * Each version is then converted at its first use
 * (`scripts/workarounds/v8-literal-keeps-old-map.sh`).
 */
export const VERSION_SHAPE: Record<keyof KeyVersion, null> = {
  key: null,
  modRevision: null,
  position: null,
  version: null,
  createRevision: null,
  valueBytes: null,
  lease: null,
};

/** A lease and its four quarters. Splitting a bigint by shifts would allocate at each step. */
const wholeLease = new BigInt64Array(1);
const leaseParts = new Uint16Array(wholeLease.buffer);

/**
 * The size of a version before any compression. Trees measure runs and merges in these logical
 * bytes.
 */
export function logicalBytesOf(keyBytes: number): number {
  return keyBytes + VERSION_BYTES;
}

export function isPut({ version }: KeyVersion): boolean {
  return version > 0;
}

export function hasRow({ position }: KeyVersion): boolean {
  return position > 0;
}

/**
 * The put or the tombstone of a key that has neither a row nor a value, such as an entry of a
 * secondary index, whose key says everything.
 */
export function bareVersion(
  key: Key,
  { exists, revision }: { exists: boolean; revision: number },
): KeyVersion {
  return {
    key,
    modRevision: revision,
    position: 0,
    version: Number(exists),
    createRevision: exists ? revision : 0,
    valueBytes: 0,
    lease: 0n,
  };
}

export function isObsoleteTombstone(
  version: KeyVersion,
  horizon: Horizon,
): boolean {
  return !isPut(version) && version.position <= horizon.deletePosition &&
    version.modRevision <= horizon.revision;
}

/** A 32-bit hash of the key and all numbers of a version. It is part of the file format. */
export function hashOfVersion(version: KeyVersion): number {
  let hash = mix(encoded(version.key).hash, version.modRevision);
  hash = mix(mix(hash, version.position), version.version);
  hash = mix(mix(hash, version.createRevision), version.valueBytes);
  if (version.lease !== 0n) {
    wholeLease[0] = version.lease;
    for (const part of leaseParts) hash = mix(hash, part);
  }
  return finalMix(hash);
}

/** Writes a version without its key. The revision comes first, so that searches read no more. */
export function writeVersion(writer: ByteWriter, version: KeyVersion): void {
  writer.varint(version.modRevision);
  writer.varint(version.position);
  writer.varint(version.version);
  if (!isPut(version)) return;
  const hasLease = version.lease !== 0n;
  writer.varint(version.modRevision - version.createRevision);
  writer.varint(2 * version.valueBytes + Number(hasLease));
  if (!hasLease) return;
  wholeLease[0] = version.lease;
  for (const part of leaseParts) writer.varint(part);
}

export function readVersion(reader: ByteReader, key: Key): KeyVersion {
  const modRevision = reader.varint();
  const position = reader.varint();
  const version = reader.varint();
  const createRevision = version === 0 ? 0 : modRevision - reader.varint();
  const sizeAndFlag = version === 0 ? 0 : reader.varint();
  const valueBytes = sizeAndFlag >> 1;
  const lease = sizeAndFlag & 1 ? readLease(reader) : 0n;
  return {
    key,
    modRevision,
    position,
    version,
    createRevision,
    valueBytes,
    lease,
  };
}

function readLease(reader: ByteReader): LeaseOrDeadline {
  for (let at = 0; at < leaseParts.length; at++) {
    leaseParts[at] = reader.varint();
  }
  return wholeLease[0]!;
}
