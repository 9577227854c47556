/**
 * A table of Better Auth: a collection with one record for each row, under the key `TABLE/ID`.
 *
 * @module
 */

import { CLIENT_LIMITS } from "../../base/client_limits.ts";
import type { Collection, Keyspace, Tx } from "../client.ts";
import { toInteger } from "../transport/messages.ts";
import {
  compare,
  type Filter,
  matches,
  type Row,
} from "./better_auth_filter.ts";
import { PlanReader, type Slice } from "./better_auth_index.ts";
import {
  choosePlan,
  type Search,
  type SearchPlan,
  valuesOf,
} from "./better_auth_plan.ts";
import {
  type ForeignKey,
  isText,
  referringTo,
  type TableSchema,
  typed,
} from "./better_auth_schema.ts";

/** Options of {@linkcode Table.find}. */
export interface FindOptions extends Omit<Search, "where"> {
  /** Default: read outside of a transaction. */
  readonly tx?: Tx | undefined;
  readonly offset?: number | undefined;
}

interface Candidate {
  readonly value: Row;
}

/** Rows that include all matches of a search. */
interface Candidates {
  /** True if the rows come in the order of the search. */
  readonly isSorted: boolean;
  /** Counts the rows in the store. Undefined unless each row is a match. */
  readonly count: (() => Promise<number>) | undefined;
  /** True if each row is a match, and the store can skip rows. */
  readonly canSkip?: boolean;
  /** Reads the first `limit` rows, or more. An `offset` above 0 needs `canSkip`. */
  read(
    limit: number,
    offset?: number,
  ): Iterable<Candidate> | AsyncIterable<Candidate>;
}

/**
 * If some candidates may not match, `find` reads `spare` more of them than it needs. If that wasn't
 * enough, it starts again with `factor` times as many, and beyond `max` without a limit.
 */
const READ_AHEAD = { spare: 8, factor: 4, max: 1000 };
/** A cascade stops after this many rows of a table, because the store will refuse its commit. */
const TOO_MANY_ROWS = CLIENT_LIMITS.transactionOperationsMax + 1;
/** The transactions in which a cascade has stopped at `TOO_MANY_ROWS`. */
const cutShort = new WeakSet<Tx>();
/** How long `prepareIndexes` waits. A long build must not hold up calls that need no new index. */
const BUILD_WAIT_MS = 5000;
const PRIMARY_KEY = { fields: ["id"], unique: true };
/** Better Auth recognizes errors by PostgreSQL's codes. */
export const SQL_CODES = { foreignKey: "23503", unique: "23505" };

function violation(constraint: keyof typeof SQL_CODES, text: string): Error {
  return Object.assign(new Error(text), { code: SQL_CODES[constraint] });
}

/** The error for a delete that a foreign key forbids. */
export function forbiddenBy({ table, column, parent }: ForeignKey): Error {
  return violation("foreignKey", `${table}.${column} refers to the ${parent}`);
}

/** Reads rows, and changes them in transactions. */
export class Table {
  readonly schema: TableSchema;
  readonly #collection: Collection<Row, Row, TableSchema["indexes"]>;
  readonly #planReader: PlanReader;
  readonly #tables: ReadonlyMap<string, Table>;

  /** `tables` has all tables by name, for the foreign keys. */
  constructor(
    schema: TableSchema,
    { keys, tables }: { keys: Keyspace; tables: ReadonlyMap<string, Table> },
  ) {
    const { prefix, indexes } = schema;
    this.schema = schema;
    this.#collection = keys.collection(prefix, undefined, { indexes });
    this.#planReader = new PlanReader(keys, schema);
    this.#tables = tables;
  }

  /**
   * Queries each index, which makes the collection create it if necessary, and wait for its build.
   * Errors are left to the calls that need the index.
   */
  async prepareIndexes(): Promise<void> {
    const queries = Object.keys(this.schema.indexes).map((name) =>
      this.#collection.by(name).page({ limit: 1, timeoutMs: BUILD_WAIT_MS })
    );
    await Promise.allSettled(queries);
  }

  /** Iterates over the matching rows, in no particular order. A missing column is null. */
  async *rows(where: Filter): AsyncGenerator<Row> {
    yield* this.#matchesAmong(await this.#candidates({ where }), where);
  }

