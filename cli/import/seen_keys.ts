/**
 * The keys of all records of an import, for the checks of `first_pass.ts` that concern the whole
 * file: repeated keys, and the quota. SQLite keeps them in a temporary file without a name, so the
 * memory of the import doesn't grow with the table.
 *
 * @module
 */

import { DatabaseSync, type StatementSync } from "node:sqlite";
import { counted } from "../../base/encoding/text.ts";
import { shownKey } from "../denokv_text.ts";
import { LineError } from "../text_input.ts";
import { errorAt, type ImportedRecord, NUMBERING_ADVICE } from "./format.ts";
import type { TotalQuota } from "./quota.ts";

/** Selects the first two records of a key that occurs more than once. */
const REPEATED_KEY = `
  SELECT key, line, ordinal FROM keys
  WHERE key = (SELECT key FROM keys GROUP BY key HAVING count(*) > 1 LIMIT 1)
  ORDER BY rowid LIMIT 2`;
/**
 * Selects the line at which the records first exceed the quota. Only the last line of a key counts.
 * Beside `max`, SQLite takes `bytes` from the same row.
 */
const FIRST_BEYOND_QUOTA = `
  SELECT line, keys FROM (
    SELECT line, count(*) OVER earlier AS keys, sum(bytes) OVER earlier AS total
    FROM (SELECT max(line) AS line, bytes FROM keys GROUP BY key)
    WINDOW earlier AS (ORDER BY line ROWS UNBOUNDED PRECEDING)
  ) WHERE keys > ? OR total > ? LIMIT 1`;

export class SeenKeys implements Disposable {
  readonly #database = new DatabaseSync(":memory:");
  readonly #insert: StatementSync;

  constructor() {
    // The database in memory stays empty: a TEMP table is in the temporary file. The transaction
    // saves a commit for each insert, and never ends, because nothing has to last.
    this.#database.exec(`
      PRAGMA temp_store = FILE;
      CREATE TEMP TABLE keys (key BLOB, line INTEGER, ordinal INTEGER, bytes INTEGER);
      BEGIN`);
    this.#insert = this.#database.prepare(
      "INSERT INTO keys VALUES (?, ?, ?, ?)",
    );
  }

  /** `ordinal` numbers the records of a file whose lines may have several. Otherwise, it is 0. */
  add({ key, value, line, ordinal = 0 }: ImportedRecord): void {
    this.#insert.run(key, line, ordinal, value.length);
  }

  /** @throws {LineError} if two records have the same key. */
  checkDistinct(): void {
    const [first, second] = this.#database.prepare(REPEATED_KEY)
      .all() as unknown as Omit<ImportedRecord, "value">[];
    if (first === undefined || second === undefined) return;
    const other = first.ordinal ? `record ${first.ordinal}` : "a record";
    throw errorAt(
      second,
      `${other} in line ${first.line} has the same key, ${
        shownKey(first.key)
      }. --key must name a field whose values differ. ${NUMBERING_ADVICE}`,
    );
  }

  /**
   * Compares the records with the quota. It ignores the keys that the database has already, because
   * the records may replace them.
   *
   * @throws {LineError} if the records wouldn't even fit into an empty database.
   */
  checkRoom({ keys, bytes }: TotalQuota): void {
    const beyond = this.#database.prepare(FIRST_BEYOND_QUOTA)
      .get(keys, bytes) as { line: number; keys: number } | undefined;
    if (beyond === undefined) return;
    const limit = beyond.keys > keys
      ? counted(keys, "key")
      : counted(bytes, "byte");
    throw new LineError(
      beyond.line,
      `the records up to here exceed the database's quota of ${limit}. Raise it with dkv database quota`,
    );
  }

  [Symbol.dispose](): void {
    this.#database.close();
  }
}
