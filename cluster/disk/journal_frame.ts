/**
 * Encodes the frames of a journal. A frame contains everything that one sync makes durable, and has
 * one checksum.
 *
 * ```text
 *   frame     crc32 4 │ length 4 │ number 8 │ records … │ padding to a multiple of 8
 *
 *   records   1 state      length 4 │ term, vote and commit index as JSON
 *             2 truncate   index 8                     removes the entries from this index on
 *             3 entry      index 8 │ term 8 │ type 1 │ length 4 │ data
 *             4 group      length 1 │ id                the next records belong to this group
 *             5 last use   frame 8 │ index 8           the group's last records in earlier segments
 *             6 format     format 1                     the first record
 * ```
 *
 * Each field is followed by its size in bytes. Numbers are little-endian; numbers of 8 bytes are
 * doubles. The checksum covers everything after itself except for the padding. Records before the
 * first group belong to the group `default`.
 *
 * @module
 */

import { Buffer } from "node:buffer";
import { crc32 } from "node:zlib";
import {
  decodeConfiguration,
  encodeConfiguration,
} from "../../replicate/entry_codec.ts";
import { toBuffer } from "../../base/bytes.ts";
import type { Segment } from "./journal_segments.ts";
import { DkvError, unreachable } from "../../base/errors.ts";
import {
  CLUSTER_VERSION_MAX,
  CLUSTER_VERSION_MIN,
  RELEASE,
} from "../../base/version.ts";
import type { Entry, HardState, Index } from "../../replicate/message.ts";

/** The last records of a group in a segment. */
export interface SegmentUse {
  frame: number;
  /** The highest index of its entries; 0 if there is none. */
  index: Index;
}

/** A change of a group's log, or of its term, vote and commit index. */
export type JournalRecord =
  & { readonly group: string }
  & (
    | { readonly type: "state"; readonly hardState: HardState }
    | { readonly type: "truncate"; readonly index: Index }
    | { readonly type: "entry"; readonly entry: Entry }
    | { readonly type: "lastUse"; readonly use: SegmentUse }
  );

/** A decoded frame. */
export interface JournalFrame {
  /** One more than the number of the previous frame. */
  readonly number: number;
  readonly records: readonly JournalRecord[];
  /** The size of the frame, with its padding. */
  readonly bytes: number;
}

/** Frames begin at multiples of this, so a search needs to check fewer positions. */
export const FRAME_ALIGNMENT = 8;

const HEADER_BYTES = 16;
const STATE = 1;
const TRUNCATE = 2;
const ENTRY = 3;
const GROUP = 4;
const LAST_USE = 5;
const FORMAT = 6;
const STATE_HEADER_BYTES = 5;
const TRUNCATE_BYTES = 9;
const ENTRY_HEADER_BYTES = 22;
const GROUP_HEADER_BYTES = 2;
const LAST_USE_BYTES = 17;
const FORMAT_BYTES = 2;
const FIRST_GROUP = "default";
const ENTRY_TYPES = ["empty", "batch", "configuration"] as const;
const EMPTY = new Uint8Array(0);

/** The buffer for encoded frames, unless they don't fit. */
const scratch = Buffer.alloc(1024 * 1024);

/** A record with its encoded data. */
interface Prepared {
  readonly record: JournalRecord;
  readonly data: Uint8Array;
}

/** Encodes a frame. The result is valid until the next call. */
export function encodeFrame(
  number: number,
  records: readonly JournalRecord[],
  format = CLUSTER_VERSION_MIN,
): Uint8Array {
  const prepared = records.map((record) => ({ record, data: dataOf(record) }));
  const start = HEADER_BYTES + FORMAT_BYTES;
  let length = start;
  let group = FIRST_GROUP;
  for (const { record, data } of prepared) {
    if (record.group !== group) {
      ({ group } = record);
      length += GROUP_HEADER_BYTES + group.length;
    }
    length += headerBytes(record) + data.length;
  }
  const bytes = aligned(length);
  const frame = bytes <= scratch.length
    ? scratch.subarray(0, bytes)
    : Buffer.alloc(bytes);
  frame.writeUInt32LE(length, 4);
  frame.writeDoubleLE(number, 8);
  frame.set([FORMAT, format], HEADER_BYTES);
  let at = start;
  group = FIRST_GROUP;
  for (const one of prepared) {
    if (one.record.group !== group) {
      ({ group } = one.record);
      at = writeGroup(frame, at, group);
    }
    at = write(frame, at, one);
  }
  frame.fill(0, at);
  frame.writeUInt32LE(crc32(frame.subarray(4, length)), 0);
  return frame;
}

