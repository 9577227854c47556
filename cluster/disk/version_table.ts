/**
 * The versions of all keys in the SQLite file. Each put or delete is a version, and its position
 * numbers it in the order of the changes. Table `event` holds the versions in blocks. A buffer
 * collects the newest versions, so that many of them are written as one block.
 *
 * ```text
 *   table `event`   │ 1 … 14 │ 15 … 27 │ 28 │ 29 … 43 │        buffer   44, 45, 46
 *                                                         flush ◄────────┘
 * ```
 *
 * @module
 */

import { joinBytes } from "../../base/encoding/bytes.ts";
import type { StepTimer } from "../../base/resources/step_timer.ts";
import {
  Block,
  BlockMeta,
  blockOf,
  blocksOf,
  columnsOf,
  isIntact,
  packedBlocks,
} from "./version_block.ts";
import { assert } from "../../base/errors.ts";
import { BLOCK_BYTES } from "../../store/versions/block_meta.ts";
import type {
  PlacedBlock,
  SomeValues,
  VersionRow,
  VersionView,
} from "../../store/rows.ts";
import type { CachedValues } from "../../store/value_cache.ts";
import type { Steps } from "../../base/resources/scheduler.ts";
import { corruptError } from "./errors.ts";
import { PagePacker } from "./page_packer.ts";
import type { Statements } from "./schema.ts";

/** The buffer is flushed when it holds this many versions, or this many bytes. */
const BUFFER_VERSIONS_MAX = 256;
const BUFFER_BYTES_MAX = 1024 * 1024;
/**
 * With this many versions, or `FLUSH_BYTES` of values, the buffer fills a block, and is flushed
 * when the node has time. Waiting for the buffer's limit would let the versions survive into V8's
 * old generation, where they cost more to collect.
 */
const FLUSH_VERSIONS = 16;
const FLUSH_BYTES = 2000;
/** The most blocks that one query fetches. */
const PAGE_BLOCKS_MAX = 128;
/** A block with more bytes of values than this isn't kept as `#previousBlock`. */
const PREVIOUS_BYTES_MAX = 16 * 1024;
/** Values from this many blocks are copied if the blocks have little else that the reader wants. */
const SCATTERED_BLOCKS_MIN = 4;
/**
 * One call of `remove` ends after it has read this many bytes. Removing a version reads its whole
 * block, so large keys or values would otherwise block the node.
 */
const REMOVAL_BYTES_MAX = 1024 * 1024;

/**
 * A request for the blocks with the positions above `after`, up to `last`. The response has at most
 * `bytesMax` bytes, unless a single block is larger.
 */
export interface BlockRange {
  readonly after: number;
  readonly last: number;
  readonly bytesMax: number;
}

/**
 * The response to a {@linkcode BlockRange}: verified blocks with all requested versions up to
 * position `last`. The first block may begin before the requested range.
 */
export interface BlockPage {
  /** The blocks, concatenated in the format that {@linkcode packedBlocks} reads. */
  readonly packed: Uint8Array;
  readonly last: number;
}

export class VersionTable {
  readonly #sql: Statements;
  /** The path of the SQLite file, for error messages. */
  readonly #path: string;
  /** The buffer: the newest versions, at consecutive positions. */
  #buffer: VersionRow[] = [];
  /** Size of the values in `#buffer`. */
  #bufferBytes = 0;
  /** Size of the keys in `#buffer`. A delete of long keys has no values, but much to write. */
  #bufferKeyBytes = 0;
  /** The block that was read last. Most reads go through versions in order. */
  #block: Block | null = null;
  /**
   * The block that was read before. Some reads alternate between two series, such as schedules and
   * their timers.
   */
  #previousBlock: Block | null = null;
  readonly #cached: CachedValues | undefined;
  /** Frees the SQLite pages that removals leave half empty. */
  readonly #packer: PagePacker;
  readonly #timer: StepTimer | undefined;

  constructor(
    sql: Statements,
    { path, cached, timer }: {
      path: string;
      timer?: StepTimer | undefined;
      cached?: CachedValues | undefined;
    },
  ) {
    this.#sql = sql;
    this.#path = path;
    this.#cached = cached;
    this.#timer = timer;
    this.#packer = new PagePacker(sql);
  }

  /**
   * Adds a version to the buffer. The caller flushes it when {@linkcode VersionTable.mustFlush}.
   */
  append(row: VersionRow): void {
    const last = this.#buffer.at(-1);
    // The `if` avoids building the message of the assertion for every version.
    if (last !== undefined && row.position !== last.position + 1) {
      assert(false, `Version ${row.position} follows ${last.position}`);
    }
    this.#buffer.push(row);
    this.#bufferBytes += row.value.length;
    this.#bufferKeyBytes += row.key.length;
  }

