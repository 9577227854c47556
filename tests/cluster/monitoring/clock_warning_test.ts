import { assertEquals, assertStringIncludes } from "@std/assert";
import { ClockWarning } from "../../../cluster/monitoring/clock_warning.ts";

Deno.test("clock warning: the old messages that a node reads after a freeze cause none", () => {
  const lines: string[] = [];
  const log = (text: string) => void lines.push(text);
  const warning = new ClockWarning({ info: log, warn: log });
  const run = (ticks: number, aheadMs: number) => {
    for (let tick = 0; tick < ticks; tick++) {
      warning.update({ aheadMs, isHeld: false });
    }
  };
  // An old reading of another clock is used for 60 ticks at most.
  run(60, 30_000);
  assertEquals([warning.text, warning.aheadMs], ["", 0]);
  run(1, 0);
  run(60, 30_000);
  assertEquals(lines, []);
  run(60, 30_000);
  assertStringIncludes(warning.text, "its clock is");
  assertEquals([lines.length, warning.aheadMs], [1, 30_000]);
});