/** Decodes the frame at `at`; null if there is no intact one. Its data are views of `bytes`. */
export function decodeFrame(
  bytes: Uint8Array,
  at: number,
): JournalFrame | null {
  const buffer = toBuffer(bytes);
  const number = numberAt(buffer, at);
  if (number === null) return null;
  const length = buffer.readUInt32LE(at + 4);
  if (length < HEADER_BYTES || at + length > buffer.length) return null;
  const crc = crc32(buffer.subarray(at + 4, at + length));
  if (crc !== buffer.readUInt32LE(at)) return null;
  const records = readAll(buffer.subarray(at + HEADER_BYTES, at + length));
  return { number, records, bytes: aligned(length) };
}

/**
 * Where an entry is in a segment. With a checksum of its own, which only exists in memory, it can be read
 * without the rest of its frame: the entries of all other groups.
 */
export interface EntryLocation {
  readonly segment: Segment;
  readonly at: number;
  readonly bytes: number;
  readonly crc: number;
}

/** The locations of all entries of an intact frame, which begins at `start` in `segment`. */
export function locateEntries(
  frame: Uint8Array,
  { segment, start }: { segment: Segment; start: number },
): EntryLocation[] {
  const buffer = toBuffer(frame);
  const length = buffer.readUInt32LE(4);
  const locations: EntryLocation[] = [];
  for (let at = HEADER_BYTES; at < length;) {
    const bytes = recordBytes(buffer, at);
    if (buffer[at] === ENTRY) {
      const crc = crc32(
        new Uint8Array(frame.buffer, frame.byteOffset + at, bytes),
      );
      locations.push({ segment, at: start + at, bytes, crc });
    }
    at += bytes;
  }
  return locations;
}

/** Null if the entry fails its checksum. */
export function readEntry(
  { segment, at, bytes, crc }: EntryLocation,
): Entry | null {
  const record = toBuffer(segment.read(at, bytes));
  return crc32(record) === crc ? entryOf(record) : null;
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
    // The number alone rules out nearly all positions.
    const found = view.getFloat64(at + 8, true);
    if (found <= number || !Number.isSafeInteger(found)) continue;
    if (decodeFrame(bytes, at) !== null) return true;
  }
  return false;
}

/** The number of the frame at `at`; null if there can't be a frame at that offset. */
function numberAt(buffer: Buffer, at: number): number | null {
  if (at + HEADER_BYTES > buffer.length) return null;
  const number = buffer.readDoubleLE(at + 8);
  return Number.isSafeInteger(number) && number > 0 ? number : null;
}

function aligned(bytes: number): number {
  return Math.ceil(bytes / FRAME_ALIGNMENT) * FRAME_ALIGNMENT;
}

function dataOf(record: JournalRecord): Uint8Array {
  switch (record.type) {
    case "state":
      return Buffer.from(JSON.stringify(record.hardState));
    case "truncate":
    case "lastUse":
      return EMPTY;
    case "entry":
      return entryData(record.entry);
    default:
      return unreachable(record);
  }
}

function entryData(entry: Entry): Uint8Array {
  switch (entry.type) {
    case "empty":
      return EMPTY;
    case "batch":
      return entry.data;
    case "configuration":
      return encodeConfiguration(entry.configuration);
    default:
      return unreachable(entry);
  }
}

function headerBytes({ type }: JournalRecord): number {
  switch (type) {
    case "state":
      return STATE_HEADER_BYTES;
    case "truncate":
      return TRUNCATE_BYTES;
    case "lastUse":
      return LAST_USE_BYTES;
    case "entry":
      return ENTRY_HEADER_BYTES;
    default:
      return unreachable(type);
  }
}

