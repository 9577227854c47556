/**
 * Compaction of the history: the leader chooses the revision up to which old versions are
 * compacted, and every replica then deletes their rows.
 *
 * ```text
 *   leader         CompactionPolicy ──▶ `compact` command in the log ──▶ compactRevision
 *   each replica   compactRevision ──▶ RowRemoval, a few rows per step ──▶ physicalRevision
 * ```
 *
 * Revisions before `compactRevision` can't be read any more. `physicalRevision` says how far this
 * replica's removal goes, and `physicalPosition` is above 0 while that removal is unfinished.
 *
 * @module
 */

import type { Point } from "../disk/timeline_block.ts";
import type { Boundary } from "../disk/timeline_table.ts";
import { LIMITS } from "../../base/limits.ts";
import type { StoreMetrics } from "../../store/usage.ts";
import { steadyMs } from "../../store/eras.ts";
import {
  EMPTY_STATE,
  type ShardState,
  type StoreState,
} from "../../store/rows.ts";

/**
 * The leader compacts by age at most this many times within `historyMs`, because each compaction
 * costs a log entry.
 */
const AGE_STEPS = 64;
/**
 * If the history has too many revisions, the leader waits until it can compact this many at once
 * (or a tenth of the limit, if that is less), because each compaction costs a log entry.
 */
const STEP_REVISIONS = 1000;

/** How much history to keep; see `base/config.ts`. */
export interface HistorySettings {
  readonly historyMs: number;
  readonly historyRevisionsMax: number;
}

/**
 * Searches the timeline, which has the time and the revision of each applied entry, for the first
 * entry that passes a test. Returns that entry and its predecessor.
 */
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

/** The first entry whose time can be read, and its Unix time; 0 if the history has no times. */
export function startOfHistory(
  timeline: Timeline,
  state: StoreState,
): { first: Point; oldestMs: number } {
  const isKept = ({ revision, wallTimeMs }: Point) =>
    revision >= state.compactRevision && wallTimeMs > 0;
  const first = timeline(isKept).after ?? state;
  // Adds the jumps of the clocks since that entry, so that the time fits the present clocks.
  const oldestMs = first.wallTimeMs && steadyMs(first) + state.shiftMs;
  return { first, oldestMs };
}

/** True until the rows of all compacted versions are removed. */
export function hasCompactedRows(state: StoreState): boolean {
  return state.physicalPosition > 0 ||
    state.physicalRevision < state.compactRevision;
}

/**
 * Chooses the revision up to which a leader compacts, so that the history is neither older nor
 * longer than the settings allow. The ages of revisions come from the timeline on disk, so they
 * outlast restarts and changes of the leader. Each term of leadership has its own policy.
 */
export class CompactionPolicy {
  readonly #settings: HistorySettings;
  readonly #timeline: Timeline;
  /**
   * The oldest entry whose revision isn't compacted yet; null if unknown. It is cached, because
   * searching the timeline in every call would be too slow.
   */
  #oldest: Point | null = null;
  /**
   * The last revision that {@linkcode next} returned, and the log time of that call. Its command
   * may not be applied yet, and must not be proposed again.
   */
  #last = { revision: 0, timeMs: -Infinity };

  constructor(settings: HistorySettings, timeline: Timeline) {
    this.#settings = settings;
    this.#timeline = timeline;
  }

