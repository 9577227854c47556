/**
 * Small commits to a SQLite file, for the tests of its write-ahead log and its checkpoints.
 *
 * @module
 */

import { assertEquals } from "@std/assert";
import { SqliteRows } from "../../../cluster/disk/sqlite.ts";
import type { VersionRow } from "../../../store/rows.ts";

/** How often {@linkcode commitRow} has committed to the file, according to the file itself. */
export function countOf(rows: SqliteRows): number {
  return rows.saved<number>("store") ?? 0;
}

/** The version of one key that is written at this position. */
export function versionAt(position: number, value: Uint8Array): VersionRow {
  return {
    position,
    revision: position,
    key: "key",
    type: "put",
    createRevision: 1,
    version: position,
    lease: 0n,
    value,
  };
}

/** Adds a row with a random value. Commit it before the next row. */
export function addRow(rows: SqliteRows, bytes: number): void {
  const position = countOf(rows) + 1;
  const value = crypto.getRandomValues(new Uint8Array(bytes));
  rows.appendVersion(versionAt(position, value));
  rows.save("store", position);
}

/** Adds a row with a random value and commits. */
export function commitRow(rows: SqliteRows, bytes: number): void {
  addRow(rows, bytes);
  rows.commits.commitBlocking();
}

/** Adds rows without a commit, as a log entry does that deletes `count` keys. */
export function appendRows(rows: SqliteRows, count: number): void {
  const last = countOf(rows) + count;
  for (let position = last - count + 1; position <= last; position++) {
    rows.appendVersion(versionAt(position, new Uint8Array(200).fill(position)));
  }
  rows.save("store", last);
}

/** Resolves when no sync or read of the write-ahead log runs in the background. */
export async function walSynced({ file }: SqliteRows): Promise<void> {
  const { onWalProgress } = file;
  while (file.wal.isSyncing || file.wal.isReading) {
    await new Promise((resolve) => {
      file.onWalProgress = (error) => resolve(onWalProgress(error));
    });
  }
  file.onWalProgress = onWalProgress;
}

/** Opens a file again, and checks that it is intact and has `count` commits. */
export function assertCommits(path: string, count: number): void {
  const rows = new SqliteRows({ path });
  assertEquals(countOf(rows), count);
  rows.verify();
  rows.abandon();
}
