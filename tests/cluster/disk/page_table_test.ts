import { assertEquals, assertLess, assertThrows } from "@std/assert";
import { DatabaseSync } from "node:sqlite";
import { DkvError } from "../../../base/errors.ts";
import { MIB } from "../../../base/limits.ts";
import { StepTimer } from "../../../base/resources/step_timer.ts";
import { SqliteRows } from "../../../cluster/disk/sqlite.ts";
import type { Store } from "../../../store.ts";
import { IndexMemory } from "../../../store/lsm/memory.ts";
import { directoryTest } from "../../harness/needs.ts";
import { Random } from "../../sim/random.ts";
import { TEST_LIMITS } from "../../store/fake_rows.ts";
import { listPage } from "../../store/list_page.ts";
import { ALL, applyEntry, delRange, LIST, put } from "../../store/requests.ts";
import { StoredKeys } from "./stored_keys.ts";
import { committedImage } from "../../harness/image.ts";
import { loadStore } from "../../harness/store.ts";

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
        listPage(loadStore(rows, keys.store.state, TEST_LIMITS), ALL, LIST),
    ];
    const path = `${directory}/file.db`;
    for (
      const sql of DAMAGES.flatMap((damage) =>
        PAGES.map((page) => `${damage} WHERE ${page}`)
      )
    ) {
      Deno.writeFileSync(path, committedImage(keys.disk.rows));
      using db = new DatabaseSync(path);
      db.exec(sql);
      for (const use of uses) {
        const rows = new SqliteRows({ path });
        assertThrows(() => use(rows), DkvError, "key index", sql);
        assertEquals(rows.file.damage?.code, "DATA_CORRUPT");
        rows.abandon();
      }
    }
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
  const image = committedImage(leader.disk.rows);
  old.disk.rows.reopen({ path: ":memory:", image });
  const store = loadStore(old.disk.rows, leader.store.state, TEST_LIMITS);
  assertEquals(sizesIn(store), sizesIn(leader.store));
});

function deleteAll({ store, disk }: StoredKeys): void {
  applyEntry(store, [delRange(ALL)], 1);
  disk.commitBlocking();
}

Deno.test("page table: records take the space that docs/limits.md states", () => {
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
  keys.disk.commitBlocking();
  assertLess(rows.file.bytes / count, 1350);
});

// The longer keys leave a quarter, and half, of SQLite's pages unused.
for (const keyBytes of [300, 2100, 4090]) {
  Deno.test(`page table: quotas ignore merges: keys of ${keyBytes} bytes`, () => {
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
    for (const keys of [merged, unmerged]) deleteAll(keys);
    assertSameUse();
  });
}
