/**
 * The connection to a replica's SQLite file, with its statements and its write-ahead log. All uses
 * of the file pass {@linkcode Connection.run}, so the connection knows whether the file is damaged.
 *
 * @module
 */

import { type DkvError, hasCode } from "../../base/errors.ts";
import type { StepTimer } from "../../base/resources/step_timer.ts";
import type { IndexMemory } from "../../store/lsm/memory.ts";
import { translateError } from "./errors.ts";
import { fileBytes } from "./free_space.ts";
import type { ObsoleteFiles } from "./obsolete_files.ts";
import { RedoLog } from "./redo_log.ts";
import type { DiskReserve } from "./reserve.ts";
import {
  openDatabase,
  PAGE_BYTES,
  prepareStatements,
  type Statements,
} from "./schema.ts";
import { type Checkpointer, WriteAheadLog } from "./wal.ts";
import type { DatabaseSync } from "node:sqlite";

export interface SqliteFile {
  /** The file, or ":memory:". */
  readonly path: string;
  /** What a database in memory starts with: the result of `imageOf`. */
  readonly image?: Uint8Array | undefined;
}

/** How to open a replica's file. */
export interface SqliteRowsOptions extends SqliteFile {
  /** True if the file is never synced, because a restart deletes it: see `draft.ts`. */
  readonly isDraft?: boolean | undefined;
  /** Space for commits on a full disk. Once it is used up, commits are postponed. */
  readonly reserve?: DiskReserve | undefined;
  /** When SQLite's write-ahead log has this size, it is copied and reused. Default: 2 MiB. */
  readonly walBytes?: number | undefined;
  /** How much of the file SQLite caches. Default: 16 MiB. */
  readonly cacheBytes?: number | undefined;
  /**
   * The memory for keys and values that the replicas of the node share. Default: a small budget for
   * the keys of this file, and no cached values.
   */
  readonly indexMemory?: IndexMemory | undefined;
  /** Gets the time of all reads. Default: none, so no step ends by time, as in the simulator. */
  readonly timer?: StepTimer | undefined;
  /**
   * Makes checkpoints in the background, and is closed together with the file. Default: none, so
   * commits make the checkpoints.
   */
  readonly checkpointer?: Checkpointer | undefined;
  /** Frees the write-ahead log after closing. */
  readonly obsolete?: ObsoleteFiles | undefined;
}

export class Connection {
  readonly path: string;
  /** The statements of the open transaction. */
  readonly redo: RedoLog = new RedoLog();
  db!: DatabaseSync;
  sql!: Statements;
  wal!: WriteAheadLog;
  /** True if something was written since the last commit, if only to a buffer. */
  isDirty = false;
  /** See `WriteAheadLogOptions.onProgress`. */
  onWalProgress: (error: unknown) => void = () => {};
  readonly #options: SqliteRowsOptions;
  #damage: DkvError | null = null;
  #failure: Error | null = null;

  constructor(options: SqliteRowsOptions) {
    this.#options = options;
    this.path = options.path;
  }

  /** Opens the file. Call it before any other method, and after the file was replaced. */
  open(image: Uint8Array | undefined): void {
    this.run(() => {
      this.db = openDatabase(this.path, { ...this.#options, image });
      this.sql = prepareStatements(this.db, this.redo, this.#options);
      this.wal = new WriteAheadLog(this.sql, {
        ...this.#options,
        onProgress: (error) => this.onWalProgress(error),
      });
      // A killed process may have left its last commit in the cache of the operating system.
      if (!this.wal.isFileEmpty) this.wal.syncBlocking();
    });
  }

  /**
   * Runs a function that uses SQLite. Converts its errors, and remembers them in {@linkcode damage}
   * or {@linkcode failure}.
   */
  run<T>(run: () => T): T {
    if (this.#failure !== null) throw this.#failure;
    try {
      return run();
    } catch (cause) {
      const error = translateError(this.path, cause);
      if (hasCode(error, "DATA_CORRUPT")) throw this.#damage ??= error;
      const isIntact = this.db?.isOpen && this.db.isTransaction;
      if (!isIntact || hasCode(error, "DISK_FAILED")) this.#failure = error;
      throw error;
    }
  }

  /** Like {@linkcode run}, for a function that changes rows. */
  write(run: () => void): void {
    this.run(run);
    this.isDirty = true;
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

  /** Size of the file, including free pages. */
  get bytes(): number {
    return this.sql.pageCount.get()![0] * PAGE_BYTES;
  }

  /** Size of the free pages. */
  get freeBytes(): number {
    return this.sql.freePageCount.get()![0] * PAGE_BYTES;
  }

  /** The disk space that `Commits.shrink` and `Commits.shrinkWal` can return. */
  get unusedBytes(): number {
    if (this.path === ":memory:") return this.freeBytes;
    const removedBytes = Math.max(0, fileBytes(this.path) - this.bytes);
    return this.freeBytes + removedBytes + this.wal.excessBytes;
  }
}