  /** Writes blocks to the table, after all other versions. */
  appendBlocks(blocks: readonly PlacedBlock[]): void {
    this.flush();
    for (const block of blocks) this.#sql.eventInsert.run(...columnsOf(block));
  }

  get bufferBytes(): number {
    return this.#bufferBytes;
  }

  /** True if the buffer has reached its limit. */
  get mustFlush(): boolean {
    return this.#buffer.length >= BUFFER_VERSIONS_MAX ||
      this.#bufferKeyBytes + this.#bufferBytes >= BUFFER_BYTES_MAX;
  }

  /** True if the buffer fills a block, so that a flush is worthwhile. */
  get shouldFlush(): boolean {
    return this.#buffer.length >= FLUSH_VERSIONS ||
      this.#bufferBytes >= FLUSH_BYTES;
  }

  /** Writes the buffer to the table. */
  flush(): void {
    if (this.#buffer.length === 0) return;
    for (const columns of blocksOf(this.#buffer)) {
      this.#sql.eventInsert.run(...columns);
    }
    this.#buffer = [];
    this.#bufferBytes = this.#bufferKeyBytes = 0;
  }

  /** @throws {DkvError} DATA_CORRUPT if the version is missing or fails its checksum */
  read(position: number): VersionRow {
    const [first] = this.#buffer;
    const row = first !== undefined && position >= first.position
      ? this.#buffer[position - first.position]
      : this.#blockOf(position)?.version(position);
    if (row !== undefined) return row;
    throw corruptError(
      this.#path,
      `the version at position ${position} is missing`,
    );
  }

  /** See `Rows.readValues`. Throws like {@linkcode VersionTable.read}. */
  values(positions: readonly number[]): SomeValues {
    const values = positions.map((position) => this.#cached?.get(position));
    if (!values.includes(undefined)) return values;
    if (positions.length === 1) return [this.#load(positions[0]!, "add")];
    // In the order of the positions, each block is read and verified only once.
    const missing = [...positions.keys()].filter((at) => !values[at])
      .sort((a, b) => positions[a]! - positions[b]!);
    let blocks = 0;
    for (const at of missing) {
      const position = positions[at]!;
      if (!covers(this.#block, position)) {
        if (at !== missing[0] && this.#timer?.isUp) break;
        blocks++;
      }
      values[at] = this.#load(position, "offer");
    }
    const isScattered = blocks >= SCATTERED_BLOCKS_MIN &&
      blocks > missing.length / 2;
    return isScattered ? withoutBlocks(values) : values;
  }

  /**
   * Reads a value that wasn't cached. While the cache has room, it gets the whole block, which has
   * been read and verified anyway. Without room, it gets only the value, by the method `ifFull`.
   * `add` caches the value at once. `offer` caches the value only if it was offered a short time
   * ago, too, so that one scan of a large range doesn't push all useful values out of the cache.
   */
  #load(position: number, ifFull: "add" | "offer"): Uint8Array {
    const isBuffered = position >= (this.#buffer[0]?.position ?? Infinity);
    const block = isBuffered ? null : this.#blockOf(position);
    const value = block?.value(position) ?? this.read(position).value;
    const cached = this.#cached;
    if (block === null || !cached || cached.get(position)) return value;
    if (cached.hasRoom(position)) {
      for (const row = block.cursor(); row.next();) {
        if (!cached.hasRoom(row.position)) continue;
        cached.add(row.position, block.valueAt(row));
      }
    } else cached[ifFull](position, value);
    return value;
  }

  /**
   * Removes the versions at these ascending positions, and returns how many it has removed. If
   * their values are large or the disk is slow, it stops early, but it removes at least one
   * version.
   */
  remove(
    positions: readonly number[],
    onRemoved?: (row: VersionView) => void,
  ): number {
    this.flush();
    let at = 0;
    for (let bytes = 0; at < positions.length && bytes < REMOVAL_BYTES_MAX;) {
      const block = this.#blockOf(positions[at]!);
      assert(
        block !== null && positions[at]! <= block.last,
        `Version ${positions[at]} was removed before`,
      );
      const gone = new Set<number>();
      while (positions[at]! <= block.last) gone.add(positions[at++]!);
      for (const row = block.cursor(); row.next();) {
        if (gone.has(row.position)) onRemoved?.(row);
      }
      for (const position of gone) this.#cached?.delete(position);
      const freedBytes = this.#shrink(block, gone);
      bytes += block.meta.length + block.values.length;
      this.#packer.noteRemoval(block, freedBytes);
      if (this.#timer?.isUp) break;
    }
    return at;
  }

  /** Visits up to `limit` versions from position `from` on, until `visit` returns false. */
  visit(
    from: number,
    limit: number,
    visit: (row: VersionView) => boolean,
  ): void {
    this.flush();
    const { eventAt, eventScan } = this.#sql;
    let [first] = eventAt.get(from)!;
    for (let left = limit; left > 0;) {
      // Fetching many rows at once takes half the time of iterating over them.
      const count = Math.min(
        left,
        PAGE_BLOCKS_MAX,
        Math.ceil(left / FLUSH_VERSIONS) + 2,
      );
      const blocks = eventScan.all(first, count);
      for (const columns of blocks) {
        const row = new BlockMeta(columns, this.#path).cursor();
        while (row.next(from)) if (!visit(row) || --left === 0) return;
      }
      if (blocks.length < count) return;
      const last = blocks.at(-1)![0];
      // In a damaged file that isn't verified yet, rows can be out of order. Without this check,
      // the loop might never end.
      if (last < first) {
        throw corruptError(this.#path, "its rows are out of order");
      }
      first = last + 1;
    }
  }

  /** @throws {DkvError} DATA_CORRUPT unless all blocks pass their checksums */
  *verify(): Steps<void> {
    const [last] = this.#sql.eventAt.get(Number.MAX_SAFE_INTEGER)!;
    for (let after = 0; after < last;) {
      after = this.blocks({ after, last, bytesMax: BUFFER_BYTES_MAX }).last;
      yield;
    }
  }

  /** Reads blocks without decoding their versions. It doesn't see the buffer. */
  blocks({ after, last, bytesMax }: BlockRange): BlockPage {
    const { eventNext, eventRangePacked, eventRangeSize } = this.#sql;
    const measure = (limit: number) =>
      eventRangeSize.get(after + 1, last, limit)!;
    let [count, bytes, end] = measure(PAGE_BLOCKS_MAX);
    while (count > 1 && bytes > bytesMax) {
      [count, bytes, end] = measure(Math.floor(count * bytesMax / bytes) || 1);
    }
    if (count === 0) return { packed: new Uint8Array(0), last };
    const [packed] = eventRangePacked.get(after + 1, last, count)!;
    let intact = 0;
    let position = 0;
    for (const block of packed === null ? [] : packedBlocks(packed)) {
      if (block[0] > position && isIntact(block)) intact++;
      position = block[0];
    }
    if (packed === null || intact !== count) {
      throw corruptError(
        this.#path,
        `a row of table event up to ${end} fails its checksum`,
      );
    }
    const [next] = eventNext.get(end)!;
    return { packed, last: Math.min(last, (next ?? Infinity) - 1) };
  }

  /** Removes versions from a block. Returns about how many bytes that has freed. */
  #shrink(block: Block, gone: ReadonlySet<number>): number {
    this.#block = this.#previousBlock = null;
    const bytes = block.meta.length + block.values.length;
    const left = block.versions(gone);
    if (left.length === 0) {
      this.#sql.eventRemove.run(block.position);
      return bytes;
    }
    const columns = blockOf(block.position, left);
    this.#sql.eventPut.run(...columns);
    const [, , , meta, values] = columns;
    return bytes - meta.length - values.length;
  }

  /** The block whose range of positions includes `position`; null if there is none. */
  #blockOf(position: number): Block | null {
    if (covers(this.#block, position)) return this.#block;
    let block = this.#previousBlock;
    if (!covers(block, position)) {
      const columns = this.#sql.eventGet.get(position);
      if (columns === undefined) return null;
      block = new Block(columns, this.#path);
    }
    // A second large block isn't worth its memory.
    const isSmall = (this.#block?.values.length ?? 0) <= PREVIOUS_BYTES_MAX;
    this.#previousBlock = isSmall ? this.#block : null;
    this.#block = block;
    return this.#block;
  }
}

/**
 * Copies the small values into one buffer. As views, they would keep their blocks in memory, which
 * can be a hundred times the size that the budgets count for a response.
 */
function withoutBlocks(values: SomeValues): SomeValues {
  const isSmall = (value: Uint8Array | undefined): value is Uint8Array =>
    value !== undefined && value.length < BLOCK_BYTES;
  const copies = joinBytes(values.filter(isSmall));
  let end = 0;
  return values.map((value) =>
    isSmall(value) ? copies.subarray(end, end += value.length) : value
  );
}

function covers(block: Block | null, position: number): boolean {
  return block !== null && position >= block.position && position <= block.last;
}
