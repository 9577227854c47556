/**
 * Divides the writes of Better Auth that are too large for one transaction. Foreign keys hold after
 * each batch, because a row is deleted only after the rows that depend on it, or with them.
 *
 * A _parent_ is a row that other rows refer to by a foreign key. To _release_ these dependent rows
 * is to delete them or to set their column to null, as the key's `onDelete` says. _Hooks_ are the
 * program's callbacks that Better Auth runs around each delete.
 *
 * @module
 */

import type { DkvError, Tx } from "../client.ts";
import type { Database } from "./better_auth_database.ts";
import type { Filter, Row } from "./better_auth_filter.ts";
import { type ForeignKey, referringTo } from "./better_auth_schema.ts";
import { forbiddenBy, SQL_CODES, type Table } from "./better_auth_table.ts";

/** The rows of a table that match a filter. */
export interface MatchingRows {
  readonly table: Table;
  readonly where: Filter;
}

/** An update or a delete of any number of rows. */
export interface RowChange {
  readonly isDelete: boolean;
  /** Changes the rows that match a filter, and returns them. */
  apply(where: Filter, tx: Tx): Promise<readonly Row[]>;
}

/** A delete of one row, whose cascade may be too large for a transaction. */
export interface Deletion extends MatchingRows {
  /** 1 if only the first match is deleted. */
  readonly limit?: number | undefined;
  /** Batches spare the first `rows` rows of these tables: the transaction runs hooks for them. */
  readonly hooked?: { tables: ReadonlySet<Table>; rows: number };
}

/** The most matches that one batch changes. */
const BATCH_ROWS = 500;

/** Discards a batch after which a parent would be gone, or wouldn't match its filter. */
class ParentChanged extends Error {}

/** Writes in several transactions. */
export class Batches {
  readonly #database: Database;
  readonly #parents: readonly MatchingRows[];

  /** Within a cascade, `parents` has the chain of rows whose deletes wait for these batches. */
  constructor(database: Database, parents: readonly MatchingRows[] = []) {
    this.#database = database;
    this.#parents = parents;
  }

  /**
   * Changes any number of rows, and returns that number. Each batch is a transaction that checks
   * the filter again, so a row that has stopped matching stays as it is.
   *
   * @throws {Error} with the error of a batch as its cause, if earlier batches have changed rows.
   */
  async change(target: MatchingRows, change: RowChange): Promise<number> {
    let changed = 0;
    const commit = async (rows: readonly Row[]) => {
      const batch = narrowed(target, rows);
      const deletion = change.isDelete && rows.length === 1 ? batch : undefined;
      try {
        changed += await this.run(
          () => this.#commit(batch, change),
          () => deletion,
        );
      } catch (error) {
        // Large rows, or a cascade, can make a batch exceed the limits of a transaction.
        if (rows.length === 1 || !isTooLarge(error)) throw error;
        const half = Math.ceil(rows.length / 2);
        await commit(rows.slice(0, half));
        await commit(rows.slice(half));
      }
    };
    try {
      for await (const rows of batchesOf(target)) await commit(rows);
      return changed;
    } catch (cause) {
      if (changed === 0) throw cause;
      throw new Error(`${changed} rows were changed before ${cause}`, {
        cause,
      });
    }
  }

  /**
   * Runs a transaction. If it is too large, and `deletionOf` names one row that it deletes, this
   * releases the dependent rows in batches, and runs the transaction again.
   *
   * @throws {Error} with the code 23503, before any batch, if a foreign key forbids the delete.
   */
  async run<Result>(
    transaction: () => Promise<Result>,
    deletionOf: () => Deletion | undefined,
  ): Promise<Result> {
    try {
      return await transaction();
    } catch (error) {
      const deletion = deletionOf();
      if (deletion === undefined || !isTooLarge(error)) throw error;
      // Two rows are enough to see that the filter matches more than one.
      const { table, where, limit = 2 } = deletion;
      const rows = await table.find(where, { limit });
      if (rows.length > 1) throw error;
      if (this.#parents.length === 0 && this.#mayBeForbidden(table)) {
        await this.#check(rows, { table, deleted: new Set() });
      }
      for (const row of rows) await this.#releaseDependents(row, deletion);
      return await transaction();
    }
  }

