/**
 * Divides a node's long work into time slices. Raft is not scheduled: its timers and messages run
 * whenever the event loop is free, and the scheduler frees it, sockets included, after every slice.
 *
 * ```text
 *   slice: step, step, step ─▶ pause, if the priority has a share ─▶ sockets are read ─▶ slice …
 * ```
 *
 * Each priority has its own slices, so none starves another.
 *
 * @module
 */

import type { Cancel, Clock } from "./clock.ts";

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
  /** No step begins after this much work without a pause. */
  readonly sliceMs: number;
  /** The pause after a slice that took `spentMs`. */
  readonly pauseMs: (spentMs: number) => number;
}

/**
 * The longest pause. It needs a limit, because a slice also seems long if the whole process was
 * suspended.
 */
const PAUSE_MS_MAX = 1000;
/**
 * After a slice this long, the rest of the node needs more than one read of its sockets to catch
 * up.
 */
const LONG_SLICE_MS = 50;
/** The limit for slices that grow on a busy node. */
const SLICE_MS_MAX = 20;
/**
 * Slices follow a moving average with this weight, so that one garbage collection doesn't make them
 * long.
 */
const WEIGHT = 1 / 16;
/** The time that is charged for a step if the clock stands still, as in the simulator. */
const UNTIMED_STEP_MS = 0.25;

const unlimited = (spentMs: number) =>
  spentMs < LONG_SLICE_MS ? 0 : LONG_SLICE_MS;
const share = (percent: number) => (spentMs: number) =>
  Math.min(spentMs * (100 / percent - 1), PAUSE_MS_MAX);

const POLICIES = {
  /** Applying committed entries, which writes and linearizable reads wait for. */
  apply: { sliceMs: 20, pauseMs: () => 0 },
  /** Short work for a client: decoding a request, or reading a page. */
  request: { sliceMs: 10, pauseMs: unlimited },
  /** Long work that somebody waits for: a large read, or loading a replica. */
  bulk: { sliceMs: 2, pauseMs: unlimited },
  /** Work that nobody waits for. */
  background: { sliceMs: 2, pauseMs: share(25) },
  /** A full backup on a busy node. Sending its pages costs about twice as much again. */
  backup: { sliceMs: 2, pauseMs: share(4) },
  /** All work for connections without a valid login. */
  unauthenticated: { sliceMs: 1, pauseMs: share(10) },
} satisfies Record<string, Policy>;

export type Priority = keyof typeof POLICIES;

export interface JobOptions {
  readonly priority: Priority;
  /**
   * The jobs of one owner, such as a connection, run one after the other. Owners alternate step by
   * step. Default: the job is its own owner.
   */
  readonly owner?: object;
  /** Runs before the jobs of its priority that aren't urgent. */
  readonly isUrgent?: boolean;
  /**
   * Gets the error of a step that had to wait, which ends the job. Default: the error is uncaught.
   */
  readonly onError?: (error: unknown) => void;
}

export class Scheduler {
  readonly clock: Clock;
  readonly #queues: Record<Priority, RunQueue>;

  constructor(clock: Clock) {
    this.clock = clock;
    const queues = Object.entries(POLICIES)
      .map(([priority, policy]) => [priority, new RunQueue(clock, policy)]);
    this.#queues = Object.fromEntries(queues);
  }

  /** Calls `step` until it returns false, beginning in a later iteration of the event loop. */
  schedule(step: Step, options: JobOptions): Cancel {
    return this.#queues[options.priority].add(step, options);
  }

  /**
   * Like `schedule`, but begins at once if the slice has time left. Null if the job is done then.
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

  /** No more steps run, and no timer is left. */
  stop(): void {
    for (const queue of Object.values(this.#queues)) queue.stop();
  }
}

interface Job {
  readonly step: Step;
  readonly owner: object;
  readonly onError: JobOptions["onError"];
}

/** The owner of all urgent jobs. */
const URGENT = {};

/** The jobs of one priority. */
class RunQueue {
  readonly #clock: Clock;
  readonly #policy: Policy;
  /** By owner; the first one is next. No set is empty. */
  readonly #jobs = new Map<object, Set<Job>>();
  #sliceMs: number;
  /** The time spent on steps since the last pause. */
  #spentMs = 0;
  /** When the last step ended. Infinite during a step. */
  #idleSinceMs = Infinity;
  /** Not null from when a slice is scheduled until it has ended. */
  #cancelSlice: Cancel | null = null;
  #isStopped = false;

  constructor(clock: Clock, policy: Policy) {
    this.#clock = clock;
    this.#policy = policy;
    this.#sliceMs = policy.sliceMs;
  }

  add(step: Step, { owner = step, isUrgent, onError }: JobOptions): Cancel {
    const job = { step, owner: isUrgent ? URGENT : owner, onError };
    const jobs = this.#jobs.get(job.owner) ?? new Set();
    this.#jobs.set(job.owner, jobs.add(job));
    this.#scheduleSlice();
    return () => this.#remove(job);
  }

  /** Returns true if the job is done. It never overtakes a waiting job. */
  runNow(step: Step): boolean {
    if (this.#cancelSlice === null && this.#policy.pauseMs(1) === 0) {
      // Short jobs with time in between are not one slice. Pausing them would stall a busy node.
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
    // A step may run other jobs, whose time must not count twice.
    const spentMs = this.#spentMs;
    const startMs = this.#clock.nowMs();
    this.#idleSinceMs = Infinity;
    const hasMore = step();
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
        // Slices grow with the other work, or a watcher would never catch up with a busy node.
        const fairMs = Math.min((clock.nowMs() - startMs) / 2, SLICE_MS_MAX);
        const meanMs = this.#sliceMs + (fairMs - this.#sliceMs) * WEIGHT;
        this.#sliceMs = Math.max(this.#policy.sliceMs, meanMs);
        this.#spentMs = 0;
        this.#slice();
      });
    };
    const pauseMs = this.#policy.pauseMs(this.#spentMs);
    if (pauseMs === 0) poll();
    else this.#cancelSlice = clock.after(pauseMs, poll);
  }

  #slice(): void {
    try {
      while (this.#hasTime && this.#jobs.size > 0) this.#stepNext();
    } finally {
      // The promise callbacks that the steps have caused belong to the slice.
      const endMs = this.#clock.nowMs();
      this.#clock.afterMicrotasks(() => {
        this.#spentMs += this.#clock.nowMs() - endMs;
        this.#cancelSlice = null;
        this.#scheduleSlice();
      });
    }
  }

  #stepNext(): void {
    const jobs = this.#jobs.get(URGENT) ?? this.#jobs.values().next().value!;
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
