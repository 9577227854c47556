import { assertEquals, assertLess } from "@std/assert";
import {
  coarseElapsedMs,
  elapsedMs,
  isJumpPending,
  JUMP_CHECK_MS,
  watchJumps,
} from "../../../client/transport/elapsed_time.ts";
import { FakeTime } from "../fake_time.ts";

Deno.test("elapsed time: it follows the clock that advances more, and rounding doesn't add up", async () => {
  using time = new FakeTime();
  const startMs = elapsedMs();
  time.jump(-60_000);
  for (let step = 0; step < 100; step++) {
    await time.advance(0.7);
    elapsedMs();
  }
  assertLess(Math.abs(elapsedMs() - startMs - 70), 1);
  time.jump(5000);
  assertLess(Math.abs(elapsedMs() - startMs - 5070), 1);
});

Deno.test("elapsed time: a burst of coarse readings misses neither a jump nor a stopped wall clock", async () => {
  using time = new FakeTime();
  const burst = () => Array.from({ length: 100 }, coarseElapsedMs).at(-1)!;
  const startMs = burst();
  time.jump(5000);
  assertEquals(Math.round(coarseElapsedMs() - startMs), 5000);
  burst();
  await time.advance(1000);
  time.jump(-1000);
  assertEquals(Math.round(burst() - startMs), 6000);
});

Deno.test("elapsed time: watchers share a timer, and hear once of each jump ahead", async () => {
  using time = new FakeTime();
  let calls = 0;
  const stops = [watchJumps(() => calls++), watchJumps(() => calls++)];
  assertEquals(time.timers, 1);
  for (const ms of [0, 5000, 0, -60_000, 5000]) {
    calls = 0;
    time.jump(ms);
    assertEquals(isJumpPending(), ms > 0);
    await time.advance(JUMP_CHECK_MS);
    assertEquals(calls, ms > 0 ? 2 : 0);
  }
  for (const stop of stops) stop();
  assertEquals(time.timers, 0);
});
