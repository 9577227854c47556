import { assertEquals } from "@std/assert";
import { DISK_BOUNDS_S, Histogram } from "../../../base/monitoring/metrics.ts";
import { MIB } from "../../../base/limits.ts";
import {
  type DiskWork,
  PendingSyncs,
} from "../../../base/files/pending_syncs.ts";
import { SlowDisk } from "../../../cluster/monitoring/slow_disk.ts";

const TICK_MS = 50;

/** A disk on a node with an election timeout of 500 ms. */
function newDisk() {
  const syncs = new Histogram(DISK_BOUNDS_S);
  let nowMs = 0;
  const pending = new PendingSyncs(() => nowMs);
  /** The values of `isHung` that the node was told about. */
  const changes: boolean[] = [];
  const disk: SlowDisk = new SlowDisk({
    syncs,
    pending,
    settings: { tickMs: TICK_MS, electionTicksMin: 10, requestTimeoutMs: 5000 },
    directory: "d",
    logger: { info() {}, warn() {} },
    onHungChanged: () => changes.push(disk.isHung),
  });
  /** Lets time pass, with its ticks. */
  const pass = (ms: number) => {
    for (const endMs = nowMs + ms; nowMs < endMs; nowMs += TICK_MS) disk.tick();
  };
  /** Runs work that takes this long. Returns true if the disk has hung meanwhile. */
  const hangsIn = (ms: number, work?: DiskWork) => {
    const end = pending.begin(work);
    pass(ms);
    const { isHung } = disk;
    end();
    pass(TICK_MS);
    return isHung;
  };
  /** Runs some ticks, each with one sync of this duration. */
  const run = (ticks: number, syncMs: number) => {
    for (let tick = 0; tick < ticks; tick++) {
      syncs.observe(syncMs / 1000);
      disk.tick();
    }
  };
  return { disk, run, pending, changes, pass, hangsIn };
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
  const { disk, run, hangsIn } = newDisk();
  assertEquals(hangsIn(3000), false);
  run(1, 3000);
  assertEquals(
    [disk.warning, disk.isSlow],
    ["its disk has stalled for 3000 ms", false],
  );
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

Deno.test("slow disk: one sync that doesn't end is a hang, although others end", () => {
  const { pending, changes, hangsIn, pass } = newDisk();
  const end = pending.begin();
  for (let count = 0; count < 120; count++) hangsIn(TICK_MS);
  assertEquals(changes, [true]);
  end();
  pass(TICK_MS);
  assertEquals(changes, [true, false]);
});

Deno.test("slow disk: a disk that is always slow hangs at most once", () => {
  const hangs = (ms: number) => {
    const { hangsIn } = newDisk();
    return [hangsIn(ms), hangsIn(ms), hangsIn(8 * ms, { syncs: 8 })];
  };
  assertEquals(hangs(1000), [false, false, false]);
  assertEquals(hangs(6000), [true, false, false]);
});

Deno.test("slow disk: a large sync gets more time, but neither it nor a hang excuses any wait", () => {
  const { hangsIn } = newDisk();
  assertEquals(hangsIn(60_000, { bytes: 2000 * MIB }), false);
  assertEquals([hangsIn(60_000), hangsIn(60_000)], [true, true]);
});
