/**
 * Table `timeline` of a replica's SQLite file, and a buffer for its newest events. The timeline has
 * the time of each log entry, and the entry's effects on leases, users and the catalogue. It lets a
 * backup continue from any entry of the retained history, long after the log has dropped that
 * entry.
 *
 * The timeline is derived from the replicated state and never affects it. Each row of the table is
 * a _block_, with the events of some consecutive entries. A block names the entry that precedes it,
 * so that a reader notices a gap.
 *
 * The renewal of a lease or a TTL takes about 20 bytes plus its key, which no quota counts. The
 * size of the history that `dkv status` shows leaves out the renewals, and the index by which a
 * node finds the versions.
 *
 * @module
 */

import { crc32 } from "node:zlib";
import { Reader } from "../../base/encoding/protobuf.ts";
import { KIB, LIMITS } from "../../base/limits.ts";
import type { StoreState } from "../../store/rows.ts";
import { corruptError } from "./errors.ts";
import { isBlob, type TimelineColumns } from "./row_codec.ts";
import type { Statements } from "./schema.ts";
import {
  decodeEvents,
  encodeEvents,
  type Point,
  type TimelineEvent,
} from "./timeline_block.ts";

/** The events of the entries after `afterIndex`, up to `lastIndex`. */
export interface TimelineBlock {
  readonly lastIndex: number;
  readonly afterIndex: number;
  /** The revision and the log time after the last entry. */
  readonly revision: number;
  readonly timeMs: number;
  /** The size of all earlier blocks, removed ones included. */
  readonly offsetBytes: number;
  readonly data: Uint8Array;
}

/** Blocks before this revision or this log time are no longer needed. */
export interface TimelineHorizon
  extends Pick<TimelineBlock, "revision" | "timeMs"> {
  /** Blocks with later revisions are needed, however old they are. */
  readonly keptAfterRevision?: number;
}

/** What limits the size of the timeline. Without either, only the horizon counts. */
export interface TimelineRoom {
  readonly isDiskFull?: boolean;
  /** True if the database has a quota of bytes. The quota doesn't count the timeline. */
  readonly hasQuota?: boolean;
}

/**
 * The result of a search of the timeline: the last entry for which a condition is false, and the
 * first entry for which it is true. Either is null if the timeline has no such entry.
 */
export interface Boundary {
  readonly before: Point | null;
  readonly after: Point | null;
  /**
   * Some consecutive entries that the search has decoded. If `before` and `after` are in one block,
   * they are its entries up to `after`. So a caller that goes back in time should look here first.
   */
  readonly passed?: readonly Point[];
}

const BLOCK_EVENTS = 256;
/** The approximate size of a row without its data. */
const ROW_BYTES = 40;
/** The room that each revision adds to the size limit. The time of a log entry takes less. */
const REVISION_BYTES = 8;
/** The most blocks that one call of `prune` removes, so that it takes only a few milliseconds. */
const PRUNE_BLOCKS_MAX = 512;
/**
 * How much the table may grow after the disk has become full. A full disk still accepts renewals of
 * leases, and their events would otherwise use up the space that is reserved for deletes.
 */
export const FULL_GROWTH_BYTES_MAX = 256 * KIB;

export class TimelineTable {
  readonly #sql: Statements;
  readonly #path: string;
  #events: TimelineEvent[] = [];
  /** The state of the store after the last buffered entry; null if no entry is buffered. */
  #last: StoreState | null = null;
  /** The index of the entry before the first buffered entry. */
  #afterIndex = 0;
  #userRevision = 0;
  /** The first block of the table, or null if the table is empty; undefined until it is read. */
  #oldest: TimelineBlock | null | undefined;
  /** The `offsetBytes` of the next block; undefined until it is needed. */
  #endBytes: number | undefined;
  /** The size of the table when the disk became full; null while the disk has space. */
  #bytesWhenFull: number | null = null;
  #hasQuota = false;

  constructor(sql: Statements, path: string) {
    this.#sql = sql;
    this.#path = path;
  }

  /** Records an effect of the entry that is being applied. */
  add(event: TimelineEvent): void {
    this.#events.push(event);
  }

