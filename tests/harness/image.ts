/**
 * Copies of SQLite files in memory.
 *
 * @module
 */

import { assert } from "../../base/errors.ts";
import { imageOf } from "../../cluster/disk/schema.ts";
import type { SqliteRows } from "../../cluster/disk/sqlite.ts";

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
