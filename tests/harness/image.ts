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

/** Discards the open transaction. The rows keep their buffers, so only copy or close them then. */
export function loseUncommitted({ file }: SqliteRows): void {
  if (file.db.isTransaction) file.sql.rollback.run();
  file.sql.begin.run();
  file.isDirty = false;
}

/** Closes a file without a commit, and opens it again. */
export function reopened(rows: SqliteRows): SqliteRows {
  loseUncommitted(rows);
  const { path } = rows.file;
  const image = path === ":memory:" ? committedImage(rows) : undefined;
  rows.abandon();
  return new SqliteRows({ path, image });
}
