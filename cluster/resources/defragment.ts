/**
 * etcd's `Defragment` for one replica. The node goes on serving meanwhile. As for other commits,
 * the thread blocks for syncs only on a tight disk. The work has three phases:
 *
 * 1. `#removeRows` deletes the compacted versions from the rows.
 * 2. `#merge` drops these versions from the key index (`store/key_index/key_index.ts`).
 * 3. `#shrink` returns the file's free pages to the file system, until a step returns none.
 *
 * Each phase repeats a short step, and lets other work run at each `yield`
 * (`../disk/disk_steps.ts`). A phase that meets an obstacle gives up without an error, and the next
 * phase begins.
 *
 * @module
 */

import type { Scheduler } from "../../base/resources/scheduler.ts";
import type { Store } from "../../store.ts";
import { SHRINK_BYTES_MAX } from "../disk/commits.ts";
import { type DiskSteps, runDiskSteps } from "../disk/disk_steps.ts";
import type { ReplicaStorage } from "../disk/replica_storage.ts";
import { PAGE_BYTES } from "../disk/schema.ts";
import type { ShrinkOutcome } from "../disk/wal.ts";
import { mergeInBackground } from "../group/background_merge.ts";
import type { ShrinkableReplica } from "./file_shrinker.ts";

/**
 * How often to try to empty the write-ahead log. Each new entry of the Raft log spoils an attempt,
 * so a busy replica keeps its log, which it would fill again anyway.
 */
const WAL_ATTEMPTS_MAX = 3;

/** A running replica, as far as the upkeep of its file goes. */
export interface ReplicaWithFile extends ShrinkableReplica {
  /** The merges of the replica's key index. */
  readonly merges: Pick<Store["merges"], "isMerging" | "mergeAhead" | "purge">;
  /** True once nothing more may be written. */
  readonly isHalted: boolean;
  /** Deletes some rows of compacted versions. Returns true if more such rows are left. */
  removeCompactedRows(): boolean;
}

export interface DefragmentOptions {
  readonly scheduler: Pick<Scheduler, "schedule">;
  readonly isDiskTight: () => boolean;
}

/** Resolves when the work has ended, or the replica has stopped. Errors go to the replica. */
export function defragment(
  replica: ReplicaWithFile,
  { scheduler, isDiskTight }: DefragmentOptions,
): Promise<void> {
  const { promise, resolve } = Promise.withResolvers<void>();
  const work = new Defragmentation(replica, isDiskTight).run(resolve);
  runDiskSteps(work, {
    scheduler,
    isWanted: () => {
      // Work that is dropped before its first step never reports its end.
      if (replica.isHalted) resolve();
      return !replica.isHalted;
    },
    onError: (error) =>
      replica.guard(() => {
        throw error;
      }),
  });
  return promise;
}

/**
 * These states of the commits (`../disk/replica_storage.ts`) and of the write-ahead log
 * (`../disk/wal.ts`) steer the phases:
 *
 * - Phases 1 and 2 make an overdue commit before they go on. They give up if the commit that they
 *   need is postponed.
 * - Phase 3 moves no pages while the log is pinned. Unless the disk is tight or full, it also moves
 *   no pages while the log is held up and has a backlog.
 * - If the log has a backlog, phase 2 tries to empty it, and gives up if a reader or a full disk
 *   makes the backlog stay.
 * - All phases give up once the file is frozen.
 */
class Defragmentation {
  readonly #replica: ReplicaWithFile;
  readonly #disk: ReplicaStorage;
  readonly #isDiskTight: () => boolean;

  constructor(replica: ReplicaWithFile, isDiskTight: () => boolean) {
    this.#replica = replica;
    this.#disk = replica.disk;
    this.#isDiskTight = isDiskTight;
  }

  *run(onEnd: () => void): DiskSteps {
    try {
      yield* this.#repeat(() => this.#removeRows());
      // Makes the following merges drop all removed versions from the key index, however few.
      this.#replica.merges.purge();
      yield* this.#repeat(() => this.#merge());
      // A reader that has left may count as an obstacle until a checkpoint runs. Without this extra
      // round, the first `#shrink` would then move no page, and so end the work at once.
      yield* this.#returnSpace();
      yield* this.#repeat(() => this.#shrink());
    } finally {
      onEnd();
    }
  }

  /**
   * Runs one phase: `step`, until it returns false. It waits while the replica is in the middle of
   * a log entry, because no commit is possible then. It gives up if the disk is full meanwhile,
   * because the entry may be waiting for space.
   */
  *#repeat(step: () => DiskSteps<boolean>): DiskSteps {
    const disk = this.#disk;
    for (; !disk.rows.file.wal.isFrozen; yield) {
      if (disk.isInEntry && disk.full) return;
      if (!disk.isInEntry && !(yield* step())) return;
    }
  }

  *#removeRows(): DiskSteps<boolean> {
    const { commits } = this.#disk.rows;
    if (!commits.isOverdue) return this.#replica.removeCompactedRows();
    yield* this.#returnSpace();
    // If the commit has failed, more deletions would only add to what SQLite can't write.
    return !commits.isPostponed;
  }

  *#merge(): DiskSteps<boolean> {
    const { commits } = this.#disk.rows;
    if (!commits.isOverdue && !commits.hasWalBacklog) {
      return mergeInBackground(this.#replica.merges, this.#disk);
    }
    yield* this.#returnSpace();
    const isStuck = this.#isWalHeldUp || this.#disk.full;
    return !commits.isPostponed && !(isStuck && commits.hasWalBacklog);
  }

  *#shrink(): DiskSteps<boolean> {
    const { file } = this.#disk.rows;
    const before = file.freeBytes;
    if (before > 0) yield* this.#returnSpace();
    return file.freeBytes < before;
  }

  /**
   * True while a reader keeps much of the write-ahead log from being copied. On a busy replica, a
   * checkpoint now and then stops a little short without any such reader.
   */
  get #isWalHeldUp(): boolean {
    const { wal } = this.#disk.rows.file;
    return wal.isPinned || (wal.isHeldUp && wal.hasBacklog);
  }

  /** Commits, and returns the space of the write-ahead log and of some free pages. */
  *#returnSpace(): DiskSteps {
    const disk = this.#disk;
    const { commits, file } = disk.rows;
    if (this.#isDiskTight() || disk.full) return disk.makeSpace();
    if (disk.isInEntry || file.wal.isFrozen) return;
    // To shrink the file, SQLite moves pages through its write-ahead log. While a reader keeps that
    // log from being copied, moving pages would only take more space.
    if (file.freeBytes > 0 && !this.#isWalHeldUp) {
      commits.shrink(SHRINK_BYTES_MAX / PAGE_BYTES);
    }
    for (let attempts = 0; attempts < WAL_ATTEMPTS_MAX; attempts++) {
      yield* this.#commit();
      let outcome: ShrinkOutcome;
      do {
        outcome = disk.isInEntry ? "blocked" : commits.shrinkWal();
        yield* disk.awaitDisk();
      } while (outcome === "shrinking");
      if (outcome === "empty") return;
    }
  }

  /** Waits for the next commit, whoever makes it, unless the disk is full or the file is frozen. */
  *#commit(): DiskSteps {
    const disk = this.#disk;
    let isOver = false;
    disk.afterCommit(() => isOver = true);
    while (!isOver && !disk.full && !disk.rows.file.wal.isFrozen) {
      yield* disk.awaitDisk();
      if (!isOver) isOver = disk.tryCommit();
    }
  }
}
