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
 * History ages by this clock, because a wrong time of day would delete it. A restarted replica
 * knows only the time in its last entry, so an idle leader writes an entry now and then while there
 * is history to compact.
 *
 * A lease expires when an entry with a time after its deadline is applied. So all replicas expire
 * it at the same log index, and jumps of the clocks have no effect. In return, a lease can outlive
 * its TTL, and while leases exist, an idle leader writes one small entry per second.
 *
 * @module
 */

import { batchTimeMs } from "../../store/command.ts";
import type { LogStorage } from "../../replicate/log.ts";
import type { LogEntry } from "../../replicate/message.ts";
import type { StoreState } from "../../store/rows.ts";

/**
 * While leases exist, the leader writes the log time into an entry at least this often. A replica
 * that restarts continues from its last entry, so without these entries, a restart could give
 * leases back all the time since the last write.
 */
const ENTRY_INTERVAL_MS = 1000;
/**
 * While there is history to compact, the leader writes the log time this many times within
 * `historyMs`. After a restart, the clock continues from the last entry. Without these entries, the
 * history of an idle group that often restarts would never grow old.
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
  /** The log time in the newest entry that this replica has appended as the leader or received. */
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
   * True if the leader must append an entry just to record the log time: a lease has run out, or
   * leases exist and the last entry is a second old. `deadlineMs` is when the next lease expires,
   * or Infinity without leases.
   */
  isEntryDue(deadlineMs: number): boolean {
    if (deadlineMs === Infinity) return false;
    /** How long ago the newest entry was written. */
    const idleMs = this.#timeMs - this.#writtenMs;
    return (deadlineMs <= this.#timeMs && idleMs > 0) ||
      idleMs >= ENTRY_INTERVAL_MS;
  }

  /**
   * True if the leader should append an entry just to record the log time, because a restart would
   * set the age of the history back by too much.
   */
  isEntryDueForHistory(historyMs: number): boolean {
    return this.#timeMs - this.#writtenMs >=
      Math.max(ENTRY_INTERVAL_MS, historyMs / ENTRIES_PER_HISTORY);
  }

  /** Call on each tick. Log time stands still without a leader. */
  tick({ hasLeader }: { hasLeader: boolean }): void {
    if (hasLeader) this.#timeMs += this.#options.tickMs;
  }

  /** Call with the ticks that an idle replica has slept through (`../replicas/dormancy.ts`). */
  skipTicks(count: number): void {
    this.#timeMs += count * this.#options.tickMs;
  }

  /** Call when a follower has appended entries. */
  received(entries: readonly LogEntry[]): void {
    const newest = entries.findLast(({ type }) => type === "batch");
    if (newest?.type === "batch") this.set(batchTimeMs(newest.data));
  }

  /** Sets the clock to the time in the newest entry. */
  set(timeMs: number): void {
    this.#timeMs = this.#atLastTick(timeMs);
    this.#writtenMs = timeMs;
  }

  /**
   * The log time for an entry that is appended now. It includes the time since the last tick.
   * Otherwise, a lease would count from before it was granted, and end up to a tick early.
   */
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
   * The log time at the last tick, given that it is `timeMs` now. The next tick adds a whole tick,
   * although a part of it has passed. Without this correction, the clock would gain up to a tick
   * with each change of leaders, and leases would end early.
   */
  #atLastTick(timeMs: number): number {
    return timeMs - this.#options.sinceTickMs();
  }
}

/** The log time to continue from after a restart: from the newest batch, applied or not. */
export function newestTimeMs(log: LogStorage, state: StoreState): number {
  for (let index = log.lastIndex; index > state.appliedIndex; index--) {
    const [entry] = log.entries(index, index + 1, Infinity);
    if (entry?.type === "batch") return batchTimeMs(entry.data);
  }
  return state.timeMs;
}
