import { assertEquals, assertLess, assertThrows } from "@std/assert";
import { DatabaseSync } from "node:sqlite";
import { DkvError } from "../../../base/errors.ts";
import { MIB } from "../../../base/limits.ts";
import { StepTimer } from "../../../base/step_timer.ts";
import { deletionSpaceOf } from "../../../cluster/disk/reserve.ts";
import { SqliteRows } from "../../../cluster/disk/sqlite.ts";
import { verifyLiveFile } from "../../../cluster/disk/verify.ts";
import { Store } from "../../../store.ts";
import { ANONYMOUS } from "../../../store/caller.ts";
import { IndexMemory } from "../../../store/lsm/memory.ts";
import { directoryTest } from "../../harness/needs.ts";
import { Random } from "../../sim/random.ts";
import { TEST_LIMITS } from "../../store/fake_rows.ts";
import { listPage } from "../../store/list_page.ts";
import { ALL, applyEntry, delRange, LIST, put } from "../../store/requests.ts";
import { StoredKeys } from "./stored_keys.ts";

const DAMAGES = [
  "UPDATE page SET data = CAST(data || x'00' AS BLOB)",
  "UPDATE page SET data = x''",
  "UPDATE page SET data = (SELECT data FROM page ORDER BY id DESC LIMIT 1)",
  "DELETE FROM page",
];
/** The first leaf of a run, and the first page of the memtable's log. */
const PAGES = ["id = 1", "id = (SELECT min(id) FROM page)"];

Deno.test("page table: the timer gets the time of both statements that remove pages", () => {
  const timer = new StepTimer();
  const rows = new SqliteRows({ path: ":memory:", timer });
  rows.pages.write(1, Uint8Array.of(1));
  let statements = 0;
  timer.add = () => statements++;
  rows.pages.remove([1]);
  assertEquals(statements, 2);
  rows.close();
});

directoryTest(
  "page table: reads and verifications report damaged and missing pages",
  (directory) => {
    using keys = new StoredKeys();
    keys.add(300);
    const uses = [
      (rows: SqliteRows) => rows.verify(),
      (rows: SqliteRows) =>
        listPage(Store.load(rows, keys.store.state, TEST_LIMITS), ALL, LIST),
    ];
    const path = `${directory}/file.db`;
    for (
      const sql of DAMAGES.flatMap((damage) =>
        PAGES.map((page) => `${damage} WHERE ${page}`)
      )
    ) {
      Deno.writeFileSync(path, keys.disk.rows.image());
      using db = new DatabaseSync(path);
      db.exec(sql);
      for (const use of uses) {
        const rows = new SqliteRows({ path });
        assertThrows(() => use(rows), DkvError, "key index", sql);
        assertEquals(rows.damage?.code, "DATA_CORRUPT");
        rows.abandon();
      }
    }
  },
);

directoryTest(
  "page table: a verification accepts the pages that a partial commit has freed",
  (directory) => {
    const path = `${directory}/file.db`;
    using keys = new StoredKeys({ path });
    keys.add(300);
    keys.disk.rows.pages.remove([1]);
    keys.disk.rows.pages.defer(() => undefined);
    keys.disk.rows.commitPart();
    using db = new DatabaseSync(path, { readOnly: true });
    verifyLiveFile(db, path);
  },
);

Deno.test("page table: after a snapshot, no read gets a cached page of the old file", () => {
  using old = new StoredKeys();
  using leader = new StoredKeys();
  old.add(300);
  leader.add(300, { keyBytes: 900 });
  const sizesIn = (store: Store) =>
    listPage(store, ALL, LIST).entries.map(({ key }) => key.length);
  sizesIn(old.store);
  old.disk.rows.replaceWith(
    new SqliteRows({ path: ":memory:", image: leader.disk.rows.image() }),
  );
  const store = Store.load(old.disk.rows, leader.store.state, TEST_LIMITS);
  assertEquals(sizesIn(store), sizesIn(leader.store));
});

/** Deletes all keys in one entry, with a partial commit after each step. */
function deleteAll({ store, disk }: StoredKeys): void {
  const command = {
    origin: 1,
    id: 0,
    caller: ANONYMOUS,
    writeId: null,
    request: delRange(ALL),
  };
  const batch = { timeMs: 1, wallTimeMs: 1, commands: [command] };
  store.pace.beginStep(200);
  for (
    const _ of store.applyInSteps({
      index: store.appliedIndex + 1,
      term: 1,
      batch,
    })
  ) {
    store.pace.beginStep(200);
    disk.rows.commitPart();
  }
  disk.commit();
}

Deno.test("page table: records take the space that docs/limits.md states, and the reserve covers their delete", () => {
  using keys = new StoredKeys();
  const { store, disk: { rows } } = keys;
  const indexes = ["email", "team", "at"].map((name) => ({
    prefix: "user/",
    name,
    fields: [name],
    unique: false,
  }));
  applyEntry(store, [{ type: "createIndexes", indexes }], 1);
  const random = new Random(1);
  const id = () => random.hex(8).repeat(5).slice(0, 36);
  const count = 4000;
  for (let at = 0; at < count; at++) {
    const value = JSON.stringify({ email: id(), team: id(), at }).padEnd(400);
    applyEntry(store, [put(`user/${id()}`, value)], 1);
  }
  keys.disk.commit();
  const { bytes } = rows;
  const reservedBytes = deletionSpaceOf(store, rows.pages);
  assertLess(bytes / count, 1350);
  assertLess(reservedBytes / count, 1900);
  // A sixteenth of the records.
  applyEntry(store, [delRange({ start: "user/0", end: "user/1" })], 1);
  keys.disk.commit();
  assertLess(
    rows.bytes + deletionSpaceOf(store, rows.pages),
    bytes + reservedBytes,
  );
  deleteAll(keys);
  assertLess(rows.bytes, bytes + reservedBytes);
  assertLess(deletionSpaceOf(store, rows.pages), reservedBytes / 100);
});

// The longer keys leave a quarter, and half, of SQLite's pages unused.
for (const keyBytes of [300, 2100, 4090]) {
  Deno.test(`page table: quotas ignore merges, and the reserve covers them: keys of ${keyBytes} bytes`, () => {
    using merged = new StoredKeys();
    using unmerged = new StoredKeys({
      indexMemory: new IndexMemory(1024 * MIB),
    });
    const { rows } = merged.disk;
    const assertSameUse = () =>
      assertLess(
        Math.abs(rows.usedBytes / unmerged.disk.rows.usedBytes - 1),
        0.15,
      );
    for (const keys of [merged, unmerged]) {
      keys.add(MIB / keyBytes, { keyBytes, ttlMs: 1000 });
    }
    assertSameUse();
    const bytesMax = rows.bytes + deletionSpaceOf(merged.store, rows.pages);
    for (const keys of [merged, unmerged]) deleteAll(keys);
    assertSameUse();
    assertLess(rows.bytes, bytesMax);
  });
}
