/**
 * Table `message_log` of a replica's SQLite file, and a buffer for its newest changes. The messages
 * of queues have no versions, so backups learn from this log how the messages have changed. Each
 * row is a block with the changes of whole Raft log entries.
 *
 * A row without data marks a gap: changes up to its entry are missing. A backup that needs these
 * changes copies the whole group again. The log never affects the replicated state.
 *
 * @module
 */

import { crc32 } from "node:zlib";
import { KIB, LIMITS, MIB } from "../../base/limits.ts";
import { NO_BYTES, Writer } from "../../base/encoding/protobuf.ts";
import {
  type MessageChange,
  writeMessageChange,
} from "../../proto/generated/entry.ts";
import type { StoreState } from "../../store/rows.ts";
import type { Steps } from "../../base/resources/scheduler.ts";
import { corruptError } from "./errors.ts";
import { isBlob } from "./row_codec.ts";
import { PAGE_BYTES, type Statements } from "./schema.ts";

/** The changes of some entries, up to the entry `lastIndex`. */
export interface MessageLogBlock {
  readonly lastIndex: number;
  /** Message MessageChanges of `proto/entry.proto`. */
  readonly data: Uint8Array;
}

/** Which blocks the log must keep. */
export interface MessageLogRetention {
  /** Blocks that end before this log time are no longer needed. */
  readonly timeMs: number;
  /** True if the disk is full or nearly full. The log then keeps only its newest blocks. */
  readonly isDiskTight: boolean;
}

/** An applied entry. */
type EntryEnd = Pick<StoreState, "appliedIndex" | "timeMs">;

/** A block ends with the first entry that brings it to this size. */
const BLOCK_BYTES = 128 * KIB;
/** The number of the field `changes` in the message MessageChanges. */
const CHANGES_FIELD = 1;
/** The approximate size of a row without its data. */
const ROW_BYTES = 40;
/** The most that one call of `prune` removes, so that it takes only a few milliseconds. */
const PRUNED_MAX = { blocks: 512, bytes: 32 * MIB } as const;
/** The size of the log on a nearly full disk. A longer log could be what fills the disk. */
const TIGHT_DISK_BYTES_MAX = 4 * MIB;

/** The log of the messages' changes in one open SQLite file. */
export class MessageLog {
  readonly #sql: Statements;
  /** The path of the SQLite file, for error messages. */
  readonly #path: string;
  /**
   * The buffer. The changes of an incomplete entry may be at its end. A flush replaces an empty
   * buffer by null, so that an idle replica needs no memory for it.
   */
  #writer: Writer | null = null;
  /** The last complete entry with buffered changes, and where its changes end in the buffer. */
  #complete: EntryEnd | null = null;
  #completeBytes = 0;
  /** What the entry that is being applied has done so far. */
  #entry: "nothing" | "changes" | "gap" = "nothing";
  /** The size of the table; undefined until it is needed. */
  #bytes: number | undefined;

  constructor(sql: Statements, path: string) {
    this.#sql = sql;
    this.#path = path;
  }

