/**
 * The write-ahead log (WAL) of a replica's SQLite file: reserves its space and decides when it is
 * copied into the file, which SQLite calls a checkpoint.
 *
 * ```text
 *   reserved   │ half: normal use │ other half: only while the disk is full │ last 1 MiB │
 *                                 └ full: writes that grow are refused      └ exhausted
 * ```
 *
 * A checkpoint can make the file grow by as much as the log holds. If the disk had no space left for
 * that, even a file whose contents were deleted could never take the log in. So writes that grow are
 * refused as soon as the disk and the free pages of the file have less room than that.
 *
 * A checkpoint of a whole log takes tens of milliseconds, and all replicas would stop for it at the
 * same time, because their logs are equally large. So a {@linkcode Checkpointer} copies the log in
 * parts while commits continue. SQLite restarts the log from its beginning only if all of it has
 * been copied when a commit begins, so the commit that reaches the limit copies the small remainder
 * itself.
 *
 * @module
 */

import { DatabaseSync } from "node:sqlite";
import { DkvError } from "../base/errors.ts";
import { availableBytes, fileBytes } from "./free_space.ts";
import { isFull, translateErrors } from "./errors.ts";
import { CACHE_PRAGMA, PAGE_BYTES, type Statements } from "./schema.ts";

/** Makes checkpoints while commits continue. */
export interface Checkpointer {
  /**
   * After `failed`, the next commit makes the checkpoint. `absent` is final: from then on, commits
   * make all of them.
   */
  readonly state: "idle" | "working" | "failed" | "absent";
  /** Starts copying the committed pages. Call it only when idle. */
  begin(path: string): void;
  /** Blocks while a checkpoint is running; clears a failure. */
  settle(): void;
  /** Settles, then becomes absent. */
  close(): void;
}

/** Limit of the log without a reserve: earlier checkpoints aren't worth their cost. */
const LIMIT_BYTES_MIN = 2 * 1024 * 1024;
/**
 * The checkpointer copies the log in this many parts. They are small because a commit waits while
 * the disk writes the bytes of a checkpoint.
 */
const PARTS = 4;
/** A commit copies the remainder of the log if it is at most this fraction of the limit. */
const REST_PARTS = 64;
/** The log may exceed its limit by this fraction while the checkpointer is behind. */
const LATE_PARTS = 4;
/** The log usually stays below this share of its reserve. */
const ROOM_SHARE = 3 / 4;
/** The end of the reserve, kept for commits that save the term and the vote. */
const MARGIN_BYTES = 1024 * 1024;

/** A page in the log, with its header. */
const FRAME_BYTES = PAGE_BYTES + 24;
/**
 * The log's index grows by this much for each 4096 frames. In the first block, a header takes the
 * place of 34 of them.
 */
const INDEX_BLOCK_BYTES = 32_768;
const INDEX_BLOCK_FRAMES = 4096;
const INDEX_HEADER_FRAMES = 34;

/**
 * Grows the log and its index (the `-shm` file) in advance, so that commits still succeed when the
 * disk is full. A transaction larger than the page cache spills into both; after its rollback, they
 * keep their size. The index starts small each time the file is opened, so a log that is already
 * large isn't enough. On a small disk, reserves a quarter or a sixteenth.
 *
 * @returns The reserved bytes: how far the log can grow without new space.
 */
export function reserveWal(
  db: DatabaseSync,
  path: string,
  reserveBytes: number,
): number {
  for (const part of [1, 4, 16]) {
    const wanted = reserveBytes / part;
    if (wanted === 0 || spill(db, wanted)) return wanted;
    if (fileBytes(`${path}-wal`) >= wanted) {
      return Math.min(wanted, indexedBytes(path));
    }
    db.exec("PRAGMA wal_checkpoint(TRUNCATE)");
  }
  return 0;
}

/**
 * Closes a file, but keeps its reserve for the next start. SQLite deletes the log with the last
 * connection, unless that one is read-only.
 */
export function closeKeepingWal(db: DatabaseSync, path: string): void {
  const reader = new DatabaseSync(path, { readOnly: true });
  reader.prepare("PRAGMA user_version").get();
  db.close();
  reader.close();
}

/** Fills the log and rolls back. Returns false if the disk has too little space. */
function spill(db: DatabaseSync, bytes: number): boolean {
  try {
    db.exec("PRAGMA wal_checkpoint(PASSIVE)");
    db.exec(
      "PRAGMA cache_size=10; BEGIN IMMEDIATE; CREATE TABLE spill(data BLOB)",
    );
    const insert = db.prepare("INSERT INTO spill VALUES (zeroblob(1048576))");
    for (let at = 0; at < bytes; at += 1048576) insert.run();
    return true;
  } catch (error) {
    if (!isFull(error)) throw error;
    return false;
  } finally {
    if (db.isTransaction) db.exec("ROLLBACK");
    db.exec(CACHE_PRAGMA);
  }
}

