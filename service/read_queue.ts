/**
 * Runs the reads of all databases and APIs of a node, in time slices. While clients have not read what
 * the node has already sent them, more reads wait here instead of filling its memory with results.
 *
 * ```text
 *   wait for room ─▶ first step ─▶ result
 *                        └─▶ more: wait for the memory of a large read ─▶ all steps ─▶ result
 * ```
 *
 * A client that reads slowly delays only its own reads, and large reads delay only each other.
 *
 * @module
 */

import type { Budget } from "../base/budget.ts";
import type { CallLimits } from "../base/call.ts";
import type { Cancel } from "../base/clock.ts";
import { DkvError } from "../base/errors.ts";
import { LIMITS } from "../base/limits.ts";
import type { NodeResources } from "../base/resources.ts";
import type { Steps } from "../base/scheduler.ts";

export interface ReadCall<T> extends CallLimits {
  /** Reads of one key have more room than the others. "nextPage" continues a long listing. */
  readonly kind: "key" | "range" | "nextPage";
  readonly bytesOf: (result: T) => number;
}

/** A smaller result isn't worth counting before its response does. */
const COUNTED_BYTES_MIN = 4096;
/** How long a read waits if the client has set no deadline. */
const WAIT_MS_MAX = 30_000;
/** How often waiting reads are checked for their deadlines, and for cancelled calls. */
const SWEEP_MS = 20;
const BULK = { priority: "bulk" } as const;

/** A call whose deadline is a time of the clock. */
interface Deadline extends Pick<CallLimits, "reader"> {
  readonly endMs: number;
}

interface Waiter extends Deadline {
  readonly reject: (error: DkvError) => void;
  cancel?: Cancel;
}

export class ReadQueue {
  readonly resources: NodeResources;
  readonly #waiting = new Set<Waiter>();
  #isSweepScheduled = false;

  constructor(resources: NodeResources) {
    this.resources = resources;
  }

  /**
   * Calls `read` at once or later.
   *
   * @throws {DkvError} OVERLOADED, DEADLINE_EXCEEDED, CANCELLED
   */
  run<T>(read: () => T, call: ReadCall<T>): Promise<T> {
    const { scheduler, unsentBytes, unsentRangeBytes } = this.resources;
    const { reader, kind } = call;
    const shared = kind === "key" ? unsentBytes : unsentRangeBytes;
    const own = reader?.output?.unsentBytes ?? shared;
    let deadline: Deadline | undefined;
    return new Promise((resolve, reject) => {
      const step = () => {
        try {
          if (reader?.cancelled) throw cancelled();
          const full = own.isExceeded ? own : shared.lacking(0);
          if (full !== null) {
            deadline ??= this.#deadlineOf(call);
            this.#acquire(full, 0, deadline).then(start, reject);
            return false;
          }
          const result = read();
          const bytes = call.bytesOf(result);
          if (bytes >= COUNTED_BYTES_MIN) {
            own.charge(bytes);
            this.#releaseSoon(own, bytes);
          }
          resolve(result);
        } catch (error) {
          reject(error);
        }
        return false;
      };
      // A scheduled slice includes what the caller does with the page, such as hashing it.
      const start = () =>
        kind === "nextPage"
          ? scheduler.schedule(step, BULK)
          : scheduler.run(step, { priority: "request", owner: own });
      start();
    });
  }