  async #commit({ where }: MatchingRows, change: RowChange): Promise<number> {
    try {
      return await this.#database.transaction(async (tx) => {
        const rows = await change.apply(where, tx);
        for (const parent of this.#parents) {
          if (await parent.table.count(parent.where, tx) === 0) {
            throw new ParentChanged();
          }
        }
        return rows.length;
      });
    } catch (error) {
      // If a parent refers back to one of the rows, only the parent's transaction can delete them.
      const isLeftToParent = error instanceof ParentChanged ||
        (error as { code?: string }).code === SQL_CODES.foreignKey;
      if (isLeftToParent && this.#parents.length > 0) return 0;
      throw error;
    }
  }

  async #releaseDependents(row: Row, deletion: Deletion): Promise<void> {
    const parents = [...this.#parents, narrowed(deletion, [row])];
    const batches = new Batches(this.#database, parents);
    const spared: [Row, MatchingRows][] = [];
    for (const key of deletion.table.schema.referrers) {
      if (forbids(key)) continue;
      const table = this.#database.table(key.table);
      const where = referringTo([row], key),
        isDelete = key.onDelete === "cascade";
      const limit = isDelete && deletion.hooked?.tables.has(table)
        ? deletion.hooked.rows
        : 0;
      const hooked = await table.find(where, { limit });
      for (const child of hooked) spared.push([child, { table, where }]);
      const others = { field: "id", operator: "not_in", value: idsOf(hooked) };
      await batches.change(
        { table, where: [...where, others] },
        { isDelete, apply: (batch, tx) => table.release(batch, { key, tx }) },
      );
    }
    for (const [child, target] of spared) {
      await batches.#releaseDependents(child, target);
    }
  }

  /** True if a cascade from a table can reach a foreign key that forbids deletes. */
  #mayBeForbidden(table: Table): boolean {
    const reached = new Set([table]);
    for (const { schema } of reached) {
      for (const key of schema.referrers) {
        if (forbids(key)) return true;
        if (key.onDelete === "cascade") {
          reached.add(this.#database.table(key.table));
        }
      }
    }
    return false;
  }

  /** A dry run of `Table.delete`. `deleted` collects the keys of the rows that would be gone. */
  async #check(
    rows: readonly Row[],
    { table: { schema }, deleted }: { table: Table; deleted: Set<string> },
  ): Promise<void> {
    for (const { id } of rows) deleted.add(schema.prefix + id);
    for (const key of schema.referrers) {
      if (key.onDelete === "set null") continue;
      const table = this.#database.table(key.table);
      const where = referringTo(rows, key);
      for await (const batch of batchesOf({ table, where })) {
        const left = batch.filter(({ id }) =>
          !deleted.has(table.schema.prefix + id)
        );
        if (left.length === 0) continue;
        if (forbids(key)) throw forbiddenBy(key);
        await this.#check(left, { table, deleted });
      }
    }
  }
}

/** Iterates over batches of rows, with only their ids and the columns that other rows refer to. */
async function* batchesOf(
  { table, where }: MatchingRows,
): AsyncGenerator<Row[]> {
  const columns = ["id", ...table.schema.referrers.map(({ target }) => target)];
  const batch: Row[] = [];
  for await (const row of table.rows(where)) {
    batch.push(Object.fromEntries(columns.map((name) => [name, row[name]])));
    if (batch.length === BATCH_ROWS) yield batch.splice(0);
  }
  if (batch.length > 0) yield batch;
}

function narrowed(
  { table, where }: MatchingRows,
  rows: readonly Row[],
): MatchingRows {
  const among = { field: "id", operator: "in", value: idsOf(rows) };
  return { table, where: [among, ...where] };
}

function idsOf(rows: readonly Row[]): unknown[] {
  return rows.map(({ id }) => id);
}

function forbids({ onDelete }: ForeignKey): boolean {
  return onDelete !== "cascade" && onDelete !== "set null";
}

function isTooLarge(error: unknown): boolean {
  const { code } = error as DkvError;
  return code === "TOO_MANY_OPERATIONS" || code === "REQUEST_TOO_LARGE";
}
