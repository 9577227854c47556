/**
 * Makes the file of a split's child from this node's replica of the parent. The child must begin
 * with the parent's state at one log entry, the _split entry_.
 *
 * A large file takes long to copy and to verify, and the parent can't go past the split entry until
 * that is done. So the node makes the copy beforehand. This _standby_ then applies the same entries
 * as the parent, and has only a few entries left when the parent reaches the split entry.
 *
 * @see docs/decisions.md#a-shard-splits-by-copying-itself
 * @module
 */

import { assert, DkvError, hasCode } from "../../base/errors.ts";
import { LIMITS, MIB } from "../../base/limits.ts";
import type { Logger } from "../../base/monitoring/log.ts";
import type {
  Priority,
  Scheduler,
  Step,
  Steps,
} from "../../base/resources/scheduler.ts";
import { entryBytes } from "../../replicate/log.ts";
import { simpleConfiguration } from "../../replicate/members.ts";
import type { Index, LogEntry } from "../../replicate/message.ts";
import { Store } from "../../store.ts";
import type { GroupId } from "../../store/catalogue/catalogue.ts";
import { StoreLoader } from "../../store/store_loader.ts";
import { childState } from "../../store/ownership.ts";
import {
  STEP_LIMITS,
  type StepLimits,
} from "../../store/budgets/step_budget.ts";
import type { StoreState } from "../../store/rows.ts";
import { toAppliedEntry } from "../disk/applied_entry.ts";
import type { ReplicaFiles } from "../disk/data_directory.ts";
import type { DiskSteps } from "../disk/disk_steps.ts";
import type { Draft } from "../disk/draft.ts";
import type { HostedReplica } from "../replicas/hosted_replica.ts";

/** One step applies entries of about this size together. */
const STEP_BYTES = 64 * 1024;
/** The copy is committed after entries of this size, so that no commit blocks the node for long. */
const COMMIT_BYTES = MIB;

export interface StandbyOptions {
  readonly parent: Pick<
    HostedReplica,
    "group" | "disk" | "initialShard" | "isHalted" | "fail"
  >;
  /** The group of the new shard. */
  readonly child: GroupId;
  readonly files: Pick<ReplicaFiles, "copy" | "journal" | "largeEntries">;
  readonly scheduler: Pick<Scheduler, "schedule">;
  readonly stepLimits: StepLimits | undefined;
  readonly logger: Pick<Logger, "info" | "warn">;
  /** Called when the standby has caught up for the first time, is at the split entry, or fails. */
  readonly onProgress: () => void;
}

/**
 * A standby ends when it is adopted, or stops early. It never continues afterwards: a retry takes a
 * new standby.
 *
 * | Cause                                    | Outcome                                            |
 * | ---------------------------------------- | -------------------------------------------------- |
 * | the disk is full, or the worker fails    | the standby ends, and `failure` has the error      |
 * | damaged data, or another error in a step | the standby ends, and the parent fails instead     |
 * | the standby can't follow the parent      | `isLost` is true; its owner calls `discard`        |
 * | the child's file is no longer wanted     | its owner calls `discard`                          |
 */
export class Standby {
  readonly #options: StandbyOptions;
  /** The parent's store when the copy began. A snapshot replaces that object. */
  readonly #source: Store;
  readonly #loader = new StoreLoader();
  /**
   * The copied file, as a _draft_: a file that a restart deletes, until it is adopted as the file
   * of a replica. Null until the worker has made the copy, and after the standby has ended.
   */
  #copy: Draft | null = null;
  /** The store of the copy; null until it is loaded. */
  #store: Store | null = null;
  #index: Index;
  #uncommittedBytes = 0;
  /** True while a job applies entries. */
  #isApplying = false;
  /**
   * The rest of that job, while it waits for its turn: a node applies only one large log entry at a
   * time (`../disk/large_entries.ts`).
   */
  #waiting: Steps<void> | null = null;
  #hasCaughtUp = false;
  /** Set by {@linkcode discard}, which also follows an adoption and each error. */
  #hasEnded = false;
  #failure: DkvError | null = null;

