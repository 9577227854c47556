/**
 * The two charts of the console's page Queues: messages per second, and the wait of the oldest
 * message.
 *
 * @module
 */

import { h, type VNode } from "preact";
import { formatCount } from "../base/encoding/text.ts";
import { Chart } from "./chart.ts";
import type { ChartPoint, QueueSamples } from "./queue_samples.ts";
import { spanText } from "./queue_text.ts";
import { card, columns, note } from "./view.ts";

/** The time axis is at least this long, so that the first samples don't fill the whole width. */
const AXIS_MS_MIN = 60_000;
/** Round durations in seconds, from a millisecond to years, for the grid of the wait. */
const WAIT_STEPS = [
  ...[1, 2, 5, 10, 20, 50, 100, 250, 500].map((ms) => ms / 1000),
  ...[1, 60].flatMap((unit) => [1, 2, 5, 15, 30].map((count) => count * unit)),
  ...[1, 2, 6, 12].map((hours) => hours * 3600),
  ...[1, 2, 7, 30, 100, 365, 3650].map((days) => days * 86_400),
];

export function queueCharts({ points }: QueueSamples): VNode {
  const last = points.at(-1);
  const startMs = Math.min(
    (last?.atMs ?? Date.now()) - AXIS_MS_MIN,
    (points[0]?.atMs ?? Infinity) - 1,
  );
  // The first point has no values. It only makes the time axis begin at `startMs`.
  const times = [startMs, ...points.map(({ atMs }) => atMs)]
    .map((ms) => ms / 1000);
  const curve = (valueOf: (point: ChartPoint) => number | null) => [
    null,
    ...points.map(valueOf),
  ];
  const rates = h(Chart, {
    description: `${rateText(last?.completed ?? 0)} completions per second`,
    names: ["Enqueued", "Completed", "Failed"],
    colors: ["accent", "good", "bad"],
    data: [
      times,
      curve(({ enqueued }) => enqueued),
      curve(({ completed }) => completed),
      curve(({ failed }) => failed),
    ],
    marks: [],
    format: rateText,
  });
  const wait = h(Chart, {
    description: `The longest wait is ${spanText(last?.ageMs ?? 0)}`,
    names: ["Oldest ready message"],
    data: [times, curve(({ ageMs }) => ageMs && ageMs / 1000)],
    marks: [],
    steps: WAIT_STEPS,
    format: (seconds) => spanText(1000 * seconds),
  });
  return columns(
    card(
      "Messages per second",
      note("Recorded only while this page is open"),
      rates,
    ),
    card("Longest wait", null, wait),
  );
}

function rateText(perSecond: number): string {
  return perSecond < 10
    ? String(Number(perSecond.toFixed(2)))
    : formatCount(perSecond);
}
