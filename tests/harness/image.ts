/**
 * Copies of SQLite files in memory, and what a crash leaves of a file.
 *
 * @module
 */

import { assert } from "../../base/errors.ts";
import { imageOf } from "../../cluster/disk/schema.ts";
import { SqliteRows } from "../../cluster/disk/sqlite.ts";

/** The committed database as bytes. */
export function committedImage({ file }: SqliteRows): Uint8Array {
  assert(!file.isDirty, "Cannot copy what is not committed");
  return file.run(() => {
    file.sql.commit.run();
    const image = imageOf(file.db);
    file.sql.begin.run();
    return image;
  });
}

/** Discards the open transaction. That makes the buffers stale: only copy or close the file now. */
export function loseUncommitted({ file }: SqliteRows): void {
  if (file.db.isTransaction) file.sql.rollback.run();
  file.sql.begin.run();
  file.isDirty = false;
}

/** Closes a file without a commit, and opens the file again with the default options. */
export function reopened(rows: SqliteRows): SqliteRows {
  loseUncommitted(rows);
  const { path } = rows.file;
  const image = path === ":memory:" ? committedImage(rows) : undefined;
  rows.abandon();
  return new SqliteRows({ path, image });
}
