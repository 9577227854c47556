import { assertEquals } from "@std/assert";
import { majorityWallMs } from "../../../cluster/group/wall_clock.ts";
import { PeerClocks } from "../../../cluster/peer_clocks.ts";
import { simpleConfiguration } from "../../../replicate/members.ts";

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

Deno.test("wall_clock: a node that is alone follows a jump only if it lasts, or another node confirms it", () => {
  for (const jumpMs of [FAR_MS, -FAR_MS]) {
    let [nowMs, errorMs] = [NOW_MS, 0];
    const clocks = new PeerClocks(
      { nowMs: () => nowMs, wallMs: () => nowMs + errorMs },
      { nodeId: "n1", tickMs: 50, clockHoldMs: 10_000 },
    );
    const errorAfter = (passedMs: number) => {
      nowMs += passedMs;
      return majorityWallMs(simpleConfiguration(["n1"]), {
        own: "n1",
        wallMsOf: (member, isAlone) => clocks.wallMsOf(member, isAlone),
        reachedMs: 0,
      })! - nowMs;
    };
    errorMs = jumpMs;
    assertEquals([errorAfter(50), errorAfter(9000)], [0, 0]);
    errorMs = 0;
    assertEquals(errorAfter(50), 0);
    errorMs = jumpMs;
    assertEquals([50, 9999, 1].map(errorAfter), [0, 0, jumpMs]);
    errorMs = 0;
    assertEquals(errorAfter(50), jumpMs);
    clocks.received("n2", nowMs);
    assertEquals(errorAfter(50), 0);
  }
});
