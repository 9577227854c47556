/**
 * Encodes the frames of a journal. A frame contains everything that one sync makes durable, and has
 * one checksum.
 *
 * ```text
 *   salt 12 │ crc32 4 │ length 4 │ number 8 │ format 1 │ JournalRecords of proto/journal.proto
 * ```
 *
 * In the drawing, each field is followed by its size in bytes. Numbers are little-endian, and
 * `number` is a double. The checksum covers everything after itself. `format` is the cluster
 * version (`base/version.ts`) under which the frame was written.
 *
 * A frame is valid only in its own place: it repeats the salt of its segment (`journal_salt.ts`),
 * and its checksum starts from its offset. So a copy of a frame inside a stored value is never
 * valid.
 *
 * @module
 */

import { crc32 } from "node:zlib";
import { toBuffer } from "../../base/encoding/bytes.ts";
import { DkvError } from "../../base/errors.ts";
import { Reader, Writer } from "../../base/encoding/protobuf.ts";
import { CLUSTER_VERSION_MAX, RELEASE } from "../../base/version.ts";
import {
  type JournalRecord,
  readJournalRecord,
  readJournalRecords,
  writeJournalRecords,
} from "../../proto/generated/journal.ts";
import type { LogEntry } from "../../replicate/message.ts";
import type { Segment } from "./journal_segments.ts";
import { SALT_BYTES } from "./journal_salt.ts";

/** A decoded frame. */
export interface JournalFrame {
  /** One more than the number of the previous frame. */
  readonly number: number;
  readonly records: readonly JournalRecord[];
  /** The size of the frame, with its header. */
  readonly bytes: number;
}

/** Where a frame is: the salt of its segment, and its offset there. */
export interface FramePlace {
  readonly salt: Uint8Array;
  readonly at: number;
}

/** Offsets in the header. */
const AT = {
  crc: SALT_BYTES,
  length: SALT_BYTES + 4,
  number: SALT_BYTES + 8,
  format: SALT_BYTES + 16,
} as const;
const HEADER_BYTES = AT.format + 1;
const BLANK_HEADER = new Uint8Array(HEADER_BYTES);
const VERIFY_STEP_BYTES = 64 * 1024;

/**
 * The encoder of all frames, which reuses its buffer. It leaves three bytes for the length of each
 * nested message, so that it rarely has to move the data of an entry to make room for a length.
 */
const writer = new Writer({ lengthBytesMin: 3 });

/** Encodes a frame for {@linkcode sealFrame}. The result is valid until the next call. */
export function encodeFrame(
  number: number,
  records: readonly JournalRecord[],
  format: number,
): Uint8Array {
  writer.reset();
  writer.raw(BLANK_HEADER);
  writeJournalRecords(writer, { records });
  const frame = toBuffer(writer.view());
  frame.writeUInt32LE(frame.length, AT.length);
  frame.writeDoubleLE(number, AT.number);
  frame.writeUInt8(format, AT.format);
  return frame;
}

/** Adds the salt and the checksum to an encoded frame, once its size has decided its place. */
export function sealFrame(frame: Uint8Array, { salt, at }: FramePlace): void {
  frame.set(salt);
  toBuffer(frame).writeUInt32LE(crc32(frame.subarray(AT.length), at), AT.crc);
}

/**
 * Decodes a frame from the `bytes` of a segment; null if the place has no intact frame. The data
 * of the records are views of `bytes`.
 *
 * @throws {DkvError} FORMAT_UNSUPPORTED
 */
export function decodeFrame(
  bytes: Uint8Array,
  { salt, at }: FramePlace,
): JournalFrame | null {
  const buffer = toBuffer(bytes);
  const length = intactLength(buffer.subarray(at), { salt, at });
  if (length === null) return null;
  checkFormat(buffer.readUInt8(at + AT.format));
  const { records } = readJournalRecords(
    readerOf(buffer.subarray(at + HEADER_BYTES, at + length)),
  );
  const number = buffer.readDoubleLE(at + AT.number);
  return { number, records, bytes: length };
}