  /** Begins the copy. The parent must not be in the middle of a log entry. */
  constructor(options: StandbyOptions) {
    const { parent, child, files, logger } = options;
    this.#options = options;
    this.#source = parent.group.store;
    this.#index = this.#source.appliedIndex;
    const { bytes } = parent.disk.rows.file;
    logger.info("copying the shard for its split", { child, bytes });
    // The worker copies the rows as of their last commit. That commit needn't be durable: after a
    // crash, the parent gets the same rows from its log.
    parent.disk.afterCommit((isCommitted) => {
      if (this.#hasEnded || this.isLost) return;
      if (!isCommitted) this.#giveUp(this.#noSpace());
      else files.copy(parent.disk, (copy) => this.#onCopied(copy));
    });
  }

  /** The standby has the entries up to this index. The parent should keep the later entries. */
  get index(): Index {
    return this.#index;
  }

  /** True once the standby has been as far in the log as the parent. */
  get hasCaughtUp(): boolean {
    return this.#hasCaughtUp;
  }

  /** The error for which the standby has given up, such as a full disk; otherwise null. */
  get failure(): DkvError | null {
    return this.#failure;
  }

  /**
   * True if the standby can't follow the parent any more: the parent has stopped, was replaced by a
   * snapshot, or has dropped entries that the standby needs.
   */
  get isLost(): boolean {
    const { isHalted, group, disk } = this.#options.parent;
    return isHalted || group.store !== this.#source ||
      (this.#store !== null && disk.firstIndex > this.#index + 1);
  }

  /**
   * True if the last entry that the standby has applied is the split entry. That entry sets the
   * store's `handover`, which names the child, its first members and the index of the split.
   */
  get isAtSplit(): boolean {
    const handover = this.#store?.ownership.shard?.handover;
    return handover?.group === this.#options.child &&
      handover.index === this.#index;
  }

  /** Starts a job that applies the entries which the parent has applied since the last job. */
  follow(): void {
    const store = this.#store;
    if (store === null || this.#isApplying) return;
    this.#isApplying = true;
    this.#continue(this.#catchUp(store));
  }

  /**
   * Runs the steps until they end, or until a large entry must wait for its turn. `#apply` puts
   * such an entry in line with `notePause`, and `largeEntries` calls `#onTurn` when it may go on.
   */
  #continue(steps: Steps<void>): void {
    const { largeEntries } = this.#options.files;
    this.#schedule(() => {
      if (steps.next().done) return false;
      if (largeEntries.mustWait(this.#copy!.rows.commits)) {
        this.#waiting = steps;
      }
      return this.#waiting === null;
    }, "apply");
  }

  readonly #onTurn = (): void => {
    const steps = this.#waiting;
    this.#waiting = null;
    if (steps !== null) this.#continue(steps);
  };

  /**
   * Makes the copy the child's file, and ends the standby. Returns the loader of that file, or
   * null after an error. The standby must be at the split entry.
   */
  *adopt(): DiskSteps<StoreLoader | null> {
    const { parent, child, files: { journal }, logger } = this.#options;
    assert(this.isAtSplit, `The copy for ${child} is not at its split`);
    const { state, ownership } = this.#store!;
    const { appliedIndex: index, appliedTerm: term } = state;
    const voters = ownership.shard!.handover!.founders.map(({ id }) => id);
    const copy = this.#copy!;
    const { rows } = copy;
    try {
      rows.migrate(state.clusterVersion);
      rows.save("store", childState(state));
      const configuration = simpleConfiguration(voters);
      rows.save("configuration", { index, configuration });
      rows.save("hard", { term, vote: null, commit: index });
      // As after a snapshot, the child's log begins after this entry, and the journal has nothing
      // of that log yet: a restart ignores the child's records in the frames up to `voidFrame`. If
      // the parent's data is known to be wrong (`wasOutvoted`), so is the child's.
      const { frame } = journal;
      const { wasOutvoted } = parent.disk;
      rows.save("start", { index, term, frame, voidFrame: frame, wasOutvoted });
      yield* copy.adopt(child);
      logger.info("the shard has split", { child, index });
    } catch (error) {
      this.#fail(error);
    }
    const isAdopted = !this.#hasEnded;
    this.discard();
    return isAdopted ? this.#loader : null;
  }

  /** Ends the standby, and deletes its copy. */
  discard(): void {
    this.#hasEnded = true;
    this.#copy?.discard();
    this.#copy = this.#store = null;
  }

  #onCopied(copy: Draft | DkvError): void {
    if (copy instanceof Error) {
      if (this.#hasEnded || this.isLost) return;
      if (copy.code !== "DATA_CORRUPT") return this.#giveUp(copy);
      this.discard();
      return this.#options.parent.fail(copy);
    }
    if (this.#hasEnded) return copy.discard();
    this.#copy = copy;
    this.#schedule(() => this.#load(copy), "bulk");
  }

  /** Loads a part of the copy's store. Returns true if there is more. */
  #load({ rows }: Draft): boolean {
    const loader = this.#loader;
    if (loader.step(rows)) return true;
    const state = rows.saved<StoreState>("store");
    assert(state !== undefined, "The copy of a replica has no state");
    const { initialShard } = this.#options.parent;
    const options = { state, limits: LIMITS, loader, initialShard };
    this.#store = new Store(rows, options);
    this.#index = state.appliedIndex;
    this.follow();
    return false;
  }

  /** Applies the entries that the parent has applied, but none after the split entry. */
  *#catchUp(store: Store): Steps<void> {
    const { parent: { disk }, onProgress } = this.#options;
    const { keysPerStep } = this.#options.stepLimits ?? STEP_LIMITS;
    while (this.#index < this.#source.appliedIndex && !this.isAtSplit) {
      const end = this.#source.appliedIndex + 1;
      store.stepBudget.beginStep(keysPerStep);
      for (const entry of disk.entries(this.#index + 1, end, STEP_BYTES)) {
        if (!this.isAtSplit) yield* this.#apply(store, { entry, keysPerStep });
      }
      if (this.#uncommittedBytes >= COMMIT_BYTES) this.#commit();
      // Under load, the parent is always ahead again after a pause. So don't pause at the end.
      if (this.#index < end - 1) yield;
    }
    const isNews = !this.#hasCaughtUp || this.isAtSplit;
    this.#isApplying = false;
    this.#hasCaughtUp = true;
    if (isNews) onProgress();
  }

  /** Applies one entry, in several steps if it is long. Nobody gets its results or events. */
  *#apply(
    store: Store,
    { entry, keysPerStep }: { entry: LogEntry; keysPerStep: number },
  ): Steps<void> {
    const { rows } = this.#copy!;
    const { largeEntries } = this.#options.files;
    rows.commits.beginEntry();
    const steps = store.applyInSteps(toAppliedEntry(entry));
    while (!steps.next().done) {
      store.changes.takeEvents();
      largeEntries.notePause(rows.commits, this.#onTurn);
      yield;
      store.stepBudget.beginStep(keysPerStep);
    }
    store.changes.takeEvents();
    store.queueTopics.take();
    rows.endEntry(store.state);
    this.#index = entry.index;
    this.#uncommittedBytes += entryBytes(entry);
    // After a large entry, the large entries of other replicas wait for this commit.
    if (largeEntries.has(rows.commits) || rows.commits.isOverdue) {
      this.#commit();
    }
  }

  #commit(): void {
    this.#copy!.commit();
    this.#uncommittedBytes = 0;
  }

  /** Runs steps between the node's other work, until the standby has ended or is lost. */
  #schedule(step: Step, priority: Priority): void {
    this.#options.scheduler.schedule(() => {
      try {
        return !this.#hasEnded && !this.isLost && step();
      } catch (error) {
        this.#fail(error);
        return false;
      }
    }, { priority });
  }

  /**
   * Ends the standby. Any error but a full disk also counts as an error of the parent: a copy has
   * the same damage as its original.
   */
  #fail(error: unknown): void {
    if (hasCode(error, "DISK_FULL")) return this.#giveUp(error);
    this.discard();
    this.#options.parent.fail(error);
  }

  #giveUp(error: DkvError): void {
    this.discard();
    this.#failure = error;
    const { child, logger, onProgress } = this.#options;
    const reason = error.message;
    logger.warn("cannot copy the shard for its split", { child, reason });
    onProgress();
  }

  #noSpace(): DkvError {
    const { path } = this.#options.parent.disk;
    return new DkvError("DISK_FULL", `No space left for a copy of ${path}`);
  }
}
