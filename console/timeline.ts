/**
 * The timeline of the console's page History: bars for the changes of some keys, and marks for the
 * events of the cluster. A click picks a moment, and dragging picks a span. Its two ends are
 * sliders, for the keyboard.
 *
 * @module
 */

import type { ComponentChildren, TargetedPointerEvent } from "preact";
import { useEffect, useState } from "preact/hooks";
import { counted } from "../base/encoding/text.ts";
import { History } from "../client/history.ts";
import { keysIn, node, type Range } from "./api.ts";
import { hrefWith } from "./location.ts";
import { replacePlace } from "./navigation.ts";
import { eventList, notableEvents } from "./overview.ts";
import { timeText } from "./units.ts";
import { note, tags, useLoad } from "./view.ts";

const { details, div, input, output, span, summary } = tags;

/** From and until, in Unix milliseconds. */
export type Ends = readonly [number, number];

interface TimelineProps {
  readonly range: Range;
  readonly database: string;
  /** From the start of the history until now. */
  readonly whole: Ends;
  readonly picked: Ends;
  /** The revision at which the picked span starts; 0 if the span starts at the time in `picked`. */
  readonly revision: number;
}

/**
 * Pressing the pointer this close to an end of the picked span drags that end, instead of starting
 * a new span.
 */
const GRIP_PX = 12;

export function Timeline(props: TimelineProps): ComponentChildren {
  const { range, database, whole: [fromMs, untilMs], picked, revision } = props;
  const density = useLoad(async (signal) => {
    const history = new History(await node.client(database));
    return history.density({ fromMs, untilMs }, { ...keysIn(range), signal });
  }, [range, fromMs, untilMs]);
  const { data: events = [] } = useLoad(notableEvents, [untilMs]);
  const [dragged, drag] = useState<Ends | null>(null);
  useEffect(() => drag(null), [...picked]);
  const ends = inOrder(dragged ?? picked);
  const texts = ends.map((ms) => ms >= untilMs ? "now" : timeText(ms));
  if (revision && !dragged) texts[0] = `revision ${revision}`;
  const xOf = (ms: number) =>
    Math.min(100, Math.max(0, 100 * (ms - fromMs) / (untilMs - fromMs)));
  const inset = `0 ${100 - xOf(ends[1])}% 0 ${xOf(ends[0])}%`;
  const marks = events.filter(({ timeMs }) => timeMs >= fromMs).map((event) =>
    span({
      class: "mark",
      title: event.text,
      style: { left: `${xOf(event.timeMs)}%` },
    })
  );
  const within = events.filter(({ timeMs }) =>
    timeMs >= ends[0] && timeMs <= ends[1]
  );
  const sliders = ["From", "Until"].map((name, at) =>
    input({
      ...{ type: "range", min: fromMs, max: untilMs, step: "any" },
      ...{ value: ends[at], "aria-label": name, "aria-valuetext": texts[at] },
      onChange: ({ currentTarget }) =>
        pick([ends[1 - at]!, currentTarget.valueAsNumber], props),
    })
  );
  const title = `${counted(within.length, "event")} of the cluster`;
  return [
    note(
      density.error?.message ??
        "Click a moment to see what has changed since then, or drag to select a period.",
    ),
    div(
      { class: "timeline", onPointerDown: (down) => follow(down, props, drag) },
      density.data && bars(density.data),
      span({ class: "picked", style: { inset } }),
      marks,
      sliders,
    ),
    div(
      { class: "bar" },
      note(timeText(fromMs)),
      output(null, texts.join(" to ")),
      note(timeText(untilMs)),
    ),
    within.length > 0 && details(null, summary(null, title), eventList(within)),
  ];
}

/**
 * The bars of the timeline: the changed keys of all shards in each interval. The height follows the
 * square root of the number, so that a single change stays visible beside thousands.
 */
function bars(sums: readonly number[]): ComponentChildren {
  return sums.map((keys) => {
    const height = keys && `${8 + 80 * Math.sqrt(keys / Math.max(...sums))}%`;
    return div({ title: `${counted(keys, "key")} changed`, style: { height } });
  });
}

function inOrder([a, b]: Ends): Ends {
  return [Math.round(Math.min(a, b)), Math.round(Math.max(a, b))];
}

/** Shows what a mouse or a finger selects, and picks that when it lets go. */
function follow(
  down: TargetedPointerEvent<HTMLDivElement>,
  props: TimelineProps,
  show: (ends: Ends | null) => void,
): void {
  if (down.button !== 0) return;
  const { whole: [fromMs, untilMs], picked } = props;
  const track = down.currentTarget;
  const { left, width } = track.getBoundingClientRect();
  const pixelMs = (untilMs - fromMs) / width;
  const timeOf = ({ clientX }: PointerEvent) =>
    fromMs + pixelMs * Math.min(width, Math.max(0, clientX - left));
  const held = picked.findIndex((ms) =>
    Math.abs(ms - timeOf(down)) < GRIP_PX * pixelMs
  );
  const fixedMs = held < 0 ? timeOf(down) : picked[1 - held]!;
  let hasMoved = false;
  track.setPointerCapture(down.pointerId);
  track.onpointermove = (event) => {
    hasMoved ||= Math.abs(event.clientX - down.clientX) > GRIP_PX / 3;
    if (hasMoved) show([fixedMs, timeOf(event)]);
  };
  track.onpointerup = (event) =>
    pick([hasMoved ? fixedMs : untilMs, timeOf(event)], props);
  track.onpointercancel = () => show(null);
  track.onlostpointercapture = () =>
    track.onpointermove = track.onpointerup = null;
}

/**
 * Puts the picked span into the URL. If its start hasn't moved, the URL keeps the exact revision
 * that it may have for the start.
 */
function pick(ends: Ends, { whole, picked }: TimelineProps): void {
  const [atMs, untilMs] = inOrder(ends);
  replacePlace(hrefWith({
    ...atMs !== picked[0] && { at: String(atMs), revision: undefined },
    until: untilMs < whole[1] ? String(untilMs) : undefined,
  }));
}
