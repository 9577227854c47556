/**
 * The actions `configure` and `status` of the command `queue` (`commands/queues.ts`), which change
 * and print the settings of a queue.
 *
 * `TenantQueues` is a declaration: the queue of one name in all tenants, which may span several
 * shards. A tenant's own queue inherits its settings from the declaration.
 *
 * @module
 */

import { format } from "@std/fmt/bytes";
import { formatDuration } from "../base/encoding/text.ts";
import type { Queue, QueueSettings, TenantQueues } from "../client/client.ts";
import { ALL_MESSAGE_STATES } from "../proto/formats/queue_path.ts";
import { UsageError } from "./exit.ts";
import {
  defined,
  durationFlagText,
  invalid,
  parseDurationMs,
  size,
  valued,
} from "./flags.ts";
import type { Invocation } from "./invocation.ts";

/** How many bytes of completed messages a queue keeps, unless `--keep-bytes` has said otherwise. */
const KEPT_BYTES = 16 * 1024 * 1024;

export const SETTING_FLAGS = {
  rate: setting("N/TIME", "at most N deliveries in TIME", parseRate),
  keep: setting("TIME", "keep completed messages this long", parseDurationMs),
  "keep-bytes": size("configure: and at most this size; default 16 MiB", {
    min: 1,
  }),
  backoff: setting("TIME,…", "default pauses of retries, or none", parsePauses),
  priority: setting("N", "default priority", parsePriority),
  "time-limit": setting("TIME", "default limit for a job", parseDurationMs),
  "keep-id": setting("TIME", "default time to keep an id", parseDurationMs),
};

type Cli = Invocation<typeof SETTING_FLAGS>;

/** A flag of `configure`. Its value is null for the word `off`, which removes the setting. */
function setting<Value>(
  placeholder: string,
  about: string,
  parse: (text: string, name: string) => Value,
) {
  return valued(
    placeholder,
    `configure: ${about}`,
    (text, name) => text === "off" ? null : parse(text, name),
  );
}

/** Parses `100/5s`, or `100/s` for one second. */
function parseRate(text: string, name: string) {
  const [, count, number, unit] =
    text.match(/^([1-9]\d{0,8})\/(\d{0,9})(ms|[smhd])$/) ?? [];
  if (count === undefined) throw invalid(name, "a rate such as 100/5s", text);
  const perMs = parseDurationMs(`${number || 1}${unit}`, name);
  return { count: Number(count), perMs };
}

function parsePauses(text: string, name: string): number[] {
  if (text === "none") return [];
  return text.split(",").map((pause) => parseDurationMs(pause, name));
}

function parsePriority(text: string, name: string): number {
  if (/^-?\d{1,9}$/.test(text)) return Number(text);
  throw invalid(name, "a whole number", text);
}

/** Changes the settings that the flags name, and prints all settings. */
export async function configure(
  cli: Cli,
  queue: Queue | TenantQueues,
): Promise<void> {
  const { flags } = cli;
  const before = await queue.settings();
  // Changing one default writes all of them again. A tenant's queue must not write the inherited
  // ones, or they would become its own, and later changes of the declaration wouldn't reach it.
  const own = "ownDefaults" in queue
    ? await queue.ownDefaults()
    : before.defaults;
  await queue.configure(defined({
    rateLimit: flags.rate,
    keep: keepOf(flags, before),
    defaults: defaultsOf(flags, own),
  }));
  const settings = await queue.settings();
  await cli.print(settings, factLines(factsOf(settings)));
}

/** The new setting `keep`: null removes the setting, and undefined leaves it as it is. */
function keepOf(flags: Cli["flags"], { keep: before }: QueueSettings) {
  const { keep, "keep-bytes": bytes } = flags;
  if (bytes === undefined && (keep === undefined || keep === null)) return keep;
  const ageMs = keep === undefined ? before?.ageMs : keep;
  if (ageMs === undefined || ageMs === null) {
    throw new UsageError("--keep-bytes needs --keep with a time");
  }
  return { ageMs, bytes: bytes ?? before?.bytes ?? KEPT_BYTES };
}

/**
 * The new defaults; undefined if no flag changes them. The store replaces all defaults together, so
 * the result repeats the defaults that no flag names.
 */
function defaultsOf(flags: Cli["flags"], before: QueueSettings["defaults"]) {
  const changed = defined({
    backoffMs: flags.backoff,
    priority: flags.priority,
    timeLimitMs: flags["time-limit"],
    keepIdMs: flags["keep-id"],
  });
  if (Object.keys(changed).length === 0) return undefined;
  const all = { ...before, ...changed };
  const defaults = defined({
    backoffMs: all.backoffMs ?? undefined,
    priority: all.priority ?? undefined,
    timeLimitMs: all.timeLimitMs ?? undefined,
    keepIdMs: all.keepIdMs ?? undefined,
  });
  return Object.keys(defaults).length === 0 ? null : defaults;
}

/** Prints the counts, the totals and the settings of a queue. */
export async function showStatus(
  cli: Invocation,
  queue: Queue | TenantQueues,
): Promise<void> {
  const [status, settings] = await Promise.all([
    queue.status(),
    queue.settings(),
  ]);
  const { ageMs, enqueuedTotal, completedTotal, failedTotal } = status;
  const counts = ALL_MESSAGE_STATES.map((state) => `${status[state]} ${state}`);
  const facts = {
    messages: counts.join(", "),
    "waiting for": ageMs === 0 ? "-" : formatDuration(ageMs / 1000),
    totals:
      `${enqueuedTotal} enqueued, ${completedTotal} completed, ${failedTotal} failed`,
    tenants: status.tenants ?? null,
    // If a declaration covers the queue, the count leaves out the listeners for all tenants.
    listeners: `${status.listeners}${status.isDeclared ? " own" : ""}`,
    ...factsOf(settings),
  };
  // The status is paused if any shard is, and the settings only if all shards are.
  if (status.tenants !== undefined && status.isPaused && !settings.isPaused) {
    facts.state = "paused in some shards";
  }
  await cli.print({ ...status, ...settings }, factLines(facts));
}

/** The settings under the names of their flags, and in the form that the flags take. */
function factsOf({ isPaused, rateLimit, keep, defaults }: QueueSettings) {
  const { backoffMs, priority, timeLimitMs, keepIdMs } = defaults ?? {};
  const time = (ms?: number) => ms === undefined ? null : durationFlagText(ms);
  return {
    state: isPaused ? "paused" : "active",
    rate: rateLimit ? `${rateLimit.count}/${time(rateLimit.perMs)}` : "off",
    keep: keep
      ? `${time(keep.ageMs)}, up to ${format(keep.bytes, { binary: true })}`
      : "off",
    backoff: backoffMs
      ? backoffMs.map(durationFlagText).join() || "none"
      : null,
    priority: priority ?? null,
    "time-limit": time(timeLimitMs),
    "keep-id": time(keepIdMs),
  };
}

/** One line for each fact that isn't null, with the values below each other. */
export function factLines(
  facts: Readonly<Record<string, string | number | null>>,
): string[] {
  const known = Object.entries(facts).filter(([, fact]) => fact !== null);
  const width = Math.max(...known.map(([name]) => name.length));
  return known.map(([name, fact]) => `${name.padEnd(width)}  ${fact}`);
}
