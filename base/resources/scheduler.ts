/**
 * Divides a node's long work into time slices, so that the work doesn't block the event loop. After
 * each slice, the scheduler lets the event loop read its sockets and run its timers. Raft's
 * messages and timers don't go through the scheduler: they run in these gaps.
 *
 * ```text
 *   slice: step, step, step ─▶ pause, if the priority has a share ─▶ sockets are read ─▶ slice …
 * ```
 *
 * A _job_ of the scheduler is one piece of long work, such as a large read, which runs as a series
 * of steps. Each job has a priority (`POLICIES`).
 *
 * Each priority has its own slices, so no priority starves another. A priority with a _share_, such
 * as 25%, pauses after each slice for long enough to use only that share of the time.
 *
 * One `setImmediate` between slices isn't enough: timers would fire while heartbeats stay unread,
 * and a few large reads would cause elections.
 *
 * @module
 */

import type { Cancel, Clock } from "../time/clock.ts";
import { STEP_READ_MS, StepTimer } from "./step_timer.ts";

/** Does a part of a job, ideally in a millisecond or less. Returns true if there is more to do. */
export type Step = () => boolean;

/** A job as a generator, which yields between its steps. */
export type Steps<T> = Generator<void, T, void>;

/** Runs all steps at once. Only for work with a small bound. */
export function allSteps<T>(steps: Steps<T>): T {
  while (true) {
    const step = steps.next();
    if (step.done) return step.value;
  }
}

interface Policy {
  /**
   * The length of a slice: after this much work, no further step begins until the slice has ended.
   */
  readonly sliceMs: number;
  /** The pause after a slice that took `spentMs`. */
  readonly pauseMs: (spentMs: number) => number;
}

/**
 * The longest pause after a slice. Pauses grow with the measured time of the slice, and a slice
 * seems very long if the whole process was suspended meanwhile.
 */
const PAUSE_MS_MAX = 1000;
/**
 * After a slice of this length, even a priority without a share pauses, for the same time. So much
 * has piled up by then that one read of the sockets isn't enough for the node to catch up.
 */
const LONG_SLICE_MS = 50;
/** On a busy node, slices grow (see `#scheduleSlice`), but only up to this length. */
const SLICE_MS_MAX = 20;
/**
 * The length of a slice follows a moving average, in which the newest measurement has this weight.
 * So a single pause for garbage collection doesn't make the slices long.
 */
const WEIGHT = 1 / 16;
/** The time that is charged for a step if the clock stands still, as in the simulator. */
const UNTIMED_STEP_MS = 0.25;
/** The most time that a priority can save up from {@linkcode Scheduler.refund}. */
const REFUND_MS_MAX = 200;

/** The pause of a priority that may use all of the time: none, except after a very long slice. */
const unlimited = (spentMs: number) =>
  spentMs < LONG_SLICE_MS ? 0 : LONG_SLICE_MS;
/** The pause of a priority that may use `percent` of the time. */
const share = (percent: number) => (spentMs: number) =>
  Math.min(spentMs * (100 / percent - 1), PAUSE_MS_MAX);

/** The share of the time in which a node reads its files for their regular verification. */
export const VERIFY_PERCENT = 2;

const POLICIES = {
  /** Applying committed entries, which writes and linearizable reads wait for. */
  apply: { sliceMs: 20, pauseMs: () => 0 },
  /** Short work for a client: decoding a request, or reading a page. */
  request: { sliceMs: 10, pauseMs: unlimited },
  /** Long work that somebody waits for: a large read, or loading a replica. */
  bulk: { sliceMs: 2, pauseMs: unlimited },
  /** Filters and totals. A scan may go on for minutes, and each get meanwhile waits for a slice. */
  scan: { sliceMs: 0.25, pauseMs: unlimited },
  /** Work that nobody waits for. */
  background: { sliceMs: 2, pauseMs: /* @__PURE__ */ share(25) },
  /**
   * A full backup on a busy node. The share is small because sending the pages, which happens
   * outside the slices, takes about twice as long as reading them.
   */
  backup: { sliceMs: 2, pauseMs: /* @__PURE__ */ share(4) },
  /** The regular verification of the journal. */
  verification: { sliceMs: 2, pauseMs: /* @__PURE__ */ share(VERIFY_PERCENT) },
  /**
   * The regular check of the stores' indexes of keys (`store/key_index/`), which takes longer than
   * reading their files.
   */
  keyCheck: { sliceMs: 2, pauseMs: /* @__PURE__ */ share(4) },
  /** All work for connections without a valid login. */
  unauthenticated: { sliceMs: 1, pauseMs: /* @__PURE__ */ share(10) },
} satisfies Record<string, Policy>;

