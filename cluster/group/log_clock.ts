/**
 * Log time: the clock by which leases expire and history ages. The leader counts its ticks and
 * writes the time into its log entries.
 *
 * Every replica continues from the newest entry in its log, applied or not. So a new leader doesn't
 * set the clock back, which would prolong leases with every leader change, nor forward, which would
 * end them early. Log time stands still while there is no leader, since no lease could be renewed.
 *
 * ```text
 *   entry 7   time 1000      ticks: +50 +50 +50      entry 8   time 1180: 3 ticks, and 30 ms since
 *   leader    ├────────────────┼───┼───┼───────────────┤
 *   follower       ├─ received, counts from 1000 ─ ─ ─ ─ ─ ─ ┤ received, counts from 1180
 * ```
 *
 * @module
 */

import { batchTimeMs } from "../../store/command.ts";
import type { LogStorage } from "../../replicate/log.ts";
import type { Entry } from "../../replicate/message.ts";
import type { StoreState } from "../../store/rows.ts";

/** While leases exist, log time is written at least this often: a new leader continues from it. */
const ENTRY_INTERVAL_MS = 1000;
/**
 * While there is history to compact, log time is written this many times in `historyMs`, for
 * restarts.
 */
const ENTRIES_PER_HISTORY = 32;

export interface LogClockOptions {
  /** The time to continue from; see {@linkcode newestTimeMs}. */
  readonly timeMs: number;
  readonly tickMs: number;
  /** Whole milliseconds since the last tick. */
  readonly sinceTickMs: () => number;
}

/** Log time on one replica, in milliseconds. */
export class LogClock {
  readonly #options: LogClockOptions;
  #timeMs: number;
  /** The time in the newest entry, appended as the leader or received. */
  #writtenMs: number;

  constructor(options: LogClockOptions) {
    this.#options = options;
    this.#timeMs = options.timeMs;
    this.#writtenMs = options.timeMs;
  }

  /** Log time at the last tick; on a follower, an estimate. */
  get timeMs(): number {
    return this.#timeMs;
  }

  /**
   * True if the leader must write an entry only for the time in it. `deadlineMs` is when the
   * next lease expires, or null without leases.
   */
  isEntryDue(deadlineMs: number | null): boolean {
    if (deadlineMs === null) return false;
    /** How long ago the newest entry was written. */
    const idleMs = this.#timeMs - this.#writtenMs;
    return deadlineMs <= this.#timeMs && idleMs > 0 ||
      idleMs >= ENTRY_INTERVAL_MS;
  }

  /**
   * True if the leader must write an entry, so that a restart doesn't make the history young again.
   */
  isEntryDueForHistory(historyMs: number): boolean {
    return this.#timeMs - this.#writtenMs >=
      Math.max(ENTRY_INTERVAL_MS, historyMs / ENTRIES_PER_HISTORY);
  }

  tick({ hasLeader }: { hasLeader: boolean }): void {
    if (hasLeader) this.#timeMs += this.#options.tickMs;
  }

  /** Call when a follower has appended entries. */
  received(entries: readonly Entry[]): void {
    const newest = entries.findLast(({ type }) => type === "batch");
    if (newest?.type === "batch") this.set(batchTimeMs(newest.data));
  }

  /** Sets the clock to the time in the newest entry. */
  set(timeMs: number): void {
    this.#timeMs = this.#atLastTick(timeMs);
    this.#writtenMs = timeMs;
  }

  /** The time for the next entry; exact between ticks, so that leases do not end too early. */
  get nextEntryMs(): number {
    return Math.max(
      this.#writtenMs,
      this.#timeMs + this.#options.sinceTickMs(),
    );
  }

  /** Call when the leader has appended an entry with this time. */
  wrote(timeMs: number): void {
    this.#writtenMs = timeMs;
  }

  /**
   * Log time at the last tick, given that it is `timeMs` now. Using `timeMs` itself would gain up
   * to a tick with each leader change.
   */
  #atLastTick(timeMs: number): number {
    return timeMs - this.#options.sinceTickMs();
  }
}

/** The time in the newest entry that has one, or in the applied state. */
export function newestTimeMs(log: LogStorage, state: StoreState): number {
  for (let index = log.lastIndex; index > state.appliedIndex; index--) {
    const [entry] = log.entries(index, index + 1, Infinity);
    if (entry?.type === "batch") return batchTimeMs(entry.data);
  }
  return state.timeMs;
}
