/** The sizes of a replica's real files, while the maintenance of its node gets ticks. */

import { assert, assertEquals, assertLessOrEqual } from "@std/assert";
import { DatabaseSync } from "node:sqlite";
import { KIB, MIB } from "../../../base/limits.ts";
import { Scheduler } from "../../../base/resources/scheduler.ts";
import { SHRINK_BYTES_MAX } from "../../../cluster/disk/commits.ts";
import { fileBytes } from "../../../cluster/disk/free_space.ts";
import { ReplicaStorage } from "../../../cluster/disk/replica_storage.ts";
import { DiskMaintenance } from "../../../cluster/resources/disk_maintenance.ts";
import { simpleConfiguration } from "../../../replicate/members.ts";
import { IndexMemory } from "../../../store/lsm/memory.ts";
import { ManualClock } from "../../harness/manual_clock.ts";
import { directoryTest } from "../../harness/needs.ts";
import { journalInMemory } from "../disk/segments_in_memory.ts";
import { versionAt, walSynced } from "../disk/sqlite_rows.ts";

const valueAt = (position: number) => new Uint8Array(MIB).fill(position);

/** A replica that has stored `count` values of 1 MiB in one commit, and removed the older half. */
function halfEmpty(directory: string, count: number) {
  const path = `${directory}/default.db`;
  const journal = journalInMemory();
  const bootstrap = simpleConfiguration(["a"]);
  const disk = new ReplicaStorage({ path, journal, bootstrap });
  for (let position = 1; position <= count; position++) {
    disk.rows.appendVersion(versionAt(position, valueAt(position)));
  }
  disk.commitBlocking();
  for (let position = 1; position <= count / 2; position++) {
    disk.rows.removeVersions([position]);
  }
  disk.commitBlocking();
  const replica = {
    disk,
    merges: {
      isMerging: false,
      mergeAhead: () => false,
      purge() {},
    },
    isHalted: false,
    guard: (run: () => void) => run(),
    removeCompactedRows: () => false,
  };
  const clock = new ManualClock();
  const files = {
    journal,
    spareBytes: Infinity,
    indexMemory: new IndexMemory(512 * MIB),
    reserve: { provideFor() {}, unclaimedBytes: 0, roomBytes: Infinity },
  };
  const maintenance = new DiskMaintenance({
    directory,
    files,
    scheduler: new Scheduler(clock),
    replicas: () => [replica],
    isReplicaWaiting: () => false,
    isReplicaOpening: () => false,
    releaseJournal() {},
    logger: { info() {}, warn() {} },
  });
  const mib = () => (fileBytes(path) + fileBytes(`${path}-wal`)) / MIB;
  /** Lets 300 ticks pass, and returns the size of the files in whole MiB. */
  const run = async (onTick = () => {}) => {
    for (let tick = 0; tick < 300; tick++) {
      onTick();
      maintenance.tick();
      await clock.finish();
      await walSynced(disk.rows);
    }
    return Math.floor(mib());
  };
  return { disk, files, mib, run, [Symbol.dispose]: () => disk.close() };
}

directoryTest(
  "file shrinker: an idle file and its log return their space in steps, and keep all rows",
  async (directory) => {
    using file = halfEmpty(directory, 48);
    const sizes: number[] = [];
    assertEquals(await file.run(() => sizes.push(file.mib())), 24);
    const steps = sizes.slice(1).map((mib, at) => sizes[at]! - mib);
    assert(Math.max(...steps) < 40, `${steps}`);
    const { rows } = file.disk;
    rows.verify();
    for (let position = 25; position <= 48; position++) {
      assertEquals(rows.readVersion(position).value.at(-1), position);
    }
  },
);

directoryTest(
  "file shrinker: a busy file keeps the pages that it will reuse, unless the disk is tight",
  async (directory) => {
    using file = halfEmpty(directory, 8);
    const write = () => file.disk.appendedBytes += 64 * KIB;
    assertEquals(await file.run(write), 16);
    file.files.spareBytes = 10 * MIB;
    assertEquals(await file.run(write), 4);
  },
);

for (const [state, spareBytes] of [["ample", Infinity], ["full", 0]] as const) {
  directoryTest(
    `file shrinker: moved pages don't pile up behind a reader: ${state} disk`,
    async (directory) => {
      using file = halfEmpty(directory, 16);
      file.disk.makeSpace();
      file.files.spareBytes = spareBytes;
      using reader = new DatabaseSync(file.disk.path, { readOnly: true });
      reader.exec("BEGIN; SELECT count(*) FROM event");
      const before = file.mib();
      assert(await file.run() < before + 3, `${before} to ${file.mib()} MiB`);
      reader.exec("COMMIT");
      assertEquals(await file.run(), 8);
    },
  );
}

directoryTest(
  "file shrinker: waits for the end of a log entry",
  async (directory) => {
    using file = halfEmpty(directory, 8);
    file.disk.isInEntry = true;
    assertEquals(await file.run(), 16);
    file.disk.isInEntry = false;
    assertEquals(await file.run(), 4);
  },
);

directoryTest(
  "file shrinker: moved pages don't pile up in memory while the commit waits",
  async (directory) => {
    using file = halfEmpty(directory, 48);
    const { disk } = file;
    disk.makeSpace();
    // The commit must wait for the journal, which doesn't sync this entry.
    const data = new Uint8Array(1);
    disk.appendEntries([{ index: 1, term: 1, type: "batch", data }], null);
    disk.saveStoreState({ ...disk.storeState, appliedIndex: 1 });
    const before = disk.rows.file.freeBytes;
    await file.run();
    const movedBytes = before - disk.rows.file.freeBytes;
    assertLessOrEqual(movedBytes, SHRINK_BYTES_MAX);
    disk.sync();
    assertEquals(await file.run(), 24);
  },
);
