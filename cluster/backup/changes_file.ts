/**
 * The file to which `dkv backup --follow` appends incremental backups, called rounds.
 *
 * ```text
 *   file      mark of the round before the file │ append…
 *   append    mark │ backup (`frame.ts`)
 *   mark      a frame with the number of a round (6 bytes), and the salt of the file (8)
 * ```
 *
 * Each append is synced before the next append begins. So a loss of power can tear only the last
 * append, whose pages may then hold any bytes. A reader drops a damaged append, unless the mark of
 * a later round follows, which proves that the damaged append had been synced.
 *
 * The search for such a mark also passes over stored values. They can't pass as a later mark: the
 * salt is random and never sent to the cluster, and a copy of the file has no later round.
 *
 * @module
 */

import { Buffer } from "node:buffer";
import { hasCode } from "../../base/errors.ts";
import { FileName } from "../../base/files/file_name.ts";
import {
  headOf,
  readPieces,
  replaceFile,
  writeAll,
} from "../../base/files/files.ts";
import { MIB } from "../../base/limits.ts";
import {
  BackupFrameReader,
  damagedBackup,
  frameOf,
  type Header,
  MAGIC,
  notContinued,
  oldBackup,
  PREFIX_BYTES,
  TruncatedError,
} from "./frame.ts";
import { copyBackup, type Saved } from "./save.ts";
import { type BackupContents, scanNext } from "./scan.ts";
import { onFile } from "../../base/files/file_errors.ts";

const ROUND_BYTES = 6;
const SALT_BYTES = 8;
const MARK_BYTES = PREFIX_BYTES + ROUND_BYTES + SALT_BYTES;

interface Mark {
  readonly round: number;
  readonly salt: Uint8Array;
}

/** What a reader expects of the next append. */
type Expected = Mark & Pick<Header, "clusterId">;

/** The offsets of the bytes that follow the last intact append of a file. */
export interface Tail {
  readonly start: number;
  readonly end: number;
}

/** Appends rounds to a new file. No file gets a second writer, so no salt is used again. */
export class ChangesWriter implements Disposable {
  readonly #file: Deno.FsFile;
  readonly #path: string;
  readonly #name: FileName;
  #last: Mark;
  /** The synced size of the file. A failed append is cut off at this size. */
  #bytes = MARK_BYTES;

  private constructor(path: string, first: Mark) {
    this.#file = Deno.openSync(path, { append: true });
    this.#path = path;
    this.#name = new FileName(path);
    this.#last = first;
  }

  /** Creates a durable file for the rounds after `round`. */
  static async create(path: string, round: number): Promise<ChangesWriter> {
    const salt = crypto.getRandomValues(new Uint8Array(SALT_BYTES));
    const first = { round, salt };
    await replaceFile(path, (file) => writeAll(file, encodeMark(first)));
    return new ChangesWriter(path, first);
  }

  /** The number of the last round that is durable. */
  get round(): number {
    return this.#last.round;
  }

