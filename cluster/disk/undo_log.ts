/**
 * Lets a replica commit a long log entry in parts. One entry can delete millions of keys. As one
 * SQLite transaction, its changes would fill the memory, and its commit and checkpoint would block
 * the node for seconds.
 *
 * Each _partial commit_ also saves how the changed rows were at the last complete commit. Whoever
 * opens a file with partial commits puts these rows back, so the store never sees half an entry.
 *
 * ```text
 *   commit ─▶ partial ─▶ partial ─▶ … ─▶ commit ─▶ later commits delete the saved rows
 *      ▲                    │ a crash, or a copy of the file
 *      └─────── undo ───────┘
 * ```
 *
 * Temporary triggers save the rows (https://sqlite.org/undoredo.html), so the log covers every
 * table and statement, and costs ordinary transactions nothing.
 *
 * @module
 */

import type { DatabaseSync, StatementSync } from "node:sqlite";
import { assert } from "../../base/errors.ts";
import { MIB } from "../../base/limits.ts";

/** The columns of table `undo` that hold a row of another table, including its checksum. */
const CELLS = ["c0", "c1", "c2", "c3", "c4", "c5", "c6"];

/**
 * A `series` is the partial commits between two complete commits. Table `undo` has one row for each
 * row of the table `source` that a series has changed; only its key, unless the row `existed`.
 * Table `undo_series` names the series that no complete commit has ended yet.
 */
export const UNDO_SCHEMA = `
CREATE TABLE undo (
  id INTEGER PRIMARY KEY, series INTEGER NOT NULL, source TEXT NOT NULL, key TEXT NOT NULL,
  existed INTEGER NOT NULL, ${CELLS.map((cell) => `${cell} ANY`).join(", ")},
  UNIQUE (series, source, key)
) STRICT;
CREATE TABLE undo_series (series INTEGER PRIMARY KEY) STRICT;`;

/** An SQL expression for the size of a saved row. */
const ROW_BYTES = CELLS.map((cell) => `ifnull(length(${cell}), 0)`).join(" + ");

/** About the size of the other columns of a saved row. */
const HEAD_BYTES = 16;

/** The most saved rows that one commit puts back or deletes, unless a single row is larger. */
const BATCH_MAX = { rows: 512, bytes: 2 * MIB } as const;

interface Table {
  readonly name: string;
  readonly columns: readonly string[];
  /** The columns of the primary key. */
  readonly keys: readonly string[];
}

/** True if a file has partial commits that no complete commit has followed. */
export function hasPartialCommits(db: DatabaseSync): boolean {
  return db.prepare("SELECT 1 FROM undo_series").get() !== undefined;
}

/** The undo log of one open file. The caller begins and ends the transactions. */
export class UndoLog {
  readonly #db: DatabaseSync;
  /** The queries by their text. Most files never need more than two of them. */
  readonly #queries = new Map<string, StatementSync>();
  /** The series that this connection has begun and not ended; otherwise null. */
  #series: number | null = null;
  #hasRows = true;
  /** The last row that {@linkcode takeSavedBytes} has counted. */
  #countedId = 0;
  #bytes = 0;
  /** The part of `#bytes` that the last {@linkcode markComplete} has deleted. */
  #deletedBytes = 0;
  readonly #spaceOf: (valueBytes: number) => number;

  /** `spaceOf` tells how much of the file a row takes. */
  constructor(db: DatabaseSync, spaceOf: (valueBytes: number) => number) {
    this.#spaceOf = spaceOf;
    this.#db = db;
  }

  /** True from {@linkcode begin} until the next complete commit. */
  get hasBegun(): boolean {
    return this.#series !== null;
  }

  /** About how much of the file the saved rows take, as far as this connection has saved them. */
  get bytes(): number {
    return this.#bytes;
  }

  /** True while rows of a finished series wait for the commits that delete them. */
  get hasObsoleteRows(): boolean {
    return this.#hasRows && !this.hasBegun;
  }

  /**
   * Starts to save the rows that change. Call it between two transactions, so that no rollback
   * removes the triggers.
   */
  begin(): void {
    const series = this.#number("SELECT max(series) FROM undo") + 1;
    // Otherwise, `INSERT OR REPLACE` would run no trigger for the rows that it replaces.
    this.#db.exec("PRAGMA recursive_triggers=ON");
    const tables =
      "SELECT name FROM sqlite_schema WHERE type = 'table' AND name NOT LIKE 'undo%'";
    for (const name of this.#names(tables)) {
      this.#db.exec(triggersOf(this.#table(name), series));
    }
    this.#series = series;
    this.#hasRows = true;
    this.#countedId = this.#lastId;
  }

  /** Stops saving rows. The next commit must be a complete one. */
  stopSaving(): void {
    if (!this.hasBegun) return;
    const triggers = "SELECT name FROM temp.sqlite_schema";
    for (const name of this.#names(triggers)) {
      this.#db.exec(`DROP TRIGGER ${name}`);
    }
  }

  /** Returns the size of the rows that were saved since the last call. */
  takeSavedBytes(): number {
    if (!this.hasBegun) return 0;
    const bytes = this.#spaceFrom(this.#countedId + 1);
    this.#bytes += bytes;
    this.#countedId = this.#lastId;
    return bytes;
  }

  /** Makes the commit of the open transaction a partial one. */
  markPartial(): void {
    this.#db.exec(`INSERT OR IGNORE INTO undo_series VALUES (${this.#series})`);
  }