export type Priority = keyof typeof POLICIES;

/** Orders the jobs within one priority. Jobs of the same urgency run in their order of arrival. */
export type Urgency = "high" | "highest";

export interface JobOptions {
  readonly priority: Priority;
  /**
   * The jobs of one owner, such as a connection, run one after the other. Owners alternate step by
   * step. Default: the job is its own owner.
   */
  readonly owner?: object;
  /** Runs before the jobs of its priority that have a lower urgency, or none. */
  readonly urgency?: Urgency | undefined;
  /**
   * Gets the error if a step throws, which ends the job. Default: the error is uncaught. This
   * doesn't apply to the steps that `run` executes at once: their errors go to the caller of `run`.
   */
  readonly onError?: (error: unknown) => void;
}

export class Scheduler {
  readonly clock: Clock;
  /**
   * Limits the time for reads of the disk (`step_timer.ts`). Each step has its own allowance. All
   * work outside of steps shares one such allowance, which is only renewed in a later iteration of
   * the event loop.
   */
  readonly timer: StepTimer = new StepTimer(
    STEP_READ_MS,
    () => this.#renewSoon(),
  );
  readonly #queues: Record<Priority, RunQueue>;
  #cancelRenewal: Cancel | null = null;

  constructor(clock: Clock) {
    this.clock = clock;
    const queues = Object.entries(POLICIES)
      .map(([priority, policy]) => [priority, new RunQueue(this, policy)]);
    this.#queues = Object.fromEntries(queues);
  }

  /** Calls `step` until it returns false, beginning in a later iteration of the event loop. */
  schedule(step: Step, options: JobOptions): Cancel {
    return this.#queues[options.priority].add(step, options);
  }

  /**
   * Like `schedule`, but runs steps at once as long as the current slice has time left. Returns
   * null if that has finished the job.
   */
  run(step: Step, options: JobOptions): Cancel | null {
    const queue = this.#queues[options.priority];
    return queue.runNow(step) ? null : queue.add(step, options);
  }

  /**
   * Runs a generator that yields after each step. Resolves with its result, or rejects with its
   * error.
   */
  complete<T>(steps: Iterator<unknown, T>, options: JobOptions): Promise<T> {
    return new Promise((resolve, reject) => {
      this.run(() => {
        try {
          const next = steps.next();
          if (!next.done) return true;
          resolve(next.value);
        } catch (error) {
          reject(error);
        }
        return false;
      }, options);
    });
  }

  /**
   * Lets a priority work for `ms` that don't count for its share. For example, a node with few
   * requests refunds time to `keyCheck`, so that the check ends sooner.
   */
  refund(priority: Priority, ms: number): void {
    const queue = this.#queues[priority];
    queue.refundedMs = Math.min(queue.refundedMs + ms, REFUND_MS_MAX);
  }

  /** Drops all jobs and cancels all timers. No step runs afterwards. */
  stop(): void {
    for (const queue of Object.values(this.#queues)) queue.stop();
    this.#cancelRenewal?.();
    this.#cancelRenewal = () => {}; // Later reads start no timer.
  }

  #renewSoon(): void {
    this.#cancelRenewal ??= this.clock.after(0, () => {
      this.#cancelRenewal = null;
      this.timer.restart();
    });
  }
}

interface Job {
  readonly step: Step;
  readonly owner: object;
  readonly onError: JobOptions["onError"];
}

/** The owner of all jobs of each urgency. */
const URGENT = { high: {}, highest: {} };

/** The jobs of one priority. */
class RunQueue {
  /** This much of the next slices causes no pause. */
  refundedMs = 0;
  readonly #clock: Clock;
  readonly #timer: StepTimer;
  readonly #policy: Policy;
  /** The waiting jobs, by owner. The first owner of the map has the next turn. No set is empty. */
  readonly #jobs = new Map<object, Set<Job>>();
  /** The current length of a slice: the policy's `sliceMs`, or more on a busy node. */
  #sliceMs: number;
  /** The time spent on steps since the last pause. */
  #spentMs = 0;
  /** When the last step ended. Infinite during a step. */
  #idleSinceMs = Infinity;
  /** Not null from when a slice is scheduled until it has ended. */
  #cancelSlice: Cancel | null = null;
  #isStopped = false;

  constructor({ clock, timer }: Scheduler, policy: Policy) {
    this.#timer = timer;
    this.#clock = clock;
    this.#policy = policy;
    this.#sliceMs = policy.sliceMs;
  }

