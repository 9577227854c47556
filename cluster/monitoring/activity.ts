/**
 * What a node remembers of its recent past, for people without a monitoring system: the rate and
 * duration of requests in each second, and the latest lines of its log. A restart
 * forgets both.
 *
 * @module
 */

import type { LogEvent } from "../../base/monitoring/log.ts";
import {
  type Histogram,
  REQUEST_BOUNDS_S,
} from "../../base/monitoring/metrics.ts";

/** The requests that ended since the previous sample. Durations are 0 if there were none. */
export interface Sample {
  /** Unix time. */
  readonly timeMs: number;
  readonly requestsPerSecond: number;
  readonly medianUs: number;
  /** The 99th percentile. */
  readonly slowUs: number;
}

/** With one sample per second, these samples cover five minutes. */
const SAMPLES_MAX = 300;
const EVENTS_MAX = 200;
/**
 * Log lines that are not kept, because they are so frequent that they would push out all other
 * lines: audit lines, and the lines about members that every shard repeats.
 */
const NOISE_REGEXP = /^audit: |^configuration in effect .* group=/;

export class Activity {
  readonly #samples: Sample[] = [];
  readonly #events: LogEvent[] = [];
  /**
   * The time of the previous sample, and the cumulative number of requests in each bucket of
   * durations at that time. A new sample is the difference from these counts.
   */
  #last: { timeMs: number; counts: readonly number[] } | null = null;

  addEvent(event: LogEvent): void {
    if (NOISE_REGEXP.test(event.text)) return;
    if (this.#events.push(event) > EVENTS_MAX) this.#events.shift();
  }

  /** Call about once per second, with all histograms of request durations. */
  addSample(timeMs: number, durations: readonly Histogram[]): void {
    const all = durations.map((histogram) => histogram.cumulative());
    const counts = Array.from(
      { length: REQUEST_BOUNDS_S.length + 1 },
      (_, at) => all.reduce((sum, buckets) => sum + buckets[at]!, 0),
    );
    const last = this.#last;
    this.#last = { timeMs, counts };
    if (last === null || timeMs <= last.timeMs) return;
    const added = counts.map((count, at) => count - last.counts[at]!);
    const sample = {
      timeMs,
      requestsPerSecond: Math.round(
        1000 * added.at(-1)! / (timeMs - last.timeMs),
      ),
      medianUs: quantileUs(added, 0.5),
      slowUs: quantileUs(added, 0.99),
    };
    if (this.#samples.push(sample) > SAMPLES_MAX) this.#samples.shift();
  }

  /** What happened at or after a Unix time, the oldest first. */
  since(timeMs: number): { samples: Sample[]; events: LogEvent[] } {
    const isNew = (item: { timeMs: number }) => item.timeMs >= timeMs;
    return {
      samples: this.#samples.filter(isNew),
      events: this.#events.filter(isNew),
    };
  }
}

/**
 * Estimates a quantile, in microseconds, from the cumulative counts of a histogram. It interpolates
 * within a bucket, like `histogram_quantile` of Prometheus.
 */
function quantileUs(cumulative: readonly number[], quantile: number): number {
  const rank = quantile * cumulative.at(-1)!;
  if (rank === 0) return 0;
  const at = cumulative.findIndex((count) => count >= rank);
  const low = REQUEST_BOUNDS_S[at - 1] ?? 0;
  const high = REQUEST_BOUNDS_S[at] ?? low;
  const below = cumulative[at - 1] ?? 0;
  const part = (rank - below) / (cumulative[at]! - below);
  return Math.round(1e6 * (low + (high - low) * part));
}
