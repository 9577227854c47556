/**
 * Compaction of the history: the leader chooses the revision up to which old versions are
 * compacted, and every replica then deletes their rows.
 *
 * ```text
 *   leader         CompactionPolicy ──▶ `compact` command in the log ──▶ compactRevision
 *   each replica   compactRevision ──▶ RowRemoval, a few rows per step ──▶ physicalRevision
 * ```
 *
 * @module
 */

import type { Point } from "../disk/timeline_block.ts";
import type { Boundary } from "../disk/timeline_table.ts";
import { LIMITS } from "../../base/limits.ts";
import type { StoreMetrics } from "../../store.ts";
import { EMPTY_STATE, type StoreState } from "../../store/rows.ts";

/**
 * At most this many compactions by age in `historyMs`: each compaction costs an entry in the log.
 */
const AGE_STEPS = 64;
/** A compaction by count takes at least this many revisions, for the same reason. */
const STEP_REVISIONS = 1000;

/** How much history to keep; see `base/config.ts`. */
export interface HistorySettings {
  readonly historyMs: number;
  readonly historyRevisionsMax: number;
}

/** See `Group.timeline`. */
export type Timeline = (isReached: (point: Point) => boolean) => Boundary;

/** True if a compaction can discard anything. */
export function hasHistory(
  { revision, compactRevision }: Pick<
    StoreState,
    "revision" | "compactRevision"
  >,
): boolean {
  return revision > Math.max(compactRevision, EMPTY_STATE.revision);
}

/**
 * Chooses the revision to compact to, by age and by count. Leader only. The ages come from the
 * timeline on disk, so they outlast restarts and changes of the leader.
 */
export class CompactionPolicy {
  readonly #settings: HistorySettings;
  readonly #timeline: Timeline;
  /**
   * The first change that is left to compact. A search of the timeline is too slow for every call.
   */
  #oldest: Point | null = null;
  /**
   * The highest revision returned so far, whose command may not be applied yet, and the log time
   * then.
   */
  #last = { revision: 0, timeMs: -Infinity };

  constructor(settings: HistorySettings, timeline: Timeline) {
    this.#settings = settings;
    this.#timeline = timeline;
  }

