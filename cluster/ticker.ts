/**
 * Produces the ticks of a node. Waking a process costs more CPU time than a tick does. So the parts
 * of the node say in which tick they next have work, and the node sleeps until the earliest of
 * those ticks. Whenever it wakes, also for a message, it runs the ticks that have passed.
 *
 * ```text
 *   tick       1    2    3    4    5    6    7    8
 *   leader          ●●        ●●   ●    ●         ●●    heartbeats; a lease ends in tick 5
 *   follower         ●●        ●●   ●    ●         ●●   woken by the leader's messages
 * ```
 *
 * Regular checks, such as for free disk space, state no deadline. They run at the next
 * wake-up, which is at most three ticks away.
 *
 * The price: these checks run up to 100 ms late, and the metric of the event loop's delay misses a
 * stall that ends within a planned sleep.
 *
 * @module
 */

import type { Settings } from "../base/config.ts";
import type { Cancel, Clock } from "../base/time/clock.ts";

/**
 * The most ticks that run at once. A sleep is at least one tick shorter, so that a slightly late
 * timer loses no time. By default, the leader's next heartbeat still comes before a follower's
 * timer.
 */
const CATCH_UP_TICKS_MAX = 4;
/**
 * If the process stalls for more ticks than it may catch up on, the stall counts as only this many
 * ticks. All replicas stall on the same large entry, and would otherwise use up their election
 * timeouts while the leader can't send either.
 */
const STALL_TICKS = 2;

export interface TickerOptions {
  readonly clock: Clock;
  readonly settings: Pick<Settings, "tickMs" | "electionTicksMin">;
  readonly onTick: () => void;
  /**
   * Called once after all ticks of a wake-up, for the work that doesn't count ticks. `lateMs` is
   * how long after the planned end of its sleep the node woke; negative if a message woke it
   * earlier.
   */
  readonly afterTicks: (lateMs: number) => void;
  /** Called whenever the timer is set, with the time until the next tick runs. */
  readonly onSleep?: (delayMs: number) => void;
  /** In how many ticks a part of the node next has work; Infinity if none has a deadline. */
  readonly ticksUntilDue: () => number;
}

export class Ticker {
  readonly #options: TickerOptions;
  /**
   * The longest sleep, in ticks. It is less than half an election timeout, because a node runs all
   * ticks of its sleep at once when it wakes, even if it has stalled meanwhile.
   */
  readonly #sleepTicksMax: number;
  #lastTickMs: number;
  /** For how many ticks the timer was set. */
  #sleepTicks = 1;
  #cancelTimer: Cancel = () => {};
  #isStopped = false;

  constructor(options: TickerOptions) {
    this.#options = options;
    const halfTimeoutTicks = Math.floor(options.settings.electionTicksMin / 2);
    this.#sleepTicksMax = Math.min(CATCH_UP_TICKS_MAX, halfTimeoutTicks) - 1;
    this.#lastTickMs = options.clock.nowMs();
  }

  /**
   * Whole milliseconds since the last tick. After a pause of the process, the result is limited to
   * the time of the most ticks that the node catches up on.
   */
  get sinceTickMs(): number {
    const { clock, settings: { tickMs } } = this.#options;
    const sinceMs = Math.floor(clock.nowMs() - this.#lastTickMs);
    return Math.min(sinceMs, this.#ticksMax * tickMs);
  }

  start(): void {
    this.#lastTickMs = this.#options.clock.nowMs();
    this.#sleep(1);
  }

  stop(): void {
    this.#isStopped = true;
    this.#cancelTimer();
  }

  /** Shortens the sleep for a part that has got an earlier deadline, counted from the last tick. */
  wakeFor(part: { readonly ticksUntilDue: number }): void {
    if (this.#sleepTicks === 1) return;
    const { ticksUntilDue } = part;
    if (ticksUntilDue >= this.#sleepTicks) return;
    // With a sleep that is shorter than the time already slept, that time would count as a stall.
    const ticks = Math.max(1, ticksUntilDue, this.#dueTicks);
    if (ticks >= this.#sleepTicks) return;
    this.#cancelTimer();
    this.#sleep(ticks);
  }

  /**
   * Call before messages of another node are handled. A node that has slept then runs its overdue
   * ticks first, so that it handles the messages at the right time.
   */
  onMessages(): void {
    if (this.#sleepTicks === 1 || this.#dueTicks === 0) return;
    this.#cancelTimer();
    this.#run();
  }

  /**
   * The most ticks that run at once. If the process was paused for longer, the other ticks are
   * dropped. Running them all would use up the election timeout before the node has read the
   * waiting heartbeats, and it would take its leader for dead.
   */
  get #ticksMax(): number {
    return this.#sleepTicks + 1;
  }

  get #dueTicks(): number {
    const { clock, settings: { tickMs } } = this.#options;
    return Math.floor((clock.nowMs() - this.#lastTickMs) / tickMs);
  }

  /**
   * Sets the timer for a number of ticks after the last tick. If the timer fires late, the process
   * was stalled. The node then first reads the heartbeats that wait in its sockets, and runs the
   * ticks afterwards.
   */
  #sleep(ticks: number): void {
    if (this.#isStopped) return;
    const { clock, settings: { tickMs } } = this.#options;
    const dueMs = this.#lastTickMs + ticks * tickMs;
    const run = () => this.#run();
    this.#sleepTicks = ticks;
    const delayMs = Math.max(1, Math.ceil(dueMs - clock.nowMs()));
    this.#options.onSleep?.(delayMs);
    this.#cancelTimer = clock.after(delayMs, () => {
      if (clock.nowMs() - dueMs < tickMs) run();
      else this.#cancelTimer = clock.afterPoll(run);
    });
  }

  #run(): void {
    const { clock, settings: { tickMs }, onTick, afterTicks, ticksUntilDue } =
      this.#options;
    const due = this.#dueTicks;
    // A timer may fire a little early.
    if (due === 0) return this.#sleep(1);
    const nowMs = clock.nowMs();
    const lateMs = nowMs - this.#lastTickMs - this.#sleepTicks * tickMs;
    const count = due > this.#ticksMax ? STALL_TICKS : due;
    // After a stall, the rest of its time is dropped for good. If later ticks counted that time, a
    // lease that was granted meanwhile would end early.
    if (due >= this.#ticksMax) this.#lastTickMs = nowMs;
    else this.#lastTickMs += count * tickMs;
    for (let tick = 0; tick < count && !this.#isStopped; tick++) onTick();
    if (!this.#isStopped) afterTicks(lateMs);
    if (this.#isStopped) return;
    this.#sleep(Math.max(1, Math.min(ticksUntilDue(), this.#sleepTicksMax)));
  }
}
