/**
 * The results of a comparison, as in `results.json`, their tables, and the targets that dkv should
 * meet.
 *
 * @module
 */

import type { Sample } from "../../cli/load.ts";
import {
  type Bounds,
  median,
  numberText,
  pairRatios,
  spreadText,
  type Tables,
  targetCells,
} from "./report.ts";
import { type SystemName, TITLES } from "./system.ts";

/** Each metric with its name in tables. */
const METRICS = {
  perSecond: "rate",
  p50Ms: "p50",
  p99Ms: "p99",
  maxMs: "max",
  cpuUs: "CPU",
};
export type Metric = keyof typeof METRICS;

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

/** The contents of `results.json`. */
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

/** The workloads in which dkv is compared with another checkout. */
export const CHECKOUT_WORKLOADS = [1, 64, 256].flatMap((
  inFlight,
) => [`put ${inFlight}`, `get ${inFlight}`]);

/** The ratios that `--headline` measures. */
export const HEADLINES: readonly (Ratio & Bounds)[] = [
  { workload: "cached get 256", other: "valkey", atLeast: 10 },
  { workload: "cached zipf 95/5 256", other: "valkey", atLeast: 1 },
  { workload: "update 64", other: "valkey", atLeast: 2 },
  { workload: "update from 4 clients 64", other: "valkey", atLeast: 0.5 },
  { workload: "zipf 95/5 256", other: "valkey", atLeast: 0.5 },
  { workload: "zipf 95/5 256", other: "valkey", metric: "p99Ms", atMost: 1.3 },
  { workload: "get 1", other: "valkey", atLeast: 0.3 },
  { workload: "get 256", other: "valkey", atLeast: 0.9 },
  { workload: "put 64", other: "valkey-wait", atLeast: 0.9 },
  { workload: "h2load put 1", system: "dkv-etcd", atLeast: 1 },
  { workload: "h2load get 1", system: "dkv-etcd", atLeast: 1 },
  { workload: "h2load put 256", system: "dkv-etcd", atLeast: 2.5 },
];

const TARGETS: readonly (Ratio & Bounds)[] = [
  ...HEADLINES,
  { workload: "put 64", atLeast: 6 },
  { workload: "put 256", atLeast: 8 },
  { workload: "put 1024", atLeast: 10 },
  { workload: "put 64", other: "etcd-txn", atLeast: 1.5 },
  { workload: "put 256", other: "etcd-txn", atLeast: 1.5 },
  { workload: "put 1024", other: "etcd-txn", atLeast: 1.5 },
  { workload: "put 1", metric: "p50Ms", atMost: 0.9 },
  { workload: "put 256", metric: "p99Ms", atMost: 1 },
  { workload: "get 256", atLeast: 8 },
  { workload: "put 64", system: "dkv-unary", atLeast: 1 },
  { workload: "put 256", system: "dkv-unary", atLeast: 1 },
  { workload: "get 64", system: "dkv-unary", atLeast: 1 },
  { workload: "get 256", system: "dkv-unary", atLeast: 1 },
  { workload: "put 256", other: "valkey", atLeast: 0.5 },
  { workload: "put 256", system: "dkv-tls", other: "dkv" },
  { workload: "put 256", system: "dkv-user", other: "dkv-tls" },
  ...CHECKOUT_WORKLOADS.flatMap((workload): (Ratio & Bounds)[] => [
    { workload, other: "other", atLeast: 0.97 },
    { workload, system: "dkv-etcd", other: "other-etcd", atLeast: 0.97 },
    { workload, system: "dkv-shards", other: "other-shards", atLeast: 0.97 },
  ]),
];

/** Adds the next round of a row: a sample, or the text of an error. */
export function addRound(
  rows: Row[],
  { outcome, ...key }: Row & { outcome: Sample & { cpuUs?: number } | string },
): void {
  const row = rowOf(rows, key) ?? key;
  if (row === key) rows.push(row);
  const hasFailed = typeof outcome === "string";
  if (hasFailed) row.error = outcome;
  for (const metric of Object.keys(METRICS) as Metric[]) {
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
  const theirs = rowOf(rows, { workload, system: other });
  return pairRatios(rowOf(rows, ratio)?.[metric], theirs?.[metric]);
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
    "Targets": TARGETS.flatMap((target) => {
      const { system = "dkv", other = "etcd", metric = "perSecond" } = target;
      const ratios = ratiosOf(rows, target);
      const coldOf = (system: SystemName) =>
        rowOf(rows, { ...target, system })?.cold?.[metric] ?? NaN;
      const pair = `${TITLES[system]} / ${TITLES[other]}`;
      return ratios.length === 0 ? [] : [{
        Ratio: `${target.workload}, ${METRICS[metric]}: ${pair}`,
        measured: spreadText(ratios),
        cold: coldOf(system) / coldOf(other),
        ...targetCells(ratios, target),
      }];
    }),
    "Failed rounds": rows.flatMap(({ workload, system, error }) =>
      error === undefined ? [] : [{ Workload: workload, system, error }]
    ),
  };
}

function rowOf(rows: readonly Row[], { workload, system = "dkv" }: Ratio) {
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
