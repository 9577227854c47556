/**
 * What time it is for a group. A group has three kinds of time:
 *
 * | Time        | Source                                   | Used for                            |
 * | ----------- | ---------------------------------------- | ----------------------------------- |
 * | ticks       | this node's timer                        | deadlines of requests, retries      |
 * | log time    | the leader's ticks (`log_clock.ts`)      | leases, the age of the history      |
 * | time of day | a majority's clocks (`wall_clock.ts`)    | keys with a TTL, queues, schedules  |
 *
 * The time of day is also called wall time. `store/eras.ts` defines its jumps.
 *
 * @module
 */

import type { Settings } from "../../base/config.ts";
import type { MemberId } from "../../replicate/message.ts";
import type { ReplicaStatus } from "../../replicate/status.ts";
import type { Store } from "../../store.ts";
import type { Key } from "../../store/range.ts";
import type { Range } from "../../proto/generated/kvstore.ts";
import { CLOCK_ERROR_MS_MAX } from "../../store/eras.ts";
import type { GroupOutputs } from "./group_options.ts";
import type { LogClock } from "./log_clock.ts";
import {
  jumpBetween,
  type LeaderClocks,
  majorityWallMs,
} from "./wall_clock.ts";

/**
 * After its start, a replica of a group with one or two voters waits for this many ticks to hear
 * the clocks of a majority of the cluster. After that, the clocks of its own voters are enough.
 */
const CLOCK_WAIT_TICKS = 60;

export interface GroupClockOptions {
  readonly member: MemberId;
  readonly settings: Pick<Settings, "tickMs">;
  readonly core: Pick<ReplicaStatus, "term" | "configuration">;
  readonly store: () => Pick<Store, "timeMs" | "wallTimeMs" | "timers">;
  readonly logClock: Pick<LogClock, "timeMs" | "nextEntryMs" | "wrote">;
  readonly outputs: Pick<
    GroupOutputs,
    "now" | "sinceTickMs" | "wallMsOf" | "clusterConfiguration"
  >;
}

/** The times that a leader writes into a log entry. */
export interface EntryTimes {
  /** Log time. */
  readonly timeMs: number;
  /** How far the time of day has jumped since this leader's previous reading; usually 0. */
  readonly clockStepMs: number;
  /** The reading against which the next jump is measured; null if the time of day is unknown. */
  readonly clocks: LeaderClocks | null;
}

/** Counts the ticks of a group, and compares its log time with the clocks of the nodes. */
export class GroupClock {
  readonly #options: GroupClockOptions;
  #ticks = 0;
  #givenTicks = 0;
  /**
   * This replica's last reading of the clocks as a leader. It moves on only if the clocks haven't
   * jumped, or if an entry records the jump, so no jump is lost.
   */
  #clocks: LeaderClocks | null = null;

  constructor(options: GroupClockOptions) {
    this.#options = options;
  }

  /**
   * The number of ticks that Ready cycles have handled. An idle group counts no ticks
   * (`quiescence.ts`).
   */
  get ticks(): number {
    return this.#ticks;
  }

  /** Like {@linkcode ticks}, but including the ticks that wait in the inbox for the next cycle. */
  get givenTicks(): number {
    return this.#givenTicks;
  }

  /** Call when a tick is put into the inbox. */
  tickGiven(): void {
    this.#givenTicks++;
  }

  /** Call when a Ready cycle takes a tick from the inbox. */
  tickHandled(): void {
    this.#ticks++;
  }

  /**
   * The tick at which a request that begins now times out. It is rounded down, so that the error
   * arrives before the client stops waiting for a response.
   */
  deadlineTick(timeoutMs: number): number {
    const { settings: { tickMs }, outputs } = this.#options;
    // An idle node sleeps through several ticks, and delivers them together. Those ticks lie before
    // the request, so they must not use up its time.
    const lateTicks = Math.floor(outputs.sinceTickMs() / tickMs);
    return this.#givenTicks + lateTicks +
      Math.max(1, Math.floor(timeoutMs / tickMs));
  }

