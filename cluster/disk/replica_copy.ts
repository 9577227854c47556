/**
 * A copy of a replica's SQLite file, which can become the file of a new replica on the same node.
 * That is how a split makes the new shard (`../split/standby.ts`).
 *
 * @module
 */

import { dirname } from "node:path";
import { DkvError } from "../../base/errors.ts";
import { syncDirectory, syncFile } from "../../base/files.ts";
import type { StepTimer } from "../../base/step_timer.ts";
import type { GroupId } from "../../store/catalogue.ts";
import type { IndexMemory } from "../../store/lsm/memory.ts";
import { translateErrors } from "./errors.ts";
import { fileBytes } from "./free_space.ts";
import type { ObsoleteFiles } from "./obsolete_files.ts";
import type { SnapshotWorkers } from "./snapshots.ts";
import { openBriefly, type SqliteRows } from "./sqlite.ts";

/** A copy in a real or simulated data directory. It is deleted when the node restarts. */
export interface ReplicaCopy {
  readonly rows: SqliteRows;
  /**
   * Closes the copy, whose rows must be committed, and makes it the file of this node's replica of
   * a group. After a crash, that file is either complete or missing.
   *
   * @throws {DkvError} DISK_FULL, DISK_FAILED
   */
  adopt(id: GroupId): void;
  /** Closes and deletes the copy. */
  discard(): void;
}

/** What a {@linkcode CopiedFile} needs from its data directory. */
interface CopyDirectory {
  readonly indexMemory: IndexMemory;
  readonly workers: Pick<SnapshotWorkers, "verify">;
  readonly obsolete: Pick<ObsoleteFiles, "removeDatabase">;
  /** Returns the path of a replica's file. */
  readonly pathOf: (id: GroupId) => string;
  readonly timer: StepTimer | undefined;
}

/** A copy in a real data directory. */
export class CopiedFile implements ReplicaCopy {
  readonly rows: SqliteRows;
  readonly #path: string;
  readonly #directory: CopyDirectory;

  /** Verifies and opens the copy at `path`, and deletes the copy if that fails. */
  static async open(
    path: string,
    directory: CopyDirectory,
  ): Promise<CopiedFile> {
    try {
      await directory.workers.verify(path);
      return new CopiedFile(path, directory);
    } catch (error) {
      directory.obsolete.removeDatabase(path);
      throw error;
    }
  }

  private constructor(path: string, directory: CopyDirectory) {
    // Each commit makes a checkpoint, so that little is left for `adopt`, for which clients wait.
    this.rows = openBriefly(
      { path, walBytes: 0, timer: directory.timer },
      directory.indexMemory,
    );
    this.#path = path;
    this.#directory = directory;
  }

  adopt(id: GroupId): void {
    const target = this.#directory.pathOf(id);
    // Closing copies the write-ahead log into the file. SQLite reports no failure of that, but then
    // keeps the log. Turning the log off, and on again in the replica, would take eight more syncs.
    this.rows.close();
    if (fileBytes(`${this.#path}-wal`) > 0) {
      throw new DkvError("DISK_FULL", `No space left to complete ${target}`);
    }
    translateErrors(target, () => {
      syncFile(this.#path);
      Deno.renameSync(this.#path, target);
      syncDirectory(dirname(target));
    });
  }

  discard(): void {
    this.rows.abandon();
    this.#directory.obsolete.removeDatabase(this.#path);
  }
}
