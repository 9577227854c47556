/**
 * The load generator of `dkv bench`, the demo, the benchmarks and the tests. It is a closed loop:
 * each response triggers the next operation.
 *
 * After a failure, it starts no more operations, waits for the operations in flight, so that they
 * can't disturb the next measurement, and throws the first error.
 *
 * @module
 */

import { createHistogram } from "node:perf_hooks";

/** The result of one measurement. */
export interface LoadSample {
  readonly count: number;
  readonly perSecond: number;
  readonly p50Ms: number;
  readonly p99Ms: number;
  readonly maxMs: number;
}

/** Counts latencies in constant memory. */
export class Histogram {
  max = 0;
  readonly #microseconds = createHistogram();
  readonly #startMs = performance.now();

  add(ms: number): void {
    this.max = Math.max(this.max, ms);
    this.#microseconds.record(Math.max(1, Math.round(1000 * ms)));
  }

  /** The latency that the given share of operations did not exceed, accurate to 1%; 0 if empty. */
  quantile(share: number): number {
    const ms = this.#microseconds.percentile(100 * share) / 1000;
    return Math.min(this.max, ms);
  }

  /**
   * The statistics so far. `elapsedMs` is the duration of the measurement; by default, the time
   * since the histogram was created.
   */
  sample(elapsedMs = performance.now() - this.#startMs): LoadSample {
    const { count } = this.#microseconds;
    return {
      count,
      perSecond: elapsedMs > 0 ? 1000 * count / elapsedMs : 0,
      p50Ms: this.quantile(0.5),
      p99Ms: this.quantile(0.99),
      maxMs: this.max,
    };
  }
}

/**
 * A closed loop ends after `forMs`, after `count` operations or with `signal`, whichever is first.
 */
export interface LoopOptions {
  readonly inFlight: number;
  readonly forMs?: number;
  readonly count?: number;
  readonly signal?: AbortSignal;
}

/**
 * Runs `inFlight` callers, each with one operation at a time.
 *
 * @param issue Gets the numbers of the operation and of its caller, both from 0. If it resolves
 *   with `false`, the sample leaves the operation out.
 */
export async function closedLoop(
  issue: (n: number, caller: number) => Promise<unknown>,
  { inFlight, forMs = Infinity, count = Infinity, signal }: LoopOptions,
): Promise<LoadSample> {
  const histogram = new Histogram();
  const endMs = performance.now() + forMs;
  const errors: unknown[] = [];
  let next = 0;
  const loop = async (caller: number) => {
    let now = performance.now();
    while (now < endMs && next < count && errors.length === 0) {
      if (signal?.aborted) return;
      const startMs = now;
      const result = await issue(next++, caller);
      now = performance.now();
      if (result !== false) histogram.add(now - startMs);
    }
  };
  await Promise.all(Array.from(
    { length: inFlight },
    (_, caller) => loop(caller).catch((error) => errors.push(error)),
  ));
  if (errors.length > 0) throw errors[0];
  return histogram.sample();
}
