import { assertEquals, assertLess, assertRejects } from "@std/assert";
import { delay, performance, wallClockMs } from "../../../base/time/timer.ts";
import { Deadline } from "../../../client/transport/deadline.ts";

const HOUR_MS = 3_600_000;

/** Replaces the globals as Jest and Vitest do: no timer fires, and the clocks stand still. */
function fakeGlobals(): Disposable {
  const fakes = {
    setTimeout() {},
    setInterval() {},
    clearTimeout() {},
    clearInterval() {},
    performance: { now: () => HOUR_MS },
    Date: { now: () => Number.MAX_SAFE_INTEGER },
  };
  const stack = new DisposableStack();
  for (const [name, value] of Object.entries(fakes)) {
    const real = Object.getOwnPropertyDescriptor(globalThis, name)!;
    Object.defineProperty(globalThis, name, { value, configurable: true });
    stack.defer(() => void Object.defineProperty(globalThis, name, real));
  }
  return stack;
}

Deno.test("timer: under fake timers, a pause ends, a call times out, and the clocks are real", async () => {
  const RealDate = Date;
  const realPerformance = globalThis.performance;
  using _ = fakeGlobals();
  await delay(1);
  const never = new Promise(() => {});
  const waiting = new Deadline({ timeoutMs: 1 }).wait(never, "No response");
  const { message } = await assertRejects(() => waiting, Error);
  assertEquals(message.split(".")[0], "No response within 1 ms");
  assertLess(performance.now() - realPerformance.now(), 1);
  assertLess(wallClockMs() - RealDate.now(), 1);
});
