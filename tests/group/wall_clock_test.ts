import { assertEquals } from "@std/assert";
import { majorityWallMs } from "../../cluster/group/wall_clock.ts";

const NOW_MS = 1_000_000;
const FAR_MS = 500_000;

/** The first clock is the replica's own. */
function wallMs(...clocks: (number | null)[]): number | null {
  const voters = clocks.map((_, at) => `${at}`);
  return majorityWallMs(
    { voters, votersOutgoing: [], learners: [], learnersNext: [] },
    {
      own: "0",
      wallMsOf: (id) => clocks[Number(id)]!,
      reachedMs: NOW_MS - 5000,
    },
  );
}

Deno.test("wall_clock: a replica ignores one wrong clock, even its own", () => {
  for (const wrongMs of [NOW_MS + FAR_MS, NOW_MS - FAR_MS]) {
    assertEquals(wallMs(wrongMs, NOW_MS, NOW_MS), NOW_MS);
    assertEquals(wallMs(NOW_MS, wrongMs, NOW_MS), NOW_MS);
  }
  // While a node is down, keys may expire late, but never early, and time doesn't go back.
  assertEquals(wallMs(NOW_MS + FAR_MS, NOW_MS, null), NOW_MS);
  assertEquals(wallMs(NOW_MS - FAR_MS, NOW_MS, null), NOW_MS - 5000);
  assertEquals(wallMs(NOW_MS, null, null), null);
});

Deno.test("wall_clock: the own clock counts if it is near the others", () => {
  assertEquals(wallMs(NOW_MS, NOW_MS - 100, NOW_MS - 200), NOW_MS);
});