  /** The time that is left until a {@linkcode deadlineTick}. */
  msUntil(deadlineTick: number): number {
    return (deadlineTick - this.#givenTicks) * this.#options.settings.tickMs;
  }

  /** How many ticks after the last tick a lease, a key or a timer of a queue ends. */
  get ticksUntilExpiry(): number {
    const { logClock, outputs, settings, store } = this.#options;
    const { dueLogMs, dueWallMs } = store().timers;
    const untilWallMs = dueWallMs === Infinity
      ? Infinity
      : dueWallMs - this.wallMs + outputs.sinceTickMs();
    const untilMs = Math.min(dueLogMs - logClock.timeMs, untilWallMs);
    return Math.ceil(untilMs / settings.tickMs);
  }

  /** The Unix time by the clocks of a majority; null if too few clocks have been heard. */
  get majorityWallMs(): number | null {
    const { member, core: { configuration }, logClock, outputs } =
      this.#options;
    const { wallTimeMs, timeMs } = this.#options.store();
    // A time that has certainly been reached: the last applied entry's time of day, plus the log
    // time since. It stands in for each missing clock, so that one clock that is behind can't
    // decide while a node is down.
    const reachedMs = wallTimeMs + logClock.timeMs - timeMs;
    const readings = { own: member, wallMsOf: outputs.wallMsOf, reachedMs };
    // One or two voters can't outvote a wrong clock, so they use the clocks of the whole cluster
    // if they hear enough of them.
    if (configuration.voters.length < 3) {
      const wallMs = majorityWallMs(outputs.clusterConfiguration(), readings);
      if (wallMs !== null || this.#ticks < CLOCK_WAIT_TICKS) return wallMs;
    }
    return majorityWallMs(configuration, readings);
  }

  /** Like {@linkcode majorityWallMs}, but this node's clock decides if no majority is heard. */
  get wallMs(): number {
    const { member, outputs } = this.#options;
    return this.majorityWallMs ?? outputs.wallMsOf(member) ?? 0;
  }

  /**
   * True while the only voter of a cluster ignores a recent jump of its own clock. No other clock
   * can confirm the jump, and following a wrong clock would delete keys early.
   * `PeerClocks.heldWallMs` leaves the jump out of {@linkcode wallMs}. This getter only detects
   * that, by comparing `wallMs` with the actual clock.
   */
  get isHeld(): boolean {
    const { member, outputs } = this.#options;
    if (outputs.clusterConfiguration().voters.length !== 1) return false;
    const aheadMs = (outputs.wallMsOf(member) ?? 0) - this.wallMs;
    return Math.abs(aheadMs) > CLOCK_ERROR_MS_MAX;
  }

  /**
   * True if the TTL of a key has run out, and no entry has reached that time yet. With `keys`, only
   * those keys and ranges count.
   */
  hasExpired(keys?: readonly (Key | Range)[]): boolean {
    const store = this.#options.store();
    if (store.timers.dueWallMs === Infinity) return false;
    const { wallMs } = this;
    return store.timers.dueWallMs <= wallMs &&
      (keys === undefined || store.timers.hasExpired(keys, wallMs));
  }

  /**
   * True if a lease has run out, and no entry has revoked it yet. With `keys`, only the leases of
   * those keys count. A range isn't searched: it is assumed to have a key of every lease.
   */
  hasExpiredLease(keys?: readonly (Key | Range)[]): boolean {
    const store = this.#options.store();
    const deadlineMs = store.timers.nextLeaseDeadlineMs;
    if (deadlineMs === null) return false;
    const timeMs = this.#options.logClock.nextEntryMs;
    const isOver = (key: Key | Range) =>
      typeof key !== "string" ||
      store.timers.leaseInfo(store.timers.leaseOfKey(key) ?? 0n, timeMs)
        ?.remainingMs === 0;
    return deadlineMs <= timeMs && (keys?.some(isOver) ?? true);
  }

  /** The times for an entry that the leader appends now. `wallMs` is 0 if it is unknown. */
  entryTimes(wallMs: number): EntryTimes {
    const timeMs = this.#options.logClock.nextEntryMs;
    const clocks = wallMs === 0 ? null : this.#clocksAt(wallMs);
    const clockStepMs = clocks ? jumpBetween(this.#clocks, clocks) : 0;
    return { timeMs, clockStepMs, clocks };
  }

  /** Call when the leader has appended an entry with these times. */
  wrote({ timeMs, clocks }: EntryTimes): void {
    this.#options.logClock.wrote(timeMs);
    this.#clocks = clocks ?? this.#clocks;
  }

  /**
   * Call regularly on the leader. Returns true if the time of day has jumped since the last
   * reading. The leader must then append an entry at once, so that the log shows when the jump
   * happened.
   */
  detectJump(): boolean {
    const wallMs = this.majorityWallMs;
    if (!wallMs) return false;
    const clocks = this.#clocksAt(wallMs);
    if (jumpBetween(this.#clocks, clocks) !== 0) return true;
    this.#clocks = clocks;
    return false;
  }

  #clocksAt(wallMs: number): LeaderClocks {
    const { core: { term }, logClock, outputs } = this.#options;
    const logMs = logClock.nextEntryMs;
    return { term, wallMs, logMs, nowMs: outputs.now().nowMs };
  }
}
