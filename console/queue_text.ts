/**
 * How the console's page Queues shows names, states, times and the data of messages.
 *
 * @module
 */

import type { ComponentChildren } from "preact";
import { toLatin1 } from "../base/encoding/latin1.ts";
import type { ListedQueue } from "../client/admin/queue_overview.ts";
import type { QueueMessage } from "../client/operations/queue_message.ts";
import { DENO_KV_QUEUE, shownQueue } from "../proto/formats/queue_path.ts";
import { shownPath } from "../proto/formats/tenant.ts";
import type { Bytes } from "./api.ts";
import { lineOf } from "./display.ts";
import { v8Text } from "./v8_text.ts";
import { badge, tags } from "./view.ts";

const { code, dd, div, dl, dt, span } = tags;

export type State = QueueMessage["state"];

/**
 * The states in the order in which a message passes through them. A `blocked` message waits for an
 * earlier message with the same ordering key. A `dead` message has failed too often, or its
 * listener has given up.
 */
export const STATES: readonly State[] = [
  "delayed",
  "blocked",
  "ready",
  "running",
  "completed",
  "dead",
];

/** A queue, and its database. */
export interface QueueAddress {
  /** The path of the queue: its prefix, followed by `queue:NAME/`. */
  readonly queue: Bytes;
  readonly database: string;
}

const PROGRESS_CHARACTERS_MAX = 60;

/** The name of a queue, with its prefix if it has one. */
export function nameOf(queue: Bytes): string {
  const { prefix, name } = shownQueue(shownPath(queue));
  return lineOf(prefix ? `${name} in ${prefix}` : name);
}

/** Says why the ready messages of a queue don't run, if they don't. */
export function stateBadge(status: ListedQueue): ComponentChildren {
  if (status.isPauseInherited) {
    return badge("paused for all tenants (inherited)", "warn");
  }
  if (status.isPaused) return badge("paused", "warn");
  // The listeners of a declaration serve each tenant's queue, but the `listeners` of that queue
  // leaves them out.
  const lacksListeners = status.ready > 0 && status.listeners === 0 &&
    !status.isDeclared;
  return lacksListeners && badge("no listeners", "bad");
}

/** A value in one line. The queue of Deno KV has values in V8's format, which are decoded. */
export function valueText(queue: Bytes, value: Uint8Array): string {
  const isDenoKv = shownQueue(queue).name === DENO_KV_QUEUE;
  return (isDenoKv && v8Text(value)) || lineOf(toLatin1(value));
}

/** A bar if the progress is a percentage, such as `40` or `40%`; otherwise its text. */
export function progressView(bytes: Uint8Array | null): ComponentChildren {
  if (bytes === null) return null;
  const progress = toLatin1(bytes);
  const value = Number(progress.match(/^(\d+(?:\.\d+)?) ?%?$/)?.[1]);
  if (!(value <= 100)) {
    return code(null, lineOf(progress, PROGRESS_CHARACTERS_MAX));
  }
  return span(
    { class: "progress" },
    tags.progress({ value, max: 100, "aria-label": "Progress" }),
    `${Math.floor(value)}%`,
  );
}

/** Formats a duration with up to three digits: `250 ms`, `1.5 s`, `12.5 min`, `7 d`. */
export function spanText(ms: number): string {
  const [unitMs, unit] = ([
    [86_400_000, "d"],
    [3_600_000, "h"],
    [60_000, "min"],
    [1000, "s"],
  ] as const).find(([unitMs]) => ms >= unitMs) ?? [1, "ms"];
  return ms <= 0 ? "0" : `${Number((ms / unitMs).toPrecision(3))} ${unit}`;
}

/** Named values side by side. A value that is false, empty or missing is left out. */
export function factList(
  facts: Readonly<Record<string, ComponentChildren>>,
): ComponentChildren {
  return dl(
    { class: "facts" },
    Object.entries(facts).map(([name, value]) =>
      (value || value === 0) && div(null, dt(null, name), dd(null, value))
    ),
  );
}
