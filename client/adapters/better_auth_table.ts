/**
 * A table of Better Auth: a collection with one record for each row, under the key `TABLE/ID`.
 *
 * @module
 */

import type { Collection, CollectionRecord, Keyspace, Tx } from "../client.ts";
import {
  compare,
  type Filter,
  matches,
  planOf,
  type Row,
  valuesOf,
} from "./better_auth_filter.ts";
import { type TableSchema, typed } from "./better_auth_schema.ts";

/** Options of {@linkcode Table.find}. */
export interface FindOptions {
  /** Default: read outside of a transaction. */
  readonly tx?: Tx | undefined;
  readonly limit?: number | undefined;
  readonly offset?: number | undefined;
  readonly sortBy?: { field: string; direction: "asc" | "desc" } | undefined;
}

/** How long `prepareIndexes` waits. A long build must not hold up calls that need no new index. */
const BUILD_WAIT_MS = 5000;
const PRIMARY_KEY = { fields: ["id"], unique: true };
/** Better Auth recognizes errors by PostgreSQL's codes. */
const SQL_CODES = { foreignKey: "23503", unique: "23505" };

function violation(constraint: keyof typeof SQL_CODES, text: string): Error {
  return Object.assign(new Error(text), { code: SQL_CODES[constraint] });
}

/** Reads rows, and changes them in transactions. */
export class Table {
  readonly #schema: TableSchema;
  readonly #collection: Collection<Row, Row, TableSchema["indexes"]>;
  readonly #tables: ReadonlyMap<string, Table>;

  /** `tables` has all tables by name, for the foreign keys. */
  constructor(
    schema: TableSchema,
    { keys, tables }: { keys: Keyspace; tables: ReadonlyMap<string, Table> },
  ) {
    const { prefix, indexes } = schema;
    this.#schema = schema;
    this.#collection = keys.collection(prefix, undefined, { indexes });
    this.#tables = tables;
  }

  /**
   * Queries each index, which makes the collection create it if necessary, and wait for its build.
   * Errors are left to the calls that need the index.
   */
  async prepareIndexes(): Promise<void> {
    const queries = Object.keys(this.#schema.indexes).map((name) =>
      this.#collection.by(name).get([null], { timeoutMs: BUILD_WAIT_MS })
    );
    await Promise.allSettled(queries);
  }

