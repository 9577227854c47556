import { assertEquals } from "@std/assert";
import { encodeCommandBatch } from "../../../store/command.ts";
import { LogClock, newestTimeMs } from "../../../cluster/group/log_clock.ts";
import type { LogEntry } from "../../../replicate/message.ts";
import { EMPTY_STATE } from "../../../store/rows.ts";

const TICK_MS = 50;

function clock(timeMs: number): LogClock {
  return new LogClock({ tickMs: TICK_MS, sinceTickMs: () => 0, timeMs });
}

function batch(index: number, timeMs: number): LogEntry {
  return {
    type: "batch",
    index,
    term: 1,
    data: encodeCommandBatch(timeMs, []),
  };
}

function empty(index: number): LogEntry {
  return { type: "empty", index, term: 1 };
}

function logOf(entries: readonly LogEntry[]) {
  return {
    firstIndex: 1,
    lastIndex: entries.length,
    term: () => 1,
    entries: (from: number, to: number) => entries.slice(from - 1, to - 1),
  };
}

Deno.test("log clock: stands still without a leader", () => {
  const time = clock(1000);
  time.tick({ hasLeader: true });
  time.tick({ hasLeader: false });
  time.tick({ hasLeader: true });
  assertEquals(time.timeMs, 1000 + 2 * TICK_MS);
  assertEquals(time.nextEntryMs, 1100);
});

Deno.test("log clock: an entry is due when a lease expires, and every second while there are leases", () => {
  const time = clock(1000);
  time.tick({ hasLeader: true });
  const isDue = (deadlineMs: number) => time.isEntryDue(deadlineMs);
  const now = 1000 + TICK_MS;
  assertEquals([now, now + 1, Infinity].map(isDue), [true, false, false]);
  time.wrote(now);
  assertEquals(isDue(now), false, "the last entry has this time");
  for (let ms = 0; ms < 1000; ms += TICK_MS) time.tick({ hasLeader: true });
  assertEquals([now + 9000, Infinity].map(isDue), [true, false]);
});

Deno.test("log clock: follows the entries when they arrive, not when they are applied", () => {
  const time = clock(600);
  // The leader of these ticks writes no entry before it dies.
  for (let tick = 0; tick < 14; tick++) time.tick({ hasLeader: true });
  assertEquals(time.timeMs, 1300);
  time.received([batch(8, 630), empty(9)]);
  assertEquals(time.timeMs, 630, "continues from the log");
  time.tick({ hasLeader: true });
  time.received([empty(10)]);
  assertEquals(time.timeMs, 680, "an empty entry has no time");
  assertEquals(time.nextEntryMs, 680);
});

Deno.test("log clock: after a restart, continues from the newest entry", () => {
  const state = { ...EMPTY_STATE, appliedIndex: 1, timeMs: 500 };
  const entries = [batch(1, 500), batch(2, 700), batch(3, 791), empty(4)];
  assertEquals(newestTimeMs(logOf(entries), state), 791);
  assertEquals(newestTimeMs(logOf([batch(1, 500), empty(2)]), state), 500);
});

Deno.test("log clock: an entry that arrives between two ticks gains no time", () => {
  const time = new LogClock({
    tickMs: TICK_MS,
    sinceTickMs: () => 30,
    timeMs: 0,
  });
  time.received([batch(1, 1000)]);
  assertEquals(time.nextEntryMs, 1000);
});