  /** Records an entry that has been applied, with the state of the store after it. */
  endEntry(state: StoreState): void {
    // A restore replaces all keys, which no event can describe. So its entries are left out. An
    // incremental backup notices the gap, and copies the whole group again.
    if (state.restore?.isLoading) return this.flush();
    if (state.userRevision !== this.#userRevision) {
      this.#userRevision = state.userRevision;
      // The store has a secret for signing tokens only while authentication is enabled.
      this.add({ type: "auth", isEnabled: state.tokenSecret !== "" });
    }
    this.add({ type: "entry", point: state });
    if (this.#last === null) this.#afterIndex = state.appliedIndex - 1;
    this.#last = state;
    if (this.#events.length >= BLOCK_EVENTS) this.flush();
  }

  /**
   * Writes the buffered entries to the table, as one block. Effects that were added after the last
   * complete entry are discarded.
   */
  flush(): void {
    const events = this.#events.splice(0);
    if (this.#last === null) return;
    const { appliedIndex, revision, timeMs } = this.#last;
    this.#last = null;
    events.length = events.findLastIndex(({ type }) => type === "entry") + 1;
    const data = encodeEvents(events);
    // Leave out a block that is too large for a frame of a backup. An incremental backup notices
    // the gap and copies the whole group again, which is cheaper after so large a change.
    if (data.length > LIMITS.backupFrameBytesMax) return;
    const offset = this.#end;
    const numbers = [appliedIndex, this.#afterIndex, revision, timeMs, offset];
    this.#sql.timelinePut.run(checksumOf(data, numbers), data, ...numbers);
    this.#endBytes = offset + ROW_BYTES + data.length;
    if (this.#oldest === null) this.#oldest = undefined;
  }

  /** The first block with a later entry than `index`; null if there is none. */
  after(index: number): TimelineBlock | null {
    return this.#decode(this.#sql.timelineAfter.get(index));
  }

  /**
   * Finds the first entry for which `isReached` is true, and the entry before it. This is a binary
   * search, so once `isReached` is true for an entry, it must be true for all later entries.
   */
  search(isReached: (point: Point) => boolean): Boundary {
    let before: Point | null = null;
    let after: Point | null = null;
    let passed: Point[] = [];
    /**
     * Updates `before` and `after` from the entries of one block. Returns whether the boundary is
     * inside this block, or must be searched in earlier or later blocks.
     */
    const narrow = (events: Iterable<TimelineEvent>) => {
      passed = [];
      for (const event of events) {
        if (event.type !== "entry") continue;
        passed.push(event.point);
        if (isReached(event.point)) {
          after = event.point;
          return passed.length > 1 ? "found" : "earlier";
        }
        before = event.point;
      }
      return passed.length > 0 ? "later" : "earlier";
    };
    if (narrow(this.#events) !== "earlier") return { before, after, passed };
    let low = this.#first?.afterIndex ?? 0;
    let high = this.#decode(this.#sql.timelineLast.get())?.lastIndex ?? 0;
    while (low < high) {
      const middle = Math.floor((low + high) / 2);
      const block = this.after(middle)!;
      const reader = new Reader(block.data, this.#path, "DATA_CORRUPT");
      const side = narrow(decodeEvents(reader));
      if (side === "found") break;
      if (side === "later") low = block.lastIndex;
      else high = Math.min(middle, block.afterIndex);
    }
    return { before, after, passed };
  }

  /** The approximate size of the table. */
  get bytes(): number {
    const first = this.#first;
    return first === null ? 0 : this.#end - first.offsetBytes;
  }

  /**
   * The size limit, which keeps renewals from filling the disk despite a quota. With a fixed limit,
   * a group with thousands of log entries per second would lose the times of revisions that its
   * history still has.
   */
  get bytesMax(): number {
    if (!this.#hasQuota) return Infinity;
    if (this.bytes <= LIMITS.timelineBytesMax) return LIMITS.timelineBytesMax;
    const last = this.#decode(this.#sql.timelineLast.get())!;
    const revisions = Math.max(0, last.revision - this.#first!.revision);
    return LIMITS.timelineBytesMax + REVISION_BYTES * revisions;
  }

  /**
   * Removes some of the oldest blocks, if they are before the horizon or the table exceeds its size
   * limit. The last block before the horizon stays, because it says which revision was current at
   * the horizon. On a full disk, the limit is only a little above the size that the table had.
   * Returns true if the table has changed.
   */
  prune(
    { revision, timeMs, keptAfterRevision = Infinity }: TimelineHorizon,
    { isDiskFull = false, hasQuota = false }: TimelineRoom,
  ): boolean {
    this.#hasQuota = hasQuota;
    this.#bytesWhenFull = isDiskFull ? this.#bytesWhenFull ?? this.bytes : null;
    const bytesMax = Math.min(
      this.bytesMax,
      (this.#bytesWhenFull ?? Infinity) + FULL_GROWTH_BYTES_MAX,
    );
    const isNeeded = (block: TimelineBlock) =>
      (block.revision >= revision && block.timeMs >= timeMs) ||
      block.revision > keptAfterRevision;
    let lastIndex = 0;
    for (let count = 0; count < PRUNE_BLOCKS_MAX; count++) {
      const first = this.#first;
      if (first === null) break;
      const isSmall = this.bytes <= bytesMax;
      if (isSmall && isNeeded(first)) break;
      const second = this.after(first.lastIndex);
      if (isSmall && (second === null || isNeeded(second))) break;
      lastIndex = first.lastIndex;
      this.#oldest = second;
    }
    if (lastIndex > 0) this.#sql.timelineRemove.run(lastIndex);
    return lastIndex > 0;
  }

  get #first(): TimelineBlock | null {
    if (this.#oldest === undefined) this.#oldest = this.after(0);
    return this.#oldest;
  }

  get #end(): number {
    if (this.#endBytes !== undefined) return this.#endBytes;
    const last = this.#decode(this.#sql.timelineLast.get());
    return this.#endBytes = last === null
      ? 0
      : last.offsetBytes + ROW_BYTES + last.data.length;
  }

  /** @throws {DkvError} DATA_CORRUPT */
  #decode(row: TimelineColumns | undefined): TimelineBlock | null {
    if (row === undefined) return null;
    const [crc, data, ...numbers] = row;
    if (!isBlob(data) || checksumOf(data, numbers) !== crc) {
      throw corruptError(
        this.#path,
        "a row of the timeline fails its checksum",
      );
    }
    const [lastIndex, afterIndex, revision, timeMs, offsetBytes] = numbers;
    return { lastIndex, afterIndex, revision, timeMs, offsetBytes, data };
  }
}

function checksumOf(data: Uint8Array, numbers: readonly number[]): number {
  return crc32(data, crc32(numbers.join()));
}
