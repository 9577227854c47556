/**
 * The SQLite file of a replica: the rows of the store, and small values that are saved with them.
 * One transaction is always open; each commit ends it and begins the next one.
 *
 * Every row has a checksum, which is verified whenever the row is read.
 *
 * @module
 */

import type { DatabaseSync } from "node:sqlite";
import type { StepTimer } from "../../base/step_timer.ts";
import type { IndexMemory } from "../../store/lsm/memory.ts";
import { PageTable } from "./page_table.ts";
import {
  leaseColumns,
  leaseOf,
  recordColumns,
  recordOf,
  type RecordRow,
  type RecordTable,
  TABLE_OF_KIND,
} from "./row_codec.ts";
import { assert, type DkvError, hasCode } from "../../base/errors.ts";
import { LIMITS } from "../../base/limits.ts";
import { CLUSTER_VERSION_MIN } from "../../base/version.ts";
import {
  type Boundary,
  type TimelineBlock,
  type TimelineHorizon,
  type TimelineRoom,
  TimelineTable,
} from "./timeline_table.ts";
import type { Point, SettingRow } from "./timeline_block.ts";
import {
  type BlockPage,
  type BlockRange,
  VersionTable,
} from "./version_table.ts";
import { fromLatin1 } from "../../base/latin1.ts";
import { syncFile } from "../../base/files.ts";
import type { Configuration, SnapshotMeta } from "../../replicate/message.ts";
import type {
  CatalogueRow,
  LeaseRow,
  PlacedBlock,
  Rows,
  ScannedVersion,
  SomeValues,
  StoreState,
  VersionRow,
  VersionView,
} from "../../store/rows.ts";
import type { UserRow } from "../../proto/generated/entry.ts";
import { isFull, translateError } from "./errors.ts";
import { fileBytes } from "./free_space.ts";
import type { OnDurable } from "./journal.ts";
import { SqliteMessageRows } from "./message_rows.ts";
import { ObsoleteFiles } from "./obsolete_files.ts";
import { RedoLog } from "./redo_log.ts";
import type { DiskReserve } from "./reserve.ts";
import { readSaved, type SavedName, writeSaved } from "./saved_values.ts";
import {
  fileFormatAt,
  imageOf,
  openDatabase,
  PAGE_BYTES,
  prepareStatements,
  type Statements,
} from "./schema.ts";
import { SessionTable } from "./session_table.ts";
import type { ValueCache } from "./value_cache.ts";
import { scannedOf } from "./version_block.ts";
import { type Checkpointer, type ShrinkOutcome, WriteAheadLog } from "./wal.ts";
import { verifySteps } from "./verify.ts";
import { allSteps } from "../../base/scheduler.ts";

export interface SqliteFile {
  /** The file, or ":memory:". */
  readonly path: string;
  /** What a database in memory starts with: the result of {@linkcode SqliteRows.image}. */
  readonly image?: Uint8Array | undefined;
}

/** How to open a {@linkcode SqliteRows}. */
export interface SqliteRowsOptions extends SqliteFile {
  /** Space for commits on a full disk. Once it is used up, commits are postponed. */
  readonly reserve?: DiskReserve | undefined;
  /** When SQLite's write-ahead log has this size, it is copied and reused. Default: 2 MiB. */
  readonly walBytes?: number | undefined;
  /** How much of the file SQLite caches. Default: 16 MiB. */
  readonly cacheBytes?: number | undefined;
  /** The cache that the replicas of the node share. Default: none. */
  readonly valueCache?: ValueCache | undefined;
  /** The budget that the key indexes of the node share. Default: a small budget for this file. */
  readonly indexMemory?: IndexMemory | undefined;
  /** Gets the time of all reads. Default: none, so no step ends by time, as in the simulator. */
  readonly timer?: StepTimer | undefined;
  /**
   * Makes checkpoints in the background, and is closed together with the file. Default: none, so
   * commits make the checkpoints.
   */
  readonly checkpointer?: Checkpointer | undefined;
  /** Frees the file after its replacement, and its write-ahead log after closing. */
  readonly obsolete?: ObsoleteFiles | undefined;
}

/**
 * On a full disk, a commit is overdue at this size of the redo log. Removing rows changes up to
 * four times as many bytes of pages, and these pages must fit into the reserve.
 */
