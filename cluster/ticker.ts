/**
 * Produces the ticks of a node. Waking a process costs more CPU time than a tick does. So an idle
 * node sleeps longer, and then runs several ticks at once: a leader when its heartbeats are due,
 * and a follower when they arrive.
 *
 * ```text
 *   tick            1    2    3    4    5    6    7    8    9
 *   busy node       ●    ●    ●    ●    ●    ●    ●    ●    ●
 *   idle leader          ●●        ●●        ✕
 *   idle follower         ●●        ●●                 ●●●● ●
 * ```
 *
 * At ✕, the leader dies. The follower's own timer wakes it, and it then runs each tick on time.
 *
 * The price is that a lease or a key ends up to one tick later on an idle node.
 *
 * @module
 */

import type { Cancel, Clock } from "../base/clock.ts";
import type { Settings } from "../base/config.ts";

/** An idle leader runs at most this many ticks each time it wakes. */
const IDLE_TICKS_MAX = 2;
/**
 * An idle follower sets its timer this many ticks later than an idle leader. The leader's heartbeat
 * then wakes the follower first, so the follower wakes once instead of twice.
 */
const HEARTBEAT_SLACK_TICKS = 2;

export interface TickerOptions {
  readonly clock: Clock;
  readonly settings: Pick<Settings, "tickMs" | "heartbeatTicks">;
  readonly onTick: () => void;
  /** Called once after all ticks of a wake-up, for the work that doesn't count ticks. */
  readonly afterTicks: () => void;
  /** The node's role if it has nothing to do but to exchange heartbeats; otherwise null. */
  readonly idleRole: () => "leader" | "follower" | null;
}

export class Ticker {
  readonly #options: TickerOptions;
  #lastTickMs: number;
  /** For how many ticks the timer was set. */
  #sleepTicks = 1;
  #cancelTimer: Cancel = () => {};
  /** True if messages of the leader have arrived since the last ticks. */
  #hasHeardLeader = false;
  #isStopped = false;

  constructor(options: TickerOptions) {
    this.#options = options;
    this.#lastTickMs = options.clock.nowMs();
  }

  /**
   * Whole milliseconds since the last tick. After a pause of the process, the result is limited to
   * the time of the ticks that the node will catch up on.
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

  /**
   * Call before messages of another node are handled. An idle node then runs its overdue ticks
   * first, so that it handles the messages at the right time.
   */
  onMessages({ isFromLeader }: { isFromLeader: boolean }): void {
    this.#hasHeardLeader ||= isFromLeader;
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
    return this.#sleepTicks + (this.#sleepTicks > IDLE_TICKS_MAX ? 0 : 1);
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
    this.#cancelTimer = clock.after(
      Math.max(1, Math.ceil(dueMs - clock.nowMs())),
      () => {
        if (clock.nowMs() - dueMs < tickMs) run();
        else this.#cancelTimer = clock.afterPoll(run);
      },
    );
  }

  #run(): void {
    const { settings: { tickMs, heartbeatTicks }, onTick, idleRole } =
      this.#options;
    const due = this.#dueTicks;
    // A timer may fire a little early.
    if (due === 0) return this.#sleep(1);
    const count = Math.min(due, this.#ticksMax);
    // After a pause, the time beyond the most ticks is dropped for good. `sinceTickMs` hasn't
    // counted that time, so if later ticks counted it, a lease that was granted meanwhile would end
    // early.
    if (count === this.#ticksMax) {
      this.#lastTickMs = this.#options.clock.nowMs();
    } else this.#lastTickMs += count * tickMs;
    for (let tick = 0; tick < count && !this.#isStopped; tick++) onTick();
    if (!this.#isStopped) this.#options.afterTicks();
    const idleTicks = Math.min(heartbeatTicks, IDLE_TICKS_MAX);
    const role = this.#isStopped ? null : idleRole();
    if (role === "leader") this.#sleep(idleTicks);
    else if (role === "follower" && this.#hasHeardLeader) {
      this.#sleep(idleTicks + HEARTBEAT_SLACK_TICKS);
    } else this.#sleep(1);
    this.#hasHeardLeader = false;
  }
}