  /**
   * The revision to compact to now, or null. The leader (`leader_duties.ts`) proposes the result.
   * Each of these rules overrides the rules before it:
   *
   * 1. A revision is due if it is older than `historyMs`, or if it isn't among the newest
   *    `historyRevisionsMax` revisions. The limit that compacts more wins.
   * 2. The compaction goes no further than `heldRevision`.
   * 3. A revision that is older than `historyMs` plus `historyHoldMsMax` is compacted despite any
   *    hold. Otherwise, one hold after another, or one new leader after another, could delay the
   *    compaction for ever.
   *
   * To save log entries, both ages count only as often as {@linkcode AGE_STEPS} allows, and the
   * number of revisions counts only once it exceeds its limit by {@linkcode STEP_REVISIONS}, or by
   * a tenth of the limit if that is less.
   */
  next(
    now: {
      timeMs: number;
      revision: number;
      compactRevision: number;
      shard?: ShardState | undefined;
      /** The oldest revision that a hold keeps readable (`history_holds.ts`). */
      heldRevision?: number;
    },
  ): number | null {
    const { historyMs, historyRevisionsMax } = this.#settings;
    const { timeMs, revision, compactRevision, heldRevision = Infinity } = now;
    const done = Math.max(compactRevision, this.#last.revision);
    if (!hasHistory({ revision, compactRevision: done })) return null;
    const step = Math.min(STEP_REVISIONS, historyRevisionsMax / 10);
    const byCount = withoutTrimming(revision - historyRevisionsMax, now.shard);
    const isAgeDue = timeMs - this.#last.timeMs >= historyMs / AGE_STEPS;
    const byAge = (ageMs: number) =>
      isAgeDue ? this.#revisionAt(timeMs - ageMs, done) : 0;
    const due = Math.max(
      byCount >= done + step ? byCount : 0,
      byAge(historyMs),
    );
    const overdue = byAge(historyMs + LIMITS.historyHoldMsMax);
    const target = Math.max(Math.min(due, heldRevision), overdue);
    if (target <= done) return null;
    this.#last = { revision: target, timeMs };
    return target;
  }

  /**
   * Call if the command for a result of {@linkcode next} has failed, so that it is due again. In an
   * idle group, no later compaction would make up for it.
   */
  onFailed(): void {
    this.#last = { ...this.#last, revision: 0 };
    this.#oldest = null;
  }

  /**
   * The revision that the store had at a log time. 0 if there is nothing to gain: all changes after
   * the revision `done`, which is compacted already, are younger.
   */
  #revisionAt(timeMs: number, done: number): number {
    const isLeft = ({ revision }: Point) =>
      hasHistory({ revision, compactRevision: done });
    if (this.#oldest === null || !isLeft(this.#oldest)) {
      this.#oldest = this.#timeline(isLeft).after;
    }
    if (this.#oldest === null || this.#oldest.timeMs > timeMs) return 0;
    // A timeline at its size limit drops its oldest entries, so it may begin after `timeMs`.
    const { before } = this.#timeline((point) => point.timeMs > timeMs);
    return (before ?? this.#oldest).revision;
  }
}

/**
 * Lowers the revision at which the history begins by the revisions that the trimming after a split
 * has taken, as long as the history has some of them. No program has made these revisions, and in a
 * large shard, they could push all revisions from before the split out of the history.
 */
function withoutTrimming(first: number, shard: ShardState | undefined): number {
  if (shard === undefined) return first;
  const hasTrimming = shard.trimCursor !== null ||
    first < shard.trimmedRevision;
  return hasTrimming ? first - (shard.trimRevisions ?? 0) : first;
}

/** The part of the store that {@linkcode RowRemoval} needs. */
export interface CompactableStore {
  readonly state: StoreState;
  readonly usage: { readonly metrics: StoreMetrics };
  readonly compactor: {
    removeCompacted(rowsMax: number, pinnedRevision?: number): boolean;
  };
}

/** The rows that one step of a removal deletes, which takes about a millisecond. */
const STEP_ROWS = 125;
/**
 * A removal deletes this many rows for each row that is written meanwhile. It must outpace the
 * writes, although some of its steps only update the key index and delete no row.
 */
const REMOVED_PER_NEW_ROW = 2;
/** A removal takes at least this many steps per tick, so that it also ends without writes. */
const TICK_STEPS_MIN = 4;
/**
 * With a long history, a removal waits until the compacted rows amount to `historyPart` of that
 * history, but for at most `perKeyMax` rows per key. A larger removal costs less per row.
 */
const WAITING_ROWS = { historyPart: 1 / 2, perKeyMax: 3 } as const;
/**
 * Even a few compacted rows may hold large values, so they must not wait forever. A removal also
 * begins once `perRowMs` for each compacted row has passed since the previous removal, which keeps
 * removals below 1% of the time. It begins at the latest after `historyPart` of `historyMs`.
 */
const WAITING_TIME = { perRowMs: 10, historyPart: 1 / 8 } as const;

/**
 * In place of a revision, pins every row, which also pauses a removal in progress. A full backup
 * needs that. But a backup takes long, so the pin is ignored while a client waits for the removal
 * or the disk is full. The backup then starts over.
 */
export const ALL_ROWS = -1;

/** What a replica is about to run out of: the space on its disk, or in its quota of bytes. */
export type Shortage = "disk" | "quota";

/**
 * During a shortage, a read keeps its pins only for this time after it began. That is enough for
 * ordinary reads, and for a `dkv backup --follow` that keeps up with the writes.
 */
const SHORTAGE_PIN_MS = 2000;

interface Pin {
  readonly revision: number;
  /** The log time of the pin. */
  readonly timeMs: number;
  /** Only for a backup, which renews its pin in each step: the log time at which it began. */
  readonly backupBeganMs?: number;
}

/**
 * Deletes the rows of compacted versions from one replica's disk.
 *
 * A _removal_ is one pass over these rows. `housekeeping.ts` drives it: it sets `timeMs` and
 * `shortage`, asks `isDue`, and then calls `step` as often as `stepsInTick` says. On a full disk,
 * it takes steps without that limit.
 *
 * **When a removal begins.** Rows are stored in blocks, and a removal rewrites each block that
 * loses a row. A removal after each compaction would cost more than the writes themselves, and
 * removing each version by itself would halve the speed of a cluster. So rows are removed block by
 * block, oldest first, once one of these conditions holds:
 *
 * - There are about as many rows to delete as there are keys. If the history is long anyway, more
 *   rows must gather, because a removal can then delete most blocks whole (`WAITING_ROWS`).
 * - The rows have waited long enough (`WAITING_TIME`).
 * - There is a {@linkcode Shortage}.
 * - The removal is _forced_, because a client or a scarce disk waits for the space.
 *
 * **How fast it runs.** A removal ordinarily runs only a little faster than the writes. All
 * replicas begin at the same time, and at full speed, they would slow a busy cluster to a quarter
 * for seconds.
 *
 * **How far it goes.** A removal goes up to `compactRevision`, or to the oldest pinned revision if
 * that is lower. A pin below the revision of a removal in progress pauses that removal. Each pin
 * expires after `pinnedHistoryMsMax`, and is ignored earlier in these cases:
 *
 * - A read's pin is ignored during any shortage, once the pin is `SHORTAGE_PIN_MS` old.
 * - A backup's pin is ignored during a shortage of the disk, once the backup has run for that time.
 * - A pin of `ALL_ROWS` is also ignored at once if the removal is forced, or the disk is full.
 */
export class RowRemoval {
  /**
   * The current log time, which the group sets. The time in the store wouldn't do, because it
   * stands still while no entry is applied.
   */
  timeMs = 0;
  /** The group sets this, too. During a shortage, compacted rows don't wait for slow readers. */
  shortage: Shortage | null = null;
  readonly #waitMsMax: number;
  /** The log time of the last step. */
  #removedMs = 0;
  #isForced = false;
  #isRunning = false;
  /** The number of the last written row at the previous call of {@linkcode stepsInTick}. */
  #position = 0;
  readonly #pins = new Set<Pin>();

  constructor(historyMs = Infinity) {
    this.#waitMsMax = WAITING_TIME.historyPart * historyMs;
  }

  /**
   * Keeps the rows that a read of `revision` or a later revision needs, even if they are compacted,
   * until the returned function is called. `timeMs` is the current log time. A pin expires after
   * `pinnedHistoryMsMax`, and much sooner during a shortage, so that a client that stops reading
   * can't fill the disk.
   */
  pin(
    revision: number,
    timeMs: number,
    backup?: Pick<Pin, "backupBeganMs">,
  ): () => void {
    const pin = { revision, timeMs, ...backup };
    this.#pins.add(pin);
    return () => this.#pins.delete(pin);
  }

  /** True while a full backup has pinned {@linkcode ALL_ROWS}. */
  get areAllRowsPinned(): boolean {
    return this.#livePins().some(({ revision }) => revision === ALL_ROWS);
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
  isDue({ state, usage: { metrics } }: CompactableStore): boolean {
    const rows = compactedRows(state);
    const hasBegun = state.physicalPosition > 0;
    const waitMs = Math.min(WAITING_TIME.perRowMs * rows, this.#waitMsMax);
    const isWorthwhile = this.shortage !== null ||
      rows >= this.#rowsMin(state, metrics) ||
      this.timeMs - this.#removedMs >= waitMs;
    this.#isRunning = hasBegun || (rows > 0 && isWorthwhile) || this.#isForced;
    return this.#isRunning;
  }

  /** The number of compacted rows at which a removal is worth its cost. */
  #rowsMin(state: StoreState, metrics: StoreMetrics): number {
    const keys = Math.max(metrics.keys, 1);
    const { historyPart, perKeyMax } = WAITING_ROWS;
    const history = historyPart * (state.revision - state.compactRevision);
    return Math.max(keys, Math.min(history, perKeyMax * keys));
  }

  /**
   * How many steps a removal should take in this tick to outpace the writes. Infinity if a client
   * waits, if the disk is tight, or if enough rows for the next removal have piled up already.
   */
  stepsInTick({ state, usage: { metrics } }: CompactableStore): number {
    const hasBegun = state.physicalPosition > 0;
    const newRows = hasBegun ? Math.max(0, state.position - this.#position) : 0;
    this.#position = state.position;
    const isBehind = hasBegun &&
      compactedRows(state) > this.#rowsMin(state, metrics);
    if (isBehind || this.#isForced || this.shortage === "disk") return Infinity;
    return Math.max(TICK_STEPS_MIN, REMOVED_PER_NEW_ROW * newRows / STEP_ROWS);
  }

  /** Deletes the next rows. Returns true if more are due. */
  step(store: CompactableStore, { isDiskFull = false } = {}): boolean {
    const { compactRevision, physicalRevision } = store.state;
    const isUrgent = this.#isForced || isDiskFull;
    const pinned = this.#livePins()
      .filter(({ revision }) => revision !== ALL_ROWS || !isUrgent)
      .reduce((min, { revision }) => Math.min(min, revision), compactRevision);
    // A removal can't lower the revision that it has begun with, so an older pin pauses it.
    if (pinned < physicalRevision) return false;
    this.#removedMs = this.timeMs;
    if (store.compactor.removeCompacted(STEP_ROWS, pinned)) {
      return this.isDue(store);
    }
    // The removal has ended. If a pin has kept some compacted rows, a waiting client needs another.
    this.#isForced &&= pinned < compactRevision;
    return false;
  }

  /** The pins that have neither expired nor given way. */
  #livePins() {
    return this.#pins.values().filter((pin) =>
      this.timeMs - pin.timeMs < LIMITS.pinnedHistoryMsMax &&
      !this.#givesWay(pin)
    );
  }

  /**
   * A backup gives way only to the disk. A database may stay near its quota for months, and would
   * have no backups then.
   */
  #givesWay({ timeMs, backupBeganMs }: Pin): boolean {
    const isShort = backupBeganMs === undefined
      ? this.shortage !== null
      : this.shortage === "disk";
    return isShort &&
      this.timeMs - (backupBeganMs ?? timeMs) >= SHORTAGE_PIN_MS;
  }
}

/** Estimates the rows of the revisions that were compacted since the last removal. */
function compactedRows(state: StoreState): number {
  const revisions = state.compactRevision - state.physicalRevision;
  const { isLoading, revision = 0, lastPosition = 0 } = state.restore ?? {};
  // A restore that is loading compacts only when it has counted enough bytes for a removal. So any
  // compacted revision makes a removal due.
  if (isLoading) return revisions > 0 ? Infinity : 0;
  // A revision has one row for each key that it changed, so use the average since the last restore.
  // An import may skip revisions without writing rows, so count at least one row per revision.
  const average = (state.position - lastPosition) /
    Math.max(1, state.revision - revision);
  return revisions * Math.max(1, average);
}
