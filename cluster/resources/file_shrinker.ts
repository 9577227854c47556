/**
 * Returns the unused space of the replicas' files to the file system. SQLite keeps the pages of
 * removed rows, and its write-ahead log keeps the largest size that it ever had. So without this
 * module, the space that a split, a delete or a drained queue frees in one file would be lost to
 * all other files. It removes no rows, and doesn't wake an idle group
 * (`cluster/group/quiescence.ts`).
 *
 * @module
 */

import { MIB } from "../../base/limits.ts";
import type { Scheduler, Steps } from "../../base/resources/scheduler.ts";
import type { ReplicaStorage } from "../disk/replica_storage.ts";
import { PAGE_BYTES } from "../disk/schema.ts";
import { SHRINK_BYTES_MAX } from "../disk/commits.ts";

/** How often the files are measured: every five seconds by default. */
const REVIEW_TICKS = 100;
/**
 * A file keeps the space that its current rate of writes would use within this time: a minute by
 * default. Otherwise, a busy file would move its pages after each compaction, only to grow again.
 */
const KEPT_TICKS = 1200;
/** Less space than this isn't worth a commit and a checkpoint. */
export const RETURNED_BYTES_MIN = MIB;
/**
 * The pages that one step of the scheduler frees. SQLite may search its whole list of free pages
 * for each of them, so a larger step would block the node after a delete of gigabytes.
 */
const STEP_PAGES = 8;
/** A commit of this size waits for few reads, even if the kernel has dropped SQLite's log. */
const SMALL_COMMIT_BYTES = MIB / 8;

/** A running replica, as far as the size of its files goes. */
export interface ShrinkableReplica {
  readonly disk: ReplicaStorage;
  /** Runs a function unless the replica has halted, and deals with the function's errors. */
  guard(run: () => void): void;
}

/** What the shrinker knows about the files of one replica. */
interface Plan {
  /** {@linkcode ReplicaStorage.appendedBytes} at the last review. */
  appendedBytes: number;
  /** The unused space that the files may keep; null if they need not shrink. */
  keptBytes: number | null;
  isScheduled: boolean;
  /** The replicas take turns, so that no tick has to measure hundreds of files. */
  readonly turn: number;
}

/** Shrinks each file by at most one commit per tick, in the background. */
export class FileShrinker {
  readonly #scheduler: Scheduler;
  readonly #plans = new WeakMap<ShrinkableReplica, Plan>();
  #ticks = 0;

  constructor(scheduler: Scheduler) {
    this.#scheduler = scheduler;
  }

  /** Call on every tick. With `isDiskTight`, the files keep no space for future writes. */
  tick(
    replicas: readonly ShrinkableReplica[],
    { isDiskTight }: { isDiskTight: boolean },
  ): void {
    this.#ticks++;
    replicas.forEach((replica, at) => {
      const plan = this.#plans.getOrInsertComputed(replica, () => newPlan(at));
      if ((this.#ticks + plan.turn) % REVIEW_TICKS === 0) {
        replica.guard(() => review(replica.disk, plan, { isDiskTight }));
      }
      if (plan.keptBytes !== null && !plan.isScheduled) {
        this.#schedule(replica, plan);
      }
    });
  }

  #schedule(replica: ShrinkableReplica, plan: Plan): void {
    const { disk } = replica;
    const steps = shrink(disk, plan);
    plan.isScheduled = true;
    // The scheduler runs the jobs of one owner in turn. So the files take turns, and only one of
    // them has moved pages in memory.
    this.#scheduler.schedule(() => {
      plan.isScheduled = false;
      replica.guard(() => {
        // If no commit is possible now, a later tick continues.
        const mayCommit = !disk.isInEntry && !disk.full;
        plan.isScheduled = mayCommit && !steps.next().done;
      });
      return plan.isScheduled;
    }, { priority: "background", owner: this });
  }
}

function newPlan(turn: number): Plan {
  return { appendedBytes: 0, keptBytes: null, isScheduled: false, turn };
}

/** Decides whether the files of a replica shrink until the next review, and how far. */
function review(
  { appendedBytes, rows, storeState }: ReplicaStorage,
  plan: Plan,
  { isDiskTight }: { isDiskTight: boolean },
): void {
  const bytesPerTick = (appendedBytes - plan.appendedBytes) / REVIEW_TICKS;
  const keptBytes = isDiskTight ? 0 : KEPT_TICKS * bytesPerTick;
  // `physicalPosition` is above 0 while the rows of a compaction are being removed. SQLite would
  // then move pages that are about to be freed.
  const waitsForRemoval = storeState.physicalPosition > 0 && !isDiskTight;
  const isDue = !waitsForRemoval &&
    rows.file.unusedBytes >= keptBytes + RETURNED_BYTES_MIN;
  plan.appendedBytes = appendedBytes;
  plan.keptBytes = isDue ? keptBytes : null;
}

/** The work of one tick: frees the pages for one commit, or else shrinks the write-ahead log. */
function* shrink(disk: ReplicaStorage, plan: Plan): Steps<void> {
  const { rows } = disk;
  const hasSurplus = () => rows.file.freeBytes > (plan.keptBytes ?? Infinity);
  // Moved pages stay in memory until their commit, and the size of the uncommitted changes doesn't
  // include them. So no more pages move while a commit is waiting.
  if (disk.isCommitWaiting && !disk.tryCommit()) return;
  // The write-ahead log has a _backlog_ while its checkpoints are behind or held up, or the next
  // commit would fill it. Moved pages would add to that backlog.
  if (rows.commits.hasWalBacklog || !hasSurplus()) {
    // The log can shrink only right after a commit. If every commit waited until the log had been
    // read into the kernel's cache (`../disk/read_ahead.ts`), a busy replica would have new changes
    // by the next tick, and its log would never shrink.
    const readsAhead = rows.commits.uncommittedBytes > SMALL_COMMIT_BYTES;
    if (!disk.tryCommit({ readsAhead })) return;
    const outcome = rows.commits.shrinkWal();
    const hasEnded = outcome === "empty" && !hasSurplus();
    // The log is "blocked" if a reader still needs it, for example. The next review decides anew.
    if (hasEnded || outcome === "blocked") plan.keptBytes = null;
    if (rows.commits.hasWalBacklog) return;
  }
  for (let bytes = 0; bytes < SHRINK_BYTES_MAX && hasSurplus(); yield) {
    rows.commits.shrink(STEP_PAGES);
    bytes += STEP_PAGES * PAGE_BYTES;
  }
  disk.tryCommit();
}