  /** The revision to compact to now, or null. */
  next(
    now: { timeMs: number; revision: number; compactRevision: number },
  ): number | null {
    const { historyMs, historyRevisionsMax } = this.#settings;
    const { timeMs, revision, compactRevision } = now;
    const done = Math.max(compactRevision, this.#last.revision);
    if (!hasHistory({ revision, compactRevision: done })) return null;
    const step = Math.min(STEP_REVISIONS, historyRevisionsMax / 10);
    const byCount = revision - historyRevisionsMax;
    const isAgeDue = timeMs - this.#last.timeMs >= historyMs / AGE_STEPS;
    const target = Math.max(
      byCount >= done + step ? byCount : 0,
      isAgeDue ? this.#revisionAt(timeMs - historyMs, done) : 0,
    );
    if (target <= done) return null;
    this.#last = { revision: target, timeMs };
    return target;
  }

  /** The revision at a log time; 0 if no change after the revision `done` is that old. */
  #revisionAt(timeMs: number, done: number): number {
    const isLeft = ({ revision }: Point) =>
      hasHistory({ revision, compactRevision: done });
    if (this.#oldest === null || !isLeft(this.#oldest)) {
      this.#oldest = this.#timeline(isLeft).after;
    }
    if (this.#oldest === null || this.#oldest.timeMs > timeMs) return 0;
    // A timeline that has reached its size limit no longer has that time.
    const { before } = this.#timeline((point) => point.timeMs > timeMs);
    return (before ?? this.#oldest).revision;
  }
}

/** The part of the store that {@linkcode RowRemoval} needs. */
export interface CompactableStore {
  readonly state: StoreState;
  readonly metrics: StoreMetrics;
  removeCompacted(rowsMax: number, pinnedRevision?: number): boolean;
}

/** The rows of one step, which takes about a millisecond. */
const STEP_ROWS = 125;
/** A removal must be faster than the writes, also with the steps that only change the index. */
const REMOVED_PER_NEW_ROW = 2;
const TICK_STEPS_MIN = 4;
/**
 * Compacted rows may wait until they are this share of the history, but at most `perKeyMax` rows
 * for each key.
 */
const WAITING_ROWS = { historyPart: 1 / 2, perKeyMax: 3 } as const;
/**
 * A few rows can have any size. So a removal also begins when the previous removal is this long ago
 * for each compacted row, which keeps removals below 1% of the time, or at the latest after this
 * share of `historyMs`.
 */
const WAITING_TIME = { perRowMs: 10, historyPart: 1 / 8 } as const;

/**
 * The pin of a full backup, which also pauses a removal in progress. It lasts too long for a
 * waiting client or a full disk, so both override it, and the backup starts over.
 */
export const ALL_ROWS = -1;

/**
 * Deletes the rows of compacted versions from one replica's disk.
 *
 * A removal rewrites each block that loses a row. One removal per compaction would cost more than
 * the writes themselves, so a removal waits until there may be as many rows to delete as there are
 * keys. If the history is long anyway, it waits for more: then most blocks are deleted instead of
 * rewritten. It then keeps pace with the writes: all replicas begin at the same time, and at full
 * speed, they would slow a busy cluster to a quarter for seconds.
 */
export class RowRemoval {
  /**
   * A removal begins at this many compacted rows per key. A node that is short of memory lowers it,
   * to begin sooner.
   */
  rowsPerKeyMin = 1;
  /** The current log time. In an idle group, the time of the store stands still. */
  timeMs = 0;
  readonly #waitMsMax: number;
  /** The log time of the last step. */
  #removedMs = 0;
  #isForced = false;
  #isRunning = false;
  /** The store's position at the last call of {@linkcode stepsInTick}. */
  #position = 0;
  /** The revisions that readers have pinned, each with the log time of its pin. */
  readonly #pins = new Set<{ revision: number; timeMs: number }>();

  constructor(historyMs = Infinity) {
    this.#waitMsMax = WAITING_TIME.historyPart * historyMs;
  }

  /**
   * Keeps the rows of a revision and all later ones, or {@linkcode ALL_ROWS}, even if they are
   * compacted, until the returned function is called. A pin expires, so that a client that never
   * reads can't fill the disk.
   */
  pin(revision: number, timeMs: number): () => void {
    const pin = { revision, timeMs };
    this.#pins.add(pin);
    return () => this.#pins.delete(pin);
  }

  /** True while a client waits for the removal. */
  get isForced(): boolean {
    return this.#isForced;
  }

  /** True if the next tick continues a removal. */
  get isRunning(): boolean {
    return this.#isRunning || this.#isForced;
  }

  /**
   * Starts the removal no matter how little there is to delete, because a client is waiting for it.
   */
  force(): void {
    this.#isForced = true;
  }

  /** True if a removal is in progress, or should begin. */
  isDue({ state, metrics }: CompactableStore): boolean {
    const rows = compactedRows(state);
    const hasBegun = state.physicalPosition > 0;
    const waitMs = Math.min(WAITING_TIME.perRowMs * rows, this.#waitMsMax);
    const isWorthwhile = rows >= this.#rowsMin(state, metrics) ||
      this.timeMs - this.#removedMs >= waitMs;
    this.#isRunning = hasBegun || rows > 0 && isWorthwhile || this.#isForced;
    return this.#isRunning;
  }

  #rowsMin(state: StoreState, metrics: StoreMetrics): number {
    const keys = Math.max(metrics.keys, 1);
    if (this.rowsPerKeyMin < 1) return this.rowsPerKeyMin * keys;
    const { historyPart, perKeyMax } = WAITING_ROWS;
    const history = historyPart * (state.revision - state.compactRevision);
    return Math.max(keys, Math.min(history, perKeyMax * keys));
  }

  /**
   * How many steps a removal should take in this tick. Infinity if a client waits, or if the next
   * removal is due already.
   */
  stepsInTick({ state, metrics }: CompactableStore): number {
    const hasBegun = state.physicalPosition > 0;
    const newRows = hasBegun ? Math.max(0, state.position - this.#position) : 0;
    this.#position = state.position;
    const isBehind = hasBegun &&
      compactedRows(state) > this.#rowsMin(state, metrics);
    if (isBehind || this.#isForced || this.rowsPerKeyMin < 1) return Infinity;
    return Math.max(TICK_STEPS_MIN, REMOVED_PER_NEW_ROW * newRows / STEP_ROWS);
  }

  /** Deletes the next rows. Returns true if more are due. */
  step(store: CompactableStore, { isDiskFull = false } = {}): boolean {
    const { compactRevision, physicalRevision } = store.state;
    const isUrgent = this.#isForced || isDiskFull;
    const pinned = this.#pins.values()
      .filter((pin) => this.timeMs - pin.timeMs < LIMITS.pinnedHistoryMsMax)
      .filter(({ revision }) => revision !== ALL_ROWS || !isUrgent)
      .reduce((min, { revision }) => Math.min(min, revision), compactRevision);
    if (pinned < physicalRevision) return false;
    this.#removedMs = this.timeMs;
    if (store.removeCompacted(STEP_ROWS, pinned)) return this.isDue(store);
    this.#isForced &&= pinned < compactRevision;
    return false;
  }
}

/** Estimates the rows of the revisions that were compacted since the last removal. */
function compactedRows(state: StoreState): number {
  const revisions = state.compactRevision - state.physicalRevision;
  const { isLoading, revision = 0, lastPosition = 0 } = state.restore ?? {};
  // A restore counts its rows, and compacts when a removal is worthwhile.
  if (isLoading) return revisions > 0 ? Infinity : 0;
  // A revision has one row per key that it changed. Restores and imports skip revisions without
  // rows.
  const average = (state.position - lastPosition) /
    Math.max(1, state.revision - revision);
  return revisions * Math.max(1, average);
}
