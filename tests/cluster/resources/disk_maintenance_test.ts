/** When a node counts its disk as full, for scripted amounts of free space. */

import { assertEquals } from "@std/assert";
import { LIMITS, MIB } from "../../../base/limits.ts";
import type { LogFields } from "../../../base/monitoring/log.ts";
import { Scheduler } from "../../../base/resources/scheduler.ts";
import { ReplicaStorage } from "../../../cluster/disk/replica_storage.ts";
import { DiskMaintenance } from "../../../cluster/resources/disk_maintenance.ts";
import type { ReplicaWithFile } from "../../../cluster/resources/defragment.ts";
import { simpleConfiguration } from "../../../replicate/members.ts";
import { IndexMemory, MemoryShare } from "../../../store/lsm/memory.ts";
import { ManualClock } from "../../harness/manual_clock.ts";
import { journalInMemory } from "../disk/segments_in_memory.ts";
import { versionAt } from "../disk/sqlite_rows.ts";

/** The maintenance of a node with 512 MiB of memory, and the lines that it logs. */
function node(replicas: ReplicaWithFile[] = []) {
  const log: string[] = [];
  const warnings: LogFields[] = [];
  const releases = { count: 0 };
  const clock = new ManualClock();
  const files = {
    journal: journalInMemory(),
    spareBytes: Infinity,
    indexMemory: new IndexMemory(512 * MIB),
    reserve: { provideFor() {}, unclaimedBytes: 0, roomBytes: Infinity },
  };
  const maintenance = new DiskMaintenance({
    directory: "data",
    files,
    scheduler: new Scheduler(clock),
    memoryBytesMax: 512 * MIB,
    replicas: () => replicas,
    isReplicaWaiting: () => false,
    isReplicaOpening: () => false,
    releaseJournal: () => releases.count++,
    logger: {
      info: () => log.push("space"),
      warn(_text, fields = {}) {
        log.push("full");
        warnings.push(fields);
      },
    },
  });
  /** Lets ticks pass with this much free space. */
  const run = (spareMib: number, ticks: number) => {
    files.spareBytes = spareMib * MIB;
    files.reserve.roomBytes = files.spareBytes + LIMITS.commitReserveBytes;
    for (let tick = 0; tick < ticks; tick++) maintenance.tick();
  };
  return { maintenance, files, log, warnings, releases, clock, run };
}

/** A replica whose open transaction has this size. */
function replicaWithChanges(mib: number): ReplicaWithFile {
  const disk = new ReplicaStorage({
    path: ":memory:",
    journal: journalInMemory(),
    bootstrap: simpleConfiguration(["a"]),
  });
  disk.rows.appendVersion(versionAt(1, new Uint8Array(mib * MIB)));
  return {
    disk,
    merges: { isMerging: false, mergeAhead: () => false, purge() {} },
    isHalted: false,
    guard: (run) => run(),
    removeCompactedRows: () => false,
  };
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

Deno.test("disk maintenance: a full node logs how much space its reserve will take first", () => {
  const { files, warnings, run } = node();
  files.reserve.unclaimedBytes = 3000 * MIB;
  run(0, 10);
  assertEquals(warnings, [{ reserveLacksBytes: 3000 * MIB }]);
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
  const steps = [5000, 500, 40, 0, -20, -40, 0].map((spareMib) => {
    run(spareMib, 10);
    return maintenance.room.level;
  });
  assertEquals(steps, [
    "ample",
    "limited",
    "tight",
    "full",
    "reserveLow",
    "noDeleteRoom",
    "full",
  ]);
});

Deno.test("disk maintenance: the journal is released in the tick in which the disk becomes tight", () => {
  const replica = replicaWithChanges(1);
  const { releases, run } = node([replica]);
  const counts = [500, 100, 50, 40].map((spareMib) => {
    run(spareMib, 1);
    return releases.count;
  });
  assertEquals(counts, [0, 0, 1, 1]);
  replica.disk.close();
});

Deno.test("disk maintenance: many replicas together keep only a share of the memory uncommitted", () => {
  const replicas: ReplicaWithFile[] = [];
  const { run } = node(replicas);
  const dueAfterAdding = (mib: number) => {
    replicas.push(replicaWithChanges(mib));
    run(5000, 1);
    return replicas.map(({ disk }) => disk.isCommitDue);
  };
  assertEquals([1, 4, 4].map(dueAfterAdding), [
    [false],
    [false, false],
    [false, true, true],
  ]);
  for (const { disk } of replicas) disk.close();
});

Deno.test("disk maintenance: on a tight disk, many small commits don't pile up until they need much of the reserve", async () => {
  const replicas = Array.from({ length: 64 }, () => replicaWithChanges(0.125));
  const { maintenance, clock, run } = node(replicas);
  run(50, 1);
  assertEquals(maintenance.room.level, "tight");
  await clock.finish();
  const pausesMs = clock.delaysMs.filter((delayMs) => delayMs > 0);
  run(0, 10); // Another program has taken the free space.
  assertEquals(maintenance.room.level, "full");
  assertEquals(pausesMs, [], "writes would outrun commits that pause");
  for (const { disk } of replicas) disk.close();
});

Deno.test("disk maintenance: a disk that fills at once has room for deletes if the pending commits fit one by one", () => {
  const acceptsDeletes = (changesMib: number[]) => {
    const replicas = changesMib.map(replicaWithChanges);
    const { maintenance, run } = node(replicas);
    run(0, 1);
    const { room } = maintenance;
    for (const { disk } of replicas) disk.close();
    return !room.is("noDeleteRoom");
  };
  // The reserve has 40 MiB more than a compaction needs.
  const many = (count: number) => new Array<number>(count).fill(1);
  assertEquals([many(30), many(40), [30]].map(acceptsDeletes), [
    true,
    false,
    false,
  ]);
});

Deno.test("disk maintenance: groups share the room for deletes, which leaves out pending commits and a compaction", () => {
  const replicas = [1, 2].map(replicaWithChanges);
  const { maintenance, run } = node(replicas);
  const shares = [5000, 100, 0, -30, -35].map((spareMib) => {
    run(spareMib, 10);
    return Math.ceil(maintenance.room.deleteBytes / MIB);
  });
  assertEquals(shares, [Infinity, 17, 5, 1, 0]);
  for (const { disk } of replicas) disk.close();
});

Deno.test("disk maintenance: followers wait only for a compaction that is about to lose its room", () => {
  const replica = replicaWithChanges(0);
  const { disk } = replica;
  const { maintenance, run } = node([replica]);
  const waits = () =>
    [-45, -55].map((spareMib) => {
      run(spareMib, 10);
      return maintenance.room.is("compactionAtRisk");
    });
  assertEquals(waits(), [false, false]);
  disk.saveStoreState({ ...disk.storeState, compactRevision: 1 });
  assertEquals(waits(), [false, true]);
  disk.close();
});

Deno.test("disk maintenance: the memtables shrink with the room, so that their merges fit", () => {
  const { files: { indexMemory }, run } = node();
  indexMemory.report(new MemoryShare(indexMemory), 30 * MIB);
  const sizes = [5000, 56, -40, -64].map((spareMib) => {
    run(spareMib, 10);
    return indexMemory.memtableBytesMax / MIB;
  });
  assertEquals(sizes, [32, 10, 2, 2]);
});
