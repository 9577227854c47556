/**
 * Metrics in the Prometheus text format. Frequent events are only counted: in plain numbers, and in
 * {@linkcode Histogram}s. Names and labels are added when somebody reads the metrics.
 *
 * @module
 */

import { assert } from "../errors.ts";
import type { LIMITS } from "../limits.ts";

/** Counts values in buckets. Needs no memory per value. */
export class Histogram {
  /** The inclusive upper bound of each bucket, ascending. One more bucket has no upper bound. */
  readonly bounds: readonly number[];
  /** The number of values in each bucket, and finally the sum of all values. */
  readonly #counts: Float64Array;

  constructor(bounds: readonly number[]) {
    for (const [at, bound] of bounds.entries()) {
      const before = bounds[at - 1] ?? -Infinity;
      assert(before < bound, `Bounds must ascend: ${before} before ${bound}`);
    }
    this.bounds = bounds;
    this.#counts = new Float64Array(bounds.length + 2);
  }

  observe(value: number): void {
    const { bounds } = this;
    const counts = this.#counts;
    let bucket = 0;
    // Faster than a binary search: there are few buckets, and most values are in the first ones.
    while (bucket < bounds.length && value > bounds[bucket]!) bucket++;
    counts[bucket]! += 1;
    counts[bounds.length + 1]! += value;
  }

  get sum(): number {
    return this.#counts[this.bounds.length + 1]!;
  }

  /** For each bound, and finally for infinity: the number of values up to it. */
  cumulative(): number[] {
    let total = 0;
    return Array.from(this.#counts.subarray(0, -1), (count) => total += count);
  }
}

/** Returns `count` bounds for buckets: `first`, and then each bound twice the previous bound. */
function doubling(first: number, count: number): readonly number[] {
  return Array.from({ length: count }, (_, at) => first * 2 ** at);
}

/** etcd's buckets for writes to disk: 1 ms to 8 s. */
export const DISK_BOUNDS_S = doubling(0.001, 14);
/** etcd's buckets for the time between nodes: 0.1 ms to 3 s. */
export const NETWORK_BOUNDS_S = doubling(0.0001, 16);
/** etcd's buckets for requests, plus a few for shorter times: 0.5 ms to 10 s. */
export const REQUEST_BOUNDS_S: readonly number[] = [
  ...[0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5],
  ...[1, 2.5, 5, 10],
];

export type Labels = Readonly<Record<string, string>>;

/** The value of a metric for one combination of labels. */
export type Series = readonly [labels: Labels, value: number | Histogram];

/**
 * A metric: its description in one sentence, and either a single value or a series for each
 * combination of labels.
 */
export type Metric = readonly [
  help: string,
  value: number | Histogram | Series[],
];

/** How much of a quota or a limit is used. */
export interface LimitUsage {
  readonly used: number;
  readonly limit: number;
}

/** The usage of some limits, by their names in `LIMITS`. */
export type LimitUsages = {
  readonly [Name in keyof typeof LIMITS]?: LimitUsage;
};

/** Collects the metrics of a node as text, in version 0.0.4 of the format. */
export class MetricsText {
  static readonly type = "text/plain; version=0.0.4; charset=utf-8";
  #text = "";

  toString(): string {
    return this.#text;
  }

  /** Adds metrics by name. As usual in Prometheus, the names of counters end in `_total`. */
  add(metrics: Readonly<Record<string, Metric>>): void {
    for (const [name, [help, value]] of Object.entries(metrics)) {
      const all: Series[] = Array.isArray(value) ? value : [[{}, value]];
      if (all.length === 0) continue;
      const numberType = name.endsWith("_total") ? "counter" : "gauge";
      const type = all[0]![1] instanceof Histogram ? "histogram" : numberType;
      this.#text += `# HELP ${name} ${escaped(help)}\n# TYPE ${name} ${type}\n`;
      for (const series of all) this.#series(name, series);
    }
  }

  #series(name: string, [labels, value]: Series): void {
    if (typeof value === "number") return this.#sample(name, labels, value);
    const cumulative = value.cumulative();
    for (const [at, count] of cumulative.entries()) {
      const le = numberText(value.bounds[at] ?? Infinity);
      this.#sample(`${name}_bucket`, { ...labels, le }, count);
    }
    this.#sample(`${name}_sum`, labels, value.sum);
    this.#sample(`${name}_count`, labels, cumulative.at(-1) ?? 0);
  }

  #sample(name: string, labels: Labels, value: number): void {
    const pairs = Object.entries(labels).map(([label, text]) =>
      `${label}="${escaped(text).replaceAll('"', '\\"')}"`
    );
    const braces = pairs.length === 0 ? "" : `{${pairs.join(",")}}`;
    this.#text += `${name}${braces} ${numberText(value)}\n`;
  }
}

function numberText(value: number): string {
  if (Number.isFinite(value)) return String(value);
  return Number.isNaN(value) ? "NaN" : value > 0 ? "+Inf" : "-Inf";
}

function escaped(text: string): string {
  return text.replaceAll("\\", "\\\\").replaceAll("\n", "\\n");
}