const FULL_COMMIT_BYTES = 1024 * 1024;

/**
 * By how much one commit shrinks a file. SQLite may have to move as many used pages from the end of
 * the file, and these pages need space in the write-ahead log.
 */
export const SHRINK_BYTES_MAX = 2 * 1024 * 1024;

/** An open SQLite file. */
export class SqliteRows implements Rows {
  readonly messages: SqliteMessageRows;
  readonly sessions: SessionTable;
  readonly pages: PageTable;
  /** The size of all values of keys that were read since the file was opened. */
  readBytes = 0;
  /** Is called once, when the open transaction has been committed or discarded. */
  onTransactionEnd: (() => void) | null = null;
  readonly #options: SqliteRowsOptions;
  readonly #path: string;
  #db!: DatabaseSync;
  #sql!: Statements;
  #wal!: WriteAheadLog;
  #versions!: VersionTable;
  #timeline!: TimelineTable;
  /** Values to write before the next commit. */
  readonly #unsaved = new Map<SavedName, unknown>();
  #dirty = false;
  readonly #redo = new RedoLog();
  #damage: DkvError | null = null;
  #failure: Error | null = null;
  #isCommitPostponed = false;
  /** {@linkcode changedBytes} when the current log entry began. */
  #bytesBeforeEntry = 0;

  /**
   * Opens or creates the file.
   *
   * @throws {DkvError} DATA_CORRUPT if the file is damaged, DISK_FULL, or CONFIG_INVALID if
   * another process has it open.
   */
  constructor(options: SqliteRowsOptions) {
    this.#options = options;
    this.#path = options.path;
    const file = {
      path: options.path,
      run: <T>(run: () => T) => this.#run(run),
      changed: () => this.#dirty = true,
    };
    this.messages = new SqliteMessageRows(file);
    this.sessions = new SessionTable(file);
    this.pages = new PageTable(file, options);
    this.#open(options.image);
  }

  // ---------------------------------------------------------------- rows

  appendVersion(row: VersionRow): void {
    this.#versions.append(row);
    this.#dirty = true;
    if (this.#versions.mustFlush) this.#flushVersions();
  }

  appendBlocks(blocks: readonly PlacedBlock[]): void {
    this.#write(() => this.#versions.appendBlocks(blocks));
  }

  get needsMaintenance(): boolean {
    return this.#versions.shouldFlush;
  }

  /**
   * Writes buffered versions to SQLite if they fill a block. Call it while no client is waiting.
   */
  maintain(): void {
    if (this.#versions.shouldFlush) this.#flushVersions();
  }

  readVersion(position: number): VersionRow {
    const row = this.#run(() => this.#versions.read(position));
    this.readBytes += row.value.length;
    return row;
  }

  readValues(positions: readonly number[]): SomeValues {
    const values = this.#run(() => this.#versions.values(positions));
    for (const value of values) this.readBytes += value?.length ?? 0;
    return values;
  }

  removeVersions(
    positions: readonly number[],
    onRemoved?: (row: VersionView) => void,
  ): number {
    if (positions.length === 0) return 0;
    this.#dirty = true;
    return this.#run(() => this.#versions.remove(positions, onRemoved));
  }

  scanVersions(from: number, limit: number): ScannedVersion[] {
    const versions: ScannedVersion[] = [];
    const add = (row: VersionView) =>
      versions.push(scannedOf(row)) < 2 || !this.pages.timer.isUp;
    this.#run(() => this.#versions.visit(from, limit, add));
    return versions;
  }

  clearKeys(): void {
    this.#versions = new VersionTable(this.#sql, this.#options);
    this.#write(() => {
      this.#sql.eventClear.run();
      this.#sql.leaseClear.run();
      this.pages.clear();
    });
  }

  putLease(row: LeaseRow): void {
    this.#write(() => this.#sql.leasePut.run(...leaseColumns(row)));
    this.#timeline.add({ type: "putLease", row });
  }

  removeLease(lease: bigint): void {
    this.#write(() => this.#sql.leaseRemove.run(lease.toString()));
    this.#timeline.add({ type: "removeLease", lease });
  }

  logRenewal(row: LeaseRow): void {
    this.#timeline.add({ type: "putLease", row });
  }