  /** Makes the commit of the open transaction a complete one, which deletes some saved rows. */
  markComplete(): void {
    if (!this.#hasRows) return;
    this.#db.exec("DELETE FROM undo_series");
    this.takeSavedBytes();
    const start = this.#batchStart();
    this.#deletedBytes = this.#spaceFrom(start);
    this.#db.exec(`DELETE FROM undo WHERE id >= ${start}`);
  }

  /**
   * Call between two transactions whenever the file is in the state of a complete commit, or is
   * about to return to that state.
   */
  end(): void {
    this.stopSaving();
    if (this.hasBegun) this.#db.exec("PRAGMA recursive_triggers=OFF");
    this.#series = null;
    this.#hasRows &&= this.#lastId > 0;
    this.#bytes = this.#hasRows
      ? Math.max(0, this.#bytes - this.#deletedBytes)
      : 0;
    this.#deletedBytes = 0;
  }

  /** Puts some rows of the unfinished series back. With the last row, the series is finished. */
  undoBatch(): void {
    const start = this.#batchStart();
    const sources =
      "SELECT DISTINCT source AS name FROM undo NOT INDEXED WHERE id >= ?";
    for (const name of this.#names(sources, start)) {
      this.#db.exec(undoOf(this.#table(name), start));
    }
    this.#db.exec(`
      DELETE FROM undo WHERE id >= ${start};
      DELETE FROM undo_series WHERE series IS NOT (SELECT max(series) FROM undo)`);
  }

  get #lastId(): number {
    return this.#number("SELECT max(id) FROM undo");
  }

  /** The space of the saved rows from an id on. */
  #spaceFrom(id: number): number {
    const query = `SELECT ${ROW_BYTES} AS bytes FROM undo WHERE id >= ?`;
    return this.#prepared(query).all(id)
      .reduce(
        (sum, { bytes }) => sum + this.#spaceOf(HEAD_BYTES + Number(bytes)),
        0,
      );
  }

  /** The lowest id in the next batch. A batch has the newest rows. */
  #batchStart(): number {
    const newest = this.#prepared(
      `SELECT id, ${ROW_BYTES} AS bytes FROM undo ORDER BY id DESC LIMIT ?`,
    ).all(BATCH_MAX.rows);
    let batchBytes = 0;
    for (const { id, bytes } of newest) {
      batchBytes += Number(bytes);
      if (batchBytes >= BATCH_MAX.bytes) return Number(id);
    }
    return Number(newest.at(-1)?.["id"] ?? 0);
  }

  #table(name: string): Table {
    const query = "SELECT name FROM pragma_table_info(?)";
    const columns = this.#names(query, name);
    // `errors.ts` reports this message of SQLite as damage.
    if (columns.length === 0) throw new Error(`no such table: ${name}`);
    const keys = this.#names(`${query} WHERE pk > 0`, name);
    assert(
      keys.length > 0 && columns.length <= CELLS.length,
      `Table ${name} needs a primary key, and at most ${CELLS.length} columns`,
    );
    return { name, columns, keys };
  }

  #names(query: string, ...values: (number | string)[]): string[] {
    return this.#prepared(query).all(...values).map(({ name }) => String(name));
  }

  /** The result of a query for one number. NULL becomes 0. */
  #number(query: string, ...values: number[]): number {
    return Number(Object.values(this.#prepared(query).get(...values)!)[0]);
  }

  #prepared(query: string): StatementSync {
    return this.#queries.getOrInsertComputed(
      query,
      () => this.#db.prepare(query),
    );
  }
}

/** The cells of table `undo` that hold some columns of a table, as an SQL list. */
function cellsOf({ columns }: Table, some: readonly string[]): string {
  return some.map((column) => CELLS[columns.indexOf(column)]).join();
}

/** The SQL for the triggers that save each row of a table at its first change in a series. */
function triggersOf(table: Table, series: number): string {
  const { name, columns, keys } = table;
  const save = (row: "old" | "new") => {
    const existed = row === "old";
    const saved = existed ? columns : keys;
    const values = saved.map((column) => `${row}.${column}`).join();
    const key = keys.map((column) => `quote(${row}.${column})`)
      .join(" || ',' || ");
    // `INSERT OR IGNORE` wouldn't do: the `OR REPLACE` of the triggering statement overrides it.
    return `
      INSERT INTO undo (series, source, key, existed, ${cellsOf(table, saved)})
      VALUES (${series}, '${name}', ${key}, ${existed}, ${values})
      ON CONFLICT (series, source, key) DO NOTHING;`;
  };
  const trigger = (event: string, body: string) =>
    `CREATE TEMP TRIGGER undo_${event}_${name} AFTER ${event} ON ${name} BEGIN ${body} END;`;
  return trigger("INSERT", save("new")) + trigger("DELETE", save("old")) +
    trigger("UPDATE", save("old") + save("new"));
}

/** The SQL that puts a table's saved rows back, from the id `start` on. */
function undoOf(table: Table, start: number): string {
  const { name, columns, keys } = table;
  // With the index, SQLite would visit the whole series for each batch.
  const batch =
    `FROM undo NOT INDEXED WHERE id >= ${start} AND source = '${name}'
    AND series = (SELECT series FROM undo_series)`;
  const keyCells = cellsOf(table, keys);
  const rowCells = cellsOf(table, columns);
  return `
    DELETE FROM ${name} WHERE (${keys.join()}) IN (SELECT ${keyCells} ${batch});
    INSERT OR REPLACE INTO ${name} SELECT ${rowCells} ${batch} AND existed;`;
}
