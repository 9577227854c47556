/**
 * A replica as a backup reads it. A backup copies the stored rows instead of entries, and may take
 * much longer than any other read, so it decides by itself for how long the rows must stay.
 *
 * @module
 */

import { DkvError } from "../../base/errors.ts";
import type { Store } from "../../store.ts";
import type { RowRemoval } from "./compaction.ts";

/** What a backup needs from its replica. `Group` explains each member. */
export interface BackupViewSource {
  readonly store: Store;
  readonly rowRemoval: Pick<RowRemoval, "pin" | "isForced">;
  readonly isClosed: boolean;
  readonly logTimeMs: number;
}

export class BackupView {
  /** The store from which the section is made: see `cluster/backup/section.ts`. */
  readonly store: Store;
  /** The revision at which the backup began. */
  readonly revision: number;
  readonly #replica: BackupViewSource;
  /** The log time at which the backup began. */
  readonly #beganMs: number;

  constructor(replica: BackupViewSource) {
    this.#replica = replica;
    this.#beganMs = replica.logTimeMs;
    this.store = replica.store;
    this.revision = replica.store.revision;
  }

  /** True while a client waits for compacted rows to be removed, which ends a pin of all rows. */
  get isRemovalForced(): boolean {
    return this.#replica.rowRemoval.isForced;
  }

  /**
   * Call before each step. `name` is the name of the database or shard.
   *
   * @throws {DkvError} UNREACHABLE if the replica was closed, or a snapshot has replaced its store;
   *   DATABASE_RESTORING
   */
  check(name: string): void {
    if (this.#replica.isClosed || this.#replica.store !== this.store) {
      throw replicaGone();
    }
    if (!this.store.restore.isLoading) return;
    throw new DkvError("DATABASE_RESTORING", `${name} is being restored`);
  }

  /**
   * Keeps the rows from a revision on, until the result is called. `ALL_ROWS` (`compaction.ts`) in
   * place of a revision keeps every row, for a full backup. While the disk is short of space, a pin
   * gives way after a short time. That time counts from the start of the backup, because a backup
   * renews its pin in each step.
   */
  pin(revision: number): () => void {
    const { rowRemoval, logTimeMs } = this.#replica;
    return rowRemoval.pin(revision, logTimeMs, {
      backupBeganMs: this.#beganMs,
    });
  }
}

/** The error after which a backup tries another replica. */
export function replicaGone(): DkvError {
  const text = "The replica was closed or replaced during the backup";
  return new DkvError("UNREACHABLE", text);
}
