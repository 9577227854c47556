/**
 * The disk of a replica: its log, term and vote in the journal of the node, and a SQLite file with
 * the rows of the store.
 *
 * ```text
 *   each cycle         log, term, vote ─▶ journal ── fsync ─▶ votes and acknowledgements are sent
 *   applying entries   rows ─▶ open SQLite transaction ······ COMMIT, once for many cycles
 * ```
 *
 * Everything that was acknowledged is in the journal. A commit makes the rows durable together with
 * the applied index; after a crash, the store applies the later entries again. So the journal is
 * always synced before a commit, and keeps all entries that the last synced commit doesn't include.
 *
 * After any error, the replica must stop. It reads its files again when it restarts.
 *
 * @module
 */

import { assert, DkvError } from "../../base/errors.ts";
import type { Histogram } from "../../base/metrics.ts";
import type { GroupLog, JournalMark } from "./group_log.ts";
import type { Journal, OnDurable } from "./journal.ts";
import { entryBytes, type LogStorage } from "../../replicate/log.ts";
import type {
  Configuration,
  Entry,
  HardState,
  Index,
  SnapshotMeta,
  Term,
} from "../../replicate/message.ts";
import {
  metaOf,
  type SqliteFile,
  SqliteRows,
  type SqliteRowsOptions,
} from "./sqlite.ts";
import { EMPTY_STATE, type StoreState } from "../../store/rows.ts";
import { corruptError, translateError, translateErrors } from "./errors.ts";
import { DEFAULT } from "../../store/catalogue.ts";

/**
 * Where the log begins, and how far the SQLite file covers the journal. Saved in the SQLite file.
 */
interface LogStart extends JournalMark {
  /** The term of the entry at `index`. */
  readonly term: Term;
  /**
   * See {@linkcode ReplicaStorage.wasOutvoted}. It is here because a snapshot replaces this record.
   */
  readonly wasOutvoted?: boolean;
}

/**
 * The last applied configuration, with the index of its entry; at first the bootstrap
 * configuration.
 */
interface AppliedConfiguration {
  readonly index: Index;
  readonly configuration: Configuration;
}

/** How to open a {@linkcode ReplicaStorage}. */
export interface ReplicaStorageOptions extends SqliteRowsOptions {
  /** The configuration of a new replica. */
  readonly bootstrap: Configuration;
  /** The group of the replica. Default: `default`. */
  readonly group?: string;
  /** The journal of the node. */
  readonly journal: Journal;
  /**
   * What an empty file means:
   *
   * - `uncommitted` (default): the journal has everything.
   * - `new`: the records in the journal belong to an earlier replica.
   * - `damaged`: the replica has run before, so it has lost its votes and entries.
   */
  readonly ifEmpty?: "uncommitted" | "new" | "damaged";
  /** True for a copy of a replica's rows without its journal. `journal` must then be empty. */
  readonly isCopy?: boolean;
  /** A commit is due after this many bytes of the log. */
  readonly commitBytes?: number;
  /** How many calls of {@linkcode ReplicaStorage.commitSoon} it takes to commit. Default: 1. */
  readonly commitCalls?: number;
  /** Gets the time for which each commit has blocked, in seconds. */
  readonly commitTimes?: Histogram;
}

const EMPTY_HARD_STATE: HardState = { term: 0, vote: null, commit: 0 };
const EMPTY_START: LogStart = { index: 0, term: 0, frame: 0, voidFrame: 0 };
/**
 * Rare commits cost less in total; frequent ones are shorter, and leave less to replay on startup.
 */
const COMMIT_BYTES = 4 * 1024 * 1024;
/**
 * At this multiple of `COMMIT_BYTES`, a commit is overdue: it is made even if clients are waiting.
 */
const LATE_COMMITS = 4;

/** The disk of one replica. */
export class ReplicaStorage implements LogStorage {
  /** The rows of the store. */
  readonly rows: SqliteRows;
  /** The SQLite file. */
  readonly path: string;
  /**
   * True while the rows have a part of a log entry. Commits wait, so a crash discards that part.
   */
  isInEntry = false;
  readonly #options: ReplicaStorageOptions;
  readonly #commitBytes: number;
  readonly #journal: Journal;
  readonly #log: GroupLog;
  #hardState = EMPTY_HARD_STATE;
  #storeState: StoreState = EMPTY_STATE;
  #configuration: AppliedConfiguration;
  #start = EMPTY_START;
  /** Size of the log entries written since the last commit. */
  #uncommittedBytes = 0;
  #isCommitWanted = false;
  /** How often {@linkcode ReplicaStorage.commitSoon} was called since the last commit. */
  #commitCalls = 0;
  /** What the last commit covers, until the journal has been told. */
  #committedMark: JournalMark | null = null;
  #isSyncingRows = false;
  /** The error of a sync in the background. It makes a commit due, which throws it. */
  #failure: Error | null = null;
  #isClosed = false;