  /**
   * Like `run`, for a read that may need many steps and `rangeBytesMax` of memory. Such a read begins
   * twice, so that it keeps nothing in memory while it waits. `check` is called before each step.
   */
  async runSteps<T>(
    begin: () => Steps<T>,
    call: ReadCall<T> & { readonly check?: () => void },
  ): Promise<T> {
    const { kind, reader, timeoutMs, check } = call;
    const deadline = this.#deadlineOf(call);
    const advance = (steps: Steps<T>) => {
      if (reader?.cancelled) throw cancelled();
      check?.();
      return steps.next();
    };
    const first = await this.run(() => advance(begin()), {
      kind,
      reader,
      timeoutMs,
      bytesOf: (step) => step.done ? call.bytesOf(step.value) : 0,
    });
    if (first.done) return first.value;
    const { scheduler, largeBytes, unsentRangeBytes } = this.resources;
    const memory = reader?.output?.largeBytes ?? largeBytes;
    // The response may turn out to be of ordinary size, so there must be room for that, too.
    const ordinary = reader?.output?.unsentBytes ?? unsentRangeBytes;
    while (true) {
      await this.#acquire(memory, LIMITS.rangeBytesMax, deadline);
      if (ordinary.lacking(0) === null) break;
      memory.release(LIMITS.rangeBytesMax);
      await this.#acquire(ordinary, 0, deadline);
    }
    try {
      const steps = begin();
      return await scheduler.complete({ next: () => advance(steps) }, BULK);
    } finally {
      this.#releaseSoon(memory, LIMITS.rangeBytesMax);
    }
  }

  /**
   * Takes `bytes` of `unsentRangeBytes` for the result of a write; the caller releases them. Null if there
   * was room at once. Rejects like `run`.
   */
  reserve(bytes: number, call: CallLimits): Promise<void> | null {
    const shared = this.resources.unsentRangeBytes;
    const own = call.reader?.output?.unsentBytes;
    if (!own?.isExceeded && shared.tryAcquire(bytes)) return null;
    const deadline = this.#deadlineOf(call);
    const acquire = () => this.#acquire(shared, bytes, deadline);
    return own?.isExceeded
      ? this.#acquire(own, 0, deadline).then(acquire)
      : acquire();
  }

  /** By the next iteration, a result has become a response, which its connection counts. */
  #releaseSoon(budget: Budget, bytes: number): void {
    this.resources.scheduler.clock.nextIteration(() => budget.release(bytes));
  }

  #deadlineOf({ reader, timeoutMs }: CallLimits): Deadline {
    const nowMs = this.resources.scheduler.clock.nowMs();
    return { reader, endMs: nowMs + (timeoutMs ?? WAIT_MS_MAX) };
  }

  #acquire(budget: Budget, bytes: number, deadline: Deadline): Promise<void> {
    return new Promise((resolve, reject) => {
      if (this.#waiting.size >= LIMITS.pendingReadsMax) {
        const text =
          "Too many reads wait for earlier ones, or for clients to read the responses";
        throw new DkvError(
          "OVERLOADED",
          `${text}: at most ${LIMITS.pendingReadsMax}`,
        );
      }
      const waiter: Waiter = { ...deadline, reject };
      this.#waiting.add(waiter);
      waiter.cancel = budget.acquire(bytes, () => {
        this.#waiting.delete(waiter);
        resolve();
      });
      this.#scheduleSweep();
    });
  }

  #scheduleSweep(): void {
    if (this.#waiting.size === 0 || this.#isSweepScheduled) return;
    this.#isSweepScheduled = true;
    const { clock } = this.resources.scheduler;
    clock.after(SWEEP_MS, () => {
      this.#isSweepScheduled = false;
      const nowMs = clock.nowMs();
      for (const waiter of this.#waiting) {
        const isCancelled = waiter.reader?.cancelled;
        if (!isCancelled && nowMs < waiter.endMs) continue;
        this.#waiting.delete(waiter);
        waiter.cancel?.();
        waiter.reject(isCancelled ? cancelled() : tooLate());
      }
      this.#scheduleSweep();
    });
  }
}

function cancelled(): DkvError {
  return new DkvError("CANCELLED", "The client has cancelled the call");
}

function tooLate(): DkvError {
  return new DkvError(
    "DEADLINE_EXCEEDED",
    "The read did not begin before its deadline: earlier reads took too long, or clients did not read the responses",
  );
}
