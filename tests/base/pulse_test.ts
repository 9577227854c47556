import { assertEquals } from "@std/assert";
import { LINGER_MS, PulseState } from "../../base/pulse.ts";

const ROUND_MS = 100;

/** Both threads' views of one state. A round returns true if the watchdog sends a pulse. */
function threads() {
  const main = new PulseState(), watchdog = new PulseState(main.memory);
  let wallMs = Date.UTC(2027, 0);
  const round = ({ overdueMs = 0, cpuMs = 33, hasBacklog = false } = {}) => {
    wallMs += ROUND_MS;
    main.report(wallMs - overdueMs, { hasBacklog });
    return watchdog.round({ wallMs, passedMs: ROUND_MS, cpuMs });
  };
  return { main, round };
}

Deno.test("pulse: a busy node that is on time sends none", () => {
  assertEquals(threads().round({ overdueMs: 20, cpuMs: 100 }), false);
});

Deno.test("pulse: a stall or a backlog causes pulses, for a limited time", () => {
  for (const cause of [{ overdueMs: 60 }, { hasBacklog: true, cpuMs: 0 }]) {
    const { round } = threads();
    const sent = [round(cause), ...Array.from({ length: 50 }, () => round())];
    assertEquals(sent, sent.map((_, at) => at * ROUND_MS < LINGER_MS));
  }
});

Deno.test("pulse: a node that waits for its disk sends none, even with a backlog", () => {
  const { round } = threads();
  assertEquals(round({ hasBacklog: true }), true);
  assertEquals(round({ hasBacklog: true, overdueMs: 60, cpuMs: 2 }), false);
});

Deno.test("pulse: none follows the end of the stream", () => {
  const { main, round } = threads();
  main.close();
  assertEquals(round({ hasBacklog: true }), false);
});
