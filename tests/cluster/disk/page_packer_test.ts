import { assertEquals, assertLess } from "@std/assert";
import { KIB } from "../../../base/limits.ts";
import { RedoLog } from "../../../cluster/disk/redo_log.ts";
import {
  openDatabase,
  prepareStatements,
} from "../../../cluster/disk/schema.ts";
import { SqliteRows } from "../../../cluster/disk/sqlite.ts";
import { VersionTable } from "../../../cluster/disk/version_table.ts";
import { versionAt } from "./sqlite_rows.ts";

Deno.test("page packer: removing every second version frees half of the pages", () => {
  // Many small versions share a block, and a larger version has a block of its own.
  for (const [count, valueBytes] of [[3000, 200], [600, 1500]] as const) {
    const rows = new SqliteRows({ path: ":memory:" });
    const emptyBytes = rows.usedBytes;
    const versions = Array.from(
      { length: count },
      (_, at) => versionAt(at + 1, new Uint8Array(valueBytes).fill(at)),
    );
    for (const version of versions) rows.appendVersion(version);
    rows.commits.commitBlocking();
    const fullBytes = rows.usedBytes - emptyBytes;
    const even = versions.map(({ position }) => position)
      .filter((position) => position % 2 === 0);
    while (even.length > 0) {
      even.splice(0, rows.removeVersions(even.slice(0, 125)));
    }
    rows.commits.commitBlocking();
    assertLess(rows.usedBytes - emptyBytes, 0.65 * fullBytes);
    for (const { position, value } of versions) {
      if (position % 2 === 0) continue;
      assertEquals(new Uint8Array(rows.readVersion(position).value), value);
    }
    rows.verify();
    rows.close();
  }
});

Deno.test("page packer: reads only the beginning of a long stretch that is still full", () => {
  using db = openDatabase(":memory:", {});
  const sql = prepareStatements(db, new RedoLog());
  const measure = sql.eventRangeSize.get.bind(sql.eventRangeSize);
  let measuredBytes = 0;
  sql.eventRangeSize.get = (...values) => {
    const row = measure(...values)!;
    measuredBytes += row[1];
    return row;
  };
  const table = new VersionTable(sql, { path: ":memory:" });
  for (let position = 1; position <= 3000; position++) {
    table.append(versionAt(position, new Uint8Array(1500)));
  }
  table.remove(Array.from({ length: 30 }, (_, at) => 1 + 100 * at));
  assertLess(0, measuredBytes);
  assertLess(measuredBytes, 256 * KIB);
});