  /**
   * Returns a page of the matching rows. It also receives the rows that the offset skips, unless
   * one index answers the whole search outside of a transaction.
   */
  async find(where: Filter, options: FindOptions): Promise<Row[]> {
    const { tx, sortBy, offset = 0, limit = Infinity } = options;
    if (limit <= 0) return [];
    const end = offset + limit;
    const candidates = await this.#candidates({ where, sortBy, limit }, tx);
    if (sortBy === undefined || candidates.isSorted) {
      return await this.#pageAmong(candidates, { where, offset, end });
    }
    const sign = sortBy.direction === "desc" ? -1 : 1;
    const order = (a: Row, b: Row) =>
      sign * compare(a[sortBy.field], b[sortBy.field]);
    let found: Row[] = [];
    for await (const row of this.#matchesAmong(candidates, where)) {
      // Drops the rows that can't be on the page, or a large table would fill the memory.
      if (found.push(row) > 2 * end) found = found.sort(order).slice(0, end);
    }
    return found.sort(order).slice(offset, end);
  }

  /** Counts the matching rows, without reading them if one index answers the whole filter. */
  async count(where: Filter, tx?: Tx): Promise<number> {
    const candidates = await this.#candidates({ where }, tx);
    if (candidates.count) return await candidates.count();
    let count = 0;
    for await (const _ of this.#matchesAmong(candidates, where)) count++;
    return count;
  }

  /** Adds a row, and returns it with all columns. @throws {Error} with the code 23503 or 23505. */
  async insert(values: Row, tx: Tx): Promise<Row> {
    values = typed(values, this.schema);
    const row = { ...this.schema.nulls, ...values };
    await this.#checkConstraints(row, { tx });
    await this.#collection.in(tx).put(`${row.id}`, values);
    return row;
  }

  /** Sets columns in a row that `tx` has read. @throws {Error} with the code 23503 or 23505. */
  async change(
    old: Row,
    { values, tx }: { values: Row; tx: Tx },
  ): Promise<Row> {
    const row = { ...old, ...typed(values, this.schema) };
    await this.#checkConstraints(row, { old, tx });
    for (const key of this.schema.referrers) {
      const { table, column, target } = key;
      if (compare(row[target], old[target]) === 0) continue;
      const referring = referringTo([old], key);
      if (await this.#tables.get(table)!.count(referring, tx) === 0) continue;
      throw violation(
        "foreignKey",
        `${table}.${column} refers to the old ${target}`,
      );
    }
    const collection = this.#collection.in(tx);
    if (row.id !== old.id) await collection.delete(`${old.id}`);
    // The transaction has read the old record. If that record has a TTL, the collection would
    // refuse a put without the option `keepTtl`.
    return (await collection.put(`${row.id}`, row, { keepTtl: false })).value;
  }

  /** Sets columns in the matching rows, and returns the new rows. */
  async update(
    where: Filter,
    { values, tx, limit }: { values: Row; tx: Tx; limit?: number },
  ): Promise<Row[]> {
    const rows = [];
    for (const old of await this.find(where, { tx, limit })) {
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
    options: { tx: Tx; limit?: number | undefined },
  ): Promise<Row[]> {
    const { tx } = options;
    const rows = await this.find(where, options);
    if (rows.length === 0) return rows;
    if (rows.length >= TOO_MANY_ROWS) cutShort.add(tx);
    await this.#collection.in(tx).deleteMany(rows.map(({ id }) => `${id}`));
    for (const key of this.schema.referrers) {
      await this.#tables.get(key.table)!.release(referringTo(rows, key), {
        key,
        tx,
      });
    }
    return rows;
  }

  /**
   * Applies `onDelete` of one of this table's foreign keys to the matching rows, and returns them.
   *
   * @throws {Error} with the code 23503 if a foreign key forbids the delete.
   */
  async release(
    where: Filter,
    { key, tx }: { key: ForeignKey; tx: Tx },
  ): Promise<Row[]> {
    const options = { tx, limit: TOO_MANY_ROWS };
    if (key.onDelete === "cascade") return await this.delete(where, options);
    if (key.onDelete === "set null") {
      const values = { [key.column]: null };
      return await this.update(where, { ...options, values });
    }
    // The whole cascade might have deleted these rows, so the commit's refusal is the right error.
    if (cutShort.has(tx)) return [];
    if (await this.count(where, tx) > 0) throw forbiddenBy(key);
    return [];
  }

  async *#matchesAmong(
    candidates: Candidates,
    where: Filter,
  ): AsyncGenerator<Row> {
    for await (const { value } of candidates.read(Infinity)) {
      const row = { ...this.schema.nulls, ...value };
      if (matches(row, where)) yield row;
    }
  }

