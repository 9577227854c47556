/**
 * The SQLite file of a replica: the rows of the store, and small values that are saved with them.
 * They become durable together, with the next commit (`commits.ts`).
 *
 * Every row has a checksum, which is verified whenever the row is read.
 *
 * @module
 */

import type { CachedValues } from "../../store/value_cache.ts";
import type { IndexMemory } from "../../store/lsm/memory.ts";
import { PageTable } from "./page_table.ts";
import {
  leaseColumns,
  leaseOf,
  namedColumns,
  type NamedRow,
  namedRowOf,
  type NamedTable,
  TABLE_OF_KIND,
} from "./row_codec.ts";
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
import { fromLatin1 } from "../../base/encoding/latin1.ts";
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
import { SqliteMessageRows } from "./message_rows.ts";
import { readSaved, type SavedName, writeSaved } from "./saved_values.ts";
import { fileFormatAt } from "./schema.ts";
import { SessionTable } from "./session_table.ts";
import { scannedOf } from "./version_block.ts";
import { verifySteps } from "./verify.ts";
import { allSteps, type Steps } from "../../base/resources/scheduler.ts";
import { Commits } from "./commits.ts";
import {
  Connection,
  type SqliteFile,
  type SqliteRowsOptions,
} from "./connection.ts";

/** An open SQLite file. */
export class SqliteRows implements Rows {
  readonly file: Connection;
  readonly commits: Commits;
  readonly messages: SqliteMessageRows;
  readonly sessions: SessionTable;
  readonly pages: PageTable;
  /** The size of all values of keys that were read since the file was opened. */
  readBytes = 0;
  readonly #options: SqliteRowsOptions;
  readonly #path: string;
  #versions!: VersionTable;
  readonly #cachedValues: CachedValues | undefined;
  #timeline!: TimelineTable;
  /** Values to write before the next commit. */
  readonly #unsaved = new Map<SavedName, unknown>();

  /**
   * Opens or creates the file.
   *
   * @throws {DkvError} DATA_CORRUPT if the file is damaged, DISK_FULL, or CONFIG_INVALID if
   * another process has it open.
   */
  constructor(options: SqliteRowsOptions) {
    this.#options = options;
    this.#cachedValues = options.indexMemory?.values.forFile();
    this.#path = options.path;
    this.file = new Connection(options);
    const file = {
      path: options.path,
      run: <T>(run: () => T) => this.file.run(run),
      changed: () => this.file.isDirty = true,
    };
    this.messages = new SqliteMessageRows(file);
    this.sessions = new SessionTable(file);
    this.pages = new PageTable(file, options);
    this.commits = new Commits(this.file, {
      reserve: options.reserve,
      buffers: {
        messages: this.messages,
        versionBytes: () => this.#versions.bufferBytes,
        flush: () => this.#flushBuffers(),
      },
    });
    this.#open(options.image);
  }

  // ---------------------------------------------------------------- rows

