/**
 * Verifies a backup in one pass, with constant memory, and returns its table of contents: the
 * sections, and where their frames are in the file. `frame.ts` describes the format. The pass runs
 * when a backup is written (`save.ts`), and again when it is opened (`archive.ts`).
 *
 * @module
 */

import { createHash, type Hash } from "node:crypto";
import { toBuffer } from "../../base/encoding/bytes.ts";
import { DkvError } from "../../base/errors.ts";
import { packedBlocks } from "../disk/version_block.ts";
import {
  BackupFrameReader,
  type Descriptions,
  FORMAT,
  FORMAT_MIN,
  type FrameType,
  type Header,
  invalidBackup,
  MAGIC,
  type MessageScan,
  type Missing,
  oldBackup,
  paddingBytes,
  prefixCrc,
  type Section,
} from "./frame.ts";

const SHA256_BYTES = 32;

/** A complete section, and where its data is. */
export interface StoredSection extends Section {
  readonly path: string;
  /** Absent in an incremental section. */
  readonly messageScan?: MessageScan;
  /**
   * For each type of data frame, the ranges of the file that contain all the section's frames of
   * that type. The array has pairs of offsets: start, end, start, end, and so on. A scan finds one
   * pair, and `archive.ts` adds further pairs when it merges incremental sections.
   */
  readonly extents: Partial<Record<DataType, number[]>>;
}

/** A frame "mark" belongs to no backup: it separates the backups in a file (`changes_file.ts`). */
export type DataType = Exclude<FrameType, keyof Descriptions | "mark">;

/**
 * What the frames before the frame `section` add to a full section. A replica first copies the
 * messages of its queues and the renewals of TTLs, while writes go on. Only then does it take the
 * state that the frame `section` describes (`section.ts`).
 */
type Preamble = Pick<StoredSection, "messageScan" | "extents">;

export interface BackupContents {
  readonly header: Header;
  readonly sections: StoredSection[];
  /** The groups that were deleted, or that the backup could not read. */
  readonly missing: Missing[];
  readonly warnings: string[];
}

/**
 * Receives estimates of the progress: the number of keys read so far, and the fraction of the
 * backup, from 0 to 1.
 */
export type OnProgress = (keys: number, fraction: number) => void;

/** Verifies a stream that must contain exactly one backup, and returns its table of contents. */
export async function scan(
  reader: BackupFrameReader,
  onProgress?: OnProgress,
): Promise<BackupContents> {
  const contents = await scanNext(reader, onProgress);
  if (!await reader.hasMore()) return contents;
  throw reader.damaged(`data follows its end at byte ${reader.offset}`);
}

/**
 * Reads the next backup of a stream: its header, the frames up to its trailer, and its SHA-256 if
 * it has one. Between the header and the trailer, the loop is in one of three states:
 *
 * ```text
 *   state              entered by the frame   accepts these frames of data
 *   between sections   header, sectionEnd     none
 *   `preamble` is set  messagesBegin          messages, renewals
 *   `open` is set      section                all others, and then sectionEnd
 * ```
 *
 * A full section passes through both of the last two states, and an incremental section only
 * through the last. The frames `messagesBegin`, `section`, `missing`, `warning` and `trailer` are
 * accepted in every state. So a section may never get its `sectionEnd`. Such a section has failed,
 * and is left out without an error.
 *
 * @throws {DkvError} BACKUP_INVALID, FORMAT_UNSUPPORTED
 */
