/**
 * Encodes the frames of a journal. A frame contains everything that one sync makes durable, and has
 * one checksum.
 *
 * ```text
 *   crc32 4 │ length 4 │ number 8 │ format 1 │ JournalRecords of proto/journal.proto │ padding
 * ```
 *
 * In the drawing, each field is followed by its size in bytes. Numbers are little-endian, and
 * `number` is a double. The padding fills the frame up to a multiple of 8 bytes. The checksum
 * covers everything after itself, except for the padding.
 *
 * @module
 */

import { crc32 } from "node:zlib";
import { toBuffer } from "../../base/bytes.ts";
import { DkvError } from "../../base/errors.ts";
import { Reader, Writer } from "../../base/protobuf.ts";
import { CLUSTER_VERSION_MAX, RELEASE } from "../../base/version.ts";
import {
  type JournalRecord,
  readJournalRecord,
  readJournalRecords,
  writeJournalRecords,
} from "../../proto/generated/journal.ts";
import type { Entry } from "../../replicate/message.ts";
import type { Segment } from "./journal_segments.ts";

/** A decoded frame. */
export interface JournalFrame {
  /** One more than the number of the previous frame. */
  readonly number: number;
  readonly records: readonly JournalRecord[];
  /** The size of the frame, with its padding. */
  readonly bytes: number;
}

/**
 * Frames begin at multiples of this many bytes, so that {@linkcode hasLaterFrame} has fewer offsets
 * to check when it searches a segment.
 */
const FRAME_ALIGNMENT = 8;
/** Offsets in the header. */
const AT = { crc: 0, length: 4, number: 8, format: 16 } as const;
const HEADER_BYTES = 17;
const BLANK_HEADER = new Uint8Array(HEADER_BYTES);
/** Arrays of zeros that pad a frame: `PADDINGS[n]` has `n` bytes. */
const PADDINGS = Array.from(
  { length: FRAME_ALIGNMENT },
  (_, bytes) => new Uint8Array(bytes),
);

/**
 * The encoder of all frames, which reuses its buffer. It leaves three bytes for the length of each
 * nested message, so that it rarely has to move the data of an entry to make room for a length.
 */
const writer = new Writer({ lengthBytesMin: 3 });

/** Encodes a frame. The result is valid until the next call. */
export function encodeFrame(
  number: number,
  records: readonly JournalRecord[],
  format: number,
): Uint8Array {
  writer.reset();
  writer.raw(BLANK_HEADER);
  writeJournalRecords(writer, { records });
  const { length } = writer.view();
  writer.raw(PADDINGS[aligned(length) - length]!);
  const frame = toBuffer(writer.view());
  frame.writeUInt32LE(length, AT.length);
  frame.writeDoubleLE(number, AT.number);
  frame.writeUInt8(format, AT.format);
  frame.writeUInt32LE(crc32(frame.subarray(AT.length, length)), AT.crc);
  return frame;
}

/**
 * Decodes the frame at `at`; null if there is no intact frame. Its data are views of `bytes`.
 *
 * @throws {DkvError} FORMAT_UNSUPPORTED
 */
export function decodeFrame(
  bytes: Uint8Array,
  at: number,
): JournalFrame | null {
  const buffer = toBuffer(bytes);
  if (at + HEADER_BYTES > buffer.length) return null;
  const number = buffer.readDoubleLE(at + AT.number);
  if (!Number.isSafeInteger(number) || number <= 0) return null;
  const length = buffer.readUInt32LE(at + AT.length);
  if (length < HEADER_BYTES || at + length > buffer.length) return null;
  const crc = crc32(buffer.subarray(at + AT.length, at + length));
  if (crc !== buffer.readUInt32LE(at)) return null;
  checkFormat(buffer.readUInt8(at + AT.format));
  const { records } = readJournalRecords(
    readerOf(buffer.subarray(at + HEADER_BYTES, at + length)),
  );
  return { number, records, bytes: aligned(length) };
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
): Entry | null {
  const data = segment.read(at, bytes);
  const record = crc32(data) === crc ? readJournalRecord(readerOf(data)) : null;
  return record?.type === "entry" ? record.entry : null;
}

/** True if there is an intact frame with a higher number after offset `from`. */
export function hasLaterFrame(
  bytes: Uint8Array,
  { from, number }: { from: number; number: number },
): boolean {
  const view = new DataView(bytes.buffer, bytes.byteOffset, bytes.length);
  for (
    let at = from;
    at + HEADER_BYTES <= bytes.length;
    at += FRAME_ALIGNMENT
  ) {
    // Checking the frame number first rules out nearly all offsets without computing a checksum.
    const found = view.getFloat64(at + AT.number, true);
    if (found <= number || !Number.isSafeInteger(found)) continue;
    if (decodeFrame(bytes, at) !== null) return true;
  }
  return false;
}

function aligned(bytes: number): number {
  return Math.ceil(bytes / FRAME_ALIGNMENT) * FRAME_ALIGNMENT;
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
