/**
 * Work that waits for the disk several times, without blocking the thread: creating, replacing and
 * deleting the files of replicas. Such work is a generator, which yields at each wait for the disk:
 *
 * ```text
 *   write a file ─▶ yield its sync ─▶ rename it ─▶ yield the sync of the directory ─▶ use it
 * ```
 *
 * So the code reads in the order in which things become durable. An `async` function would, too,
 * but the simulator couldn't run it, nor cut the power between two of its steps.
 *
 * The node goes on during each wait. Whatever the work has checked before may be outdated after it.
 *
 * Each line below lists what one kind of work makes durable, one item after the other, and after
 * the semicolon, what follows then. "Its name" is the renaming of the draft (`draft.ts`) to the
 * name of the replica's file, "its log" is SQLite's write-ahead log, and `groups.json` lists the
 * node's replicas:
 *
 * ```text
 *   a new replica       the catalogue, the journal, an empty draft, its name, `groups.json`; start
 *   a split's child     the standby's draft, its name, the catalogue, `groups.json`; parent goes on
 *   a snapshot          the old file without its log, the journal, the draft, its name; acknowledge
 *   deleting a replica  the catalogue; delete the files, and save `groups.json`
 * ```
 *
 * A file that is about to be replaced or deleted is _frozen_: it takes no more commits, and is
 * closed only after it has lost its name, because SQLite would otherwise copy and sync its log.
 *
 * @module
 */

import {
  type OnDurable,
  syncLater,
} from "../../base/files/background_files.ts";
import type { Scheduler } from "../../base/resources/scheduler.ts";
import { translateError } from "./errors.ts";

/** Begins something on the disk, and calls `done` at once or later, with its error or null. */
export type Wait = (done: OnDurable) => void;

/** The error of a wait is thrown at its `yield`. A `yield` without a wait lets other work run. */
export type DiskSteps<T = void> = Generator<Wait | void, T, void>;

export interface DiskStepsOptions {
  readonly scheduler: Pick<Scheduler, "schedule">;
  /** Once this returns false, the work takes no further step, but runs its `finally` blocks. */
  readonly isWanted: () => boolean;
  /** Gets the error that ends the work. */
  readonly onError: (error: unknown) => void;
}

/** Runs each step as a job of the scheduler, and so never inside the callback of a wait. */
export function runDiskSteps(work: DiskSteps, options: DiskStepsOptions): void {
  const { scheduler, isWanted, onError } = options;
  const step = (error: unknown) => {
    if (!isWanted()) return void work.return();
    const next = error === null ? work.next() : work.throw(error);
    if (next.done) return;
    if (next.value === undefined) resume(null);
    else next.value(resume);
  };
  const resume = (error: unknown) => {
    // A node that has stopped runs no more jobs.
    if (!isWanted()) return void work.return();
    scheduler.schedule(() => {
      step(error);
      return false;
    }, { priority: "bulk", onError });
  };
  resume(null);
}

/** Runs pieces of work one after the other. An error ends them all. */
export class DiskQueue {
  readonly #options: DiskStepsOptions;
  /** The running work, and then the work that waits for its turn. */
  readonly #queue: DiskSteps[] = [];

  constructor(options: DiskStepsOptions) {
    this.#options = options;
  }

  /** True if other work waits for the end of the running work. */
  get isContended(): boolean {
    return this.#queue.length > 1;
  }

  add(work: DiskSteps): void {
    this.#queue.push(work);
    if (this.#queue.length === 1) runDiskSteps(this.#all(), this.#options);
  }

  *#all(): DiskSteps {
    while (this.#queue.length > 0) {
      yield* this.#queue[0]!;
      this.#queue.shift();
    }
  }
}

/** Waits until the contents of a file are durable, or the names in a directory. */
export function syncOf(path: string): Wait {
  return (done) =>
    syncLater(path, (error) => done(error && translateError(path, error)));
}

/** Waits until a promise has settled. */
export function endOf(promise: Promise<unknown>): Wait {
  return (done) => void promise.then(() => done(null), done);
}
