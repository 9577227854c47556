/**
 * A line chart of the last minutes, drawn with uPlot, for the console's pages Overview and Queues.
 *
 * @module
 */

import type { VNode } from "preact";
import { useEffect, useRef } from "preact/hooks";
import uPlot from "uplot";
import { clockText, timeText } from "./units.ts";
import { tags } from "./view.ts";

export interface ChartProps {
  readonly description: string;
  readonly names: readonly string[];
  /** For each name, a color variable of the style sheet. Default: two neutral colors. */
  readonly colors?: readonly string[];
  /** Unix times in seconds, then the values for each name. */
  readonly data: uPlot.AlignedData;
  /** The moments at which the chart has a dashed line, as Unix times in seconds. */
  readonly marks: readonly number[];
  /**
   * Uses a logarithmic scale. This suits positive values with rare peaks, which would flatten the
   * rest of a linear chart.
   */
  readonly isLogarithmic?: true;
  /** The possible distances between the lines of the grid, ascending. Default: decimal steps. */
  readonly steps?: number[];
  readonly format: (value: number) => string;
}

const HEIGHT = 170;
const COLORS = ["accent", "second"];
const LINEAR: uPlot.Scale = {
  range: (_chart, _min, max) => [0, 1.1 * (max || 1)],
};
const LOGARITHMIC: uPlot.Scale = {
  distr: 3,
  range: (_chart, min, max) =>
    uPlot.rangeLog(min || 100, max || 10_000, 10, true),
};
const POWERS_OF_TEN: uPlot.Axis = {
  splits: (_chart, _axis, min, max) =>
    Array.from({ length: 9 }, (_, at) => 10 ** at).filter((power) =>
      power >= min && power <= max
    ),
  filter: (_chart, all) => all,
};
/**
 * A time axis with labels at round times. It works around two habits of uPlot 1.6.32: it has no
 * step between one minute and five, and it draws the first label even if that is beyond the chart's
 * end.
 */
const ROUND_TIMES: uPlot.Axis = {
  incrs: [5, 10, 15, 30, 60, 120, 300, 600],
  filter: ({ scales }, all) => all.map((s) => s <= scales.x!.max! ? s : null),
  values: (_chart, times) =>
    times.map((s) => s === null ? null : clockText(1000 * s)),
};

export function Chart(props: ChartProps): VNode {
  const element = useRef<HTMLDivElement>(null);
  const plot = useRef<uPlot | null>(null);
  const latest = useRef(props);
  latest.current = props;
  useEffect(() => {
    const box = element.current!;
    const chart = plot.current = new uPlot(
      optionsOf(() => latest.current),
      props.data,
      box,
    );
    const observer = new ResizeObserver(() =>
      chart.setSize({ width: box.clientWidth, height: HEIGHT })
    );
    observer.observe(box);
    return () => {
      observer.disconnect();
      chart.destroy();
    };
  }, []);
  useEffect(() => plot.current!.setData(props.data), [
    props.data[0].at(-1),
    props.marks[0],
  ]);
  return tags.div({
    class: "chart",
    ref: element,
    role: "img",
    "aria-label": props.description,
  });
}

/**
 * Returns a function that reads a color from the style sheet. A canvas can't use CSS variables
 * itself, and the colors must be read at each drawing because they change with the color scheme.
 */
function color(name: string): () => string {
  return () => getComputedStyle(document.body).getPropertyValue(`--${name}`);
}

function optionsOf(current: () => ChartProps): uPlot.Options {
  const { names, colors = COLORS, steps, format, isLogarithmic } = current();
  const axis = {
    stroke: color("muted"),
    font: "11px system-ui",
    ticks: { show: false },
  };
  return {
    width: 300,
    height: HEIGHT,
    // Labels are centered on their lines, so the outermost labels reach over the plot.
    padding: [10, 32, 0, 0],
    cursor: { y: false, drag: { x: false } },
    scales: { y: isLogarithmic ? LOGARITHMIC : LINEAR },
    axes: [
      { ...axis, ...ROUND_TIMES, grid: { show: false }, size: 26, space: 80 },
      {
        ...axis,
        grid: { stroke: color("line"), width: 1 },
        size: 64,
        values: (_, values) => values.map(format),
        ...steps && { incrs: steps },
        ...isLogarithmic && POWERS_OF_TEN,
      },
    ],
    series: [
      {
        label: "Time",
        value: (_, s) => s === null ? "now" : timeText(1000 * s),
      },
      ...names.map((label, at): uPlot.Series => ({
        label,
        stroke: color(colors[at]!),
        ...names.length === 1 && { fill: color("accent-soft") },
        width: 1.5,
        points: { show: false, size: 4, width: 0, filter: loneValues },
        value: (chart, value, series, index) => {
          const shown = index === null ? chart.data[series]!.at(-1) : value;
          return typeof shown === "number" ? format(shown) : "–";
        },
      })),
    ],
    hooks: { draw: [(chart) => drawMarks(chart, current().marks)] },
  };
}

/**
 * The indexes of the values that have a gap on both sides. They are drawn as points, because a line
 * can't show a single value.
 */
function loneValues({ data }: uPlot, series: number): number[] {
  const has = (at: number) => typeof data[series]![at] === "number";
  return [...data[0].keys()].filter((at) =>
    has(at) && !has(at - 1) && !has(at + 1)
  );
}

function drawMarks(chart: uPlot, marks: readonly number[]): void {
  const { ctx, bbox } = chart;
  ctx.fillStyle = color("warn")();
  for (const mark of marks) {
    const x = Math.round(chart.valToPos(mark, "x", true));
    if (x < bbox.left || x > bbox.left + bbox.width) continue;
    for (let y = 0; y < bbox.height; y += 6 * devicePixelRatio) {
      ctx.fillRect(x, bbox.top + y, devicePixelRatio, 3 * devicePixelRatio);
    }
  }
}