  /**
   * Opens or creates the files.
   *
   * @throws {DkvError} DATA_CORRUPT if they are damaged, DISK_FULL, or CONFIG_INVALID if
   * another process has them open.
   */
  constructor(options: ReplicaStorageOptions) {
    const { path } = options;
    this.#options = options;
    this.path = path;
    this.#commitBytes = options.commitBytes ?? COMMIT_BYTES;
    this.#configuration = { index: 0, configuration: options.bootstrap };
    this.#journal = options.journal;
    this.rows = new SqliteRows(options);
    try {
      this.#log = this.#load();
    } catch (error) {
      this.rows.abandon();
      throw error;
    }
  }

  // ---------------------------------------------------------------- log

  get firstIndex(): Index {
    return this.#start.index + 1;
  }

  get lastIndex(): Index {
    return this.#log.lastIndex;
  }

  term(index: Index): Term {
    if (index === this.#start.index) return this.#start.term;
    return this.#log.term(index);
  }

  entries(from: Index, to: Index, bytesMax: number): Entry[] {
    assert(
      from >= this.firstIndex && to <= this.lastIndex + 1,
      `No log entries ${from} to ${to}: the log holds ${this.firstIndex} to ${this.lastIndex}`,
    );
    const entries: Entry[] = [];
    let bytes = 0;
    for (let index = from; index < to; index++) {
      const entry = this.#run(() => this.#log.entry(index));
      bytes += entryBytes(entry);
      if (entries.length > 0 && bytes > bytesMax) break;
      entries.push(entry);
    }
    return entries;
  }

  /** Appends entries, after removing the entries from `truncateFrom` on. */
  appendEntries(entries: readonly Entry[], truncateFrom: Index | null): void {
    if (truncateFrom !== null && truncateFrom <= this.lastIndex) {
      assert(
        truncateFrom > this.#storeState.appliedIndex,
        `Cannot truncate the log at ${truncateFrom}: applied up to ${this.#storeState.appliedIndex}`,
      );
      this.#log.truncate(truncateFrom);
    }
    for (const entry of entries) {
      assert(
        entry.index === this.lastIndex + 1,
        () => `Log entry ${entry.index} does not follow ${this.lastIndex}`,
      );
      this.#log.append(entry);
      this.#uncommittedBytes += entryBytes(entry);
    }
  }

  /** Size of the entries in the log. */
  get logBytes(): number {
    return this.#log.bytes;
  }

  /** The last entry before the newest applied ones that fit into these limits. */
  beforeNewest(limits: { entriesMax: number; bytesMax: number }): Index {
    return this.#log.before(this.#storeState.appliedIndex, limits);
  }

  /**
   * The last entry that is so old that it keeps the journal from releasing more than `bytesMax`; 0
   * if there is none.
   */
  outdatedIndex(bytesMax: number): Index {
    return this.#journal.outdated(this.#log.group, bytesMax);
  }

  /** Drops the entries up to `index` from the log. */
  dropEntries(index: Index): void {
    assert(
      index >= this.#start.index && index <= this.#storeState.appliedIndex,
      `Cannot drop log entries up to ${index}: applied up to ${this.#storeState.appliedIndex}`,
    );
    this.#start = { ...this.#start, index, term: this.term(index) };
    this.#log.drop(index);
    this.rows.save("start", this.#start);
  }

  // ---------------------------------------------------------------- state

  get hardState(): HardState {
    return this.#hardState;
  }

  saveHardState(hardState: HardState): void {
    assert(
      hardState.term >= this.#hardState.term,
      () =>
        `The term must not decrease: ${this.#hardState.term} to ${hardState.term}`,
    );
    this.#hardState = hardState;
    this.#log.saveHardState(hardState);
  }

  get storeState(): StoreState {
    return this.#storeState;
  }

  /** Saves the store's state. It becomes durable with the next commit, together with the rows. */
  saveStoreState(state: StoreState): void {
    // Otherwise an idle node would commit, and sync, unchanged values.
    if (isSameState(state, this.#storeState)) return;
    if (state.clusterVersion > this.#storeState.clusterVersion) {
      this.rows.migrate(state.clusterVersion);
    }
    this.#storeState = state;
    this.rows.save("store", state);
  }

  /** True if the last comparison found that a majority has other data. */
  get wasOutvoted(): boolean {
    return this.#start.wasOutvoted ?? false;
  }

  /** Saves the result of a comparison, and makes a commit due. */
  saveOutvoted(wasOutvoted: boolean): void {
    if (wasOutvoted === this.wasOutvoted) return;
    this.#start = { ...this.#start, wasOutvoted };
    this.rows.save("start", this.#start);
    this.#isCommitWanted = true;
  }

  /** The last applied configuration. The log may contain later ones. */
  get configuration(): AppliedConfiguration {
    return this.#configuration;
  }

  saveConfiguration(configuration: Configuration, index: Index): void {
    this.#configuration = { index, configuration };
    this.rows.save("configuration", this.#configuration);
  }

  // ---------------------------------------------------------------- durability

  /** True if something was written since the last commit. */
  get dirty(): boolean {
    return this.rows.dirty || this.#journal.dirty;
  }

  /**
   * Makes log, term and vote durable in the background. `done` gets null, or the error that
   * {@linkcode ReplicaStorage.sync} would throw.
   */
  afterSync(done: OnDurable): void {
    this.#journal.afterSync((error) =>
      done(error === null ? null : translateError(this.path, error))
    );
  }

  /**
   * Makes log, term and vote durable before it returns.
   *
   * @throws {DkvError} if the disk fails. The disk must not be used afterwards: after a failed
   * fsync, the operating system may report success even though the data is lost.
   */
  sync(): void {
    this.#run(() => this.#journal.sync());
  }

  /**
   * Makes everything written so far durable. If the rows have to wait for space or for the end of
   * an entry, the journal keeps their entries. With `inBackground`, it doesn't wait for the sync of
   * the rows, unless an earlier one is still running. The journal then keeps their entries until
   * that sync has ended.
   *
   * @throws {DkvError} as {@linkcode ReplicaStorage.sync}, also for an earlier commit in the
   *   background
   */
  commit({ inBackground = false } = {}): void {
    if (this.#failure !== null) throw this.#failure;
    this.sync();
    if (this.isInEntry) return;
    if (!this.rows.dirty && (inBackground || !this.#isSyncingRows)) return;
    this.#markFrame();
    const beganMs = performance.now();
    if (inBackground && !this.#isSyncingRows) {
      this.#isSyncingRows = true;
      this.rows.commit((error) => this.#onRowsSynced(error));
      if (this.rows.isCommitPostponed) this.#isSyncingRows = false;
    } else this.rows.commit();
    this.#options.commitTimes?.observe((performance.now() - beganMs) / 1000);
    this.#afterCommit();
  }

  /** Makes a commit due. */
  commitSoon(): void {
    const { commitCalls = 1 } = this.#options;
    if (this.rows.dirty && ++this.#commitCalls >= commitCalls) {
      this.#isCommitWanted = true;
    }
  }

  /** Makes a commit due, so that the journal can release what it covers. */
  releaseJournal(): void {
    this.#markFrame();
    this.#isCommitWanted = true;
  }

  /** True if a commit is overdue: without it, a restart would have too much to replay. */
  get isCommitOverdue(): boolean {
    if (this.isInEntry) return false;
    return this.#uncommittedBytes >= LATE_COMMITS * this.#commitBytes ||
      this.rows.isCommitOverdue;
  }

  /** True if the node should commit this replica when it has time. */
  get isCommitDue(): boolean {
    return this.#failure !== null || this.rows.dirty && !this.isInEntry &&
        (this.#isCommitWanted || this.#uncommittedBytes >= this.#commitBytes ||
          this.rows.isCommitOverdue);
  }

  /** Commits and closes the SQLite file. */
  close(): void {
    this.commit();
    this.#isClosed = true;
    this.rows.close();
  }

  /** Closes the SQLite file after an error, without committing. */
  abandon(): void {
    this.#isClosed = true;
    this.rows.abandon();
  }

  /** True if a file cannot grow because the disk is full. Writes then use the reserve. */
  get full(): boolean {
    return this.rows.full || this.#journal.full;
  }

  /** True if, in addition, the reserve is nearly used up. */
  get exhausted(): boolean {
    return this.rows.exhausted || this.#journal.exhausted;
  }

  /** Commits, then tries to allocate the reserve again. For a disk that was full. */
  makeSpace(): void {
    if (this.#failure !== null) throw this.#failure;
    this.sync();
    if (this.isInEntry) return;
    // Otherwise, each attempt would use a page of the reserve.
    if (this.rows.dirty) this.#markFrame();
    this.rows.checkpoint();
    this.#afterCommit();
    this.#run(() => this.#journal.trim());
    this.#run(() => this.#journal.reserve());
  }

  // ---------------------------------------------------------------- snapshots

  /**
   * Replaces all rows with the rows in `file`, and keeps this replica's term and vote. The switch
   * is one rename, so a crash leaves either the old state or the new one. The new rows mark the
   * frames of the old journal as void. The file must have passed `verifyDatabase` and `metaOf` of
   * `sqlite.ts`.
   */
  installSnapshot(file: SqliteFile, { index, term }: SnapshotMeta): void {
    const incoming = new SqliteRows(file);
    try {
      const found = metaOf(incoming, this.#options.bootstrap);
      if (found.index !== index || found.term !== term) {
        throw new DkvError(
          "DATA_CORRUPT",
          `The snapshot holds the state at index ${found.index} of term ${found.term}, ` +
            `but index ${index} of term ${term} was announced`,
        );
      }
      this.sync(); // Every frame with the old log must be void, and a void frame must exist.
      const { frame } = this.#journal;
      incoming.save("start", { index, term, frame, voidFrame: frame });
      incoming.save("hard", { ...this.#hardState, commit: index });
      this.rows.replaceWith(incoming);
    } finally {
      incoming.abandon();
    }
    this.#loadRows();
    this.#committedMark = null;
    this.#log.reset(this.#start);
  }

  // ---------------------------------------------------------------- private

  #run<T>(run: () => T): T {
    return translateErrors(this.path, run);
  }

  /** Records that the next commit covers the whole journal, which must be synced. */
  #markFrame(): void {
    this.#start = { ...this.#start, frame: this.#journal.frame };
    this.rows.save("start", this.#start);
    this.rows.save("hard", this.#hardState);
  }

  #afterCommit(): void {
    if (this.rows.isCommitPostponed) return;
    this.#uncommittedBytes = 0;
    this.#isCommitWanted = false;
    this.#commitCalls = 0;
    this.#committedMark = this.#start;
    this.#run(() => this.#releaseCommitted());
  }

  #onRowsSynced(error: unknown): void {
    this.#isSyncingRows = false;
    if (this.#isClosed) return;
    try {
      if (error !== null) throw error;
      this.#releaseCommitted();
    } catch (cause) {
      this.#failure = translateError(this.path, cause);
    }
  }

  /** A later sync doesn't count until the sync in the background has succeeded, too. */
  #releaseCommitted(): void {
    if (this.#isSyncingRows || this.#committedMark === null) return;
    this.#log.mark = this.#committedMark;
    this.#committedMark = null;
    this.#journal.release();
  }

  /** Loads everything from the files. */
  #load(): GroupLog {
    this.#loadRows();
    if (this.rows.saved("start") === undefined) this.#begin();
    const { isCopy = false, group = DEFAULT } = this.#options;
    const mark = isCopy
      ? { ...this.#start, frame: 0, voidFrame: 0 }
      : this.#start;
    const log = this.#journal.open(group, mark, this.path);
    this.#hardState = log.hardState ?? this.#hardState;
    const { appliedIndex } = this.#storeState;
    if (!isCopy && log.lastIndex < appliedIndex) {
      throw corruptError(
        this.path,
        `its journal ends at entry ${log.lastIndex}, but entry ${appliedIndex} is applied`,
      );
    }
    return log;
  }

  /** Prepares an empty file. */
  #begin(): void {
    const { ifEmpty = "uncommitted" } = this.#options;
    if (ifEmpty === "uncommitted") return;
    if (ifEmpty === "damaged") {
      throw corruptError(this.path, "it has lost its contents");
    }
    this.sync(); // The last frame may have records of an earlier replica.
    const { frame } = this.#journal;
    this.#start = { ...EMPTY_START, frame, voidFrame: frame };
    this.rows.save("start", this.#start);
    this.rows.commit();
    if (!this.rows.isCommitPostponed) return;
    throw new DkvError("DISK_FULL", `No space left to create ${this.path}`);
  }

  #loadRows(): void {
    const { bootstrap } = this.#options;
    this.#uncommittedBytes = 0;
    this.#isCommitWanted = false;
    this.#hardState = this.rows.saved("hard") ?? EMPTY_HARD_STATE;
    this.#storeState = this.rows.saved("store") ?? EMPTY_STATE;
    this.#start = this.rows.saved("start") ?? EMPTY_START;
    this.#configuration = this.rows.saved("configuration") ??
      { index: 0, configuration: bootstrap };
  }
}

function isSameState(a: StoreState, b: StoreState): boolean {
  if (a.appliedIndex !== b.appliedIndex) return false;
  const names = Object.keys(a) as (keyof StoreState)[];
  return names.every((name) => a[name] === b[name]);
}
