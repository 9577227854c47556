import {
  assert,
  assertEquals,
  assertLess,
  assertMatch,
  assertThrows,
} from "@std/assert";
import fc from "fast-check";
import { DatabaseSync } from "node:sqlite";
import { MIB } from "../../../base/limits.ts";
import { Logger } from "../../../base/log.ts";
import { Histogram } from "../../../base/metrics.ts";
import { allSteps } from "../../../base/scheduler.ts";
import { DataDirectory } from "../../../cluster/disk/data_directory.ts";
import { fileBytes } from "../../../cluster/disk/free_space.ts";
import { rowSpaceOf } from "../../../cluster/disk/row_space.ts";
import { SqliteRows } from "../../../cluster/disk/sqlite.ts";
import {
  hasPartialCommits,
  UNDO_SCHEMA,
  UndoLog,
} from "../../../cluster/disk/undo_log.ts";
import { simpleConfiguration } from "../../../replicate/members.ts";
import { directoryTest } from "../../harness/needs.ts";
import {
  appendRows,
  assertCommits,
  commitRow,
  versionAt,
} from "./sqlite_rows.ts";
import { TestStorage } from "./storage.ts";

const TABLES = `
CREATE TABLE one (a INTEGER PRIMARY KEY, b INTEGER UNIQUE) STRICT;
CREATE TABLE two (c INTEGER, a TEXT, b BLOB, PRIMARY KEY (a, b)) STRICT, WITHOUT ROWID;`;

const change = fc.tuple(fc.nat(3), fc.nat(3)).chain(([a, b]) =>
  fc.constantFrom(
    `INSERT OR REPLACE INTO one VALUES (${a}, ${b})`,
    `UPDATE OR REPLACE one SET a = ${a} WHERE b = ${b}`,
    `DELETE FROM one WHERE a = ${a}`,
    "DELETE FROM one",
    // These rows take more than one batch.
    `WITH RECURSIVE n(i) AS (SELECT 0 UNION SELECT i + 1 FROM n LIMIT 600)
      INSERT OR REPLACE INTO one SELECT i + ${a}, i + ${b} FROM n`,
    `INSERT OR REPLACE INTO two VALUES (random() % 99, '0${a}', x'000${b}')`,
    `DELETE FROM two WHERE a = '0${a}'`,
  )
);

Deno.test("undo log: takes back any changes of an unfinished series, and none of a finished one", () => {
  const series = fc.record({
    changes: fc.array(change),
    crashes: fc.boolean(),
  });
  const property = fc.property(fc.array(series), (all) => {
    using db = new DatabaseSync(":memory:");
    db.exec(TABLES + UNDO_SCHEMA);
    const contents = () =>
      ["one", "two"].map((table) =>
        JSON.stringify(db.prepare(`SELECT * FROM ${table} ORDER BY a, b`).all())
      );
    const undo = new UndoLog(db, rowSpaceOf);
    for (const { changes, crashes } of all) {
      const before = contents();
      undo.begin();
      for (const sql of changes) db.exec(sql);
      undo.markPartial();
      const after = contents();
      if (!crashes) undo.markComplete();
      undo.end();
      while (hasPartialCommits(db)) undo.undoBatch();
      assertEquals(contents(), crashes ? before : after);
    }
  });
  fc.assert(property, { numRuns: 40 });
});

directoryTest(
  "undo log: a long entry keeps its transaction and the write-ahead log small",
  (directory) => {
    const path = `${directory}/file.db`;
    const rows = new SqliteRows({ path });
    const value = new Uint8Array(MIB / 4);
    for (let position = 1; position <= 256; position++) {
      rows.appendVersion(versionAt(position, value));
      rows.commitPartIfDue();
      assertLess(rows.pendingBytes, 36 * MIB);
    }
    rows.save("store", 256);
    rows.commit();
    assertLess(fileBytes(`${path}-wal`), 20 * MIB);
    rows.abandon();
    assertCommits(path, 256);
  },
);

directoryTest(
  "undo log: opening a file undoes its partial commits",
  (directory) => {
    const path = `${directory}/file.db`;
    const rows = new SqliteRows({ path });
    for (let count = 0; count < 3; count++) commitRow(rows, 9000);
    const versions = rows.scanVersions(1, 9);
    rows.removeVersions([1]);
    rows.commitPart();
    rows.removeVersions([2]);
    appendRows(rows, 20_000);
    rows.commitPart();
    rows.abandon();
    const opened = new SqliteRows({ path });
    assertEquals(opened.scanVersions(1, 9), versions);
    opened.close();
    assertCommits(path, 3);
  },
);