/** How large the log can grow before its index needs space. */
function indexedBytes(path: string): number {
  const blocks = Math.floor(fileBytes(`${path}-shm`) / INDEX_BLOCK_BYTES);
  return Math.max(0, blocks * INDEX_BLOCK_FRAMES - INDEX_HEADER_FRAMES) *
    FRAME_BYTES;
}

/** The log of an open file. */
export class WriteAheadLog {
  readonly #path: string;
  readonly #sql: Statements;
  readonly #reserveBytes: number;
  readonly #checkpointer: Checkpointer | null;
  /** Size of the log since SQLite last restarted it. */
  #bytes = 0;
  /** The size up to which the checkpointer has been started. */
  #begunBytes = 0;
  /** True if the last checkpoint failed because the file couldn't grow. */
  #full = false;
  /** True if the next one might. */
  #isTight = false;

  constructor(
    path: string,
    { sql, reserveBytes, checkpointer }: {
      readonly sql: Statements;
      /** What {@linkcode reserveWal} returned. */
      readonly reserveBytes: number;
      readonly checkpointer: Checkpointer | null;
    },
  ) {
    this.#path = path;
    this.#sql = sql;
    this.#reserveBytes = reserveBytes;
    this.#checkpointer = checkpointer;
  }

  /** True if the disk is full, or nearly: the file cannot take in another log. */
  get full(): boolean {
    return this.#full || this.#isTight;
  }

  /** True if, in addition, the reserved space is nearly used up. */
  get exhausted(): boolean {
    return this.#full && this.#bytes > this.#reserveBytes - MARGIN_BYTES;
  }

  /** Starts or makes a checkpoint if the log has grown enough. Call it between two transactions. */
  checkpointIfDue(): void {
    const restBytes = this.#measure();
    this.#measureRoom();
    // On a full disk, only `ReplicaStorage.makeSpace` retries, because a checkpoint costs more than a commit.
    if (this.#full) return;
    const limitBytes = Math.max(this.#reserveBytes / 2, LIMIT_BYTES_MIN);
    const isLate = this.#bytes >= limitBytes + limitBytes / LATE_PARTS;
    switch (this.#checkpointer?.state) {
      case undefined:
      case "absent":
        if (this.#bytes >= limitBytes) this.checkpoint();
        return;
      case "failed":
        return this.checkpoint();
      case "working":
        if (isLate) this.checkpoint();
        return;
      case "idle": {
        const isRestSmall = restBytes <= limitBytes / REST_PARTS;
        if (isLate || this.#bytes >= limitBytes && isRestSmall) {
          return this.checkpoint();
        }
        if (this.#bytes < this.#begunBytes) this.#begunBytes = 0; // SQLite restarted the log.
        if (this.#bytes - this.#begunBytes < limitBytes / PARTS) return;
        this.#begunBytes = this.#bytes;
        this.#checkpointer?.begin(this.#path);
      }
    }
  }

  /** Copies the log into the file. Call it between two transactions. Without space, sets `full`. */
  checkpoint(): void {
    this.#checkpointer?.settle(); // SQLite allows one checkpoint at a time.
    try {
      const row = translateErrors(
        this.#path,
        () => this.#sql.checkpoint.get(),
      );
      const [busy] = row as unknown as [number, number, number];
      if (busy !== 0) return; // A checkpointer that timed out is still copying.
      this.#full = false;
      this.#measureRoom();
    } catch (error) {
      if (!(error instanceof DkvError && error.code === "DISK_FULL")) {
        throw error;
      }
      this.#full = true;
    }
  }

  /** Makes a checkpoint, and then returns the space of the log to the file system. */
  truncate(): void {
    this.checkpoint();
    if (!this.#full && this.#measure() === 0) this.#sql.truncateWal.get();
  }

  #measureRoom(): void {
    if (this.#reserveBytes === 0) return;
    const [pages] = this.#sql.freePages.get() as unknown as [number];
    const roomBytes = availableBytes(this.#path) + pages * PAGE_BYTES;
    this.#isTight = roomBytes < this.#reserveBytes * ROOM_SHARE;
  }

  /** Measures the log and returns how many of its bytes are not in the file yet. */
  #measure(): number {
    const row = this.#sql.walFrames.get() as unknown as [
      busy: number,
      frames: number,
      copied: number,
    ];
    const [, frames, copied] = row; // Both are -1 for a database in memory, which has no log.
    this.#bytes = Math.max(0, frames) * FRAME_BYTES;
    return Math.max(0, frames - copied) * FRAME_BYTES;
  }
}