  /** Iterates over the first matching rows, in no particular order. A missing column is null. */
  async *rows(
    where: Filter,
    { tx, limit = Infinity }: Pick<FindOptions, "tx" | "limit"> = {},
  ): AsyncGenerator<Row> {
    if (limit <= 0) return;
    for (const records of await this.#candidates(where, { tx, limit })) {
      for await (const { value } of records) {
        const row = value && { ...this.#schema.nulls, ...value };
        if (row === null || !matches(row, where)) continue;
        yield row;
        if (--limit <= 0) return;
      }
    }
  }

  /** Returns a page of the matching rows. To sort, it reads all matches. */
  async find(where: Filter, options: FindOptions): Promise<Row[]> {
    const { tx, sortBy, offset = 0, limit = Infinity } = options;
    const end = offset + limit;
    const sign = sortBy?.direction === "desc" ? -1 : 1;
    const order = (a: Row, b: Row) =>
      sortBy ? sign * compare(a[sortBy.field], b[sortBy.field]) : 0;
    let found: Row[] = [];
    const rows = this.rows(where, { tx, limit: sortBy ? Infinity : end });
    for await (const row of rows) {
      // Drops the rows that can't be on the page, or a large table would fill the memory.
      if (found.push(row) > 2 * end) found = found.sort(order).slice(0, end);
    }
    return found.sort(order).slice(offset, end);
  }

  /** Counts the matching rows, if possible without reading them. */
  async count(where: Filter, tx?: Tx): Promise<number> {
    const collection = tx ? this.#collection.in(tx) : this.#collection;
    if (where.length === 0) return await collection.count();
    const plan = planOf(where, this.#schema.indexes);
    if (plan?.isExact) {
      return await collection.by(plan.name).count(plan.queries[0]);
    }
    let count = 0;
    for await (const _ of this.rows(where, { tx })) count++;
    return count;
  }

  /** Adds a row, and returns it with all columns. @throws {Error} with the code 23503 or 23505. */
  async insert(values: Row, tx: Tx): Promise<Row> {
    values = typed(values, this.#schema);
    const row = { ...this.#schema.nulls, ...values };
    await this.#checkConstraints(row, { tx });
    await this.#collection.in(tx).put(`${row.id}`, values);
    return row;
  }

  /** Sets columns in a row that `tx` has read. @throws {Error} with the code 23503 or 23505. */
  async change(
    old: Row,
    { values, tx }: { values: Row; tx: Tx },
  ): Promise<Row> {
    const row = { ...old, ...typed(values, this.#schema) };
    await this.#checkConstraints(row, { old, tx });
    for (const { table, column, target } of this.#schema.referrers) {
      if (compare(row[target], old[target]) === 0) continue;
      const referring = [{
        field: column,
        operator: "in",
        value: [old[target]],
      }];
      if (await this.#tables.get(table)!.count(referring, tx) === 0) continue;
      throw violation(
        "foreignKey",
        `${table}.${column} refers to the old ${target}`,
      );
    }
    const collection = this.#collection.in(tx);
    if (row.id !== old.id) await collection.delete(`${old.id}`);
    return await collection.put(`${row.id}`, row);
  }

  /** Sets columns in the matching rows, and returns the new rows. */
  async update(
    where: Filter,
    { values, tx }: { values: Row; tx: Tx },
  ): Promise<Row[]> {
    const rows = [];
    for (const old of await this.find(where, { tx })) {
      rows.push(await this.change(old, { values, tx }));
    }
    return rows;
  }

  /**
   * Deletes the matching rows, and returns them. Better Auth leaves the rows that refer to them to
   * the database: without the cascade, a deleted user would stay a member of organizations.
   *
   * @throws {Error} with the code 23503 if a foreign key forbids the delete.
   */
  async delete(
    where: Filter,
    options: { tx: Tx; limit?: number },
  ): Promise<Row[]> {
    const { tx } = options;
    const rows = await this.find(where, options);
    if (rows.length === 0) return rows;
    await this.#collection.in(tx).delete(rows.map(({ id }) => `${id}`));
    for (const { table, column, target, onDelete } of this.#schema.referrers) {
      const children = this.#tables.get(table)!;
      const value = rows.map((row) => row[target]);
      const referring = [{ field: column, operator: "in", value }];
      if (onDelete === "cascade") await children.delete(referring, { tx });
      else if (onDelete === "set null") {
        await children.update(referring, { values: { [column]: null }, tx });
      } else if (await children.count(referring, tx) > 0) {
        const text = `${table}.${column} refers to the ${this.#schema.name}`;
        throw violation("foreignKey", text);
      }
    }
    return rows;
  }

  /**
   * Returns lists of rows that include the first `limit` matches of a filter, and perhaps other
   * rows. It reads them by their ids if it can, else from an index, and else scans the table.
   */
  async #candidates(
    filter: Filter,
    { tx, limit }: { tx: Tx | undefined; limit: number },
  ): Promise<
    (AsyncIterable<CollectionRecord<Row>> | { value: Row | null }[])[]
  > {
    const collection = tx ? this.#collection.in(tx) : this.#collection;
    const ids = valuesOf(filter, "id")?.filter((id) => id !== "");
    if (ids !== undefined) {
      const values = await Promise.all(
        ids.map((id) => collection.get(`${id}`)),
      );
      return [values.map((value) => ({ value }))];
    }
    const plan = planOf(filter, this.#schema.indexes);
    const first = (plan?.isExact ?? filter.length === 0) ? { limit } : {};
    if (plan === undefined) return [collection.list(first)];
    const index = collection.by(plan.name);
    // A get costs less CPU time than a list, and each check of a session looks up one row.
    if (first.limit === 1) {
      return [[{ value: await index.get(plan.queries[0]!.equals!) }]];
    }
    return plan.queries.map((query) => index.list({ ...query, ...first }));
  }

  /**
   * Checks the unique indexes and foreign keys whose columns change. The store would refuse a
   * duplicate only at the commit, but Better Auth expects the error from the write itself.
   */
  async #checkConstraints(
    row: Row,
    { old = {}, tx }: { old?: Row; tx: Tx },
  ): Promise<void> {
    const { name, indexes, references } = this.#schema;
    const areNew = (columns: readonly string[]) =>
      columns.every((column) => row[column] !== null) &&
      columns.some((column) => compare(row[column], old[column]) !== 0);
    for (const { fields, unique } of [PRIMARY_KEY, ...Object.values(indexes)]) {
      if (!unique || !areNew(fields)) continue;
      const same = fields.map((field) => ({ field, value: row[field] }));
      if (await this.count(same, tx) === 0) continue;
      throw violation("unique", `Another ${name} has the same ${fields}`);
    }
    for (const { column, parent, target } of references) {
      if (!areNew([column])) continue;
      const referred = [{ field: target, value: row[column] }];
      if (parent === name && matches(row, referred)) continue;
      if (await this.#tables.get(parent)!.count(referred, tx) > 0) continue;
      throw violation("foreignKey", `${name}.${column} refers to no ${parent}`);
    }
  }
}
