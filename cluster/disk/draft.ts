/**
 * A SQLite file that is to become the file of a replica: an empty file for a new replica, a
 * snapshot from another node, or the copy from which a split makes a shard.
 *
 * A restart deletes all drafts. So SQLite writes a draft without any sync, because SQLite's syncs
 * would block the thread. The draft is synced in the background before it gets the name of the
 * replica:
 *
 * ```text
 *   write ─▶ close ─▶ sync the file ─▶ rename it ─▶ sync the directory
 * ```
 *
 * @module
 */

import { DkvError } from "../../base/errors.ts";
import type { StepTimer } from "../../base/resources/step_timer.ts";
import type { GroupId } from "../../store/catalogue/catalogue.ts";
import type { IndexMemory } from "../../store/lsm/memory.ts";
import type { SqliteFile } from "./connection.ts";
import { type DiskSteps, endOf, syncOf } from "./disk_steps.ts";
import { fileBytes } from "./free_space.ts";
import type { ObsoleteFiles } from "./obsolete_files.ts";
import type { DiskReserve } from "./reserve.ts";
import { openBriefly, type SqliteRows } from "./sqlite.ts";

/** A draft in a real or simulated data directory. */
export interface Draft {
  readonly rows: SqliteRows;
  /**
   * Commits the rows, and begins to write them to the disk, so that little is left for `adopt`.
   *
   * @throws {DkvError} DISK_FULL, DISK_FAILED
   */
  commit(): void;
  /**
   * Commits and closes the draft, and durably makes it the file of this node's replica of a group.
   * After a crash, the replica has either the whole draft or its previous state. Returns the new
   * file.
   *
   * If the replica has an open file, that file must be frozen (`ReplicaStorage.freeze`). It stays
   * readable without a name, and must be closed in the step in which this work ends.
   *
   * @param reserve Gives space for the last commit on a full disk. Default: none.
   * @throws {DkvError} DISK_FULL, DISK_FAILED
   */
  adopt(id: GroupId, reserve?: DiskReserve): DiskSteps<SqliteFile>;
  /** Closes and deletes the draft. Does nothing after `adopt`. */
  discard(): void;
}

/** What a {@linkcode DraftFile} needs from its data directory. */
interface DraftDirectory {
  readonly indexMemory: IndexMemory;
  readonly obsolete: Pick<ObsoleteFiles, "removeDatabase" | "replaceDatabase">;
  /** Returns the path of a replica's file. */
  readonly pathOf: (id: GroupId) => string;
  readonly timer?: StepTimer | undefined;
}

/** A draft in a real data directory. */
export class DraftFile implements Draft {
  readonly rows: SqliteRows;
  readonly #path: string;
  readonly #directory: DraftDirectory;
  /** Resolves at the end of the sync that `commit` has begun; null if none is running. */
  #syncing: Promise<void> | null = null;
  /** The first error of such a sync. A later sync may succeed although the data is lost. */
  #failure: unknown = null;

  /** Opens or creates the file at `path`, and deletes it if that fails. */
  constructor(path: string, directory: DraftDirectory) {
    const { indexMemory, obsolete, timer } = directory;
    this.#path = path;
    this.#directory = directory;
    try {
      // Each commit makes a checkpoint, so that the syncs of the file cover all rows.
      const file = { path, isDraft: true, walBytes: 0, timer };
      this.rows = openBriefly(file, indexMemory);
    } catch (error) {
      obsolete.removeDatabase(path);
      throw error;
    }
  }

  commit(): void {
    this.#commit();
    this.#syncing ??= new Promise(syncOf(this.#path)).then((error) => {
      this.#failure ??= error;
      this.#syncing = null;
    });
  }

  *adopt(id: GroupId, reserve?: DiskReserve): DiskSteps<SqliteFile> {
    const path = this.#directory.pathOf(id);
    this.#commit(reserve);
    // Closing copies the write-ahead log into the file. SQLite reports no failure of that, but then
    // keeps the log.
    this.rows.close();
    if (fileBytes(`${this.#path}-wal`) > 0) throw this.#noSpace();
    // Of two concurrent syncs, only one would report an error of the disk.
    if (this.#syncing !== null) yield endOf(this.#syncing);
    if (this.#failure !== null) throw this.#failure;
    yield syncOf(this.#path);
    yield* this.#directory.obsolete.replaceDatabase(path, this.#path);
    return { path };
  }

  discard(): void {
    this.#directory.obsolete.removeDatabase(this.#path);
    this.rows.abandon();
  }

  #commit(reserve?: DiskReserve): void {
    const { commits } = this.rows;
    do commits.commitBlocking(); // A draft has no syncs to block for.
     while (commits.full && reserve?.release());
    // `isPostponed` says that the commit has failed for lack of space, and is still to be made.
    if (commits.isPostponed) throw this.#noSpace();
  }

  #noSpace(): DkvError {
    return new DkvError("DISK_FULL", `No space left to write ${this.#path}`);
  }
}
