/** The clock with which calls are measured. */

import { assertEquals, assertGreater } from "@std/assert";
import { setTimeout as delay } from "node:timers/promises";
import { BatchClock } from "../../service/server/call_statistics.ts";

Deno.test("batch clock: a call that ends in a later callback has a duration", async () => {
  const clock = new BatchClock();
  const startMs = clock.nowMs;
  while (performance.now() === startMs);
  assertEquals(clock.nowMs, startMs);
  await delay(0);
  assertGreater(clock.nowMs, startMs);
});
