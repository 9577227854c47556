import { assertEquals, assertLessOrEqual } from "@std/assert";
import type { Clock } from "../../base/time/clock.ts";
import { Ticker } from "../../cluster/ticker.ts";
import { Clock as Events } from "../sim/clock.ts";

/** A started ticker with 50 ms per tick, which records when its ticks run. */
function start(dueTicks: number) {
  const events = new Events();
  const node = { dueTicks, ticksMs: [] as number[], lateMs: 0, stalledMs: 0 };
  const nowMs = () => events.nowMs + node.stalledMs;
  const after = (delayMs: number, run: () => void) => {
    let isCancelled = false;
    events.after(delayMs, () => isCancelled || run());
    return () => isCancelled = true;
  };
  const afterPoll = (run: () => void) => after(0, run);
  const ticker = new Ticker({
    clock: { nowMs, after, afterPoll } as Partial<Clock> as Clock,
    settings: { tickMs: 50, electionTicksMin: 10 },
    onTick: () => node.ticksMs.push(nowMs()),
    afterTicks: (lateMs) => node.lateMs += lateMs,
    ticksUntilDue: () => node.dueTicks,
  });
  ticker.start();
  const runUntil = (timeMs: number) => {
    while (events.step(timeMs));
  };
  return { node, ticker, runUntil };
}

Deno.test("ticker: a node sleeps until its deadline, and neither loses a tick nor counts as late", () => {
  const { node, runUntil } = start(2);
  runUntil(250);
  node.dueTicks = 1;
  runUntil(450);
  assertEquals(node.ticksMs, [50, 150, 150, 250, 250, 350, 350, 400, 450]);
  assertEquals(node.lateMs, 0);
  node.stalledMs = 30;
  runUntil(500);
  assertEquals(node.lateMs, 30);
});

Deno.test("ticker: a node without a deadline ticks when messages arrive, or after its longest sleep", () => {
  const { node, ticker, runUntil } = start(Infinity);
  for (const timeMs of [20, 120, 220]) {
    runUntil(timeMs);
    ticker.onMessages();
  }
  runUntil(450);
  assertEquals(node.ticksMs, [50, 120, 220, 220, 350, 350, 350]);
});

Deno.test("ticker: a new deadline shortens the sleep, also if it has passed already", () => {
  const { node, ticker, runUntil } = start(Infinity);
  runUntil(60);
  ticker.wakeFor({ ticksUntilDue: 2 });
  ticker.wakeFor({ ticksUntilDue: 3 });
  runUntil(260);
  ticker.wakeFor({ ticksUntilDue: -5 });
  runUntil(350);
  assertEquals(node.ticksMs, [50, 150, 150, 261, 261]);
});

Deno.test("ticker: the time that it counts never runs faster than the clock, however late its timer is", () => {
  for (const dueTicks of [1, 2, Infinity]) {
    for (const lateMs of [10, 40, 90, 140, 1020]) {
      const { node, ticker, runUntil } = start(dueTicks);
      const countedMs = () => 50 * node.ticksMs.length + ticker.sinceTickMs;
      runUntil(149);
      node.stalledMs = lateMs;
      const beforeMs = countedMs();
      runUntil(1149);
      assertLessOrEqual(countedMs() - beforeMs, 1000, `${dueTicks}, ${lateMs}`);
    }
  }
});

Deno.test("ticker: a stall counts as two ticks, however long the node meant to sleep", () => {
  for (const dueTicks of [1, 2, Infinity]) {
    const { node, ticker, runUntil } = start(dueTicks);
    ticker.onMessages();
    runUntil(50);
    node.stalledMs = 10_000;
    node.ticksMs.length = 0;
    ticker.onMessages();
    runUntil(100);
    assertEquals(node.ticksMs.length, 2);
    ticker.stop();
    node.ticksMs.length = 0;
    runUntil(1000);
    assertEquals(node.ticksMs, []);
  }
});
