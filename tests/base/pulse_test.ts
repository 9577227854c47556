import { assertEquals } from "@std/assert";
import { LINGER_MS, PulseState } from "../../base/pulse.ts";

const STEP_MS = 100;

/** Both threads' views of one state. A step returns true if the watchdog sends a pulse. */
function threads() {
  const main = new PulseState(), watchdog = new PulseState(main.memory);
  let wallMs = Date.UTC(2027, 0);
  const step = ({ overdueMs = 0, cpuMs = 33, hasBacklog = false } = {}) => {
    wallMs += STEP_MS;
    main.report(wallMs - overdueMs, { hasBacklog });
    return watchdog.step({ wallMs, passedMs: STEP_MS, cpuMs });
  };
  return { main, step };
}

Deno.test("pulse: a busy node that is on time sends none", () => {
  assertEquals(threads().step({ overdueMs: 20, cpuMs: 100 }), false);
});

Deno.test("pulse: a stall or a backlog causes pulses, for a limited time", () => {
  for (const cause of [{ overdueMs: 60 }, { hasBacklog: true, cpuMs: 0 }]) {
    const { step } = threads();
    const sent = [step(cause), ...Array.from({ length: 50 }, () => step())];
    assertEquals(sent, sent.map((_, at) => at * STEP_MS < LINGER_MS));
  }
});

Deno.test("pulse: a node that waits for its disk sends none, even with a backlog", () => {
  const { step } = threads();
  assertEquals(step({ hasBacklog: true }), true);
  assertEquals(step({ hasBacklog: true, overdueMs: 60, cpuMs: 2 }), false);
});

Deno.test("pulse: none follows the end of the stream", () => {
  const { main, step } = threads();
  main.close();
  assertEquals(step({ hasBacklog: true }), false);
});
