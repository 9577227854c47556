/**
 * Table `page` of a replica's SQLite file: the pages of the key index (`store/lsm/page_file.ts`).
 * Each such page is one row, and is not a page of SQLite. The _manifest_ says which pages form the
 * index. It is kept in the saved value `index` (`saved_values.ts`).
 *
 * @module
 */

import { crc32 } from "node:zlib";
import type { Steps } from "../../base/resources/scheduler.ts";
import { StepTimer } from "../../base/resources/step_timer.ts";
import { stepsOf } from "../../base/resources/work.ts";
import { type IndexMemory, MemoryShare } from "../../store/lsm/memory.ts";
import type { PageRows } from "../../store/lsm/page_file.ts";
import { corruptError } from "./errors.ts";
import { rowSpaceOf } from "./row_space.ts";
import { readSaved, writeSaved } from "./saved_values.ts";
import type { Statements } from "./schema.ts";
import type { SessionTableOptions } from "./session_table.ts";

interface PageTotals {
  count: number;
  /** See {@linkcode PageTable.bytes}. */
  bytes: number;
}

interface SavedIndex extends PageTotals {
  readonly manifest?: unknown;
}

/** A stored page begins with its checksum. A second column would make each read slower. */
const CRC_BYTES = 4;
/** A step of a verification reads this many bytes. */
const STEP_BYTES = 1024 * 1024;

/** Takes all but the largest pages with their checksums, which saves an allocation for each. */
const scratch = new Uint8Array(64 * 1024);

export class PageTable implements PageRows {
  readonly share: MemoryShare;
  readonly timer: StepTimer;
  readonly #options: SessionTableOptions;
  #sql!: Statements;
  /** Returns the manifest for the next commit; null while the saved manifest is current. */
  #deferred: (() => unknown) | null = null;
  /** Null until it is read from the saved value. */
  #knownTotals: PageTotals | null = null;

  constructor(
    options: SessionTableOptions,
    { indexMemory, timer = new StepTimer() }: {
      readonly indexMemory?: IndexMemory | undefined;
      readonly timer?: StepTimer | undefined;
    },
  ) {
    this.#options = options;
    this.share = new MemoryShare(indexMemory);
    this.timer = timer;
  }

  /** Call after the file was opened or replaced. */
  reset(sql: Statements): void {
    this.#sql = sql;
    this.#deferred = this.#knownTotals = null;
    this.share.release();
  }

  /** About how much of the file the table takes. */
  get bytes(): number {
    return this.#totals.bytes;
  }

  read(id: number): Uint8Array {
    const { run, path } = this.#options;
    return run(() => verified(id, this.#sql.page.get.get(id)?.[0], path));
  }

  write(id: number, data: Uint8Array): void {
    const length = CRC_BYTES + data.length;
    const stored = length <= scratch.length
      ? scratch.subarray(0, length)
      : new Uint8Array(length);
    new DataView(stored.buffer).setUint32(0, checksumOf(id, data));
    stored.set(data, CRC_BYTES);
    this.#tally(length, 1);
    this.#options.run(() => this.#sql.page.insert.run(id, stored));
  }

  remove(ids: readonly number[]): void {
    const list = JSON.stringify(ids);
    this.#options.run(() => {
      for (const [length] of this.#sql.page.lengths.all(list)) {
        this.#tally(length, -1);
      }
      this.#sql.page.remove.run(list);
    });
  }

  /** Removes all pages, and the manifest. */
  clear(): void {
    this.#options.run(() => this.#sql.page.clear.run());
    this.share.release();
    this.#knownTotals = { count: 0, bytes: 0 };
    this.defer(() => undefined);
  }

  manifest(): unknown {
    this.flush();
    return this.#saved().manifest;
  }

  defer(save: () => unknown): void {
    this.#deferred = save;
    this.#options.changed();
  }

  /** Saves the manifest, if the index has changed. Call it before each commit. */
  flush(): void {
    if (this.#deferred === null) return;
    const manifest = this.#deferred();
    const saved: SavedIndex = { ...this.#totals, manifest };
    this.#options.run(() => writeSaved(this.#sql, new Map([["index", saved]])));
    this.#deferred = null;
  }

  get #totals(): PageTotals {
    return this.#knownTotals ??= this.#saved();
  }

  /** Adds a page to the totals, or with `sign` -1 takes it out. */
  #tally(length: number, sign: 1 | -1): void {
    this.#totals.count += sign;
    this.#totals.bytes += sign * rowSpaceOf(length);
  }

  #saved(): SavedIndex {
    const { run, path } = this.#options;
    return run(() =>
      readSaved<SavedIndex>(this.#sql, { name: "index", path })
    ) ?? { count: 0, bytes: 0 };
  }
}

/**
 * Verifies that no page is missing.
 *
 * @throws {DkvError} DATA_CORRUPT
 */
export function verifyPageCount(sql: Statements, path: string): void {
  const saved = readSaved<SavedIndex>(sql, { name: "index", path });
  const [count] = sql.page.count.get()!;
  if (saved !== undefined && count < saved.count) {
    throw corruptError(
      path,
      `the key index has only ${count} of its ${saved.count} pages`,
    );
  }
}

/**
 * Verifies the pages that exist at its start. The table may change between two steps.
 *
 * @throws {DkvError} DATA_CORRUPT
 */
export function* verifyPages({ page }: Statements, path: string): Steps<void> {
  const [lastId] = page.idMax.get()!;
  const meter = stepsOf(STEP_BYTES);
  for (let after = Number.MIN_SAFE_INTEGER; after < lastId;) {
    const row = page.after.get(after);
    if (row === undefined) return;
    const [id, stored] = row;
    after = id;
    if (meter(verified(id, stored, path).length)) yield;
  }
}

/** Also covers the id, so that a page can't pass for another page. */
function checksumOf(id: number, data: Uint8Array): number {
  return crc32(data, (id ^ id / 2 ** 32) >>> 0);
}

/** A page without its checksum. */
function verified(id: number, stored: unknown, path: string): Uint8Array {
  if (stored instanceof Uint8Array && stored.length > CRC_BYTES) {
    const data = stored.subarray(CRC_BYTES);
    const crc = new DataView(stored.buffer, stored.byteOffset).getUint32(0);
    if (crc === checksumOf(id, data)) return data;
  }
  const problem = stored === undefined ? "is missing" : "fails its checksum";
  throw corruptError(path, `page ${id} of the key index ${problem}`);
}
