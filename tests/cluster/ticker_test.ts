import { assertEquals, assertLessOrEqual } from "@std/assert";
import type { Clock } from "../../base/clock.ts";
import { Ticker, type TickerOptions } from "../../cluster/ticker.ts";
import { Clock as Events } from "../sim/clock.ts";

/** A started ticker with 50 ms per tick, which records when its ticks run. */
function start(role: ReturnType<TickerOptions["idleRole"]>) {
  const events = new Events();
  const node = { role, ticksMs: [] as number[], stalledMs: 0 };
  const nowMs = () => events.nowMs + node.stalledMs;
  const after = (delayMs: number, run: () => void) => {
    let isCancelled = false;
    events.after(delayMs, () => isCancelled || run());
    return () => isCancelled = true;
  };
  const afterPoll = (run: () => void) => after(0, run);
  const ticker = new Ticker({
    clock: { nowMs, after, afterPoll } as Partial<Clock> as Clock,
    settings: { tickMs: 50, heartbeatTicks: 2 },
    onTick: () => node.ticksMs.push(nowMs()),
    afterTicks() {},
    idleRole: () => node.role,
  });
  ticker.start();
  const runUntil = (timeMs: number) => {
    while (events.step(timeMs));
  };
  return { node, ticker, runUntil };
}

Deno.test("ticker: an idle leader has as many ticks as a busy node, and wakes half as often", () => {
  const { node, runUntil } = start("leader");
  runUntil(250);
  node.role = null;
  runUntil(450);
  assertEquals(node.ticksMs, [50, 150, 150, 250, 250, 350, 350, 400, 450]);
});

Deno.test("ticker: an idle follower ticks when heartbeats arrive, and one by one once they stop", () => {
  const { node, ticker, runUntil } = start("follower");
  for (const timeMs of [20, 120, 220]) {
    runUntil(timeMs);
    ticker.onMessages({ isFromLeader: true });
  }
  runUntil(460);
  ticker.onMessages({ isFromLeader: false });
  runUntil(550);
  assertEquals(node.ticksMs, [
    50,
    120,
    220,
    220,
    400,
    400,
    400,
    400,
    450,
    500,
    550,
  ]);
});

Deno.test("ticker: the time that it counts never runs faster than the clock, however late its timer is", () => {
  for (const role of [null, "leader"] as const) {
    for (const lateMs of [10, 40, 90, 140, 1020]) {
      const { node, ticker, runUntil } = start(role);
      const countedMs = () => 50 * node.ticksMs.length + ticker.sinceTickMs;
      runUntil(149);
      node.stalledMs = lateMs;
      const beforeMs = countedMs();
      runUntil(1149);
      assertLessOrEqual(countedMs() - beforeMs, 1000, `${role}, ${lateMs}`);
    }
  }
});

Deno.test("ticker: after a stall, no node catches up on half an election timeout", () => {
  for (const role of [null, "leader", "follower"] as const) {
    const { node, ticker, runUntil } = start(role);
    ticker.onMessages({ isFromLeader: true });
    runUntil(50);
    node.stalledMs = 10_000;
    node.ticksMs.length = 0;
    ticker.onMessages({ isFromLeader: true });
    runUntil(100);
    assertLessOrEqual(node.ticksMs.length, 4);
    ticker.stop();
    node.ticksMs.length = 0;
    runUntil(1000);
    assertEquals(node.ticksMs, []);
  }
});
