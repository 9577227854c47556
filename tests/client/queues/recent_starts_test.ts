import { assertEquals } from "@std/assert";
import { RecentStarts } from "../../../client/queues/recent_starts.ts";

/** At a limit of 2 a second, returns `+` for each start that is admitted, and else `-`. */
function admitted(deliveriesMs: number[], startsMs: number[]): string {
  const starts = new RecentStarts();
  return deliveriesMs.map((deliveredAtMs, at) => {
    const start = { deliveredAtMs, startMs: startsMs[at]! };
    return starts.admit(start, { count: 2, perMs: 1000 }) ? "+" : "-";
  }).join("");
}

Deno.test("recent_starts: deliveries that a network releases together keep the limit", () => {
  const deliveriesMs = [0, 0, 1000, 2000, 2899, 2900, 2900, 3900];
  const startsMs = [2000, 2000, 2000, 2000, 2899, 2900, 2900, 3000];
  assertEquals(admitted(deliveriesMs, startsMs), "++---++-");
});

Deno.test("recent_starts: a limit that was set anew begins a new period", () => {
  assertEquals(admitted([0, 0, 300], [5, 5, 305]), "+++");
});
