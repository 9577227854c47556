/** The space that merges take and free in a real file. */

import { assert, assertEquals, assertLess } from "@std/assert";
import { DatabaseSync } from "node:sqlite";
import type { Mutable } from "../../../base/encoding/protobuf.ts";
import { MIB } from "../../../base/limits.ts";
import { Scheduler } from "../../../base/resources/scheduler.ts";
import { fileBytes } from "../../../cluster/disk/free_space.ts";
import { PAGE_BYTES } from "../../../cluster/disk/schema.ts";
import type { Checkpointer } from "../../../cluster/disk/wal.ts";
import { mergeInBackground } from "../../../cluster/group/background_merge.ts";
import { DiskMaintenance } from "../../../cluster/resources/disk_maintenance.ts";
import { IndexMemory } from "../../../store/lsm/memory.ts";
import { ManualClock } from "../../harness/manual_clock.ts";
import { directoryTest } from "../../harness/needs.ts";
import { applyOne, compact, delRange, put } from "../../store/requests.ts";
import { StoredKeys } from "../disk/stored_keys.ts";

/** Deletes and compacts a quarter of the keys: too few for a merge of all layers to be due. */
function deleteQuarter({ store }: StoredKeys): void {
  applyOne(store, delRange({ start: "0", end: "4" }));
  applyOne(store, put("last"));
  while (store.merges.mergeAhead());
  applyOne(store, compact(store.revision));
}

directoryTest(
  "background merge: waits for a reader of the write-ahead log, and for a long entry",
  (directory) => {
    const path = `${directory}/file.db`;
    using keys = new StoredKeys({ path, walBytes: MIB });
    const { disk, store: { merges, compactor } } = keys;
    keys.add(4000);
    deleteQuarter(keys);
    while (compactor.removeCompacted(1000));
    disk.makeSpace();
    merges.reclaim();
    const merge = () => {
      while (mergeInBackground(merges, disk)) disk.commitBlocking();
    };
    using reader = new DatabaseSync(path, { readOnly: true });
    reader.exec("BEGIN; SELECT count(*) FROM event");
    for (let tick = 0; tick < 100; tick++) merge();
    assertLess(fileBytes(`${path}-wal`), 1.5 * MIB);
    reader.exec("COMMIT");
    disk.isInEntry = true;
    merge();
    assert(merges.isMerging);
    disk.isInEntry = false;
    merge();
    assert(!merges.isMerging);
  },
);

directoryTest(
  "background merge: leaves the copying of its pages to a slow checkpointer",
  (directory) => {
    const path = `${directory}/file.db`;
    const restBytesAfter = (mode: "PASSIVE" | "NOOP") => {
      using db = new DatabaseSync(path);
      const { log, checkpointed } = db.prepare(`PRAGMA wal_checkpoint(${mode})`)
        .get()!;
      return (Number(log) - Number(checkpointed)) * PAGE_BYTES;
    };
    /** For each checkpoint that has blocked the node, how much was left to copy. */
    const blockedBytes: number[] = [];
    const checkpointer: Mutable<Checkpointer> = {
      state: "absent",
      onEnd() {},
      begin: () => checkpointer.state = "working",
      settle: () => blockedBytes.push(restBytesAfter("NOOP")),
      close() {},
    };
    using keys = new StoredKeys({ path, checkpointer });
    const { disk, store: { merges, compactor } } = keys;
    keys.add(8000);
    deleteQuarter(keys);
    while (compactor.removeCompacted(1000));
    disk.makeSpace();
    keys.add(1);
    merges.reclaim();
    blockedBytes.length = 0;
    for (let tick = 0; tick < 100; tick++) {
      if (tick % 5 === 0) {
        if (checkpointer.state === "working") restBytesAfter("PASSIVE");
        checkpointer.state = "idle";
      }
      while (mergeInBackground(merges, disk));
      if (disk.isCommitDue) disk.commitBlocking();
    }
    disk.commitBlocking();
    assert(!merges.isMerging);
    assertLess(Math.max(...blockedBytes), MIB);
  },
);

Deno.test("background merge: a defragmentation frees the index's space of deleted keys", async () => {
  using keys = new StoredKeys();
  const { disk, store, journal } = keys;
  keys.add(2000);
  const { bytes } = disk.rows.pages;
  deleteQuarter(keys);
  const clock = new ManualClock();
  const done = new DiskMaintenance({
    directory: "",
    files: {
      journal,
      spareBytes: Infinity,
      indexMemory: new IndexMemory(512 * MIB),
      reserve: { provideFor() {}, unclaimedBytes: 0, roomBytes: Infinity },
    },
    scheduler: new Scheduler(clock),
    replicas: () => [{
      disk,
      merges: store.merges,
      isHalted: false,
      guard: (run) => run(),
      removeCompactedRows: () => store.compactor.removeCompacted(1000),
    }],
    isReplicaWaiting: () => false,
    isReplicaOpening: () => false,
    releaseJournal() {},
    logger: { info() {}, warn() {} },
  }).defragment();
  await clock.finish();
  await done;
  assertLess(disk.rows.pages.bytes, 0.9 * bytes);
  assertEquals(disk.rows.file.freeBytes, 0);
});