export async function scanNext(
  reader: BackupFrameReader,
  onProgress?: OnProgress,
): Promise<BackupContents> {
  const { header, prefix, body } = await readHeader(reader);
  const digest = header.hasDigest
    ? createHash("sha256").update(MAGIC).update(prefix).update(body)
    : null;
  const found: BackupContents = {
    header,
    sections: [],
    missing: [],
    warnings: [],
  };
  // Each frame begins with a _prefix_: its type, length and checksums. The trailer has a checksum
  // of all earlier prefixes.
  let checksum = prefixCrc(prefix);
  let preamble: Preamble | null = null;
  let open: StoredSection | null = null;
  let keys = 0;
  for (;;) {
    const { path, offset } = reader;
    const { type, prefix, body } = await reader.frame();
    digest?.update(prefix).update(body);
    if (type === "trailer") {
      if (parse(body, reader) === checksum) break;
      throw reader.damaged("frames are missing or out of order");
    }
    checksum = prefixCrc(prefix, checksum);
    if (type === "missing") found.missing.push(parse(body, reader));
    else if (type === "warning") found.warnings.push(parse(body, reader));
    else if (type === "messagesBegin") {
      preamble = { messageScan: parse(body, reader), extents: {} };
      open = null;
    } else if (isPreambleData(type) && preamble !== null) {
      extend(preamble, { type, start: offset, end: reader.offset });
    } else if (type === "section") {
      const section = parse<Section>(body, reader);
      open = { ...section, path, extents: {} };
      // Only a full section has a preamble. One that precedes an incremental section was left by a
      // full section that has failed.
      if (section.sinceIndex === null) Object.assign(open, preamble);
      preamble = null;
    } else if (
      open === null || type === "header" || isPreambleData(type) ||
      type === "mark"
    ) {
      throw reader.damaged(`the frame at byte ${offset} is out of order`);
    } else if (type === "sectionEnd") {
      found.sections.push(open);
      keys += open.keys;
      open = null;
    } else {
      extend(open, { type, start: offset, end: reader.offset });
      if (type !== "versions" || onProgress === undefined) continue;
      // The position of the frame's first block shows roughly how much of the section is read.
      const [[position] = [0]] = packedBlocks(body);
      const share = position / open.end.position;
      const groups = found.sections.length + share;
      onProgress(keys + share * open.keys, Math.min(1, groups / header.groups));
    }
  }
  if (digest !== null) await checkDigest(reader, digest);
  return found;
}

/** True for the data that a full section has before its frame `section`. */
function isPreambleData(type: FrameType): type is "messages" | "renewals" {
  return type === "messages" || type === "renewals";
}

/** Extends the range of the file that has a section's frames of one type by another frame. */
function extend(
  { extents }: Pick<StoredSection, "extents">,
  { type, start, end }: { type: DataType; start: number; end: number },
): void {
  extents[type] = [extents[type]?.[0] ?? start, end];
}

/**
 * Reads and verifies only the header of a file with one backup.
 *
 * @throws {DkvError} BACKUP_INVALID, FORMAT_UNSUPPORTED
 */
export async function headerOf(path: string): Promise<Header> {
  await using reader = BackupFrameReader.open(path);
  return (await readHeader(reader)).header;
}

async function readHeader(reader: BackupFrameReader) {
  const { path, offset } = reader;
  if (!toBuffer(await reader.bytes(MAGIC.length)).equals(MAGIC)) {
    throw offset === 0
      ? invalidBackup(path, "is not a backup of dkv")
      : reader.damaged(`no backup begins at byte ${offset}`);
  }
  const { type, prefix, body } = await reader.frame();
  if (type !== "header") throw reader.damaged("its header is missing");
  const header = parse<Header>(body, reader);
  if (header.format < FORMAT_MIN) throw oldBackup(path);
  if (header.format <= FORMAT) return { header, prefix, body };
  throw new DkvError(
    "FORMAT_UNSUPPORTED",
    `${path} has format ${header.format}, and this version of dkv reads format ${FORMAT}. ` +
      `Nothing was changed. Use dkv ${header.release} or newer`,
  );
}

async function checkDigest(
  reader: BackupFrameReader,
  digest: Hash,
): Promise<void> {
  digest.update(await reader.bytes(paddingBytes(reader.offset)));
  if (digest.digest().equals(await reader.bytes(SHA256_BYTES))) return;
  throw reader.damaged("it fails its SHA-256");
}

function parse<Description>(body: Uint8Array, reader: BackupFrameReader) {
  try {
    return JSON.parse(toBuffer(body).toString()) as Description;
  } catch {
    throw reader.damaged(`the frame before byte ${reader.offset} is not JSON`);
  }
}