  /** Records a change of the entry that is being applied. */
  add(change: MessageChange): void {
    if (this.#entry === "gap") return;
    this.#entry = "changes";
    const writer = this.#writer ??= new Writer();
    const opened = writer.open(CHANGES_FIELD);
    writeMessageChange(writer, change);
    writer.close(opened);
    // A block that exceeds the limit of the whole log would be pruned anyway.
    if (writer.length > LIMITS.messageLogBytesMax) this.leaveGap();
  }

  /** Leaves out all changes of the entry that is being applied, and marks them as missing. */
  leaveGap(): void {
    this.#entry = "gap";
    this.#writer = this.#complete = null;
    this.#completeBytes = 0;
  }

  /** Call after each applied entry, with the state of the store after it. */
  endEntry(state: EntryEnd): void {
    if (this.#entry === "nothing") return;
    const end = { appliedIndex: state.appliedIndex, timeMs: state.timeMs };
    if (this.#entry === "gap") this.#insert(end, NO_BYTES);
    this.#entry = "nothing";
    if (this.#writer === null) return;
    this.#complete = end;
    this.#completeBytes = this.#writer.length;
    if (this.#completeBytes < BLOCK_BYTES) return;
    // The next block is likely to fill up too, so it reuses the buffer instead of growing another.
    this.#insert(end, this.#writer.view());
    this.#writer.reset();
    this.#complete = null;
    this.#completeBytes = 0;
  }

  /** Writes the buffered changes of complete entries to the table, as one block. */
  flush(): void {
    if (this.#writer?.length === 0) this.#writer = null;
    if (this.#writer === null || this.#complete === null) return;
    const buffered = this.#writer.view();
    this.#insert(this.#complete, buffered.subarray(0, this.#completeBytes));
    const incomplete = buffered.subarray(this.#completeBytes);
    this.#writer = incomplete.length === 0 ? null : new Writer();
    this.#writer?.raw(incomplete);
    this.#complete = null;
    this.#completeBytes = 0;
  }

  /**
   * The first block with changes after the entry `index`, which may also have earlier changes.
   * Returns "end" if the table has no later changes, and "gap" if some of the next ones are
   * missing.
   *
   * @throws {DkvError} DATA_CORRUPT
   */
  after(index: number): MessageLogBlock | "end" | "gap" {
    const row = this.#rowAfter(index);
    if (row === null) return "end";
    return row.data.length === 0 ? "gap" : row;
  }

  /** @throws {DkvError} DATA_CORRUPT unless all blocks pass their checksums */
  *verify(): Steps<void> {
    const [last] = this.#sql.messageLogIndexMax.get()!;
    let row = this.#rowAfter(0);
    while (row !== null && row.lastIndex < last) {
      yield;
      row = this.#rowAfter(row.lastIndex);
    }
  }

  get bufferBytes(): number {
    return this.#writer?.length ?? 0;
  }

  /** The approximate size of the table. */
  get bytes(): number {
    return this.#bytes ??= this.#sql.messageLogBytes.get()![0];
  }

  /**
   * Replaces some of the oldest blocks by a gap, if they are no longer needed or the table exceeds
   * its size limit. Returns true if the table has changed.
   */
  prune({ timeMs, isDiskTight }: MessageLogRetention): boolean {
    const bytesMax = isDiskTight
      ? TIGHT_DISK_BYTES_MAX
      : LIMITS.messageLogBytesMax;
    let last: EntryEnd | null = null;
    let prunedBytes = 0;
    for (let count = 0; count < PRUNED_MAX.blocks; count++) {
      const row = this.#sql.messageLogSummary.get(last?.appliedIndex ?? 0);
      if (row === undefined || prunedBytes >= PRUNED_MAX.bytes) break;
      const [lastIndex, lastTimeMs, bytes] = row;
      const isSmall = this.bytes - prunedBytes <= bytesMax;
      if (isSmall && lastTimeMs >= timeMs) break;
      last = { appliedIndex: lastIndex, timeMs: lastTimeMs };
      prunedBytes += bytes;
    }
    // Replacing a gap by the same gap would make an idle node commit for ever.
    if (last === null || prunedBytes === diskBytesOf(NO_BYTES)) return false;
    this.#bytes = this.bytes - prunedBytes;
    this.#sql.messageLogRemove.run(last.appliedIndex);
    this.#insert(last, NO_BYTES);
    return true;
  }

  #insert({ appliedIndex, timeMs }: EntryEnd, data: Uint8Array): void {
    const bytes = diskBytesOf(data);
    this.#bytes = this.bytes + bytes;
    const numbers = [appliedIndex, timeMs, bytes];
    this.#sql.messageLogPut.run(...numbers, checksumOf(data, numbers), data);
  }

  #rowAfter(index: number): MessageLogBlock | null {
    const row = this.#sql.messageLogAfter.get(index);
    if (row === undefined) return null;
    const [lastIndex, timeMs, bytes, crc, data] = row;
    const isIntact = lastIndex > index && isBlob(data) &&
      checksumOf(data, [lastIndex, timeMs, bytes]) === crc;
    if (isIntact) return { lastIndex, data };
    throw corruptError(
      this.#path,
      "a row of the message log fails its checksum",
    );
  }
}

/**
 * Estimates the space that a row takes in the file. The log doesn't count against quotas, so the
 * estimate includes the ends of pages that stay empty because the next row doesn't fit there: on
 * average half a row for each page, and a quarter of a page for a row that spans several pages.
 */
function diskBytesOf({ length }: Uint8Array): number {
  const unused = Math.min(length / 2 * length / PAGE_BYTES, PAGE_BYTES / 4);
  return ROW_BYTES + length + Math.floor(unused);
}

function checksumOf(data: Uint8Array, numbers: readonly number[]): number {
  return crc32(numbers.join(), crc32(data));
}
