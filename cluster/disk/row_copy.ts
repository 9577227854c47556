/**
 * Copies everything but the key index (`page_table.ts`) from a damaged SQLite file into a new file,
 * in which a backup of stopped nodes rebuilds the index (`../backup/stopped_node.ts`). Deleting the
 * index in place would fail if the damage has hit SQLite's own structure of that table.
 *
 * @module
 */

import type { DatabaseSync, SQLOutputValue } from "node:sqlite";
import { MIB } from "../../base/limits.ts";
import { stepsOf } from "../../base/resources/work.ts";
import { corruptError, translateErrors } from "./errors.ts";
import { integrityProblem, openDatabase, pragmaOf } from "./schema.ts";

/** The copy is committed after this many bytes, because a transaction stays in memory. */
const COMMIT_BYTES = 8 * MIB;
/** About what a column takes, unless it is a blob. */
const COLUMN_BYTES = 16;

/**
 * Creates the file `targetPath`, with an empty key index. The caller must verify the checksums of
 * the copied rows.
 *
 * @throws {DkvError} DATA_CORRUPT if the structure of another table is damaged; DISK_FULL
 */
export function copyWithoutKeyIndex(path: string, targetPath: string): void {
  translateErrors(path, () => {
    // `openDatabase` creates the tables of a new file, and begins a transaction.
    using source = openDatabase(path, { cacheBytes: MIB });
    using target = openDatabase(targetPath, { cacheBytes: MIB });
    const tables = target.prepare(
      "SELECT name FROM sqlite_schema WHERE type = 'table' AND name != 'page'",
    ).all().map(({ name }) => String(name));
    for (const table of tables) {
      const problem = integrityProblem(source, table);
      if (problem !== null) throw corruptError(path, problem);
      copyTable(table, { source, target });
      // `iterate` ends silently at an error of SQLite (see `RowStatement` in `schema.ts`).
      if (countRows(source, table) !== countRows(target, table)) {
        throw corruptError(path, `a row of table ${table} is unreadable`);
      }
    }
    // This row describes the pages of the key index, which the copy doesn't have.
    target.exec("DELETE FROM state WHERE name = 'index'");
    target.exec(`PRAGMA user_version=${pragmaOf(source, "user_version")}`);
    target.exec("COMMIT");
  });
}

function copyTable(
  table: string,
  { source, target }: Record<"source" | "target", DatabaseSync>,
): void {
  const columns = target.prepare(`PRAGMA table_info(${table})`).all()
    .map(({ name }) => name);
  const select = source.prepare(`SELECT ${columns.join()} FROM ${table}`);
  select.setReadBigInts(true);
  const insert = target.prepare(
    `INSERT OR IGNORE INTO ${table} VALUES (${columns.map(() => "?").join()})`,
  );
  const isCommitDue = stepsOf(COMMIT_BYTES);
  for (const row of select.iterate()) {
    const values = Object.values(row);
    insert.run(...values);
    if (isCommitDue(rowBytes(values))) {
      target.exec("COMMIT; PRAGMA wal_checkpoint(PASSIVE); BEGIN");
    }
  }
}

function rowBytes(values: readonly SQLOutputValue[]): number {
  let bytes = 0;
  for (const value of values) {
    bytes += value instanceof Uint8Array ? value.length : COLUMN_BYTES;
  }
  return bytes;
}

function countRows(db: DatabaseSync, table: string): number {
  return Number(db.prepare(`SELECT count(*) AS n FROM ${table}`).get()?.["n"]);
}