  leases(after: bigint | null, limit: number): LeaseRow[] {
    return this.#run(() => this.#sql.leasePage.all(`${after ?? ""}`, limit))
      .map((row) => leaseOf(row, this.#path));
  }

  putSetting(row: SettingRow): void {
    this.#putRecord(row);
    this.#timeline.add({ type: "putRow", row });
  }

  removeSetting(row: Omit<SettingRow, "data">): void {
    this.#removeRecord(row);
    this.#timeline.add({ type: "removeRow", row });
  }

  users(): UserRow[] {
    return this.#records("user");
  }

  catalogueRows(): CatalogueRow[] {
    return this.#records("catalogue");
  }

  // ---------------------------------------------------------------- backups

  /**
   * Call after each applied log entry. Adds the entry to the timeline (`timeline_table.ts`), after
   * the changes of leases, users and the catalogue that the entry has made.
   */
  endEntry(state: StoreState): void {
    this.#write(() => {
      this.#timeline.endEntry(state);
      this.messages.endEntry(state);
    });
  }

  /**
   * Writes the buffered versions, timeline events and changes of messages to their tables. Backups
   * read only the tables, and would otherwise miss the newest entries.
   */
  endBlocks(): void {
    this.#flushVersions();
    this.#run(() => this.#timeline.flush());
    this.messages.endLogBlock();
  }

  versionBlocks(range: BlockRange): BlockPage {
    return this.#run(() => this.#versions.blocks(range));
  }

  timelineAfter(index: number): TimelineBlock | null {
    return this.#run(() => this.#timeline.after(index));
  }

  /** Finds the first entry for which `isReached` is true: see {@linkcode TimelineTable.search}. */
  searchTimeline(isReached: (point: Point) => boolean): Boundary {
    return this.#run(() => this.#timeline.search(isReached));
  }

  pruneTimeline(horizon: TimelineHorizon, room: TimelineRoom = {}): void {
    const prune = () => this.#timeline.prune(horizon, room);
    if (this.#run(prune)) this.#dirty = true;
  }

  /** True if the timeline or the message log is beyond its size limit, and awaits pruning. */
  get areBackupLogsTooLong(): boolean {
    return this.#run(() => this.#timeline.bytes > this.#timeline.bytesMax) ||
      this.messages.logBytes > LIMITS.messageLogBytesMax;
  }

  // ---------------------------------------------------------------- values saved with the rows

  /** Saves a value. It becomes durable with the next commit. */
  save(name: SavedName, value: unknown): void {
    this.#unsaved.set(name, value);
    this.#dirty = true;
  }

  /** Gives the file the format of a cluster version, with the next commit. */
  migrate(clusterVersion: number): void {
    // A new file already has the oldest format.
    if (clusterVersion <= CLUSTER_VERSION_MIN) return;
    this.#write(() => this.#sql.setFormat.run(fileFormatAt(clusterVersion)));
  }

  /** The last committed value; undefined if there is none. */
  saved<T>(name: SavedName): T | undefined {
    return this.#run(() => readSaved<T>(this.#sql, { name, path: this.#path }));
  }

  // ---------------------------------------------------------------- durability

  /** True if something was written since the last commit. */
  get dirty(): boolean {
    return this.#dirty;
  }

  /**
   * True if the last commit failed because the disk and the reserve were full. The transaction is
   * then still open, with all its changes.
   */
  get isCommitPostponed(): boolean {
    return this.#isCommitPostponed;
  }

  /**
   * About how many bytes of disk space the next commit and checkpoint need. New rows count twice,
   * because they are written to the write-ahead log first, and then to the file.
   */
  get pendingBytes(): number {
    return 2 * (this.changedBytes + this.#versions.bufferBytes) +
      this.#wal.restBytes;
  }

  /** About how many bytes of pages the open transaction changes. */
  get changedBytes(): number {
    return this.#redo.bytes + this.messages.pendingBytes;
  }

  /** Call before each log entry. */
  beginEntry(): void {
    this.#bytesBeforeEntry = this.changedBytes;
  }

  /** The part of {@linkcode changedBytes} since {@linkcode beginEntry}. */
  get entryBytes(): number {
    return this.changedBytes - this.#bytesBeforeEntry;
  }

  /** The first damage that any operation has found. Later damage gets the same error. */
  get damage(): DkvError | null {
    return this.#damage;
  }

  /**
   * Runs reads whose damage isn't remembered. The damage would otherwise stop the replica, even if
   * a majority needs the replica and no client needs the damaged part.
   */
  probe<T>(read: () => T): T {
    const damage = this.#damage;
    try {
      return read();
    } finally {
      this.#damage = damage;
    }
  }

  /**
   * The error that made SQLite roll back the open transaction, or null. An I/O error does that even
   * in a read. All later operations throw this error: a later commit would save an applied index
   * without the rows that were lost.
   */
  get failure(): Error | null {
    return this.#failure;
  }

  /** True if the open transaction takes too much memory, or too much space for a full disk. */
  get isCommitOverdue(): boolean {
    return this.#redo.isFull ||
      this.changedBytes >= FULL_COMMIT_BYTES && this.full;
  }

  /**
   * Commits everything written so far, and starts or makes a checkpoint if one is due. On a full
   * disk, the commit may be postponed: see {@linkcode isCommitPostponed}.
   *
   * Without `onDurable`, the method blocks until the commit is durable. With `onDurable`, it syncs
   * in the background and calls `onDurable` at once or later, but never for a postponed commit.
   */
  commit(onDurable?: OnDurable): void {
    this.#run(() => {
      const largeBytes = this.#redo.isFull ? this.#redo.bytes : 0;
      if (this.#end(onDurable)) {
        if (this.full) this.#wal.truncateUsingReserve(this.bytes);
        else this.#wal.checkpointIfDue(largeBytes);
        this.#sql.begin.run();
      }
      this.#options.reserve?.refill();
    });
  }

