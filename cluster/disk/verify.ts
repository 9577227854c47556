/**
 * Verifies a replica's SQLite file: the structure of its pages, and the checksums of all rows.
 *
 * @module
 */

import type { DatabaseSync } from "node:sqlite";
import type { Steps } from "../../base/resources/scheduler.ts";
import { corruptError } from "./errors.ts";
import { MessageLog } from "./message_log.ts";
import { MessageTable } from "./message_table.ts";
import { verifyPageCount, verifyPages } from "./page_table.ts";
import { RedoLog } from "./redo_log.ts";
import { leaseOf, NAMED_TABLES, namedRowOf, sessionOf } from "./row_codec.ts";
import { readSaved, SAVED_NAMES } from "./saved_values.ts";
import { integrityProblem, prepareStatements } from "./schema.ts";
import { TimelineTable } from "./timeline_table.ts";
import { VersionTable } from "./version_table.ts";

/** How many leases or sessions one step reads. */
const STEP_ROWS = 4096;

/**
 * Verifies a file on a second connection, while the node may commit to it.
 *
 * Each step has a read transaction. Without it, the queries of a step could see different commits,
 * such as the head of a message without its body. One transaction for all steps would make the
 * write-ahead log grow for as long as the verification takes.
 *
 * @param options `pause` runs between two transactions, and ends the verification by returning
 *   false.
 * @throws {DkvError} DATA_CORRUPT, or an error of SQLite
 */
export function verifyLiveFile(
  db: DatabaseSync,
  path: string,
  { pause }: { pause?: (() => boolean) | undefined } = {},
): void {
  db.exec("BEGIN");
  for (const _step of verifySteps(db, path)) {
    db.exec("COMMIT");
    if (pause?.() === false) return;
    db.exec("BEGIN");
  }
  db.exec("COMMIT");
}

/**
 * Reads a whole file, and changes nothing. The file may change between two steps, but not within a
 * step. It leaves the rows that are appended to a table meanwhile to the next verification, or it
 * would never end while the node writes faster than it reads.
 *
 * @throws {DkvError} DATA_CORRUPT, or an error of SQLite
 */
export function* verifySteps(db: DatabaseSync, path: string): Steps<void> {
  const problem = integrityProblem(db);
  if (problem !== null) throw corruptError(path, problem);
  yield;
  // The redo log stays empty, because the verification writes nothing. The functions that decode a
  // row, such as `namedRowOf`, throw if the row's checksum is wrong.
  const sql = prepareStatements(db, new RedoLog());
  for (const name of SAVED_NAMES) readSaved(sql, { name, path });
  yield* new VersionTable(sql, { path }).verify();
  verifyPageCount(sql, path);
  yield* verifyPages(sql, path);
  yield* new MessageTable(sql, path).verify();
  yield* new MessageLog(sql, path).verify();
  for (const table of NAMED_TABLES) {
    for (const row of sql[table].all.all()) namedRowOf(row, { table, path });
    yield;
  }
  for (let after: string | undefined = ""; after !== undefined;) {
    const page = sql.leasePage.all(after, STEP_ROWS);
    after = page.map((row) => leaseOf(row, path)).at(-1)?.lease.toString();
    yield;
  }
  // A session's `place` is the number of its row, which orders sessions by their last activity.
  const [lastPlace] = sql.session.placeMax.get()!;
  for (let place = 0, count = 1; place <= lastPlace; count++) {
    const row = sql.session.firstFrom.get(place);
    if (row === undefined) break;
    place = sessionOf(row, path).place + 1;
    if (count % STEP_ROWS === 0) yield;
  }
  const timeline = new TimelineTable(sql, path);
  const [lastIndex] = sql.timelineIndexMax.get()!;
  for (let block = timeline.after(0); block && block.lastIndex < lastIndex;) {
    yield;
    block = timeline.after(block.lastIndex);
  }
}
