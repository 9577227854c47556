/** When a node counts its disk as full, for scripted amounts of free space. */

import { assertEquals } from "@std/assert";
import { SYSTEM_CLOCK } from "../../base/clock.ts";
import { MIB } from "../../base/limits.ts";
import { Scheduler } from "../../base/scheduler.ts";
import { DiskMaintenance } from "../../cluster/disk_maintenance.ts";
import { journalInMemory } from "./disk/segments_in_memory.ts";

/** The maintenance of a node without replicas, and the lines that it logs. */
function node() {
  const log: string[] = [];
  const files = {
    journal: journalInMemory(),
    spareBytes: Infinity,
    reserve: { provideFor() {} },
  };
  const maintenance = new DiskMaintenance({
    directory: "data",
    files,
    scheduler: new Scheduler(SYSTEM_CLOCK),
    replicas: () => [],
    isReplicaWaiting: () => false,
    isReplicaOpening: () => false,
    releaseJournal() {},
    logger: { info: () => log.push("space"), warn: () => log.push("full") },
  });
  /** Lets ticks pass with this much free space. */
  const run = (spareMib: number, ticks: number) => {
    files.spareBytes = spareMib * MIB;
    for (let tick = 0; tick < ticks; tick++) maintenance.tick();
  };
  return { maintenance, log, run };
}

Deno.test("disk maintenance: a full disk stays full until it has had much room for a while", () => {
  const { maintenance, log, run } = node();
  for (let round = 0; round < 5; round++) {
    run(3, 10);
    run(20, 200); // The pending commits have ended, and the journal has shrunk.
    run(500, 10); // Another program has replaced a large file.
  }
  assertEquals([log, maintenance.writeRefusal === null], [["full"], false]);
  run(30, 20);
  assertEquals([log, maintenance.writeRefusal], [["full", "space"], null]);
  run(5, 200);
  assertEquals(log, ["full", "space"]);
});

Deno.test("disk maintenance: a little space is enough if it hasn't come free by itself", () => {
  const { log, run } = node();
  run(0, 100);
  run(7, 100);
  assertEquals(log, ["full"]);
  run(9, 20);
  assertEquals(log, ["full", "space"]);
});

Deno.test("disk maintenance: a node saves space first, then refuses data, then protects its reserve", () => {
  const { maintenance, run } = node();
  const steps = [500, 40, 0, -20, 0].map((spareMib) => {
    run(spareMib, 10);
    const { isTight, writeRefusal, isReserveLow } = maintenance;
    return [isTight, writeRefusal !== null, isReserveLow].filter(Boolean)
      .length;
  });
  assertEquals(steps, [0, 1, 2, 3, 2]);
});