  /** Returns the matches from `offset` to `end`, in the order of the candidates. */
  async #pageAmong(
    candidates: Candidates,
    { where, offset, end }: { where: Filter; offset: number; end: number },
  ): Promise<Row[]> {
    const { spare, factor, max } = READ_AHEAD;
    const skipped = candidates.canSkip && offset > 0 ? toInteger(offset) : 0;
    let limit = candidates.count ? end - skipped : end + spare;
    while (true) {
      const page = [];
      let read = 0, matched = skipped;
      for await (const { value } of candidates.read(limit, skipped)) {
        read++;
        const row = { ...this.schema.nulls, ...value };
        if (!matches(row, where)) continue;
        if (++matched > offset) page.push(row);
        if (matched >= end) return page;
      }
      // A read that differs from the limit has left no candidates. Only rows that were found by
      // their ids can exceed the limit, and they all come at once.
      if (read !== limit) return page;
      limit = limit * factor > max ? Infinity : limit * factor;
    }
  }

  /** Finds rows by their ids if it can, else in an index, and else by a scan of the table. */
  async #candidates(search: Search, tx?: Tx): Promise<Candidates> {
    const { where, sortBy } = search, schema = this.schema;
    const collection = this.#collectionIn(tx);
    const ids = valuesOf(where, "id")?.values.filter((id) => id !== "");
    if (ids !== undefined) {
      const rows = await Promise.all(ids.map((id) => collection.get(`${id}`)));
      const found = rows.flatMap((value) => value === null ? [] : [{ value }]);
      return { isSorted: false, count: undefined, read: () => found };
    }
    const reverse = sortBy?.direction === "desc";
    // These counts stay outside of the transaction, which would conflict with each change of them.
    const plan = await choosePlan(search, {
      schema,
      count: (plan) => this.#countPlan(plan),
    });
    if (plan === undefined) {
      const isSorted = sortBy?.field === "id" && isText("id", schema);
      return {
        isSorted,
        count: where.length === 0 ? () => collection.count() : undefined,
        read: (limit) =>
          collection.list({ limit, reverse: reverse && isSorted }),
      };
    }
    const { isSorted, met } = plan;
    const isExact = where.every((condition) => met.includes(condition));
    return {
      isSorted,
      count: isExact ? () => this.#countPlan(plan, tx) : undefined,
      canSkip: isExact && tx === undefined,
      read: (limit, offset = 0) =>
        this.#readPlan(plan, {
          tx,
          offset,
          limit,
          reverse: reverse && isSorted,
        }),
    };
  }

  async #countPlan({ name, queries }: SearchPlan, tx?: Tx): Promise<number> {
    const index = this.#collectionIn(tx).by(name);
    let count = 0;
    for (const query of queries) count += await index.count(query);
    return count;
  }

  async *#readPlan(
    plan: SearchPlan,
    { tx, offset, limit, reverse }: Slice & { tx: Tx | undefined },
  ): AsyncGenerator<{ readonly value: Row }> {
    const { name, isUnique } = plan;
    const queries = reverse ? [...plan.queries].reverse() : plan.queries;
    const index = this.#collectionIn(tx).by(name);
    const [first] = queries;
    // A get costs less CPU time than a list, and each check of a session looks up one row.
    if (isUnique && first && first.anyOf === undefined && offset === 0) {
      const value = await index.get(first.equals!);
      if (value !== null) yield { value };
      return;
    }
    if (tx === undefined) {
      const slice = { offset, limit, reverse };
      return yield* this.#planReader.read({ name, queries }, slice);
    }
    for (const query of queries) {
      for await (const record of index.list({ ...query, limit, reverse })) {
        yield record;
        if (--limit <= 0) return;
      }
    }
  }

  #collectionIn(tx: Tx | undefined) {
    return tx ? this.#collection.in(tx) : this.#collection;
  }

  /**
   * Checks the unique indexes and foreign keys whose columns change. The store would refuse a
   * duplicate only at the commit, but Better Auth expects the error from the write itself.
   */
  async #checkConstraints(
    row: Row,
    { old = {}, tx }: { old?: Row; tx: Tx },
  ): Promise<void> {
    const { name, indexes, references } = this.schema;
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