  add(step: Step, { owner = step, urgency, onError }: JobOptions): Cancel {
    const job = { step, owner: urgency ? URGENT[urgency] : owner, onError };
    const jobs = this.#jobs.get(job.owner) ?? new Set();
    this.#jobs.set(job.owner, jobs.add(job));
    this.#scheduleSlice();
    return () => this.#remove(job);
  }

  /**
   * Runs steps of a new job at once, while the slice has time and no other job waits. Returns true
   * if the job is done.
   */
  runNow(step: Step): boolean {
    if (this.#cancelSlice === null && this.#policy.pauseMs(1) === 0) {
      // Only a priority without a share has no pause after 1 ms. For such a priority, the time
      // since the last step counts as a pause, and is taken off the time spent. Otherwise, many
      // short jobs with gaps between them would add up to a full slice, and stall a busy node for
      // no reason.
      const idleMs = Math.max(0, this.#clock.nowMs() - this.#idleSinceMs);
      this.#spentMs = Math.max(0, this.#spentMs - idleMs);
    }
    let hasMore = true;
    while (hasMore && this.#hasTime && this.#jobs.size === 0) {
      hasMore = this.#timed(step);
    }
    return !hasMore;
  }

  stop(): void {
    this.#isStopped = true;
    this.#cancelSlice?.();
    this.#jobs.clear();
  }

  get #hasTime(): boolean {
    return this.#spentMs < this.#sliceMs && !this.#isStopped;
  }

  #timed(step: Step): boolean {
    // A step may run other jobs, which add to `#spentMs`. Their time is part of this step's time,
    // so the sum starts from the value before the step.
    const spentMs = this.#spentMs;
    const startMs = this.#clock.nowMs();
    this.#idleSinceMs = Infinity;
    const hasMore = this.#timer.step(step);
    this.#idleSinceMs = this.#clock.nowMs();
    this.#spentMs = spentMs + (this.#idleSinceMs - startMs || UNTIMED_STEP_MS);
    return hasMore;
  }

  #remove(job: Job): void {
    const jobs = this.#jobs.get(job.owner);
    jobs?.delete(job);
    if (jobs?.size === 0) this.#jobs.delete(job.owner);
  }

  #scheduleSlice(): void {
    if (this.#cancelSlice !== null || this.#isStopped) return;
    const clock = this.#clock;
    if (this.#hasTime) {
      if (this.#jobs.size === 0) return;
      this.#cancelSlice = clock.nextIteration(() => this.#slice());
      return;
    }
    const poll = () => {
      const startMs = clock.nowMs();
      this.#cancelSlice = clock.afterPoll(() => {
        // The time until this callback was taken by the node's other work. Slices grow towards half
        // of that time. With fixed slices, a watcher would never catch up with the writes of a busy
        // node.
        const fairMs = Math.min((clock.nowMs() - startMs) / 2, SLICE_MS_MAX);
        const meanMs = this.#sliceMs + (fairMs - this.#sliceMs) * WEIGHT;
        this.#sliceMs = Math.max(this.#policy.sliceMs, meanMs);
        this.#spentMs = 0;
        this.#slice();
      });
    };
    const freeMs = Math.min(this.refundedMs, this.#spentMs);
    this.refundedMs -= freeMs;
    const pauseMs = this.#policy.pauseMs(this.#spentMs - freeMs);
    if (pauseMs === 0) poll();
    else this.#cancelSlice = clock.after(pauseMs, poll);
  }

  #slice(): void {
    try {
      while (this.#hasTime && this.#jobs.size > 0) this.#stepNext();
    } finally {
      // Steps may resolve promises, whose callbacks run right after this function. Their time
      // counts for the slice too.
      const endMs = this.#clock.nowMs();
      this.#clock.afterMicrotasks(() => {
        this.#spentMs += this.#clock.nowMs() - endMs;
        this.#cancelSlice = null;
        this.#scheduleSlice();
      });
    }
  }

  #stepNext(): void {
    const jobs = this.#jobs.get(URGENT.highest) ??
      this.#jobs.get(URGENT.high) ?? this.#jobs.values().next().value!;
    const job = jobs.values().next().value!;
    this.#jobs.delete(job.owner);
    this.#jobs.set(job.owner, jobs);
    let hasMore = false;
    try {
      hasMore = this.#timed(job.step);
    } catch (error) {
      if (job.onError === undefined) throw error;
      job.onError(error);
    } finally {
      if (!hasMore) this.#remove(job);
    }
  }
}
