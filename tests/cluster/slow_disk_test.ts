import { assertEquals } from "@std/assert";
import { DISK_BOUNDS_S, Histogram } from "../../base/metrics.ts";
import { SlowDisk } from "../../cluster/slow_disk.ts";

/** A disk on a node with an election timeout of 500 ms. */
function newDisk() {
  const syncs = new Histogram(DISK_BOUNDS_S);
  const logger = { info() {}, warn() {} };
  const disk = new SlowDisk({
    syncs,
    electionTimeoutMs: 500,
    directory: "d",
    logger,
  });
  /** Runs some ticks, each with one sync of this duration. */
  const run = (ticks: number, syncMs: number) => {
    for (let tick = 0; tick < ticks; tick++) {
      syncs.observe(syncMs / 1000);
      disk.tick();
    }
  };
  return { disk, run };
}

Deno.test("slow disk: only slow syncs in a row count, and recovery takes long", () => {
  const { disk, run } = newDisk();
  for (let round = 0; round < 10; round++) {
    run(1, 200);
    run(1, 1);
  }
  assertEquals(disk.isSlow, false);
  run(10, 200);
  assertEquals(disk.isSlow, true);
  run(100, 1);
  assertEquals(disk.isSlow, true);
  run(1000, 1);
  assertEquals(disk.isSlow, false);
});

Deno.test("slow disk: a single stall causes a warning, but the node may still lead", () => {
  const { disk, run } = newDisk();
  run(1, 3000);
  assertEquals([disk.warning, disk.isSlow], [
    "its disk has stalled for 3000 ms",
    false,
  ]);
  run(1000, 1);
  assertEquals(disk.warning, "");
});

Deno.test("slow disk: a leader gives up later than a follower declines, and recovers earlier", () => {
  const { disk, run } = newDisk();
  const states = [[6, 200], [6, 200], [100, 1], [300, 1], [300, 1]].map(
    ([ticks, syncMs]) => {
      run(ticks!, syncMs!);
      return disk.mustHandOver
        ? "hands over"
        : disk.isSlow
        ? "declines"
        : "fit";
    },
  );
  assertEquals(states, [
    "declines",
    "hands over",
    "hands over",
    "declines",
    "fit",
  ]);
});