  /**
   * Commits, and copies SQLite's write-ahead log into the file if the disk has space for that. It
   * then gives the space of the log, and some free pages of the file, back to the file system.
   */
  checkpoint(): void {
    this.#run(() => {
      // While a reader holds up the checkpoints, moving pages would only take more space.
      const isBlocked = this.#isCommitPostponed || this.#wal.isPinned;
      if (!isBlocked && this.freeBytes > 0) {
        this.#sql.shrink.run(SHRINK_BYTES_MAX / PAGE_BYTES);
      }
      if (this.#end()) {
        this.#wal.truncateUsingReserve(this.bytes);
        this.#sql.begin.run();
      }
      this.#options.reserve?.refill();
    });
  }

  /**
   * Removes up to `pagesMax` free pages. The file system gets their space after the next commit
   * and its checkpoint.
   */
  shrink(pagesMax: number): void {
    this.#write(() => this.#sql.shrink.run(pagesMax));
  }

  /** See {@linkcode WriteAheadLog.shrink}. Uncommitted changes block it. */
  shrinkWal(): ShrinkOutcome {
    if (this.#dirty) return "blocked";
    return this.#run(() => {
      if (!this.#tryWriting(() => this.#sql.commit.run())) return "blocked";
      this.#clean();
      const outcome = this.#wal.shrink();
      this.#sql.begin.run();
      return outcome;
    });
  }

  /** Like {@linkcode WriteAheadLog.hasBacklog}, but also true if the next commit fills the log. */
  get hasWalBacklog(): boolean {
    return this.#wal.hasBacklog || this.changedBytes >= this.#wal.roomBytes;
  }

  /** True while a reader holds up the checkpoints, so that each commit takes more disk space. */
  get isWalPinned(): boolean {
    return this.#wal.isPinned;
  }

  /** Discards everything written since the last commit. */
  rollback(): void {
    this.#run(() => {
      if (this.#db.isTransaction) this.#sql.rollback.run();
      this.#sql.begin.run();
      this.#forget();
    });
  }

  /** Closes the file. Uncommitted changes are lost. */
  close(): void {
    this.pages.share.release();
    this.#reportTransactionEnd();
    this.#run(() => {
      this.#options.checkpointer?.close();
      this.#sql.rollback.run();
      this.#wal.close(this.#db);
    });
  }

  /** Closes the file after an error, ignoring further errors. */
  abandon(): void {
    this.pages.share.release();
    this.#reportTransactionEnd();
    try {
      this.#options.checkpointer?.close();
      this.#wal.close(this.#db);
    } catch {
      // The first error has been reported, and the process is about to end.
    }
  }

  /** Size of the file, including free pages. */
  get bytes(): number {
    return this.#sql.pageCount.get()![0] * PAGE_BYTES;
  }

  /**
   * Size of the data, including what waits in buffers, but not the key index, sessions and logs
   * for backups.
   */
  get usedBytes(): number {
    return this.bytes - this.freeBytes + this.#versions.bufferBytes +
      this.messages.bufferBytes - this.messages.logBytes - this.sessions.bytes -
      this.pages.bytes -
      this.#run(() => this.#timeline.bytes);
  }

  /** Size of the free pages. */
  get freeBytes(): number {
    return this.#sql.freePageCount.get()![0] * PAGE_BYTES;
  }

  /** The disk space that {@linkcode shrink} and {@linkcode shrinkWal} can return. */
  get unusedBytes(): number {
    if (this.#path === ":memory:") return this.freeBytes;
    const removedBytes = Math.max(0, fileBytes(this.#path) - this.bytes);
    return this.freeBytes + removedBytes + this.#wal.excessBytes;
  }

  /** True if the disk is full. Commits then use the reserve. */
  get full(): boolean {
    const isReserveInUse = (this.#options.reserve?.missingBytes ?? 0) > 0;
    return this.#wal.full || this.#isCommitPostponed || isReserveInUse;
  }

  /**
   * True if no more rows can be taken: the disk and the reserve have no space for a commit, and the
   * open transaction has reached its limit in memory.
   */
  get exhausted(): boolean {
    return this.#isCommitPostponed && this.#redo.isFull;
  }

  /** Reads the whole file and verifies its checksums: see {@linkcode verifySteps}. */
  verify(): void {
    this.pages.flush();
    this.#run(() => allSteps(verifySteps(this.#db, this.#path)));
  }

  // ---------------------------------------------------------------- copies

  /** The committed database as bytes. */
  image(): Uint8Array {
    assert(!this.#dirty, "Cannot copy what is not committed");
    return this.#run(() => {
      this.#sql.commit.run();
      const image = imageOf(this.#db);
      this.#sql.begin.run();
      return image;
    });
  }

  /** Commits and turns off write-ahead logging, so that this one file contains everything. */
  toSingleFile(): void {
    this.#run(() => {
      this.#end();
      this.#db.exec("PRAGMA journal_mode=DELETE");
    });
  }

  /** Commits and closes another file, and atomically puts it in the place of this file. */
  replaceWith(other: SqliteRows): void {
    other.toSingleFile();
    const image = this.#path === ":memory:" ? imageOf(other.#db) : undefined;
    other.abandon();
    this.#run(() => {
      this.#options.checkpointer?.settle(); // It must not keep the old file open.
      if (image === undefined) syncFile(other.#path);
      this.#sql.rollback.run();
      this.#wal.close(this.#db);
      if (image !== undefined) return;
      const { obsolete = new ObsoleteFiles() } = this.#options;
      obsolete.replaceDatabase(this.#path, other.#path);
    });
    this.#open(image);
  }

  // ---------------------------------------------------------------- private

  /**
   * True while the disk has no room to retry a postponed commit. Each attempt would write the whole
   * transaction, and block the node meanwhile. But only an attempt frees a write-ahead log that a
   * reader has held up.
   */
  get #isCommitHopeless(): boolean {
    return this.#isCommitPostponed && !this.#wal.isPinned &&
      this.#options.reserve?.hasRoomFor(2 * this.#redo.bytes) === false;
  }

  #open(image: Uint8Array | undefined): void {
    this.#run(() => {
      this.#db = openDatabase(this.#path, { ...this.#options, image });
      this.#sql = prepareStatements(this.#db, this.#redo, this.#options);
      this.#wal = new WriteAheadLog(this.#sql, this.#options);
      // A killed process may have left its last commit in the cache of the operating system.
      this.#wal.sync();
    });
    try {
      this.#run(() => this.#forget());
    } catch (error) {
      this.abandon();
      throw error;
    }
  }

  /** Discards all buffers and caches. */
  #forget(): void {
    this.#timeline = new TimelineTable(this.#sql, this.#path);
    this.#versions = new VersionTable(this.#sql, this.#options);
    this.messages.reset(this.#sql);
    this.sessions.reset(this.#sql);
    this.pages.reset(this.#sql);
    this.#unsaved.clear();
    this.#clean();
  }

  /** Resets what is tracked for the open transaction, after that transaction has ended. */
  #clean(): void {
    this.#redo.clear();
    this.messages.committed();
    this.#isCommitPostponed = this.#dirty = false;
    this.#reportTransactionEnd();
  }

  #reportTransactionEnd(): void {
    this.onTransactionEnd?.();
    this.onTransactionEnd = null;
  }

  /**
   * Writes all buffers to their tables, and commits. Returns false if there is no disk space for
   * the commit: the transaction then stays open.
   */
  #end(onDurable?: OnDurable): boolean {
    if (this.#isCommitHopeless) return false;
    this.endBlocks();
    this.messages.flush();
    this.sessions.flush();
    this.pages.flush();
    writeSaved(this.#sql, this.#unsaved);
    this.#unsaved.clear();
    while (!this.#tryWriting(() => this.#sql.commit.run())) {
      if (this.#options.reserve?.release(this.changedBytes)) continue;
      this.#isCommitPostponed = true;
      return false;
    }
    this.#clean();
    this.#wal.sync(onDurable);
    return true;
  }

  /**
   * Runs a statement that writes pages to the disk. If the disk is full, SQLite may roll back the
   * whole transaction. This method then rebuilds the transaction from the redo log, as it was
   * before the statement, and returns false.
   */
  #tryWriting(run: () => void): boolean {
    try {
      run();
      return true;
    } catch (error) {
      if (!isFull(this.#path, error)) throw error;
      if (this.#db.isTransaction) this.#sql.rollback.run();
      this.#wal.truncate();
      this.#sql.begin.run();
      this.#redo.replay();
      return false;
    }
  }

  #flushVersions(): void {
    this.#run(() => this.#versions.flush());
  }

  /**
   * Runs a function that uses SQLite. Converts its errors, and remembers them in {@linkcode damage}
   * or {@linkcode failure}.
   */
  #run<T>(run: () => T): T {
    if (this.#failure !== null) throw this.#failure;
    try {
      return run();
    } catch (cause) {
      const error = translateError(this.#path, cause);
      if (hasCode(error, "DATA_CORRUPT")) throw this.#damage ??= error;
      const isIntact = this.#db?.isOpen && this.#db.isTransaction;
      if (!isIntact || hasCode(error, "DISK_FAILED")) this.#failure = error;
      throw error;
    }
  }

  #write(run: () => void): void {
    this.#run(run);
    this.#dirty = true;
  }

  #putRecord(row: RecordRow): void {
    const { put } = this.#sql[TABLE_OF_KIND[row.kind]];
    this.#write(() => put.run(...recordColumns(row)));
  }

  #removeRecord({ kind, name }: Omit<RecordRow, "data">): void {
    const { remove } = this.#sql[TABLE_OF_KIND[kind]];
    this.#write(() => remove.run(kind, fromLatin1(name)));
  }

  #records<Table extends RecordTable>(table: Table) {
    return this.#run(() => this.#sql[table].all.all())
      .map((row) => recordOf(row, { table, path: this.#path }));
  }
}

/** Opens a file that no running replica uses yet, such as a copy, within the node's memory. */
export function openBriefly(
  file:
    & SqliteFile
    & Pick<SqliteRowsOptions, "walBytes" | "timer">,
  indexMemory: IndexMemory,
): SqliteRows {
  const cacheBytes = LIMITS.groupCacheBytes;
  return new SqliteRows({ ...file, indexMemory, cacheBytes });
}

/**
 * Returns the last applied entry and the members that a copy of a replica's file has saved. It also
 * verifies the checksums of all saved values.
 *
 * @throws {DkvError} DATA_CORRUPT
 */
export function metaOf(
  rows: SqliteRows,
  bootstrap: Configuration,
): SnapshotMeta {
  rows.saved("hard");
  rows.saved("start");
  const { appliedIndex: index = 0, appliedTerm: term = 0 } =
    rows.saved<StoreState>("store") ?? {};
  const { configuration = bootstrap } =
    rows.saved<Pick<SnapshotMeta, "configuration">>("configuration") ?? {};
  return { index, term, configuration };
}
