/**
 * The charts of the benchmarks, drawn as SVG by Vega-Lite. Like ioredis, it is imported dynamically
 * and listed only in `scripts/bench/deno.lock`, so that other tasks don't download it.
 *
 * @module
 */

import type { Benchmark } from "./options.ts";
import { type Cells, median, numberText, save } from "./report.ts";
import { medianOf, ratiosOf, type Results } from "./results.ts";
import { TITLES } from "./system.ts";

const VEGA = "npm:vega@6.4.0";
const VEGA_LITE = "npm:vega-lite@6.5.0";

/** Most are from the palette of Okabe and Ito, which color-blind people can distinguish. */
const COLORS = ["#0072b2", "#56b4e9", "#d55e00", "#e69f00", "#009e73", "#999"];
const LABEL = { text: { field: "text" } };

/** The title, the metric and the workloads of each panel. */
const PANELS = [
  ["Puts per second", "perSecond", /^put (64|256|1024)$/],
  ["Linearizable gets per second (Valkey: gets)", "perSecond", /^get \d\d+$/],
  ["Median latency in ms (lower is better)", "p50Ms", /^put 1$/],
  ["p99 latency in ms (lower is better)", "p99Ms", /^put 256$/],
] as const;

/** The contents of `growth.json`. */
export interface Growth {
  readonly conditions: string;
  readonly tables: Record<string, Cells[]>;
}

/** `x` and `lines` are headings in the tables of {@linkcode Growth}. */
export const GROWTH_CHARTS = ([
  ["rate", "Throughput by number of keys", "Keys", "puts/s", "gets/s"],
  ["memory", "Memory of a node by number of keys", "Keys", "memory MiB"],
  ["file", "Database file of a node by number of keys", "Keys", "file MiB"],
  ["restart", "Restart time", "Keys", "restart s", "from snapshot s"],
  ["nodes", "Throughput by number of nodes", "Nodes", "puts/s", "gets/s"],
  ["values", "Puts per second by value size", "Bytes", "puts/s"],
  ["bytes", "Bytes per second by value size", "Bytes", "MiB/s"],
  ["watchers", "Throughput with watchers", "Watchers", "puts/s", "delivered/s"],
] as const).map(([name, title, x, ...lines]) => {
  return { file: `growth-${name}.svg`, title, x, lines };
});

export const charts: Benchmark = {
  usage:
    `draws the charts again from scripts/bench/results.json and scripts/bench/growth.json
  --out DIR        output directory (bench)`,
  async run({ out }) {
    const read = (name: string) =>
      JSON.parse(Deno.readTextFileSync(new URL(name, import.meta.url)));
    await save(out, await comparisonChart(read("results.json")));
    await save(out, await growthCharts(read("growth.json")));
  },
};

/** Returns the chart of a comparison by file name. */
export async function comparisonChart({ conditions, rows }: Results) {
  const concat = PANELS.map(([title, metric, workloads]) => {
    const shown = rows.filter(({ workload }) => workloads.test(workload));
    const values = shown.map((row) => {
      const value = medianOf(row, metric);
      const ratio = median(ratiosOf(rows, { ...row, metric }));
      let text = numberText(value);
      if (row.system === "dkv" && ratio) {
        text += ` (${numberText(ratio)} × etcd's unary calls)`;
      }
      return {
        workload: row.workload,
        system: TITLES[row.system],
        value,
        text,
      };
    });
    const system = { field: "system", sort: Object.values(TITLES) };
    const encoding = {
      x: { field: "value", type: "quantitative", axis: null },
      y: { field: "workload", sort: null, title: null },
      yOffset: system,
    };
    const layer = [
      { mark: "bar", encoding: { color: { ...system, title: null } } },
      { mark: { type: "text", align: "left", dx: 4 }, encoding: LABEL },
    ];
    return { title, width: 320, data: { values }, encoding, layer };
  }).filter(({ data }) => data.values.length > 0);
  const text = "Three nodes, 100-byte values, every put synced to disk";
  const subtitle = [
    "A put is acknowledged when it is on the disks of a majority (dkv, etcd) or of the primary (Valkey).",
    "Medians of all rounds. The number after put or get counts the operations in flight.",
    ...conditions,
  ];
  const title = { text, subtitle };
  return { "chart.svg": await draw({ title, columns: 2, concat }) };
}

/**
 * Returns the chart of `bench api` by file name: dkv's rate divided by etcd's, in wins and losses.
 */
export async function ratioChart(
  bars: readonly { workload: string; ratio: number }[],
  conditions: readonly string[],
) {
  const values = bars.map((bar) => ({
    ...bar,
    even: 1,
    end: Math.max(1, bar.ratio),
    text: `${numberText(bar.ratio)} ×`,
    winner: bar.ratio >= 1 ? "dkv is faster" : "etcd is faster",
  }));
  const type = "quantitative";
  const x = { type, scale: { type: "log", padding: 30 }, axis: null };
  const scale = {
    domain: ["dkv is faster", "etcd is faster"],
    range: [COLORS[0], COLORS[2]],
  };
  const svg = await draw({
    title: {
      text: "Calls per second, dkv divided by etcd",
      subtitle: [
        "Three nodes each, the same client in C. The last number counts the calls in flight.",
        conditions.join(" "),
      ],
    },
    width: 480,
    data: { values },
    encoding: { y: { field: "workload", sort: null, title: null } },
    layer: [
      {
        mark: "bar",
        encoding: {
          x: { ...x, field: "ratio" },
          x2: { field: "even" },
          color: { field: "winner", scale, title: null },
        },
      },
      {
        mark: { type: "text", align: "left", dx: 4 },
        encoding: { x: { ...x, field: "end" }, ...LABEL },
      },
    ],
  });
  return { "api.svg": svg };
}

/**
 * Returns a chart of everything that was measured, by file name. Proportional growth is a straight
 * line.
 */
export async function growthCharts({ conditions, tables }: Growth) {
  const files: Record<string, string> = {};
  for (const { file, title, x, lines } of GROWTH_CHARTS) {
    const rows = Object.values(tables).flat().filter((row) => x in row);
    const xs = rows.map((row) => Number(`${row[x]}`.replaceAll(",", "")));
    const values = rows.flatMap((row, at) =>
      lines.map((line) => ({ [x]: xs[at], y: Number(row[line]), line }))
    ).filter(({ y }) => y > 0).map((one) => ({
      ...one,
      text: numberText(one.y),
    }));
    if (values.length === 0) continue;
    // Unlike "log", this scale has a place for 0.
    const scale = { type: "symlog", zero: false, nice: false, padding: 30 };
    const type = "quantitative";
    files[file] = await draw({
      title: { text: title, subtitle: conditions.split("; ") },
      width: 640,
      data: { values },
      encoding: {
        x: { field: x, type, scale, axis: { values: xs, format: ",d" } },
        y: { field: "y", type, scale: { type: "log" }, title: null },
        color: { field: "line", sort: null, title: null },
      },
      layer: [
        { mark: { type: "line", point: true } },
        { mark: { type: "text", dy: -10 }, encoding: LABEL },
      ],
    });
  }
  return files;
}

async function draw(chart: object): Promise<string> {
  const { parse, View } = await import(VEGA);
  const { compile } = await import(VEGA_LITE);
  const config = {
    range: { category: COLORS, ordinal: COLORS },
    legend: { orient: "top", labelLimit: 0 },
    axis: { labelLimit: 0 },
    title: { anchor: "start" },
    view: { stroke: null },
  };
  const { spec } = compile({ ...chart, config, padding: 20 });
  return await new View(parse(spec), { renderer: "none" }).toSVG();
}
