/**
 * The results of a comparison, and their tables.
 *
 * @module
 */

import type { LoadSample } from "../../cli/load.ts";
import {
  median,
  numberText,
  pairRatios,
  spreadText,
  type Tables,
} from "./report.ts";
import { type SystemName, TITLES } from "./system.ts";

const METRICS = ["perSecond", "p50Ms", "p99Ms", "maxMs", "cpuUs"] as const;
type Metric = typeof METRICS[number];

/**
 * The results of one system in one workload: for each metric a number per round, null if it failed.
 */
export interface Row extends Partial<Record<Metric, (number | null)[]>> {
  readonly workload: string;
  readonly system: SystemName;
  /** True if the workload determines the rate, so that only the latencies are of interest. */
  readonly paced: boolean;
  /** The one measurement before any warm-up with this workload. */
  cold?: Partial<Record<Metric, number>> | undefined;
  /** The error of the latest failed round. */
  error?: string;
}

export interface Results {
  /** Sentences about the machine, the options and the systems. */
  readonly conditions: string[];
  readonly rows: Row[];
}

/**
 * A metric of `system` divided by the same metric of `other`. Defaults: `dkv`, `etcd`, `perSecond`.
 */
interface Ratio {
  readonly workload: string;
  readonly system?: SystemName;
  readonly other?: SystemName;
  readonly metric?: Metric;
}

/** Systems that differ in one thing only, such as TLS or the checkout, and so are compared. */
const PAIRS: readonly (readonly [SystemName, SystemName])[] = [
  ["dkv-unary", "etcd"],
  ["dkv-etcd", "etcd"],
  ["dkv", "other"],
  ["dkv-etcd", "other-etcd"],
  ["dkv-shards", "other-shards"],
];

/** Adds the next round of a row: a sample, or the text of an error. */
export function addRound(
  rows: Row[],
  { outcome, ...key }: Row & {
    outcome: LoadSample & { cpuUs?: number } | string;
  },
): void {
  const row = findRow(rows, key) ?? key;
  if (row === key) rows.push(row);
  const hasFailed = typeof outcome === "string";
  if (hasFailed) row.error = outcome;
  for (const metric of METRICS) {
    // Four digits are more than the accuracy of any measurement.
    const value = hasFailed ? null : Number(outcome[metric]?.toPrecision(4));
    (row[metric] ??= []).push(value);
  }
}

/** The median of the rounds that didn't fail; NaN if there are none. */
export function medianOf(row: Row, metric: Metric): number {
  return median(row[metric]?.filter((value) => value !== null) ?? []);
}

/** Returns the ratio for each round in which both systems were measured. */
export function ratiosOf(rows: readonly Row[], ratio: Ratio): number[] {
  const { workload, other = "etcd", metric = "perSecond" } = ratio;
  const theirs = findRow(rows, { workload, system: other });
  return pairRatios(findRow(rows, ratio)?.[metric], theirs?.[metric]);
}

/** The ratio of the two rates that were measured before any warm-up; NaN if either is missing. */
export function coldRatioOf(rows: readonly Row[], ratio: Ratio): number {
  const { workload, other = "etcd" } = ratio;
  const theirs = findRow(rows, { workload, system: other });
  return (findRow(rows, ratio)?.cold?.perSecond ?? NaN) /
    (theirs?.cold?.perSecond ?? NaN);
}

export function tablesOf(rows: readonly Row[]): Tables {
  const unpaced = rows.filter(({ paced }) => !paced);
  const text = (row: Row, metric: Metric) => numberText(medianOf(row, metric));
  const ratios = (some: readonly Row[], metric: Metric) =>
    bySystem(
      some.filter(({ system }) => system !== "dkv"),
      ({ workload, system: other }) =>
        spreadText(ratiosOf(rows, { workload, other, metric })),
    );
  const divided =
    "of dkv's client library divided by the other system's: median (minimum to maximum) of all rounds";
  return {
    "Operations per second (median)": bySystem(
      unpaced,
      (row) => text(row, "perSecond"),
    ),
    "Latency in ms: p50 / p99 (median)": bySystem(
      rows,
      (row) => `${text(row, "p50Ms")} / ${text(row, "p99Ms")}`,
    ),
    "CPU time of all servers per operation, in µs (median)": bySystem(
      unpaced,
      (row) => text(row, "cpuUs"),
    ),
    [`Throughput ${divided}`]: ratios(unpaced, "perSecond"),
    [`p99 latency ${divided}`]: ratios(rows, "p99Ms"),
    "Throughput of one system divided by another's": PAIRS.flatMap((
      [system, other],
    ) =>
      unpaced.filter((row) => row.system === system).flatMap(({ workload }) => {
        const ratios = ratiosOf(rows, { workload, system, other });
        return ratios.length === 0 ? [] : [{
          Ratio: `${workload}: ${TITLES[system]} / ${TITLES[other]}`,
          warm: spreadText(ratios),
          cold: coldRatioOf(rows, { workload, system, other }),
        }];
      })
    ),
    "Failed rounds": rows.flatMap(({ workload, system, error }) =>
      error === undefined ? [] : [{ Workload: workload, system, error }]
    ),
  };
}

export function findRow(
  rows: readonly Row[],
  { workload, system = "dkv" }: Ratio,
) {
  return rows.find((row) => row.workload === workload && row.system === system);
}

/** A table with a row for each workload and a column for each system. */
function bySystem(rows: readonly Row[], cell: (row: Row) => string) {
  const systems = Object.entries(TITLES)
    .filter(([name]) => rows.some(({ system }) => system === name));
  const workloads = Map.groupBy(rows, ({ workload }) => workload);
  return Array.from(workloads, ([workload, own]) => {
    const cells = systems.map(([name, title]) => {
      const row = own.find(({ system }) => system === name);
      return [title, row === undefined ? "-" : cell(row)];
    });
    return { Workload: workload, ...Object.fromEntries(cells) };
  });
}
