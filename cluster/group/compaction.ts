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

import { LIMITS } from "../../base/limits.ts";
import type { StoreMetrics } from "../../store.ts";
import type { StoreState } from "../../store/rows.ts";

/** The age of a revision is known to within `historyMs` divided by this. */
const SAMPLES = 64;
/** Compact at least this many revisions at a time: each compaction costs an entry in the log. */
const STEP_REVISIONS = 1000;

/** How much history to keep; see `base/config.ts`. */
export interface HistorySettings {
  readonly historyMs: number;
  readonly historyRevisionsMax: number;
}

/** Chooses the revision to compact to, by age and by count. Leader only. */
export class CompactionPolicy {
  readonly #settings: HistorySettings;
  /** The current revision at several log times, oldest first; at most a few more than SAMPLES. */
  #samples: { timeMs: number; revision: number }[] = [];
  /** The highest revision returned so far; its command may not be applied yet. */
  #target = 0;

  constructor(settings: HistorySettings) {
    this.#settings = settings;
  }

  /** Call when the role changes: a new leader doesn't know how old the revisions are. */
  reset(): void {
    this.#samples = [];
    this.#target = 0;
  }

  /** The revision to compact to now, or null. Call regularly, so that revisions are sampled. */
  next(
    now: { timeMs: number; revision: number; compactRevision: number },
  ): number | null {
    const { historyMs, historyRevisionsMax } = this.#settings;
    const { timeMs, revision, compactRevision } = now;
    const samples = this.#samples;
    const lastMs = samples.at(-1)?.timeMs ?? -Infinity;
    if (timeMs - lastMs >= historyMs / SAMPLES) {
      samples.push({ timeMs, revision });
    }
    let target = revision - historyRevisionsMax;
    while (
      samples[0] !== undefined && samples[0].timeMs <= timeMs - historyMs
    ) {
      target = Math.max(target, samples[0].revision);
      samples.shift();
    }
    const step = Math.min(STEP_REVISIONS, historyRevisionsMax / 10);
    if (target < compactRevision + step || target <= this.#target) return null;
    this.#target = target;
    return target;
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
 * Compacted rows may wait until they are this share of the history, but at most `perKeyMax` rows for
 * each key.
 */
const WAITING_ROWS = { historyPart: 1 / 2, perKeyMax: 3 } as const;

/**
 * The pin of a full backup, which also pauses a removal in progress. It lasts too long for a waiting
 * client or a full disk, so both override it, and the backup starts over.
 */
export const ALL_ROWS = -1;

/**
 * Deletes the rows of compacted versions from one replica's disk.
 *
 * A removal rewrites each block that loses a row. One removal per compaction would cost more than the
 * writes themselves, so a removal waits until there may be as many rows to delete as there are keys. If
 * the history is long anyway, it waits for more: then most blocks are deleted instead of rewritten. It
 * then keeps pace with the writes: all replicas begin at the same time, and at full speed, they would
 * slow a busy cluster to a quarter for seconds.
 */
export class RowRemoval {
  /**
   * A removal begins at this many compacted rows per key. A node that is short of memory lowers it, to
   * begin sooner.
   */
  rowsPerKeyMin = 1;
  #isForced = false;
  #isRunning = false;
  /** The store's position at the last call of {@linkcode stepsInTick}. */
  #position = 0;
  /** The revisions that readers have pinned, each with the log time of its pin. */
  readonly #pins = new Set<{ revision: number; timeMs: number }>();

  /**
   * Keeps the rows of a revision and all later ones, or {@linkcode ALL_ROWS}, even if they are compacted, until
   * the returned function is called. A pin expires, so that a client that never reads can't fill the disk.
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
    this.#isRunning = hasBegun ||
      rows > 0 && rows >= this.#rowsMin(state, metrics) || this.#isForced;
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
    const { timeMs, compactRevision, physicalRevision } = store.state;
    const isUrgent = this.#isForced || isDiskFull;
    const pinned = this.#pins.values()
      .filter((pin) => timeMs - pin.timeMs < LIMITS.pinnedHistoryMsMax)
      .filter(({ revision }) => revision !== ALL_ROWS || !isUrgent)
      .reduce((min, { revision }) => Math.min(min, revision), compactRevision);
    if (pinned < physicalRevision) return false;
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
  // A revision has one row per key that it changed. Restores and imports skip revisions without rows.
  const average = (state.position - lastPosition) /
    Math.max(1, state.revision - revision);
  return revisions * Math.max(1, average);
}