  appendVersion(row: VersionRow): void {
    this.#versions.append(row);
    this.file.isDirty = true;
    if (this.#versions.mustFlush) this.#flushVersions();
  }

  appendBlocks(blocks: readonly PlacedBlock[]): void {
    this.file.write(() => this.#versions.appendBlocks(blocks));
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
    const row = this.file.run(() => this.#versions.read(position));
    this.readBytes += row.value.length;
    return row;
  }

  readValues(positions: readonly number[]): SomeValues {
    const values = this.file.run(() => this.#versions.values(positions));
    for (const value of values) this.readBytes += value?.length ?? 0;
    return values;
  }

  removeVersions(
    positions: readonly number[],
    onRemoved?: (row: VersionView) => void,
  ): number {
    if (positions.length === 0) return 0;
    this.file.isDirty = true;
    return this.file.run(() => this.#versions.remove(positions, onRemoved));
  }

  /**
   * Stops early if the step's time is up, but not before the second row. The search for a rename
   * (`store/versions/key_history.ts`) needs two rows on every replica, however slow its disk is.
   */
  scanVersions(from: number, limit: number): ScannedVersion[] {
    const versions: ScannedVersion[] = [];
    const add = (row: VersionView) =>
      versions.push(scannedOf(row)) < 2 || !this.pages.timer.isUp;
    this.file.run(() => this.#versions.visit(from, limit, add));
    return versions;
  }

  clearKeys(): void {
    this.#resetVersions();
    this.file.write(() => {
      this.file.sql.eventClear.run();
      this.file.sql.leaseClear.run();
      this.pages.clear();
    });
  }

  putLease(row: LeaseRow): void {
    this.file.write(() => this.file.sql.leasePut.run(...leaseColumns(row)));
    this.#timeline.add({ type: "putLease", row });
  }

  removeLease(lease: bigint): void {
    this.file.write(() => this.file.sql.leaseRemove.run(lease.toString()));
    this.#timeline.add({ type: "removeLease", lease });
  }

  /** Notes the renewal of a TTL only for backups, because the key index stores the renewal. */
  logRenewal(row: LeaseRow): void {
    this.#timeline.add({ type: "putLease", row });
  }

  leases(after: bigint | null, limit: number): LeaseRow[] {
    return this.file.run(() =>
      this.file.sql.leasePage.all(`${after ?? ""}`, limit)
    )
      .map((row) => leaseOf(row, this.#path));
  }

  putSetting(row: SettingRow): void {
    this.#putNamed(row);
    this.#timeline.add({ type: "putRow", row });
  }

  removeSetting(row: Omit<SettingRow, "data">): void {
    this.#removeNamed(row);
    this.#timeline.add({ type: "removeRow", row });
  }

  users(): UserRow[] {
    return this.#namedRows("user");
  }

  catalogueRows(): CatalogueRow[] {
    return this.#namedRows("catalogue");
  }

  // ---------------------------------------------------------------- backups

  /**
   * Call after each applied log entry. Adds the entry to the timeline (`timeline_table.ts`), after
   * the changes of leases, users and the catalogue that the entry has made.
   */
  endEntry(state: StoreState): void {
    this.file.write(() => {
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
    this.file.run(() => this.#timeline.flush());
    this.messages.endLogBlock();
  }

  versionBlocks(range: BlockRange): BlockPage {
    return this.file.run(() => this.#versions.blocks(range));
  }

  timelineAfter(index: number): TimelineBlock | null {
    return this.file.run(() => this.#timeline.after(index));
  }

  /** Finds the first entry for which `isReached` is true: see {@linkcode TimelineTable.search}. */
  searchTimeline(isReached: (point: Point) => boolean): Boundary {
    return this.file.run(() => this.#timeline.search(isReached));
  }

  pruneTimeline(horizon: TimelineHorizon, room: TimelineRoom = {}): void {
    const prune = () => this.#timeline.prune(horizon, room);
    if (this.file.run(prune)) this.file.isDirty = true;
  }

  /** True if the timeline or the message log is beyond its size limit, and awaits pruning. */
  get areBackupLogsTooLong(): boolean {
    return this.file.run(() =>
      this.#timeline.bytes > this.#timeline.bytesMax
    ) ||
      this.messages.logBytes > LIMITS.messageLogBytesMax;
  }

  // ---------------------------------------------------------------- values saved with the rows

  /** Saves a value. It becomes durable with the next commit. */
  save(name: SavedName, value: unknown): void {
    this.#unsaved.set(name, value);
    this.file.isDirty = true;
  }

  /** Gives the file the format of a cluster version, with the next commit. */
  migrate(clusterVersion: number): void {
    // A new file already has the oldest format.
    if (clusterVersion <= CLUSTER_VERSION_MIN) return;
    this.file.write(() =>
      this.file.sql.setFormat.run(fileFormatAt(clusterVersion))
    );
  }

  /** The last committed value; undefined if there is none. */
  saved<T>(name: SavedName): T | undefined {
    return this.file.run(() =>
      readSaved<T>(this.file.sql, { name, path: this.#path })
    );
  }

  // ---------------------------------------------------------------- the whole file

  /** Closes the file. Uncommitted changes are lost. */
  close(): void {
    this.pages.share.release();
    this.#cachedValues?.clear();
    this.commits.reportEnd();
    this.file.run(() => {
      this.#options.checkpointer?.close();
      this.file.sql.rollback.run();
      this.file.wal.close(this.file.db);
    });
  }

  /** Closes the file after an error, ignoring further errors. */
  abandon(): void {
    this.pages.share.release();
    this.#cachedValues?.clear();
    this.commits.reportEnd();
    try {
      this.#options.checkpointer?.close();
      this.file.wal.close(this.file.db);
    } catch {
      // The first error has been reported, and the process is about to end.
    }
  }

  /**
   * Size of the data, including what waits in buffers, but not the key index, sessions and logs
   * for backups.
   */
  get usedBytes(): number {
    return this.file.bytes - this.file.freeBytes + this.#versions.bufferBytes +
      this.messages.bufferBytes - this.messages.logBytes - this.sessions.bytes -
      this.pages.bytes -
      this.file.run(() => this.#timeline.bytes);
  }

  /** Reads the whole file and verifies its checksums: see {@linkcode verifySteps}. */
  verify(): void {
    allSteps(this.verifyInSteps());
  }

  /** Like {@linkcode verify}. No row may be written between the steps. */
  *verifyInSteps(): Steps<void> {
    this.pages.flush();
    const steps = verifySteps(this.file.db, this.#path);
    while (!this.file.run(() => steps.next()).done) yield;
  }

  /**
   * Closes the file, and opens the new file that has taken its name, such as a received snapshot
   * (`draft.ts`). `image` has the contents of a database in memory.
   */
  reopen({ image }: SqliteFile): void {
    this.file.run(() => {
      this.file.sql.rollback.run();
      this.file.wal.close(this.file.db);
    });
    this.#open(image);
  }

  // ---------------------------------------------------------------- private

  #open(image: Uint8Array | undefined): void {
    this.file.open(image);
    try {
      this.file.run(() => this.#resetTables());
    } catch (error) {
      this.abandon();
      throw error;
    }
  }

  /** Binds the tables to the file that is open now, without the buffers and caches of another. */
  #resetTables(): void {
    this.#timeline = new TimelineTable(this.file.sql, this.#path);
    this.#resetVersions();
    this.messages.reset(this.file.sql);
    this.sessions.reset(this.file.sql);
    this.pages.reset(this.file.sql);
    this.#unsaved.clear();
    this.commits.reset();
  }

  #resetVersions(): void {
    const cached = this.#cachedValues;
    cached?.clear();
    this.#versions = new VersionTable(this.file.sql, {
      ...this.#options,
      cached,
    });
  }

  #flushBuffers(): void {
    this.endBlocks();
    this.messages.flush();
    this.sessions.flush();
    this.pages.flush();
    writeSaved(this.file.sql, this.#unsaved);
    this.#unsaved.clear();
  }

  #flushVersions(): void {
    this.file.run(() => this.#versions.flush());
  }

  /** Writes a named row, such as a user or a database. */
  #putNamed(row: NamedRow): void {
    const { put } = this.file.sql[TABLE_OF_KIND[row.kind]];
    this.file.write(() => put.run(...namedColumns(row)));
  }

  #removeNamed({ kind, name }: Omit<NamedRow, "data">): void {
    const { remove } = this.file.sql[TABLE_OF_KIND[kind]];
    this.file.write(() => remove.run(kind, fromLatin1(name)));
  }

  #namedRows<Table extends NamedTable>(table: Table) {
    return this.file.run(() => this.file.sql[table].all.all())
      .map((row) => namedRowOf(row, { table, path: this.#path }));
  }
}

/** Opens a file that no running replica uses yet, such as a copy, within the node's memory. */
export function openBriefly(
  file:
    & SqliteFile
    & Pick<SqliteRowsOptions, "walBytes" | "timer" | "isDraft">,
  indexMemory: IndexMemory,
): SqliteRows {
  const cacheBytes = LIMITS.groupCacheBytes;
  return new SqliteRows({ ...file, indexMemory, cacheBytes });
}

/**
 * Returns the last applied entry and the members that a copy of a replica's file has saved.
 *
 * @throws {DkvError} DATA_CORRUPT
 */
export function metaOf(
  rows: Pick<SqliteRows, "saved">,
  bootstrap: Configuration,
): SnapshotMeta {
  // These two values are read only to verify their checksums.
  rows.saved("hard");
  rows.saved("start");
  const { appliedIndex: index = 0, appliedTerm: term = 0 } =
    rows.saved<StoreState>("store") ?? {};
  const { configuration = bootstrap } =
    rows.saved<Pick<SnapshotMeta, "configuration">>("configuration") ?? {};
  return { index, term, configuration };
}
