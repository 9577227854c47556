/**
 * The disk work of a node that no client waits for: commits of the SQLite files, releasing the
 * journal, and noticing when the disk becomes full or has space again.
 *
 * Each commit is a background job of the scheduler. The commits of shards with equal load are all
 * due at once. Run in a row, they would block the node for so long that its groups would elect
 * other leaders.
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

/**
 * How often the groups that keep old parts of the journal from being deleted are asked to give them
 * up.
 */
const RELEASE_TICKS = 100;
/**
 * How often an idle node checks its free space, and how often a node with a full disk tries to make
 * space.
 */
const SPACE_RETRY_TICKS = 10;
/**
 * For this long after its disk was full, a node counts as about to be full again, and avoids
 * leading. A nearly full disk recovers for some seconds whenever the node drops old log entries.
 * Without this time, leadership would move back and forth.
 */
const FILLING_TICKS = 600;
/**
 * The disk counts as full below this much free space, which is left for the writes in flight. To
 * count as having space again, it needs twice as much, so that the state doesn't change with every
 * write.
 */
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
  /** Asks these groups to give up their old records, so that the journal can shrink. */
  readonly releaseJournal: (holders: Iterable<GroupId>) => void;
  readonly logger: Pick<Logger, "info" | "warn">;
}

export class DiskMaintenance {
  readonly #options: DiskMaintenanceOptions;
  /** The replicas whose commit is waiting in the scheduler. */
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
      // All groups share the journal, so one old record of an idle group would keep a whole
      // segment, with the entries of all other groups, on the disk.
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

  /** True if {@linkcode onIdle} has anything to do. */
  hasIdleWork(replicas: readonly MaintainedReplica[]): boolean {
    return this.#options.files.journal.lacksReserve ||
      replicas.some(({ disk }) => disk.rows.needsMaintenance);
  }

  /**
   * Allocates space for the journal in advance, and writes the buffered rows of the replicas of the
   * last cycle. Call it while no client is waiting, so that no later write has to wait for this
   * work.
   */
  onIdle(replicas: readonly MaintainedReplica[]): void {
    const { journal } = this.#options.files;
    const { directory } = this.#options;
    // A failed allocation costs more time than a sync. So on a full disk, it isn't tried after
    // every cycle, but only now and then, by `makeSpace`.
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
    // The commits that are still to come need free space, too: with many groups, they need more
    // than the disk reserve. If they failed, the journal could drop nothing, and deleting keys
    // would free no space.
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
    // The commit has failed, because the disk is full. More deletions would only add to the open
    // transaction, which SQLite can't write.
    if (disk.rows.isCommitOverdue) return false;
    return replica.removeCompactedRows();
  });
  yield* repeat(replica, () => {
    const before = disk.rows.freeBytes;
    if (before > 0) disk.makeSpace();
    return disk.rows.freeBytes < before;
  });
}

/**
 * Runs `step` until it returns false, or the replica stops. It waits while the replica is in the
 * middle of a log entry, because no commit is possible then.
 */
function* repeat(replica: MaintainedReplica, step: () => boolean): Steps<void> {
  for (let hasMore = true; hasMore; yield) {
    if (replica.disk.isInEntry && !replica.isHalted) continue;
    hasMore = false;
    replica.guard(() => hasMore = step());
  }
}