/** The size of the frame with which `bytes` begin; null unless the frame is whole and intact. */
function intactLength(
  bytes: Uint8Array,
  { salt, at }: FramePlace,
): number | null {
  const buffer = toBuffer(bytes);
  if (buffer.length < HEADER_BYTES) return null;
  if (!buffer.subarray(0, SALT_BYTES).equals(salt)) return null;
  const length = buffer.readUInt32LE(AT.length);
  if (length < HEADER_BYTES || length > buffer.length) return null;
  const crc = crc32(buffer.subarray(AT.length, length), at);
  if (crc !== buffer.readUInt32LE(AT.crc)) return null;
  return length;
}

/**
 * Reads the frame at a place, and some of the next frames if they are small. Returns the size of
 * the intact frames; 0 if the first frame is broken.
 */
export function verifyFrames(
  segment: Segment,
  { salt, at }: FramePlace,
): number {
  const header = toBuffer(segment.read(at, HEADER_BYTES));
  if (header.length < HEADER_BYTES) return 0;
  const bytes = segment.read(
    at,
    Math.max(header.readUInt32LE(AT.length), VERIFY_STEP_BYTES),
  );
  for (let intact = 0;;) {
    const length = intactLength(bytes.subarray(intact), {
      salt,
      at: at + intact,
    });
    if (length === null) return intact;
    intact += length;
  }
}

/**
 * Where a log entry is in a segment. `crc` is a checksum of this entry alone, which exists only in
 * memory. Without it, reading one entry would mean reading and verifying its whole frame, with the
 * entries of all other groups.
 */
export interface EntryLocation {
  readonly segment: Segment;
  readonly at: number;
  readonly bytes: number;
  readonly crc: number;
}

/**
 * The locations of the entries among the `records` of an intact frame, which begins at `start` in
 * `segment`.
 */
export function locateEntries(
  frame: Uint8Array,
  { records, segment, start }: {
    records: readonly JournalRecord[];
    segment: Segment;
    start: number;
  },
): EntryLocation[] {
  const reader = readerOf(frame.subarray(HEADER_BYTES));
  const locations: EntryLocation[] = [];
  for (const { type } of records) {
    reader.tag();
    const record = reader.bytes();
    if (type !== "entry") continue;
    const at = start + HEADER_BYTES + reader.at - record.length;
    locations.push({ segment, at, bytes: record.length, crc: crc32(record) });
  }
  return locations;
}

/** Reads a log entry from its segment. Returns null if the entry fails its checksum. */
export function readEntry(
  { segment, at, bytes, crc }: EntryLocation,
): LogEntry | null {
  const data = segment.read(at, bytes);
  const record = crc32(data) === crc ? readJournalRecord(readerOf(data)) : null;
  return record?.type === "entry" ? record.entry : null;
}

/** True if the `bytes` of a segment have an intact frame at a place or after it. */
export function hasFrameFrom(bytes: Uint8Array, from: FramePlace): boolean {
  const buffer = toBuffer(bytes);
  const { salt } = from;
  let at = buffer.indexOf(salt, from.at);
  while (at >= 0 && decodeFrame(bytes, { salt, at }) === null) {
    at = buffer.indexOf(salt, at + 1);
  }
  return at >= 0;
}

function readerOf(bytes: Uint8Array): Reader {
  return new Reader(bytes, "The journal", "DATA_CORRUPT").strict();
}

function checkFormat(format: number): void {
  if (format <= CLUSTER_VERSION_MAX) return;
  throw new DkvError(
    "FORMAT_UNSUPPORTED",
    `The journal has format ${format}, dkv ${RELEASE} reads formats up to ${CLUSTER_VERSION_MAX}: ` +
      "start the node with the newer version of dkv that wrote it",
  );
}