  /**
   * Appends the backup of the next round durably.
   *
   * @throws {DkvError} as {@linkcode copyBackup} does. The round can then be tried again.
   *   BACKUP_INVALID if the file has lost its name.
   */
  async append(chunks: AsyncIterable<Uint8Array>): Promise<Saved> {
    const mark = { ...this.#last, round: this.round + 1 };
    let saved: Saved;
    try {
      saved = await onFile(
        this.#path,
        () => copyBackup(this.#afterMark(mark, chunks), { sink: this.#file }),
      );
      await onFile(this.#path, () => this.#file.syncData());
    } catch (error) {
      await onFile(this.#path, () => this.#file.truncate(this.#bytes));
      throw error;
    }
    // The caller would take DISK_FAILED for the outage of a node, and try again.
    this.#name.check("BACKUP_INVALID");
    this.#last = mark;
    this.#bytes += MARK_BYTES + saved.bytes;
    return saved;
  }

  /**
   * Passes the chunks on, and writes the mark when the first chunk arrives. With an earlier mark,
   * readers would warn of an unfinished append for as long as the cluster doesn't answer.
   */
  async *#afterMark(mark: Mark, chunks: AsyncIterable<Uint8Array>) {
    let isFirst = true;
    for await (const chunk of chunks) {
      if (isFirst) await writeAll(this.#file, encodeMark(mark));
      isFirst = false;
      yield chunk;
    }
  }

  [Symbol.dispose](): void {
    this.#file.close();
  }
}

/**
 * Cuts the tail off a file whose writer has ended, and syncs the file, because a killed writer may
 * not have synced its last append. Only then may another file follow.
 */
export function sealChanges(path: string, tail: Tail | null): void {
  onFile(path, () => {
    using file = Deno.openSync(path, { write: true });
    if (tail !== null) file.truncateSync(tail.start);
    file.syncSync();
  });
}

/**
 * Refuses a file in the older format, which begins with a backup instead of a mark.
 *
 * @throws {DkvError} FORMAT_UNSUPPORTED
 */
export function checkChangesFormat(path: string): void {
  if (headOf(path, MAGIC.length).equals(MAGIC)) throw oldBackup(path);
}

/**
 * Verifies the rounds of a file that continues the backup `previous`, and calls `onRound` for each.
 * Returns the last append if it is unfinished or torn, which only the newest file may have.
 *
 * @throws {DkvError} BACKUP_INVALID, FORMAT_UNSUPPORTED
 */
export async function readChanges(
  path: string,
  { previous, isNewest, onRound }: {
    previous: Header;
    isNewest: boolean;
    onRound(contents: BackupContents): void;
  },
): Promise<Tail | null> {
  checkChangesFormat(path);
  // The first mark of a file is synced before any append, so a crash can't have torn it.
  const first = decodeMark(headOf(path, MARK_BYTES));
  if (first === null) throw damagedBackup(path, "its first mark is missing");
  if (first.round !== previous.round) throw notContinued(path);
  const { salt } = first;
  // The file may grow meanwhile. All steps below must see the same last append.
  const end = Deno.statSync(path).size;
  await using reader = BackupFrameReader.open(path, { start: MARK_BYTES, end });
  for (let round = previous.round + 1; await reader.hasMore(); round++) {
    const expected = { clusterId: previous.clusterId, round, salt };
    const tail = { start: reader.offset, end };
    try {
      onRound(await readAppend(reader, expected));
    } catch (error) {
      if (!isNewest || !hasCode(error, "BACKUP_INVALID")) throw error;
      if (error instanceof TruncatedError) return tail;
      if (await hasLaterRound(path, { ...tail, ...expected })) throw error;
      return tail;
    }
  }
  return null;
}

async function readAppend(
  reader: BackupFrameReader,
  { clusterId, round, salt }: Expected,
): Promise<BackupContents> {
  const problem = `round ${round} is missing at byte ${reader.offset}`;
  const isMarked = roundOf(await reader.bytes(MARK_BYTES), salt) === round;
  if (!isMarked) throw reader.damaged(problem);
  const contents = await scanNext(reader);
  const { header } = contents;
  const isExpected = header.isIncremental && header.round === round &&
    header.clusterId === clusterId;
  if (!isExpected) throw reader.damaged(problem);
  return contents;
}

/** True if a later round than the expected round begins anywhere in a tail. */
async function hasLaterRound(
  path: string,
  { start, end, round, salt }: Tail & Mark,
): Promise<boolean> {
  let bytes = Buffer.alloc(0);
  for await (const piece of readPieces(path, MIB, { start, end })) {
    // The beginning of an append may span two pieces.
    bytes = Buffer.concat([bytes.subarray(-MARK_BYTES - MAGIC.length), piece]);
    let at = bytes.indexOf(MAGIC, MARK_BYTES);
    for (; at >= 0; at = bytes.indexOf(MAGIC, at + 1)) {
      const found = roundOf(bytes.subarray(at - MARK_BYTES, at), salt);
      if (found !== null && found > round) return true;
    }
  }
  return false;
}

/** The frame that precedes the backup of a round. */
export function encodeMark({ round, salt }: Mark): Uint8Array {
  const body = Buffer.alloc(ROUND_BYTES + SALT_BYTES);
  body.writeUIntBE(round, 0, ROUND_BYTES);
  body.set(salt, ROUND_BYTES);
  return frameOf("mark", body);
}

/** Null unless the bytes are an intact mark. */
function decodeMark(bytes: Uint8Array): Mark | null {
  const body = Buffer.from(bytes.subarray(PREFIX_BYTES));
  const round = body.readUIntBE(0, ROUND_BYTES);
  const mark = { round, salt: body.subarray(ROUND_BYTES) };
  return Buffer.compare(encodeMark(mark), bytes) === 0 ? mark : null;
}

/** The round of a mark; null unless the bytes are an intact mark with this salt. */
function roundOf(bytes: Uint8Array, salt: Uint8Array): number | null {
  const mark = decodeMark(bytes);
  return mark && Buffer.compare(mark.salt, salt) === 0 ? mark.round : null;
}