/** Group ids are ASCII. */
function writeGroup(frame: Buffer, at: number, group: string): number {
  frame[at] = GROUP;
  frame[at + 1] = group.length;
  frame.write(group, at + GROUP_HEADER_BYTES, "latin1");
  return at + GROUP_HEADER_BYTES + group.length;
}

/** Writes a record at `at`, and returns the offset of the next one. */
function write(frame: Buffer, at: number, { record, data }: Prepared): number {
  switch (record.type) {
    case "state":
      frame[at] = STATE;
      frame.writeUInt32LE(data.length, at + 1);
      break;
    case "truncate":
      frame[at] = TRUNCATE;
      frame.writeDoubleLE(record.index, at + 1);
      break;
    case "lastUse":
      frame[at] = LAST_USE;
      frame.writeDoubleLE(record.use.frame, at + 1);
      frame.writeDoubleLE(record.use.index, at + 9);
      break;
    case "entry": {
      const { index, term, type } = record.entry;
      frame[at] = ENTRY;
      frame.writeDoubleLE(index, at + 1);
      frame.writeDoubleLE(term, at + 9);
      frame[at + 17] = ENTRY_TYPES.indexOf(type);
      frame.writeUInt32LE(data.length, at + 18);
      break;
    }
    default:
      unreachable(record);
  }
  const dataAt = at + headerBytes(record);
  frame.set(data, dataAt);
  return dataAt + data.length;
}

/** Decodes the records of an intact frame. @throws {DkvError} FORMAT_UNSUPPORTED */
function readAll(body: Buffer): JournalRecord[] {
  const records: JournalRecord[] = [];
  let group = FIRST_GROUP;
  for (let at = 0; at < body.length;) {
    const record = body.subarray(at, at + recordBytes(body, at));
    at += record.length;
    switch (record[0]) {
      case FORMAT:
        checkFormat(record.readUInt8(1));
        break;
      case GROUP:
        group = record.toString("latin1", GROUP_HEADER_BYTES);
        break;
      case STATE: {
        const text = record.toString("utf8", STATE_HEADER_BYTES);
        records.push({ group, type: "state", hardState: JSON.parse(text) });
        break;
      }
      case TRUNCATE:
        records.push({
          group,
          type: "truncate",
          index: record.readDoubleLE(1),
        });
        break;
      case LAST_USE: {
        const frame = record.readDoubleLE(1);
        const index = record.readDoubleLE(9);
        records.push({ group, type: "lastUse", use: { frame, index } });
        break;
      }
      default:
        records.push({ group, type: "entry", entry: entryOf(record) });
    }
  }
  return records;
}

function checkFormat(format: number): void {
  if (format <= CLUSTER_VERSION_MAX) return;
  throw new DkvError(
    "FORMAT_UNSUPPORTED",
    `The journal has format ${format}, dkv ${RELEASE} reads formats up to ${CLUSTER_VERSION_MAX}: ` +
      "start the node with the newer version of dkv that wrote it",
  );
}

function recordBytes(frame: Buffer, at: number): number {
  switch (frame[at]) {
    case FORMAT:
      return FORMAT_BYTES;
    case GROUP:
      return GROUP_HEADER_BYTES + frame.readUInt8(at + 1);
    case STATE:
      return STATE_HEADER_BYTES + frame.readUInt32LE(at + 1);
    case TRUNCATE:
      return TRUNCATE_BYTES;
    case LAST_USE:
      return LAST_USE_BYTES;
    default:
      return ENTRY_HEADER_BYTES + frame.readUInt32LE(at + 18);
  }
}

function entryOf(record: Buffer): Entry {
  const index = record.readDoubleLE(1);
  const term = record.readDoubleLE(9);
  const type = ENTRY_TYPES[record.readUInt8(17)];
  const data = record.subarray(ENTRY_HEADER_BYTES);
  switch (type) {
    case "empty":
      return { index, term, type };
    case "batch":
      return { index, term, type, data };
    case "configuration":
      return { index, term, type, configuration: decodeConfiguration(data) };
    case undefined:
      throw new RangeError(
        `Entry ${index} has the unknown type ${record[17]}`,
      );
    default:
      return unreachable(type);
  }
}
