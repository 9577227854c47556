/** Commits on a real, full file system. */

import { assert, assertEquals, assertRejects } from "@std/assert";
import { gzipSync } from "node:zlib";
import { allSteps } from "../../../base/resources/scheduler.ts";
import { Journal } from "../../../cluster/disk/journal.ts";
import { mergeInBackground } from "../../../cluster/group/background_merge.ts";
import { applyOne, compact, delRange } from "../../store/requests.ts";
import { journalInMemory, SegmentsInMemory } from "./segments_in_memory.ts";
import { MIB } from "../../../base/limits.ts";
import { ReplicaStorage } from "../../../cluster/disk/replica_storage.ts";
import { fileBytes } from "../../../cluster/disk/free_space.ts";
import { DiskReserve } from "../../../cluster/disk/reserve.ts";
import { ObsoleteFiles } from "../../../cluster/disk/obsolete_files.ts";
import { SnapshotWorkers } from "../../../cluster/disk/snapshots.ts";
import { SqliteRows } from "../../../cluster/disk/sqlite.ts";
import { simpleConfiguration } from "../../../replicate/members.ts";
import { IndexMemory } from "../../../store/lsm/memory.ts";
import { directoryTest, needs, tempDir } from "../../harness/needs.ts";
import { mayMount, SmallDisks } from "../../harness/small_disks.ts";
import {
  appendRows,
  assertCommits,
  commitRow,
  countOf,
} from "./sqlite_rows.ts";
import { StoredKeys } from "./stored_keys.ts";
import { reopened } from "../../harness/image.ts";
import { assertKeyIndex } from "../../harness/store.ts";

const ROW_BYTES = 60_000;
const RESERVE_BYTES = 6 * MIB;
/** The test of merges writes more keys than its reserve holds, so a small reserve saves time. */
const MERGE_RESERVE_BYTES = 3 * MIB;
const bootstrap = simpleConfiguration(["a"]);

interface SmallDisk {
  readonly path: string;
  readonly reserve: DiskReserve;
  readonly disks: SmallDisks;
}

function smallDiskTest(
  name: string,
  run: (disk: SmallDisk) => unknown,
  { bytes = 32 * MIB, reserveBytes = RESERVE_BYTES } = {},
): void {
  needs(["read", "write", "mount"], name, async () => {
    await using dir = await tempDir();
    using disks = new SmallDisks(dir.path, { ids: ["a"], bytes });
    const path = disks.dataDir("a");
    const reserve = new DiskReserve(`${path}.reserve`, reserveBytes);
    reserve.refill();
    await run({ path, reserve, disks });
  }, { ignore: !mayMount() });
}

function removeAll(rows: SqliteRows, positions: readonly number[]): void {
  for (let at = 0; at < positions.length;) {
    at += rows.removeVersions(positions.slice(at));
  }
}

smallDiskTest(
  "reserve: commits use it up, then wait for space and lose nothing",
  ({ path, reserve, disks }) => {
    const files = [1, 2].map((at) =>
      new SqliteRows({ path: path + at, reserve, cacheBytes: 16_384 })
    );
    disks.addBallast("a", 0);
    for (
      let round = 1;
      !files.some((one) => one.commits.isPostponed);
      round++
    ) {
      for (const rows of files) commitRow(rows, ROW_BYTES);
      assertEquals(files.map(countOf), [round, round]);
      assert(files.every(({ commits }) => commits.full));
    }
    const rows = files.find((one) => one.commits.isPostponed)!;
    const count = countOf(rows);
    assert(count * ROW_BYTES > RESERVE_BYTES / 8, `${count} commits`);
    const waiting = rows.readVersion(count);
    assert(!rows.commits.exhausted, "deletes and elections still work");
    for (let lease = 0n; lease < 10_000n; lease++) rows.removeLease(lease);
    assert(rows.commits.exhausted, "until they take too much memory");
    disks.dropBallast("a");
    // The first round refills the reserve.
    for (const one of [...files, ...files]) one.commits.checkpoint();
    assertEquals(files.map(({ commits }) => commits.full), [false, false]);
    const restarted = files.map(reopened);
    assertEquals(restarted[files.indexOf(rows)]!.readVersion(count), waiting);
    for (const one of restarted) {
      one.verify();
      one.close();
    }
  },
);

