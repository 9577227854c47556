/**
 * The disk work of a node that no client waits for: commits of the SQLite files, releasing the
 * journal, and noticing when the disk becomes full or has space again.
 *
 * Shards with equal load are all due at once, and their commits together would block the node for
 * so long that its groups elect other leaders. So commits are background jobs of the scheduler.
 *
 * @module
 */

import type { Logger } from "../base/log.ts";
import type { Scheduler, Steps } from "../base/scheduler.ts";
import type { GroupId } from "../store/catalogue.ts";
import type { ReplicaFiles } from "./disk/data_directory.ts";
import { translateErrors } from "./disk/errors.ts";
import type { ReplicaStorage } from "./disk/replica_storage.ts";
import { journalBytesMax } from "./group/log_retention.ts";

/** How often groups are made to release old parts of the journal. */
const RELEASE_TICKS = 100;
/** How often an idle node checks its free space, and a full one tries to make some. */
const SPACE_RETRY_TICKS = 10;
/**
 * A disk that fills up makes space again and again by dropping the log, each time for some seconds.
 */
const FILLING_TICKS = 600;
/** Room for the writes in flight. A full disk needs twice as much, so that it does not flap. */
const SPARE_BYTES_MIN = 4 * 1024 * 1024;

/** A running replica, as far as the upkeep of its file goes. */
export interface MaintainedReplica {
  readonly disk: ReplicaStorage;
  /** True once nothing more may be written. */
  readonly isHalted: boolean;
  /** Runs a function unless the replica has halted, and deals with the function's errors. */
  guard(run: () => void): void;
  /** Deletes some rows of compacted versions. Returns true if more such rows are left. */
  removeCompactedRows(): boolean;
}

export interface DiskMaintenanceOptions {
  /** The path of the data directory, for messages. */
  readonly directory: string;
  readonly files: Pick<ReplicaFiles, "journal" | "spareBytes">;
  readonly scheduler: Scheduler;
  /** Returns the running replicas. */
  readonly replicas: () => readonly MaintainedReplica[];
  /** True while a replica can't be opened for lack of space. */
  readonly isReplicaWaiting: () => boolean;
  /** Asks these groups to give up their old records, so that the journal can delete its old files. */
  readonly releaseJournal: (holders: Iterable<GroupId>) => void;
  readonly logger: Pick<Logger, "info" | "warn">;
}

export class DiskMaintenance {
  readonly #options: DiskMaintenanceOptions;
  /** The replicas that have a job in the scheduler. */
  readonly #scheduled = new WeakSet<MaintainedReplica>();
  #ticks = 0;
  #isFull = false;
  /** When the disk last became full. */
  #filledTick = -Infinity;

  constructor(options: DiskMaintenanceOptions) {
    this.#options = options;
  }

  /** Why this node refuses writes; null if it accepts them. */
  get writeRefusal(): string | null {
    return this.#isFull
      ? `no space left on the disk of ${this.#options.directory}`
      : null;
  }

  /** True if the disk has lately become full, so that it may soon be full again. */
  get isFilling(): boolean {
    return this.#ticks - this.#filledTick < FILLING_TICKS;
  }

  /** Call on every tick. */
  tick(): void {
    const all = this.#options.replicas();
    this.#ticks++;
    const isCheckDue = this.#ticks % SPACE_RETRY_TICKS === 0;
    if (isCheckDue || this.#isFull || all.some(({ disk }) => disk.dirty)) {
      this.#checkSpace(all);
    }
    if (this.#ticks % RELEASE_TICKS === 0) {
      // Idle groups must not keep the log entries of all others on the disk.
      const { journal } = this.#options.files;
      this.#options.releaseJournal(
        journal.holders(journalBytesMax(this.#isFull)),
      );
    }
    const isRetryDue = this.#isFull && isCheckDue;
    for (const replica of all) {
      if (isRetryDue || replica.disk.isCommitDue) this.#schedule(replica);
    }
  }

  hasIdleWork(replicas: readonly MaintainedReplica[]): boolean {
    return this.#options.files.journal.lacksReserve ||
      replicas.some(({ disk }) => disk.rows.needsMaintenance);
  }

  /** Call while no client is waiting, with the replicas that have just worked. */
  onIdle(replicas: readonly MaintainedReplica[]): void {
    const { journal } = this.#options.files;
    const { directory } = this.#options;
    // On a full disk, only `makeSpace` retries this, because it costs more than a sync.
    if (!journal.full) translateErrors(directory, () => journal.reserve());
    for (const replica of replicas) {
      replica.guard(() => replica.disk.rows.maintain());
    }
  }

  /**
   * Deletes the compacted rows of all replicas, and returns their free pages to the file system.
   */
  async defragment(): Promise<void> {
    const { scheduler } = this.#options;
    for (const replica of this.#options.replicas()) {
      await scheduler.complete(defragment(replica), { priority: "bulk" });
    }
  }

  #schedule(replica: MaintainedReplica): void {
    if (this.#scheduled.has(replica)) return;
    this.#scheduled.add(replica);
    const { disk } = replica;
    this.#options.scheduler.schedule(() => {
      this.#scheduled.delete(replica);
      replica.guard(() =>
        this.#isFull ? disk.makeSpace() : disk.commit({ inBackground: true })
      );
      return false;
    }, { priority: "background" });
  }

  #checkSpace(all: readonly MaintainedReplica[]): void {
    const { files, isReplicaWaiting, logger } = this.#options;
    // With many groups, the pending commits exceed the reserve, so they need free space, too.
    // Without these commits, the journal could release nothing, and deleting keys would free no
    // space.
    const pendingBytes = all.reduce(
      (sum, { disk }) => sum + disk.rows.pendingBytes,
      0,
    );
    const isFull = isReplicaWaiting() ||
      all.some(({ disk }) => disk.full) ||
      pendingBytes + SPARE_BYTES_MIN * (this.#isFull ? 2 : 1) >
        files.spareBytes;
    if (isFull === this.#isFull) return;
    this.#isFull = isFull;
    if (isFull) {
      this.#filledTick = this.#ticks;
      logger.warn("the disk is full: refusing writes until it has space");
    } else logger.info("the disk has space again: accepting writes");
  }
}

function* defragment(replica: MaintainedReplica): Steps<void> {
  const { disk } = replica;
  yield* repeat(replica, () => {
    if (disk.rows.isCommitOverdue) disk.makeSpace();
    // On a full disk, the open transaction must not grow.
    if (disk.rows.isCommitOverdue) return false;
    return replica.removeCompactedRows();
  });
  yield* repeat(replica, () => {
    const before = disk.rows.freeBytes;
    if (before > 0) disk.makeSpace();
    return disk.rows.freeBytes < before;
  });
}

/** Runs steps until one returns false, or the replica stops. */
function* repeat(replica: MaintainedReplica, step: () => boolean): Steps<void> {
  for (let hasMore = true; hasMore; yield) {
    if (replica.disk.isInEntry && !replica.isHalted) continue;
    hasMore = false;
    replica.guard(() => hasMore = step());
  }
}