/** A data directory after a crash, whose one file has partial commits of several batches. */
function crashedDirectory(directory: string, id: string) {
  const path = `${directory}/${id}.db`;
  const rows = new SqliteRows({ path });
  for (let count = 0; count < 3; count++) commitRow(rows, 9000);
  appendRows(rows, 1);
  for (let page = 1; page <= 2000; page++) {
    rows.pages.write(page, Uint8Array.of(1));
  }
  rows.commitPart();
  rows.abandon();
  const lines: string[] = [];
  const files = new DataDirectory(directory, {
    logger: new Logger({ node: "node1", sink: (line) => lines.push(line) }),
    times: { sync: new Histogram([1]), commit: new Histogram([1]) },
  });
  const isPartial = () => {
    using db = new DatabaseSync(path, { readOnly: true });
    return hasPartialCommits(db);
  };
  return { files, path, isPartial, lines };
}

directoryTest(
  "undo log: a node can stop between two steps of an undo",
  (directory) => {
    const { files, path, isPartial } = crashedDirectory(directory, "default");
    assertEquals(allSteps(files.load(() => false)), null);
    assert(isPartial());
    assertCommits(path, 3);
  },
);

directoryTest(
  "undo log: a node undoes a replica's partial commits in steps",
  (directory) => {
    const { files, path, isPartial } = crashedDirectory(directory, "g1");
    assertEquals([files.needsUndo("g1"), files.needsUndo("g2")], [true, false]);
    assertLess(2, [...files.undo("g1")].length);
    assertEquals([files.needsUndo("g1"), isPartial()], [false, false]);
    files.close();
    assertCommits(path, 3);
  },
);

directoryTest(
  "undo log: damage in the steps of an undo is left to the opening of the replica",
  (directory) => {
    const { files, path, isPartial } = crashedDirectory(directory, "g1");
    using db = new DatabaseSync(path);
    db.exec("UPDATE undo SET source = 'lost' WHERE source = 'page'");
    allSteps(files.undo("g1"));
    assertEquals([files.needsUndo("g1"), isPartial()], [false, true]);
    files.close();
    assertThrows(() => new SqliteRows({ path }), Error, "no such table");
  },
);

directoryTest(
  "undo log: a node logs the beginning and the end of an undo",
  (directory) => {
    const { files, lines } = crashedDirectory(directory, "g1");
    const steps = files.undo("g1");
    steps.next();
    assertMatch(lines.splice(0).join(), /undoing a large write .*group=g1/);
    allSteps(steps);
    files.close();
    assertMatch(lines.join(), /the undo has ended.*group=g1/);
  },
);

Deno.test("undo log: commits are due until the saved rows are gone", () => {
  const bootstrap = simpleConfiguration(["a"]);
  const disk = new TestStorage({ path: ":memory:", bootstrap });
  const { rows } = disk;
  const positions = Array.from({ length: 40 }, (_, at) => at + 1);
  for (const at of positions) {
    rows.appendVersion(versionAt(at, new Uint8Array(MIB)));
  }
  disk.commit();
  for (const at of positions) rows.removeVersions([at]);
  assert(rows.isCommitOverdue, "large removals don't pile up");
  rows.commitPart();
  disk.commit();
  assert(
    rows.bytes - rows.freeBytes > 30 * MIB,
    "one commit deletes only a batch",
  );
  assertLess(
    Math.abs(rows.usedBytes),
    MIB,
    "a quota doesn't count the saved rows",
  );
  while (disk.isCommitDue) disk.commit();
  assertLess(rows.bytes - rows.freeBytes, MIB);
  disk.close();
});

Deno.test("undo log: clearing all keys saves no rows, and a crash still takes it back", () => {
  const rows = new SqliteRows({ path: ":memory:" });
  for (let count = 0; count < 40; count++) commitRow(rows, 60_000);
  const versions = rows.scanVersions(1, 99);
  appendRows(rows, 1);
  rows.commitPart();
  rows.clearKeys();
  rows.commitPart();
  assertLess(rows.bytes - rows.freeBytes, MIB);
  rows.rollback();
  assertEquals(rows.scanVersions(1, 99), versions);
  rows.close();
});