smallDiskTest(
  "reserve: a long entry waits for space without trying again and again, and loses no row",
  ({ path, reserve, disks }) => {
    const count = 50_000;
    const rows = new SqliteRows({ path, reserve });
    disks.addBallast("a", MIB);
    // Each attempt writes all rows, and ends with a release.
    let attempts = 0;
    const release = reserve.release.bind(reserve);
    reserve.release = (bytes) => (attempts++, release(bytes));
    appendRows(rows, count);
    rows.commits.commitBlocking();
    disks.dropBallast("a");
    disks.addBallast("a", RESERVE_BYTES + MIB);
    for (let round = 0; round < 5; round++) rows.commits.checkpoint();
    assertEquals(reserve.missingBytes, 0);
    assert(rows.commits.isPostponed);
    assertEquals(attempts, 2, "one without the reserve, and one with it");
    disks.dropBallast("a");
    for (let round = 0; round < 2; round++) rows.commits.checkpoint();
    const restarted = reopened(rows);
    for (let position = 1; position <= count; position++) {
      assertEquals(restarted.readVersion(position).value[0], position % 256);
    }
    restarted.close();
    assertCommits(path, count);
  },
  { bytes: 48 * MIB },
);

smallDiskTest(
  "reserve: the journal keeps the entries of a postponed commit",
  ({ path, reserve, disks }) => {
    const segments = new SegmentsInMemory();
    const open = () => {
      const journal = allSteps(
        Journal.load({ path, segments, segmentBytes: 64 }),
      );
      return new ReplicaStorage({
        path,
        bootstrap,
        group: "g1",
        journal,
        reserve,
      });
    };
    const disk = open();
    disk.makeSpace();
    // Another program takes what the reserve releases.
    while (reserve.release());
    disks.addBallast("a", 0);
    for (let index = 1; index <= 10; index++) {
      disk.appendEntries([{ index, term: 1, type: "empty" }], null);
      disk.saveStoreState({ ...disk.storeState, appliedIndex: index });
      disk.dropEntries(index);
      disk.commitBlocking();
    }
    assert(disk.rows.commits.isPostponed);
    disk.close();
    disks.dropBallast("a");
    segments.crash();
    const restarted = open();
    assertEquals([restarted.firstIndex, restarted.lastIndex], [1, 10]);
    restarted.close();
  },
);

smallDiskTest(
  "reserve: a file returns the space of deleted rows",
  ({ path, reserve, disks }) => {
    const rows = new SqliteRows({ path, reserve });
    const positions = Array.from({ length: 200 }, (_, at) => at + 1);
    for (const _ of positions) commitRow(rows, ROW_BYTES);
    disks.addBallast("a", 0);
    removeAll(rows, positions.slice(0, -10));
    for (let steps = 0; steps < 10; steps++) rows.commits.checkpoint();
    assert(fileBytes(path) + fileBytes(`${path}-wal`) < 20 * ROW_BYTES);
    rows.verify();
    rows.close();
  },
);

smallDiskTest(
  "full disk: waiting for space doesn't use up the reserve",
  ({ path, reserve, disks }) => {
    const disk = new ReplicaStorage({
      path,
      bootstrap,
      reserve,
      journal: journalInMemory(),
    });
    disks.addBallast("a", 0);
    commitRow(disk.rows, ROW_BYTES);
    for (let attempts = 0; attempts < 1000; attempts++) disk.makeSpace();
    assertEquals([disk.full, disk.rows.commits.isPostponed], [true, false]);
    disk.abandon();
  },
);

smallDiskTest(
  "reserve: deleting rows ends a full disk",
  ({ path, reserve, disks }) => {
    const rows = new SqliteRows({ path, reserve });
    const positions = Array.from({ length: 100 }, (_, at) => at + 1);
    for (const _ of positions) commitRow(rows, ROW_BYTES);
    rows.commits.checkpoint();
    disks.addBallast("a", 0);
    commitRow(rows, ROW_BYTES);
    rows.commits.checkpoint();
    assert(rows.commits.full);
    removeAll(rows, positions);
    for (let steps = 0; steps < 10; steps++) rows.commits.checkpoint();
    assertEquals(rows.commits.full, false);
    rows.close();
  },
);

