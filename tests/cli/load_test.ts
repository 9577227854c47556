/** The load generator and its histogram. */

import {
  assertEquals,
  assertGreater,
  assertGreaterOrEqual,
  assertLess,
  assertRejects,
} from "@std/assert";
import { closedLoop, Histogram } from "../../cli/load.ts";
import { openLoop } from "../../scripts/bench/open_loop.ts";
import { FakeTime } from "../client/fake_time.ts";

Deno.test("load: quantiles are at most 1% off", () => {
  const histogram = new Histogram();
  assertEquals(histogram.quantile(0.5), 0);
  for (let ms = 1; ms <= 1000; ms++) histogram.add(ms);
  const near = (quantile: number, exact: number) =>
    Math.abs(histogram.quantile(quantile) / exact - 1) <= 0.01;
  assertEquals([near(0.5, 500), near(0.99, 990)], [true, true]);
  assertEquals([histogram.max, histogram.quantile(1)], [1000, 1000]);
  const { count, perSecond, p50Ms, p99Ms } = histogram.sample(500);
  assertEquals([count, perSecond], [1000, 2000]);
  assertEquals([p50Ms, p99Ms], [0.5, 0.99].map((q) => histogram.quantile(q)));
});

Deno.test("load: in an open loop, latency counts from the time an operation was due", async () => {
  let issued = 0;
  const stallMs = 40;
  const sample = await openLoop(() => {
    if (issued++ === 0) {
      // Block the client, so that later operations start late.
      const endMs = performance.now() + stallMs;
      while (performance.now() < endMs);
    }
    return Promise.resolve();
  }, { perSecond: 1000, forMs: 60 });
  assertEquals(sample.count, 60);
  assertEquals(issued, 60);
  assertGreaterOrEqual(sample.maxMs, stallMs);
  // About 40 of the 60 operations started late, by 20 ms on average.
  assertGreater(sample.p50Ms, 5);
});

Deno.test("load: a closed loop keeps exactly `inFlight` operations in flight", async () => {
  let now = 0;
  let highest = 0;
  const seen = new Set<number>();
  using time = new FakeTime();
  const loop = closedLoop(async (n) => {
    seen.add(n);
    highest = Math.max(highest, ++now);
    await new Promise((resolve) => setTimeout(resolve, 1));
    now--;
  }, { inFlight: 7, forMs: 30 });
  await time.advance(30);
  const sample = await loop;
  assertEquals(highest, 7);
  assertEquals(now, 0);
  assertEquals(seen.size, sample.count);
  assertEquals(sample.count, 7 * 30);
});

Deno.test("load: a load generator rejects only after all operations in flight have ended", async () => {
  for (const end of [{ forMs: 60_000 }, { count: 500 }]) {
    let now = 0;
    let issued = 0;
    const loop = closedLoop(async (n) => {
      issued++;
      now++;
      await new Promise((resolve) => setTimeout(resolve, 1 + n % 5));
      now--;
      if (n === 12) throw new Error("no twelfth");
    }, { inFlight: 5, ...end });
    await assertRejects(() => loop, Error, "no twelfth");
    assertEquals(now, 0);
    // No operation starts after the failure.
    assertLess(issued, 50);
  }
});