smallDiskTest(
  "reserve: deletes in the middle of a merge free an index that is larger than the reserve",
  ({ path, reserve, disks }) => {
    // With larger memtables, the merges would free the space even without `reclaim`.
    const indexMemory = new IndexMemory(MIB / 2);
    using keys = new StoredKeys({ path, reserve, indexMemory });
    const { disk, store } = keys;
    while (disk.rows.pages.bytes < 1.5 * MERGE_RESERVE_BYTES) keys.add(500);
    while (!store.merges.isMerging) keys.add(1);
    disk.makeSpace();
    const { bytes } = disk.rows.file;
    disks.addBallast("a", 0);
    // This reserve has no room for a delete of all keys, so each commit has only a few deletes.
    for (let byte = 1; byte <= 32; byte++) {
      applyOne(
        store,
        delRange({ start: "", end: Uint8Array.of(byte).toHex() }),
      );
      disk.makeSpace();
    }
    applyOne(store, compact(store.revision));
    do disk.makeSpace(); while (store.compactor.removeCompacted(100));
    store.merges.reclaim();
    do disk.makeSpace(); while (mergeInBackground(store.merges, disk));
    assertEquals([store.merges.isMerging, disk.full], [false, false]);
    assert(
      fileBytes(path) < bytes - MERGE_RESERVE_BYTES / 6,
      `${fileBytes(path)} of ${bytes} bytes`,
    );
    assertKeyIndex(store);
  },
  { reserveBytes: MERGE_RESERVE_BYTES },
);

smallDiskTest(
  "reserve: commits that change the same pages again and again don't use it up",
  ({ path, reserve, disks }) => {
    const rows = new SqliteRows({ path, reserve });
    disks.addBallast("a", 0);
    // The file must grow for this row, or no later commit can leave the write-ahead log.
    commitRow(rows, ROW_BYTES);
    for (let round = 0; round < 50; round++) {
      rows.save("hard", String(round % 10).repeat(RESERVE_BYTES / 40));
      rows.commits.commitBlocking();
    }
    assertEquals(rows.commits.isPostponed, false);
    assert(reserve.missingBytes < MIB, `${reserve.missingBytes} bytes used`);
    rows.close();
  },
);

smallDiskTest(
  "reserve: is a tenth of the data, and keeps its size while files are uncounted",
  ({ path, reserve }) => {
    const sizeFor = (dataBytes: number, mayShrink: boolean) => {
      for (let step = 0; step < 3; step++) {
        reserve.provideFor(dataBytes, { mayShrink: () => mayShrink });
      }
      return fileBytes(`${path}.reserve`);
    };
    assertEquals(
      [sizeFor(200 * MIB, true), sizeFor(0, false), sizeFor(0, true)],
      [20 * MIB, 20 * MIB, RESERVE_BYTES],
    );
  },
);

directoryTest(
  "reserve: tells how much free space it has yet to take",
  (directory) => {
    const path = `${directory}/groups.reserve`;
    const reserve = new DiskReserve(path, MIB);
    reserve.refill();
    reserve.provideFor(210 * MIB, { mayShrink: () => true });
    assertEquals(fileBytes(path) + reserve.unclaimedBytes, 21 * MIB);
  },
);

directoryTest(
  "reserve: neither compression nor deduplication makes it smaller",
  (directory) => {
    const path = `${directory}/groups.reserve`;
    new DiskReserve(path, 2 * MIB).refill();
    const bytes = Deno.readFileSync(path);
    assert(gzipSync(bytes, { level: 1 }).length >= 2 * MIB);
    const blocks = Array.from(
      { length: 512 },
      (_, at) => bytes.subarray(4096 * at, 4096 * at + 16).toHex(),
    );
    assertEquals(new Set(blocks).size, blocks.length);
  },
);

directoryTest("reserve: a large reserve shrinks in steps", (directory) => {
  const path = `${directory}/groups.reserve`;
  Deno.writeTextFileSync(path, "");
  Deno.truncateSync(path, 100 * MIB);
  const reserve = new DiskReserve(path, 16 * MIB);
  const sizes = Array.from({ length: 4 }, () => {
    reserve.provideFor(0, { mayShrink: () => true });
    return fileBytes(path) / MIB;
  });
  assertEquals(sizes, [68, 36, 16, 16]);
});

smallDiskTest(
  "full disk: a snapshot that would fill the disk isn't started",
  async ({ path }) => {
    new ReplicaStorage({ path, bootstrap, journal: journalInMemory() }).close();
    await assertRejects(
      () => new SnapshotWorkers(new ObsoleteFiles()).copy(path, bootstrap),
      Error,
      "free bytes",
    );
  },
);

directoryTest("reserve: a large reserve is refilled in steps", (directory) => {
  const path = `${directory}/groups.reserve`;
  Deno.writeTextFileSync(path, "");
  Deno.truncateSync(path, 100 * MIB);
  const reserve = new DiskReserve(path, 16 * MIB);
  reserve.release(100 * MIB);
  reserve.refill();
  assertEquals(fileBytes(path), 64 * MIB);
  assertEquals(reserve.missingBytes, 36 * MIB);
  reserve.refill();
  assertEquals(reserve.missingBytes, 0);
});
